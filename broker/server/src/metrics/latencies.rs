//! A latency histogram that is fine enough for percentiles. The exported histograms have too few buckets.

use hdrhistogram::Histogram;

/// One digit divides each power of two into 16 buckets, so a bucket's midpoint is within 1/32 of its values.
const SIGNIFICANT_DIGITS: u8 = 1;
/// Longer latencies, from about two minutes, count as this one.
const LATENCY_US_MAX: u64 = (1 << 27) - 1;

/// Counts latencies in microseconds. It allocates 1.5 KiB when it is created, and nothing later.
#[derive(Clone, Debug)]
pub(crate) struct Latencies(Histogram<u32>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new_with_max(LATENCY_US_MAX, SIGNIFICANT_DIGITS).expect("the bounds are valid"))
    }
}

impl Latencies {
    pub(crate) fn record(&mut self, latency_us: u64) {
        self.0.saturating_record(latency_us);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("both have the same bounds");
    }

    /// The latency that `percent` of the values do not exceed. `None` without values.
    pub(crate) fn percentile_us(&self, percent: u64) -> Option<u64> {
        (!self.0.is_empty()).then(|| self.0.median_equivalent(self.0.value_at_percentile(percent as f64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_latency_is_reported_within_a_thirty_second() {
        for value in (0..5000).chain((12..27).flat_map(|bit| [(1 << bit) - 1, 1 << bit, 3 << (bit - 1)])) {
            let mut latencies = Latencies::default();
            latencies.record(value);
            let reported = latencies.percentile_us(50).unwrap();
            assert!(reported.abs_diff(value) <= value / 32, "{value} is reported as {reported}");
        }
    }

    #[test]
    fn percentiles_are_those_of_all_merged_values() {
        let (mut fast, mut slow) = (Latencies::default(), Latencies::default());
        assert_eq!(fast.percentile_us(50), None);
        (0..98).for_each(|_| fast.record(10));
        slow.record(30);
        slow.record(u64::MAX);
        fast.add(&slow);
        assert_eq!([50, 98, 99].map(|percent| fast.percentile_us(percent)), [10, 10, 30].map(Some));
        assert!(fast.percentile_us(100).unwrap() > 120_000_000);
    }
}
