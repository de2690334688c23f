//! The broker's activity of the last hour. Each core sums its windows over an interval, and core 0 merges the
//! intervals of all cores into a sample.

use std::collections::VecDeque;

use super::window::{Throughput, Window};
use crate::metrics::latencies::Latencies;

pub(crate) const INTERVAL_MS: i64 = 10_000;
const HISTORY_MS: i64 = 3_600_000;
/// A tick may come this much before its second, if the wall clock is being slewed.
const TICK_EARLY_MS_MAX: i64 = 100;

/// One core's sums since the last multiple of [`INTERVAL_MS`].
#[derive(Default)]
pub(super) struct Interval {
    /// The start while it is being summed, and the end once it is finished.
    boundary_ms: i64,
    duration_ns: u64,
    busy_ns: u64,
    requests: u64,
    total: Throughput,
    produce_latencies: Latencies,
}

impl Interval {
    pub(super) fn starting_at(wall_ms: i64) -> Self {
        Self { boundary_ms: boundary_before(wall_ms), ..Self::default() }
    }

    /// Adds a window that ended at `wall_ms`. If that finishes the interval, returns it and starts the next.
    pub(super) fn add(&mut self, window: &Window, wall_ms: i64) -> Option<Self> {
        self.duration_ns += window.duration_ns;
        self.busy_ns += window.busy_ns;
        self.requests += window.requests;
        self.total.records_in += window.total.records_in;
        self.total.bytes_in += window.total.bytes_in;
        self.total.bytes_out += window.total.bytes_out;
        self.produce_latencies.add(&window.produce_latencies);
        let boundary_ms = boundary_before(wall_ms);
        (boundary_ms != self.boundary_ms)
            .then(|| Self { boundary_ms, ..std::mem::replace(self, Self::starting_at(wall_ms)) })
    }
}

fn boundary_before(wall_ms: i64) -> i64 {
    (wall_ms + TICK_EARLY_MS_MAX).div_euclid(INTERVAL_MS) * INTERVAL_MS
}

/// The whole broker's activity in the interval that ends at the timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sample {
    pub(crate) timestamp_ms: i64,
    pub(crate) load_max: f64,
    pub(crate) request_rate: f64,
    pub(crate) records_in_rate: f64,
    pub(crate) bytes_in_rate: f64,
    pub(crate) bytes_out_rate: f64,
    pub(crate) produce_p50_us: Option<u64>,
    pub(crate) produce_p99_us: Option<u64>,
}

/// The samples, in ascending order of time.
pub(super) struct History {
    cores: usize,
    samples: VecDeque<Sample>,
    pending: PendingSample,
}

/// A sample that some cores have not reported yet.
#[derive(Default)]
struct PendingSample {
    sample: Sample,
    reports: usize,
    produce_latencies: Latencies,
}

impl History {
    pub(super) fn new(cores: usize) -> Self {
        Self { cores, samples: VecDeque::new(), pending: PendingSample::default() }
    }

    /// Merges one core's finished interval.
    pub(super) fn record(&mut self, interval: &Interval) {
        if self.pending.reports > 0 && self.pending.sample.timestamp_ms != interval.boundary_ms {
            // A stalled core must not hide the others.
            self.publish();
        }
        let PendingSample { sample, reports, produce_latencies } = &mut self.pending;
        let rate = |count: u64| count as f64 * 1e9 / interval.duration_ns.max(1) as f64;
        sample.timestamp_ms = interval.boundary_ms;
        sample.load_max = sample.load_max.max(rate(interval.busy_ns) / 1e9).min(1.0);
        sample.request_rate += rate(interval.requests);
        sample.records_in_rate += rate(interval.total.records_in);
        sample.bytes_in_rate += rate(interval.total.bytes_in);
        sample.bytes_out_rate += rate(interval.total.bytes_out);
        produce_latencies.add(&interval.produce_latencies);
        *reports += 1;
        if *reports == self.cores {
            self.publish();
        }
    }

    fn publish(&mut self) {
        let PendingSample { sample, produce_latencies, .. } = std::mem::take(&mut self.pending);
        // Samples from the future remain if the wall clock was set back.
        let kept = sample.timestamp_ms - HISTORY_MS + 1..sample.timestamp_ms;
        self.samples.retain(|it| kept.contains(&it.timestamp_ms));
        self.samples.push_back(Sample {
            produce_p50_us: produce_latencies.percentile_us(50),
            produce_p99_us: produce_latencies.percentile_us(99),
            ..sample
        });
    }

    pub(super) fn since(&self, since_ms: i64) -> Vec<Sample> {
        self.samples.iter().filter(|sample| sample.timestamp_ms > since_ms).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(history: &mut History, end_s: i64, busy_s: u64, requests: u64) {
        let (boundary_ms, duration_ns, busy_ns) = (end_s * 1000, 10_000_000_000, busy_s * 1_000_000_000);
        history.record(&Interval { boundary_ms, duration_ns, busy_ns, requests, ..Interval::default() });
    }

    fn samples(history: &History) -> Vec<(i64, f64, f64)> {
        history.since(0).iter().map(|it| (it.timestamp_ms / 1000, it.load_max, it.request_rate)).collect()
    }

    #[test]
    fn a_sample_waits_for_all_cores_but_not_for_a_stalled_one() {
        let history = &mut History::new(2);
        report(history, 10, 5, 100);
        assert_eq!(samples(history), []);
        report(history, 10, 1, 200);
        report(history, 20, 2, 400);
        assert_eq!(samples(history), [(10, 0.5, 30.0)]);
        report(history, 30, 2, 400);
        assert_eq!(samples(history), [(10, 0.5, 30.0), (20, 0.2, 40.0)]);
    }

    #[test]
    fn samples_stay_in_order_when_the_clock_is_set_back() {
        let history = &mut History::new(1);
        for (end_s, requests) in [(10, 10), (20, 20), (30, 30), (20, 40)] {
            report(history, end_s, 0, requests);
        }
        assert_eq!(samples(history), [(10, 0.0, 1.0), (20, 0.0, 4.0)]);
    }
}
