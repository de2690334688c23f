//! Reads the metrics of this process from the kernel.
#![allow(clippy::disallowed_methods, reason = "the control thread is not a core, and /proc is not a disk")]

use std::fs;
use std::sync::LazyLock;

use procfs_core::FromRead;
use procfs_core::process::{Io, Stat};
use reactor::procfs::number;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::metrics::process::ProcessMetrics;

/// `USER_HZ`, the unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Computed once, because alerts take any change for a restart, and the wall clock may be adjusted.
static START_TIME_SECONDS: LazyLock<Option<f64>> = LazyLock::new(start_time_seconds);

pub fn read() -> ProcessMetrics {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let io = Io::from_file("/proc/self/io").ok();
    ProcessMetrics {
        cpu_seconds: Some(seconds(ClockId::ProcessCPUTime)),
        resident_bytes: number(&status, "VmRSS:"),
        virtual_bytes: number(&status, "VmSize:"),
        disk_read_bytes: io.map(|it| it.read_bytes),
        disk_written_bytes: io.map(|it| it.write_bytes),
        // The listing includes its own descriptor.
        open_fds: fs::read_dir("/proc/self/fd").ok().map(|fds| fds.skip(1).count() as u64),
        max_fds: getrlimit(Resource::Nofile).current,
        start_time_seconds: *START_TIME_SECONDS,
    }
}

fn start_time_seconds() -> Option<f64> {
    let ticks = Stat::from_file("/proc/self/stat").ok()?.starttime as f64;
    Some(seconds(ClockId::Realtime) - seconds(ClockId::Boottime) + ticks / TICKS_PER_SECOND)
}

fn seconds(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
