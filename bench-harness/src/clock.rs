//! Monotonic time, wall-clock time and CPU time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::DateTime;
use rustix::time::{ClockId, Timespec, clock_gettime};
use serde::{Deserialize, Serialize};

pub(crate) const NS_PER_S: i64 = 1_000_000_000;
pub(crate) const NS_PER_MS: i64 = 1_000_000;

/// Reads `CLOCK_MONOTONIC`, which all threads and processes of a host share until it reboots.
#[inline]
pub(crate) fn now_ns() -> i64 {
    read_ns(ClockId::Monotonic)
}

pub(crate) fn wall_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Converts a wall-clock time to `CLOCK_MONOTONIC`. NTP adjusts the speed of both clocks alike, so the result
/// changes only if the wall clock is set.
pub(crate) fn from_wall_ms(wall_ms: i64) -> i64 {
    // A preemption between the two readings can only increase their difference.
    let offsets = (0..8).map(|_| {
        let wall_ns = read_ns(ClockId::Realtime);
        now_ns() - wall_ns
    });
    wall_ms * NS_PER_MS + offsets.fold(i64::MAX, i64::min)
}

/// Parses Unix seconds or an RFC 3339 time into milliseconds since the Unix epoch.
pub(crate) fn parse_wall_ms(text: &str) -> Result<i64, String> {
    match (text.parse::<f64>(), DateTime::parse_from_rfc3339(text)) {
        (Ok(seconds), _) if seconds >= 0.0 => Ok((seconds * 1e3).round() as i64),
        (_, Ok(time)) => Ok(time.timestamp_millis()),
        _ => Err("expected Unix seconds, as from `date +%s`, or a time like 2030-01-31T12:00:00Z".to_owned()),
    }
}

/// The time left until a deadline, or zero.
pub(crate) fn until(deadline_ns: i64) -> Duration {
    Duration::from_nanos((deadline_ns - now_ns()).max(0) as u64)
}

pub(crate) fn seconds(ns: i64) -> f64 {
    ns as f64 / NS_PER_S as f64
}

/// Converts seconds to nanoseconds, saturating at the limits of `i64`.
pub(crate) fn from_seconds(s: f64) -> i64 {
    (s * NS_PER_S as f64) as i64
}

/// Converts a duration for use as a system call's timeout.
pub(crate) fn timespec(ns: i64) -> Timespec {
    Timespec { tv_sec: ns / NS_PER_S, tv_nsec: ns % NS_PER_S }
}

/// Formats a duration for messages: 0.5 s rather than 500000000.
pub(crate) fn format_duration(ns: i64) -> String {
    match seconds(ns) {
        s if s >= 1.0 => format!("{s:.1} s"),
        s if s >= 0.001 => format!("{:.1} ms", s * 1e3),
        s => format!("{:.0} µs", s * 1e6),
    }
}

pub(crate) fn read_ns(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec * NS_PER_S + time.tv_nsec
}

/// How far a host's timestamps can be compared with those of other hosts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct HostClock {
    /// Processes with the same boot ID read the same clock.
    pub(crate) boot_id: Option<String>,
    /// The estimated error against UTC; `None` if the clock is not synchronized.
    pub(crate) error_us: Option<f64>,
}

impl HostClock {
    pub(crate) fn read() -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        Self { boot_id: boot_id.map(|it| it.trim().to_owned()), error_us: kernel_error_us() }
    }

    /// Extends this reading to the present. The wall clock was set by `step_ns` in the meantime.
    pub(crate) fn until_now(self, step_ns: i64) -> Self {
        let worse = self.error_us.zip(kernel_error_us()).map(|(before, now)| before.max(now));
        Self { error_us: worse.map(|us| us + (step_ns.abs() / 1_000) as f64), ..self }
    }
}

#[allow(unsafe_code, reason = "rustix has no adjtimex")]
fn kernel_error_us() -> Option<f64> {
    // SAFETY: `timex` consists of integers, so zeros are a valid value.
    let mut timex: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid during the call, which changes no clock because `modes` is 0.
    let state = unsafe { libc::adjtimex(&raw mut timex) };
    // Some time daemons leave the estimate at 0. The kernel maintains the maximum itself.
    let error_us = if timex.esterror > 0 { timex.esterror.min(timex.maxerror) } else { timex.maxerror };
    (state >= 0 && state != libc::TIME_ERROR).then_some(error_us as f64)
}

/// The CPU time used by all threads of this process.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CpuTime {
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
}

impl CpuTime {
    pub(crate) fn now() -> Self {
        let total_s = seconds(read_ns(ClockId::ProcessCPUTime));
        // The total is exact; the tick counts only split it into user and system time.
        let (user, system) = ticks().unwrap_or((1, 0));
        let user_share = user as f64 / (user + system).max(1) as f64;
        Self { user_s: total_s * user_share, system_s: total_s * (1.0 - user_share) }
    }

    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            user_s: (self.user_s - before.user_s).max(0.0),
            system_s: (self.system_s - before.system_s).max(0.0),
        }
    }

    pub(crate) fn total_s(self) -> f64 {
        self.user_s + self.system_s
    }
}

fn ticks() -> Option<(u64, u64)> {
    cpu_ticks(&std::fs::read_to_string("/proc/self/stat").ok()?)
}

/// Parses user and system time from /proc/PID/stat. They cover all threads, including exited ones.
pub(crate) fn cpu_ticks(stat: &str) -> Option<(u64, u64)> {
    // The process name may contain any character, including parentheses and spaces.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_times_are_absolute() {
        for text in ["1800000000.25", "2027-01-15T08:00:00.25Z", "2027-01-15T09:00:00.25+01:00"] {
            assert_eq!(parse_wall_ms(text), Ok(1_800_000_000_250), "{text}");
        }
        for text in ["30s", "12:00", "2027-01-15T08:00:00", "-1", "NaN"] {
            assert!(parse_wall_ms(text).is_err(), "{text}");
        }
    }

    #[test]
    fn processor_time_grows_with_work() {
        let before = CpuTime::now();
        let started = now_ns();
        let mut sum = 0u64;
        while now_ns() - started < 30 * NS_PER_MS {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        let used = CpuTime::now().since(before);
        assert!(used.total_s() > 0.001, "{used:?} after {sum} steps");
        assert!(ticks().is_some());
    }
}
