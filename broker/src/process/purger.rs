//! Returns freed memory to the kernel from a thread of its own. The allocator would do that in whichever
//! thread allocates next, which stalls a core for milliseconds after a large response.
//!
//! It then tells core 0 how large the process is and what the host can spare, which sizes the caches.
#![expect(clippy::disallowed_methods, reason = "this thread is not a core")]

use std::ffi::{c_int, c_long};
use std::hint::black_box;
use std::thread;
use std::time::{Duration, Instant};

use mimalloc as _;
use reactor::Handle;
use reactor::log_limit::LogLimit;
use reactor::runtime::{resident_bytes, spare_bytes};
use server::queries::{self, MemorySample};

/// `mi_option_purge_delay`, in milliseconds.
const PURGE_DELAY: c_int = 15;
const DEFAULT_DELAY_MS: c_long = 1000;
/// Other threads purge only if this one has not run for so long.
const FALLBACK_DELAY_MS: c_long = 10_000;
const INTERVAL: Duration = Duration::from_millis(DEFAULT_DELAY_MS as u64);
/// The resident size is checked again before it can have reached the limit at this many bytes per second.
const GROWTH_RATE: f64 = 2e9;
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// A shorter excess over the limit is not logged.
const EXCESS_GRACE: Duration = Duration::from_secs(10);

#[expect(unsafe_code, reason = "the mimalloc crate does not bind these")]
// SAFETY: these are the signatures in mimalloc.h, and each function accepts any argument.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
}

pub(super) struct Purger {
    /// `MIMALLOC_PURGE_DELAY` is set, so purging is left to the allocator while memory is plentiful.
    has_custom_delay: bool,
    started: Instant,
    pressure: Pressure,
    excess_lines: LogLimit,
}

/// How the resident size compares with the limit. Times count from the start.
#[derive(Default)]
struct Pressure {
    limit_bytes: usize,
    resident_bytes: usize,
    sampled_at: Duration,
    within_limit_at: Duration,
}

impl Purger {
    /// Call before any thread is started.
    pub(super) fn new(limit_bytes: usize) -> Self {
        let has_custom_delay = mi_option_get(PURGE_DELAY) != DEFAULT_DELAY_MS;
        if !has_custom_delay {
            mi_option_set(PURGE_DELAY, FALLBACK_DELAY_MS);
        }
        let pressure = Pressure { limit_bytes, ..Pressure::default() };
        Self { has_custom_delay, started: Instant::now(), pressure, excess_lines: LogLimit::default() }
    }

    /// Call last, because the other threads matter more under a thread limit.
    pub(super) fn start(mut self, cores: Handle) {
        let run = move || {
            // Only a thread that has allocated has a heap to collect from.
            drop(black_box(Box::new(0)));
            loop {
                self.check(&cores);
                thread::sleep(self.interval());
            }
        };
        if let Err(error) = thread::Builder::new().name("purger".to_owned()).spawn(run) {
            tracing::warn!(%error, "failed to start a thread; the process may exceed `memory_bytes`");
        }
    }

    /// The time until the next call of [`Self::check`].
    pub(super) fn interval(&self) -> Duration {
        let free = self.pressure.limit_bytes.saturating_sub(resident_bytes().unwrap_or(0) as usize);
        Duration::from_secs_f64(free as f64 / GROWTH_RATE).clamp(INTERVAL_MIN, INTERVAL)
    }

    pub(super) fn check(&mut self, cores: &Handle) {
        let (now, resident) = (self.started.elapsed(), || resident_bytes().map(|it| it as usize));
        if !self.pressure.is_sample_due(now) && !resident().is_some_and(|it| self.pressure.is_near_limit(it))
        {
            return;
        }
        // Order: purge first, or what the caches have just given up would make them shrink again.
        if !self.has_custom_delay || self.pressure.is_high() || spare_bytes().is_some_and(|it| it < 0) {
            mi_collect(true);
        }
        let Some(resident_bytes) = resident() else { return };
        let sample =
            MemorySample { resident_bytes, spare_bytes: spare_bytes().map_or(isize::MAX, |it| it as isize) };
        cores.send(0, Box::new(move || queries::report_memory(sample)));
        self.pressure.record(resident_bytes, now);
        if self.pressure.has_lasting_excess() && self.excess_lines.admit(now.as_nanos() as u64).is_some() {
            tracing::warn!(
                resident_bytes,
                limit_bytes = self.pressure.limit_bytes,
                "the process stays above `memory_bytes`; raise it, or reduce cores, partitions or connections"
            );
        }
    }
}

impl Pressure {
    fn record(&mut self, resident_bytes: usize, now: Duration) {
        (self.resident_bytes, self.sampled_at) = (resident_bytes, now);
        if resident_bytes <= self.limit_bytes {
            self.within_limit_at = now;
        }
    }

    fn is_sample_due(&self, now: Duration) -> bool {
        now >= self.sampled_at + INTERVAL
    }

    fn is_high(&self) -> bool {
        self.resident_bytes > self.limit_bytes / 2
    }

    /// Full caches take the process to seven eighths, which is no reason to purge early.
    fn is_near_limit(&self, resident_bytes: usize) -> bool {
        resident_bytes > self.limit_bytes / 16 * 15
    }

    fn has_lasting_excess(&self) -> bool {
        self.sampled_at >= self.within_limit_at + EXCESS_GRACE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_has_this_number_and_default() {
        assert_eq!(mi_option_get(PURGE_DELAY), DEFAULT_DELAY_MS);
    }

    #[test]
    fn only_an_uninterrupted_excess_is_reported() {
        let mut pressure = Pressure { limit_bytes: 100, ..Pressure::default() };
        let reports = [(101, 9), (100, 10), (101, 19), (101, 20), (50, 21)].map(|(bytes, seconds)| {
            pressure.record(bytes, Duration::from_secs(seconds));
            pressure.has_lasting_excess()
        });
        assert_eq!(reports, [false, false, false, true, false]);
    }
}
