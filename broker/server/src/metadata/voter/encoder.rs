//! Encodes the records of a decision as one batch, or as several if they are very many. The quorum assigns
//! the offsets.

use cluster::metadata::MetadataRecord;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;

use super::committed::may_split;

pub(super) struct DecisionEncoder {
    metadata_version: i16,
    now_ms: i64,
    /// The complete batches.
    bytes: Vec<u8>,
    batch: BatchBuilder,
    last: Option<MetadataRecord>,
}

/// Every node holds several copies of a batch while it fetches, writes and applies it.
const BATCH_BYTES: usize = 256 << 10;
const FITS: &str = "the records of one request fit into a batch";

impl DecisionEncoder {
    pub(super) fn new(metadata_version: i16, now_ms: i64) -> Self {
        let batch = BatchBuilder::new(BatchHeader::default());
        Self { metadata_version, now_ms, bytes: Vec::new(), batch, last: None }
    }

    pub(super) fn push(&mut self, mut record: MetadataRecord) {
        let is_full = self.batch.uncompressed_bytes() >= BATCH_BYTES;
        if is_full && self.last.as_ref().is_some_and(|last| may_split(last, &record)) {
            self.end_batch();
        }
        record.lower_to(self.metadata_version);
        let value = record.to_bytes_of(self.metadata_version);
        self.batch.append(self.now_ms, None, Some(&value), &[]).expect(FITS);
        self.last = Some(record);
    }

    /// Returns no bytes if there were no records.
    pub(super) fn finish(mut self) -> Vec<u8> {
        if !self.batch.is_empty() {
            self.end_batch();
        }
        self.bytes
    }

    fn end_batch(&mut self) {
        let full = std::mem::replace(&mut self.batch, BatchBuilder::new(BatchHeader::default()));
        self.bytes.extend(full.build().expect(FITS));
    }
}

#[cfg(test)]
mod tests {
    use cluster::metadata::METADATA_VERSION_MIN;
    use protocol::messages::{PartitionChangeRecord, PartitionRecord};
    use protocol::records::batch::batches;

    use super::*;

    /// Returns the number of records in each batch.
    fn counts(record: &MetadataRecord, count: usize) -> Vec<i32> {
        let mut encoder = DecisionEncoder::new(METADATA_VERSION_MIN, 0);
        (0..count).for_each(|_| encoder.push(record.clone()));
        batches(&encoder.finish()).map(|batch| batch.unwrap().last_offset_delta() + 1).collect()
    }

    #[test]
    fn only_a_run_of_partition_changes_is_split() {
        let change = MetadataRecord::PartitionChange(PartitionChangeRecord::default());
        assert!(counts(&change, 0).is_empty());
        let split = counts(&change, 10_000);
        assert_eq!((split.len(), split.iter().sum::<i32>()), (2, 10_000));
        assert_eq!(counts(&MetadataRecord::Partition(PartitionRecord::default()), 10_000), [10_000]);
    }
}
