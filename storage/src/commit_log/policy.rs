//! Adapts a core's writes to its device, from the sizes and times of the completed ones. Does no I/O.
//!
//! - **Overlap.** While large groups follow each other with little pause, a second one in flight is tried
//!   regularly, and kept if it hardly slows the first.
//! - **Spacing.** A device that stalls at a regular period has a quota. Small groups are then spaced to two
//!   thirds of the rate that this core has reached, so all cores together leave a third of the operations.
//! - **Bypass.** Pending bytes equal throughput times latency, so they rise steeply as a device of any speed
//!   runs out of bandwidth. Medium flushes then bypass the commit log, and small ones too if the device
//!   has operations to spare. With a quota, only larger ones do.

use std::ops::Range;
use std::time::Duration;

use crate::disk::LocalFuture;

/// This much is worth a write of its own, so it may overlap another and is never delayed. It is a little less
/// than a full batch of the Java producer.
pub(super) const LARGE_GROUP_BYTES: usize = 12 << 10;

/// Up to this many pending bytes on a core, the device keeps up and latency matters most.
const LIGHT_LOAD_BYTES: usize = 128 << 10;
/// A smaller direct write costs the device and filesystem more than writing the bytes twice.
const DIRECT_BYTES_MIN: usize = 24 << 10;
/// Likewise with a quota. Cloud volumes grant about one operation for every 40 KiB.
const THROTTLED_DIRECT_BYTES_MIN: usize = 64 << 10;
/// Likewise on a fast device with more than [`HEAVY_LOAD_BYTES`] pending, where only bandwidth counts.
const FAST_DIRECT_BYTES_MIN: usize = 8 << 10;
const HEAVY_LOAD_BYTES: usize = 1 << 20;
/// No network volume or hard disk ever commits a group this fast.
const FAST_GROUP_NS_MAX: u64 = 200_000;

const SAMPLE_GROUPS: usize = 128;
/// One sample runs without overlap, one with it, and the rest in the better way.
const SAMPLES_PER_TRIAL: u32 = 16;
/// Few appends wait for a commit log that is writing for less of the time.
const BUSY_PERCENT_MIN: u64 = 66;
/// Overlap cuts a pipelined request's cycle from two writes to one and a half, so it gains nothing at 133.
const OVERLAPPED_DURATION_PERCENT_MAX: u64 = 125;

/// A stall is at least this long a time in which a write is in flight and none completes.
const STALL_NS_MIN: u64 = 5_000_000;
/// A quota's periods differ by at most one part in this many, and its stalls take at least as much.
const PERIOD_PARTS: u64 = 16;
/// With fewer writes between its stalls, a device is merely slow.
const PERIOD_WRITES_MIN: u64 = 16;
const REGULAR_PERIODS_MIN: u32 = 3;
/// Spacing hides the quota, so it ends after this long, and resumes if the stalls do.
const THROTTLED_NS: u64 = 30_000_000_000;
/// The interval between groups, relative to the one that the quota enforced.
const INTERVAL_PERCENT: u64 = 150;
const INTERVAL_NS_MAX: u64 = 4_000_000;
/// Stalls that continue may have another cause, such as a CPU quota. Each would then widen the interval
/// again, so it grows only to this multiple of the first.
const INTERVAL_GROWTH_MAX: u64 = 2;
/// After this many groups of one batch, the only producer evidently waits for each, so delays gather nothing.
const LONE_GROUPS_MAX: u32 = 16;

/// The interval of groups in the fixed mode [`CommitMode::Spaced`].
const FIXED_INTERVAL_NS: u64 = 1_000_000;

/// When a core starts its next group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitMode {
    /// As soon as the previous one has completed.
    Serial,
    /// A large one also while another is in flight.
    Overlapped,
    /// A small one no sooner than an interval after the previous one.
    Spaced,
}

/// The caller's monotonic clock.
#[derive(Clone, Copy)]
pub struct Clock {
    pub now_ns: fn() -> u64,
    /// Its last reading, which is no older than the running poll.
    pub recent_ns: fn() -> u64,
    pub sleep: fn(Duration) -> LocalFuture<'static, ()>,
}

#[derive(Default)]
pub(super) struct Policy {
    /// `None` follows the device.
    fixed: Option<CommitMode>,
    overlap: OverlapTrial,
    stalls: Stalls,
    throttle: Option<Throttle>,
    last_group_start_ns: u64,
    lone_groups: u32,
    /// Whether every group took longer than [`FAST_GROUP_NS_MAX`]. `None` before the first.
    is_slow: Option<bool>,
}

#[derive(Clone, Copy)]
struct Throttle {
    interval_ns: u64,
    interval_ns_max: u64,
    until_ns: u64,
}

impl Policy {
    pub(super) fn new(fixed: Option<CommitMode>) -> Self {
        Self { fixed, ..Self::default() }
    }

    pub(super) fn mode(&self) -> CommitMode {
        match self.fixed {
            Some(mode) => mode,
            None if self.throttle.is_some() => CommitMode::Spaced,
            None if self.overlap.is_on => CommitMode::Overlapped,
            None => CommitMode::Serial,
        }
    }

