//! Returns freed memory to the kernel from a thread of its own. The allocator would do that in whichever
//! thread allocates next, which stalls a core for milliseconds after a large response.
//!
//! It then tells core 0 how large the process is and what the host can spare, which sizes the caches.
#![expect(clippy::disallowed_methods, reason = "this thread is not a core")]

use std::ffi::c_long;
use std::hint::black_box;
use std::thread;
use std::time::{Duration, Instant};

use mimalloc::sys::{
    mi_option_arena_purge_immediate_size, mi_option_arena_purge_mult, mi_option_purge_delay,
    mi_option_remap_threshold, mi_option_set_default, mi_option_t,
};
use reactor::Handle;
use reactor::log_limit::LogLimit;
use reactor::runtime::{resident_bytes, spare_bytes};
use server::queries::{self, MemorySample};

/// Other threads purge only if this one has not run for so long.
const FALLBACK_DELAY_MS: c_long = 10_000;
/// The allocator's options, unless the operator's `MIMALLOC_*` variables set them.
const OPTIONS: [(mi_option_t, c_long); 4] = [
    (mi_option_purge_delay, FALLBACK_DELAY_MS),
    // Otherwise arenas wait four times the delay.
    (mi_option_arena_purge_mult, 1),
    // Either would have the thread that frees a very large block return it to the kernel.
    (mi_option_arena_purge_immediate_size, c_long::MAX),
    (mi_option_remap_threshold, 0),
];
const INTERVAL: Duration = Duration::from_secs(1);
/// Free and spare memory are checked again before they can be used up at this many bytes per second.
const GROWTH_RATE: f64 = 2e9;
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Spare memory takes several files to read, and may be low for good.
const SPARE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How long samples stay frequent after spare memory fell, so that what the caches give up is purged.
const SHORTAGE_TIME: Duration = Duration::from_millis(200);
/// A smaller process has too little to give up to be in a hurry.
const SMALL_BYTES: usize = 32 << 20;
/// A shorter excess over the limit is not logged.
const EXCESS_GRACE: Duration = Duration::from_secs(10);

pub(super) struct Purger {
    /// `MIMALLOC_PURGE_DELAY` is set, so purging is left to the allocator while memory is plentiful.
    has_custom_delay: bool,
    started: Instant,
    pressure: Pressure,
    excess_lines: LogLimit,
}

/// How the resident size compares with the limit, and what the host can spare. Times count from the start.
#[derive(Default)]
struct Pressure {
    limit_bytes: usize,
    resident_bytes: usize,
    spare_bytes: isize,
    sampled_at: Duration,
    spare_due_at: Duration,
    short_until: Duration,
    within_limit_at: Duration,
}

impl Purger {
    /// Call before any thread is started.
    pub(super) fn new(limit_bytes: usize) -> Self {
        let initial_delay_ms = mimalloc::option_get(mi_option_purge_delay);
        for (option, value) in OPTIONS {
            #[expect(unsafe_code, reason = "the mimalloc crate has no safe wrapper for this")]
            // SAFETY: it accepts any arguments, and only stores an atomic integer.
            unsafe {
                mi_option_set_default(option, value);
            }
        }
        // A new default has no effect on an option that is set.
        let has_custom_delay = mimalloc::option_get(mi_option_purge_delay) == initial_delay_ms;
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
        let until_spare = self.pressure.spare_due_at.saturating_sub(self.started.elapsed());
        time_to_use(free as isize).min(until_spare).max(INTERVAL_MIN)
    }

