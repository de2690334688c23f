//! Spreads a burst of background writes over time, while clients wait for other writes to the same device.
//!
//! A device may serve its queue in order, and a commit takes up to three operations. Each of those would wait
//! for all background writes in flight. So only one piece is in flight, and a pause follows it in which whole
//! commits fit. Pauses have a budget, so work that lasts gets nearly all of the device.

use std::ops::Range;

/// The most that one operation of a background transfer has.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// A smaller write hardly delays a commit, and may be a header that others wait for.
pub(super) const PACED_BYTES_MIN: usize = 64 << 10;
/// The length of a pause, relative to the write before it.
const PAUSE_FACTOR: u64 = 2;
const PAUSE_NS_MAX: u64 = 5_000_000;
/// Pauses take at most one part in this many of the time, apart from a burst.
const PAUSED_ONE_IN: u64 = 4;
const BURST_PAUSES_NS: u64 = 100_000_000;
/// A client's write is expected for this long after the last one.
const ACTIVE_NS: u64 = 100_000_000;

/// One core's pacing of one data directory.
#[derive(Default)]
pub(super) struct Pacing {
    active_until_ns: u64,
    paused_until_ns: u64,
    /// When the pauses so far will be within their share of the time.
    repaid_ns: u64,
}

/// When a background write may start.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    Now,
    At(u64),
    AfterCompletion,
}

impl Pacing {
    pub(super) fn record_awaited_write(&mut self, now_ns: u64) {
        self.active_until_ns = now_ns + ACTIVE_NS;
    }

    pub(super) fn record_background_write(&mut self, time_ns: Range<u64>) {
        if !self.is_on(time_ns.end) {
            return;
        }
        let pause_ns = (PAUSE_FACTOR * (time_ns.end - time_ns.start)).min(PAUSE_NS_MAX);
        self.paused_until_ns = time_ns.end + pause_ns;
        self.repaid_ns = self.repaid_ns.max(time_ns.end) + PAUSED_ONE_IN * pause_ns;
    }

    /// For a write of `bytes`, beside others of `in_flight_bytes`.
    pub(super) fn start(&self, bytes: usize, in_flight_bytes: usize, now_ns: u64) -> Start {
        if now_ns < self.paused_until_ns {
            Start::At(self.paused_until_ns)
        } else if self.is_on(now_ns) && in_flight_bytes + bytes > PIECE_BYTES {
            Start::AfterCompletion
        } else {
            Start::Now
        }
    }

    fn is_on(&self, now_ns: u64) -> bool {
        now_ns < self.active_until_ns && self.repaid_ns < now_ns + PAUSED_ONE_IN * BURST_PAUSES_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Returns the time in which a device writes the pieces, one per millisecond.
    fn write(pacing: &mut Pacing, pieces: u64, has_commits: bool) -> u64 {
        let mut now_ns = 0;
        for _ in 0..pieces {
            if has_commits {
                pacing.record_awaited_write(now_ns);
            }
            if let Start::At(start_ns) = pacing.start(PIECE_BYTES, 0, now_ns) {
                now_ns = start_ns;
            }
            pacing.record_background_write(now_ns..now_ns + MS);
            now_ns += MS;
        }
        now_ns / MS
    }

    #[test]
    fn a_burst_leaves_two_thirds_of_the_device_to_commits() {
        assert_eq!(write(&mut Pacing::default(), 40, true), 118);
        assert_eq!(write(&mut Pacing::default(), 40, false), 40);
    }

    #[test]
    fn lasting_work_gets_three_quarters_of_the_device() {
        let time_ms = write(&mut Pacing::default(), 30_000, true);
        assert!((40_000..40_200).contains(&time_ms), "{time_ms}");
    }

    #[test]
    fn one_piece_is_in_flight_beside_commits() {
        let mut pacing = Pacing::default();
        pacing.record_awaited_write(0);
        assert_eq!(pacing.start(PACED_BYTES_MIN, 3 * PACED_BYTES_MIN, MS), Start::Now);
        assert_eq!(pacing.start(PACED_BYTES_MIN, PIECE_BYTES, MS), Start::AfterCompletion);
        assert_eq!(pacing.start(PIECE_BYTES, PIECE_BYTES, ACTIVE_NS), Start::Now);
    }
}
