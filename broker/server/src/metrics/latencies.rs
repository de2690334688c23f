//! A latency histogram that is fine enough for percentiles. The exported histograms have too few buckets.

/// Each power of two is divided into this many buckets, so a bucket's midpoint is within 1/32 of its values.
const STEPS: u64 = 16;
/// Longer latencies, from about two minutes, count as this one.
const LATENCY_US_MAX: u64 = (1 << 27) - 1;
const BUCKETS: usize = bucket_of(LATENCY_US_MAX) + 1;

/// Counts latencies in microseconds.
#[derive(Clone, Debug)]
pub(crate) struct Latencies([u32; BUCKETS]);

impl Default for Latencies {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

impl Latencies {
    pub(crate) fn record(&mut self, latency_us: u64) {
        let count = &mut self.0[bucket_of(latency_us.min(LATENCY_US_MAX))];
        *count = count.saturating_add(1);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own = own.saturating_add(*other));
    }

    /// The latency that `percent` of the values do not exceed. `None` without values.
    pub(crate) fn percentile_us(&self, percent: u64) -> Option<u64> {
        let total: u64 = self.0.iter().copied().map(u64::from).sum();
        let (rank, mut seen) = ((total * percent).div_ceil(100).max(1), 0);
        let bucket = self.0.iter().position(|count| {
            seen += u64::from(*count);
            seen >= rank
        });
        bucket.map(midpoint_of)
    }
}

const fn bucket_of(value: u64) -> usize {
    let shift = (value | STEPS).ilog2() - STEPS.ilog2();
    (shift as u64 * STEPS + (value >> shift)) as usize
}

fn midpoint_of(bucket: usize) -> u64 {
    let shift = (bucket as u64 / STEPS).saturating_sub(1);
    ((bucket as u64 - shift * STEPS) << shift) + (1 << shift) / 2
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
