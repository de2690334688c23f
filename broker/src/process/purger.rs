//! Returns freed memory to the kernel from a thread of its own. The allocator would do that in whichever
//! thread allocates next, which stalls a core for milliseconds after a large response.

use std::ffi::{c_int, c_long};
use std::hint::black_box;
use std::thread;
use std::time::Duration;

use mimalloc as _;

/// `mi_option_purge_delay`, in milliseconds.
const PURGE_DELAY: c_int = 15;
const DEFAULT_DELAY_MS: c_long = 1000;
/// Other threads purge only if this one has not run for so long.
const FALLBACK_DELAY_MS: c_long = 10_000;

#[expect(unsafe_code, reason = "the mimalloc crate does not bind these")]
// SAFETY: these are the signatures in mimalloc.h, and each function accepts any argument.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
}

pub(super) struct Purger;

impl Purger {
    /// Call before any thread is started. `None` if `MIMALLOC_PURGE_DELAY` has chosen another delay.
    pub(super) fn new() -> Option<Self> {
        (mi_option_get(PURGE_DELAY) == DEFAULT_DELAY_MS).then(|| {
            mi_option_set(PURGE_DELAY, FALLBACK_DELAY_MS);
            Self
        })
    }

    /// Call last, because the other threads matter more under a thread limit.
    pub(super) fn start(self) {
        if let Err(error) = thread::Builder::new().name("purger".to_owned()).spawn(purge) {
            tracing::warn!(%error, "failed to start a thread; the cores will return freed memory themselves");
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "this thread is not a core")]
fn purge() {
    // Only a thread that has allocated has a heap to collect from.
    drop(black_box(Box::new(0)));
    loop {
        thread::sleep(Duration::from_millis(DEFAULT_DELAY_MS as u64));
        mi_collect(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_has_this_number_and_default() {
        assert_eq!(mi_option_get(PURGE_DELAY), DEFAULT_DELAY_MS);
    }
}