    pub(super) fn check(&mut self, cores: &Handle) {
        let now = self.started.elapsed();
        let resident = || resident_bytes().map(|it| it as usize);
        let spare = || spare_bytes().map_or(isize::MAX, |it| it as isize);
        if now >= self.pressure.spare_due_at {
            self.pressure.watch_spare(spare(), now);
        }
        if !self.pressure.is_sample_due(now) && !resident().is_some_and(|it| self.pressure.is_near_limit(it))
        {
            return;
        }
        // Order: purge first, or what the caches have just given up would make them shrink again.
        if !self.has_custom_delay || self.pressure.is_high() || spare() < 0 {
            mimalloc::collect(true);
        }
        let Some(resident_bytes) = resident() else { return };
        let sample = MemorySample { resident_bytes, spare_bytes: spare() };
        cores.send(0, Box::new(move || queries::report_memory(sample)));
        self.pressure.record(sample, now);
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
    fn record(&mut self, sample: MemorySample, now: Duration) {
        self.resident_bytes = sample.resident_bytes;
        self.watch_spare(sample.spare_bytes, now);
        self.spare_bytes = sample.spare_bytes;
        self.sampled_at = now;
        if self.resident_bytes <= self.limit_bytes {
            self.within_limit_at = now;
        }
    }

    /// A sample wakes every core, so only a shortage that has grown since the last one hastens the next.
    fn watch_spare(&mut self, bytes: isize, now: Duration) {
        if self.resident_bytes < SMALL_BYTES {
            self.spare_due_at = now + INTERVAL;
            return;
        }
        if bytes < (self.spare_bytes - self.limit_bytes as isize / 64).min(0) {
            self.short_until = now + SHORTAGE_TIME;
        }
        let interval = time_to_use(bytes).max(SPARE_INTERVAL_MIN);
        self.spare_due_at = if now < self.short_until { now } else { now + interval };
    }

    fn is_sample_due(&self, now: Duration) -> bool {
        now >= self.sampled_at + INTERVAL || now < self.short_until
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

fn time_to_use(bytes: isize) -> Duration {
    Duration::from_secs_f64(bytes.max(0) as f64 / GROWTH_RATE).min(INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocator_options_that_were_set_are_kept_even_at_their_default() {
        let values = || OPTIONS.map(|(option, _)| mimalloc::option_get(option));
        let defaults = values();
        assert!(!Purger::new(0).has_custom_delay);
        assert_eq!(values(), OPTIONS.map(|(_, value)| value));
        // The allocator treats a variable like this call.
        for ((option, _), default) in OPTIONS.into_iter().zip(defaults) {
            mimalloc::option_set(option, default);
        }
        assert!(Purger::new(0).has_custom_delay);
        assert_eq!(values(), defaults);
    }

    #[test]
    fn only_a_growing_shortage_hastens_the_samples() {
        for (resident_mib, sampled_mib, spare_mib, is_due, next_ms) in [
            (330, 8000, 4000, false, 1000),
            (330, 8000, 200, false, 104),
            (330, 120, -1, true, 0),
            (330, -20, -30, true, 0),
            (330, -20, -21, false, 50),
            (12, 120, -30, false, 1000),
        ] {
            let mut pressure = Pressure { limit_bytes: 384 << 20, ..Pressure::default() };
            let sample = MemorySample { resident_bytes: resident_mib << 20, spare_bytes: sampled_mib << 20 };
            pressure.record(sample, Duration::ZERO);
            let now = INTERVAL / 2;
            pressure.watch_spare(spare_mib << 20, now);
            assert_eq!(pressure.is_sample_due(now), is_due, "{spare_mib}");
            assert_eq!(pressure.spare_due_at.saturating_sub(now).as_millis(), next_ms, "{spare_mib}");
            assert!(!pressure.is_sample_due(now + SHORTAGE_TIME));
        }
    }

    #[test]
    fn only_an_uninterrupted_excess_is_reported() {
        let mut pressure = Pressure { limit_bytes: 100, ..Pressure::default() };
        let reports = [(101, 9), (100, 10), (101, 19), (101, 20), (50, 21)].map(|(bytes, seconds)| {
            let sample = MemorySample { resident_bytes: bytes, spare_bytes: isize::MAX };
            pressure.record(sample, Duration::from_secs(seconds));
            pressure.has_lasting_excess()
        });
        assert_eq!(reports, [false, false, false, true, false]);
    }
}
