//! Which records have been accepted, as confirmed by the broker. All workers share one ledger.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::failure::Failure;

pub(super) struct Ledger {
    records_per_partition: u64,
    total: u64,
    /// One bit per record, by partition and then by offset.
    bits: Vec<AtomicU64>,
    accepted: AtomicU64,
}

impl Ledger {
    pub(super) fn new(partitions: u32, records_per_partition: u64) -> Self {
        let total = u64::from(partitions) * records_per_partition;
        let bits = (0..total.div_ceil(64)).map(|_| AtomicU64::new(0)).collect();
        Self { records_per_partition, total, bits, accepted: AtomicU64::new(0) }
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    pub(super) fn accepted(&self) -> u64 {
        self.accepted.load(Relaxed)
    }

    /// Adds records whose stamps have been verified. Fails if one of them was accepted before.
    pub(super) fn accept(&self, records: &[(i32, i64)]) -> Result<(), Failure> {
        for &(partition, offset) in records {
            let index = partition as u64 * self.records_per_partition + offset as u64;
            let bit = 1 << (index % 64);
            if self.bits[(index / 64) as usize].fetch_or(bit, Relaxed) & bit != 0 {
                return Err(Failure::failed(format!(
                    "offset {offset} of partition {partition} was accepted twice"
                )));
            }
        }
        self.accepted.fetch_add(records.len() as u64, Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_counts_once() {
        let ledger = Ledger::new(2, 70);
        ledger.accept(&[(0, 0), (0, 64), (0, 69), (1, 0), (1, 69)]).unwrap();
        let twice = Failure::failed("offset 69 of partition 1 was accepted twice");
        assert_eq!(ledger.accept(&[(1, 69)]), Err(twice));
        assert_eq!((ledger.accepted(), ledger.total()), (5, 140));
    }
}