    /// Records a group, from its start to its acknowledgement.
    #[inline]
    pub(super) fn record_group(&mut self, time_ns: Range<u64>, bytes: usize, batches: usize) {
        self.last_group_start_ns = time_ns.start;
        self.lone_groups = if batches > 1 { 0 } else { self.lone_groups.saturating_add(1) };
        self.is_slow = Some(self.is_slow.unwrap_or(true) && time_ns.end - time_ns.start > FAST_GROUP_NS_MAX);
        self.overlap.record(&time_ns, bytes);
        self.record_write(time_ns);
    }

    /// Records a write that a client waited for. Call in the order of completion.
    #[inline]
    pub(super) fn record_write(&mut self, time_ns: Range<u64>) {
        if let Some(write_ns) = self.stalls.record(&time_ns) {
            let wanted_ns = write_ns * INTERVAL_PERCENT / 100;
            let interval_ns_max = match self.throttle {
                Some(earlier) => earlier.interval_ns_max,
                None => (wanted_ns * INTERVAL_GROWTH_MAX).min(INTERVAL_NS_MAX),
            };
            let until_ns = time_ns.end + THROTTLED_NS;
            self.throttle =
                Some(Throttle { interval_ns: wanted_ns.min(interval_ns_max), interval_ns_max, until_ns });
        }
        self.throttle.take_if(|it| time_ns.end >= it.until_ns);
    }

    /// Whether a large group starts while another is in flight.
    pub(super) fn overlaps(&self) -> bool {
        self.mode() == CommitMode::Overlapped
    }

    /// The earliest start of the next small group, if they are spaced.
    pub(super) fn next_start_ns(&self) -> Option<u64> {
        if self.mode() != CommitMode::Spaced || self.lone_groups >= LONE_GROUPS_MAX {
            return None;
        }
        let measured = if self.fixed.is_some() { None } else { self.throttle };
        Some(self.last_group_start_ns + measured.map_or(FIXED_INTERVAL_NS, |it| it.interval_ns))
    }

    /// A larger flush bypasses the commit log, on a core with this many pending bytes.
    pub(super) fn frame_bytes_max(&self, load_bytes: usize) -> usize {
        match self.mode() {
            _ if load_bytes <= LIGHT_LOAD_BYTES => usize::MAX,
            CommitMode::Spaced => THROTTLED_DIRECT_BYTES_MIN,
            _ if load_bytes > HEAVY_LOAD_BYTES && self.is_slow != Some(true) => FAST_DIRECT_BYTES_MIN,
            _ => DIRECT_BYTES_MIN,
        }
    }
}

#[derive(Default)]
struct OverlapTrial {
    is_on: bool,
    sample: Sample,
    /// The samples that this trial has completed.
    samples: u32,
    /// The busy time of its first one.
    serial_ns: u64,
}

#[derive(Default)]
struct Sample {
    start_ns: u64,
    groups: usize,
    bytes: usize,
    /// The sum of the groups' durations.
    busy_ns: u64,
}

impl OverlapTrial {
    fn record(&mut self, time_ns: &Range<u64>, bytes: usize) {
        self.sample.groups += 1;
        self.sample.bytes += bytes;
        self.sample.busy_ns += time_ns.end - time_ns.start;
        if self.sample.groups < SAMPLE_GROUPS {
            return;
        }
        let sample =
            std::mem::replace(&mut self.sample, Sample { start_ns: time_ns.end, ..Sample::default() });
        let is_saturated = sample.busy_ns >= (time_ns.end - sample.start_ns) / 100 * BUSY_PERCENT_MIN
            && sample.bytes >= SAMPLE_GROUPS * LARGE_GROUP_BYTES;
        self.samples = if is_saturated { (self.samples + 1) % SAMPLES_PER_TRIAL } else { 0 };
        match self.samples {
            0 => self.is_on = false,
            1 => (self.is_on, self.serial_ns) = (true, sample.busy_ns),
            2 => self.is_on = sample.busy_ns * 100 < self.serial_ns * OVERLAPPED_DURATION_PERCENT_MAX,
            _ => {}
        }
    }
}

/// Recognizes a quota: bursts of writes, each followed by a stall until the quota's period ends.
#[derive(Default)]
struct Stalls {
    last_write_end_ns: u64,
    last_stall_end_ns: u64,
    /// Since the last stall.
    writes: u64,
    /// The time between the ends of the last two stalls.
    period_ns: u64,
    regular_periods: u32,
}

impl Stalls {
    /// Returns the time per write that a quota allows, if this write reveals one.
    fn record(&mut self, time_ns: &Range<u64>) -> Option<u64> {
        let stall_ns = time_ns.end - time_ns.start.max(self.last_write_end_ns);
        self.last_write_end_ns = time_ns.end;
        self.writes += 1;
        if stall_ns < STALL_NS_MIN {
            return None;
        }
        let (period_ns, writes) = (time_ns.end - self.last_stall_end_ns, std::mem::take(&mut self.writes));
        let part_ns = period_ns / PERIOD_PARTS;
        let is_regular = period_ns.abs_diff(self.period_ns) <= part_ns
            && stall_ns >= part_ns
            && writes >= PERIOD_WRITES_MIN;
        (self.last_stall_end_ns, self.period_ns) = (time_ns.end, period_ns);
        self.regular_periods = if is_regular { self.regular_periods.saturating_add(1) } else { 0 };
        (self.regular_periods >= REGULAR_PERIODS_MIN).then_some(period_ns / writes)
    }
}

#[cfg(test)]
mod tests;
