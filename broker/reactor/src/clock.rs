//! A core's sources of time and random numbers.

use std::cell::RefCell;

use rustix::rand::{GetRandomFlags, getrandom};

use crate::sys::monotonic_ns;
pub(crate) use crate::sys::wall_ms;

/// The monotonic clock. All cores of a runtime count from the same instant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start_ns: u64,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self { start_ns: monotonic_ns() }
    }

    pub(crate) fn now_ns(&self) -> u64 {
        monotonic_ns() - self.start_ns
    }

    /// Converts a reading of [`monotonic_ns`].
    pub(crate) fn at(&self, monotonic_ns: u64) -> u64 {
        monotonic_ns.saturating_sub(self.start_ns)
    }
}

/// Random numbers from the kernel, suitable for secrets. Fetches 64 words per system call.
#[derive(Debug, Default)]
pub(crate) struct Random {
    words: RefCell<Vec<u64>>,
}

impl Random {
    pub(crate) fn next(&self) -> u64 {
        let mut words = self.words.borrow_mut();
        if words.is_empty() {
            refill(&mut words);
        }
        words.pop().expect("the buffer was just refilled")
    }
}

fn refill(words: &mut Vec<u64>) {
    let mut bytes = [0_u8; 8 * WORDS];
    let mut filled = 0;
    while filled < bytes.len() {
        match getrandom(&mut bytes[filled..], GetRandomFlags::empty()) {
            Ok(n) => filled += n,
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => panic!("failed to get random bytes from the kernel: {error}"),
        }
    }
    words.extend(bytes.as_chunks::<8>().0.iter().map(|word| u64::from_ne_bytes(*word)));
}

const WORDS: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_words_do_not_repeat() {
        let random = Random::default();
        let mut seen: Vec<u64> = (0..1000).map(|_| random.next()).collect();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), 1000);
    }

    #[test]
    fn time_moves_forward() {
        let clock = Clock::new();
        let first = clock.now_ns();
        assert!(clock.now_ns() >= first);
        assert!(wall_ms() > 1_600_000_000_000);
    }
}
