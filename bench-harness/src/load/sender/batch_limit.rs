//! How many bytes a batch takes before compression.
//!
//! Java's `batch.size` applies after compression, which the producer estimates from its earlier batches.

const MARGIN: f64 = 1.05;
/// The estimate improves slowly and worsens quickly.
const IMPROVING_STEP: f64 = 0.005;
const WORSENING_STEP: f64 = 0.05;
/// Unlike Java, this client cannot split a batch that a broker finds too large. So an estimate never takes a
/// batch beyond what brokers accept by default.
const ESTIMATED_BYTES_MAX: usize = 1_000_000;

#[derive(Debug)]
pub(super) struct BatchLimit {
    configured: usize,
    /// The expected size after compression, as a fraction; `None` for a fixed limit.
    ratio: Option<f64>,
    bytes: usize,
}

impl BatchLimit {
    pub(super) fn new(configured: usize, follows_compression: bool) -> Self {
        Self { configured, ratio: follows_compression.then_some(1.0), bytes: configured }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn observe(&mut self, plain_bytes: usize, compressed_bytes: usize) {
        let Some(ratio) = &mut self.ratio else { return };
        let observed = compressed_bytes as f64 / plain_bytes as f64;
        *ratio =
            observed.max(if observed > *ratio { *ratio + WORSENING_STEP } else { *ratio - IMPROVING_STEP });
        let estimated = (self.configured as f64 / (*ratio * MARGIN)) as usize;
        self.bytes = estimated.min(self.configured.max(ESTIMATED_BYTES_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressible_batches_grow_within_what_brokers_accept() {
        let after = |batches, configured, follows_compression| {
            let mut limit = BatchLimit::new(configured, follows_compression);
            (0..batches).for_each(|_| limit.observe(1000, 250));
            limit.bytes()
        };
        assert_eq!([0, 100, 200].map(|batches| after(batches, 10_000, true)), [10_000, 19_047, 38_095]);
        assert_eq!(after(200, 10_000, false), 10_000);
        assert_eq!(after(200, 1 << 20, true), 1 << 20);
    }
}
