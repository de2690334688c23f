//! Counts a sender thread's Produce requests in the measurement window, and finds its longest pause.

use std::ops::Range;

use crate::clock::NS_PER_MS;
use crate::result::Traffic;

#[derive(Debug)]
pub(super) struct TrafficMeter {
    window: Range<i64>,
    now_ns: i64,
    traffic: Traffic,
    /// Indexed by slot: the time of the latest acknowledgement.
    acked_ns: Vec<i64>,
}

impl TrafficMeter {
    pub(super) fn new(slots: u32) -> Self {
        let acked_ns = vec![i64::MIN; slots as usize];
        Self { window: i64::MAX..i64::MAX, now_ns: 0, traffic: Traffic::default(), acked_ns }
    }

    /// Sets the time of the following events. The window shrinks if the run is stopped.
    pub(super) fn advance_to(&mut self, now_ns: i64, window: Range<i64>) {
        (self.now_ns, self.window) = (now_ns, window);
    }

    pub(super) fn sent(&mut self, requests: u64, batches: u64, records: u64) {
        if self.window.contains(&self.now_ns) {
            self.traffic.requests += requests;
            self.traffic.batches += batches;
            self.traffic.records += records;
        }
    }

    /// Counts a throttle time that starts now.
    pub(super) fn throttled(&mut self, ms: i64) {
        let ns = self.measured_ns(self.now_ns, self.now_ns + ms * NS_PER_MS);
        self.traffic.throttled_ms += (ns / NS_PER_MS) as u64;
    }

    /// Notes the acknowledgement of a record that has waited since `since_ns`.
    pub(super) fn acked(&mut self, slot: u32, since_ns: i64) {
        self.waited(slot, since_ns);
        self.acked_ns[slot as usize] = self.now_ns;
    }

    /// Notes that a record has waited from `since_ns` until now.
    pub(super) fn waited(&mut self, slot: u32, since_ns: i64) {
        let ns = self.measured_ns(since_ns.max(self.acked_ns[slot as usize]), self.now_ns);
        self.traffic.longest_pause_ms = self.traffic.longest_pause_ms.max(ns as f64 / NS_PER_MS as f64);
    }

    /// The length of a delay, without its part in the warm-up. Its part after the window counts, because it
    /// holds up measured records.
    fn measured_ns(&self, from_ns: i64, to_ns: i64) -> i64 {
        let from_ns = from_ns.max(self.window.start);
        if from_ns < self.window.end { (to_ns - from_ns).max(0) } else { 0 }
    }

    pub(super) fn traffic(&self) -> Traffic {
        self.traffic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window is from 1,000 to 2,000 ms.
    fn at(meter: &mut TrafficMeter, ms: i64) -> &mut TrafficMeter {
        meter.advance_to(ms * NS_PER_MS, 1_000 * NS_PER_MS..2_000 * NS_PER_MS);
        meter
    }

    #[test]
    fn requests_and_throttling_count_only_in_the_window() {
        let mut meter = TrafficMeter::new(1);
        for ms in [100, 990, 1_000, 1_999, 2_000] {
            at(&mut meter, ms).sent(1, 3, 10);
            meter.throttled(50);
        }
        let expected =
            Traffic { requests: 2, batches: 6, records: 20, throttled_ms: 140, longest_pause_ms: 0.0 };
        assert_eq!(meter.traffic(), expected);
    }

    #[test]
    fn a_pause_needs_waiting_records_and_no_progress_in_their_partition() {
        let pause = |acks: &[(u32, i64, i64)]| {
            let mut meter = TrafficMeter::new(2);
            for (slot, since_ms, ms) in acks {
                at(&mut meter, *ms).acked(*slot, since_ms * NS_PER_MS);
            }
            meter.traffic().longest_pause_ms
        };
        assert_eq!(pause(&[(0, 1_000, 1_010), (0, 1_900, 1_920)]), 20.0, "idle time");
        assert_eq!(pause(&[(0, 1_000, 1_100), (0, 1_000, 1_200)]), 100.0, "a queue that moves");
        assert_eq!(pause(&[(1, 1_000, 1_100), (0, 1_000, 1_200)]), 200.0, "progress elsewhere");
        assert_eq!(pause(&[(0, 0, 1_030), (0, 2_000, 9_000)]), 30.0, "outside of the window");
        assert_eq!(pause(&[(0, 1_900, 2_500)]), 600.0, "beyond the window");
    }
}
