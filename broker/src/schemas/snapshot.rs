//! The registry's state at one offset of `_schemas-0`.

use std::cell::RefCell;
use std::sync::Arc;

use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use registry::Registry;

use crate::partition::records::{BATCH_BYTES_MAX, ReadError};
use crate::placement::PartitionId;

/// One leadership of `_schemas-0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) partition: PartitionId,
    pub(super) broker: i32,
    pub(super) epoch: i32,
}

/// Where a reader of the log continues.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    pub(super) offset: i64,
    /// The leader epoch of the last batch read, by which the leader detects a truncation.
    pub(super) last_epoch: Option<i32>,
}

#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) registry: Registry,
    /// Grows with every snapshot that this broker publishes, from 1.
    pub(crate) generation: u64,
    /// The leader whose log this is a prefix of. `None` if the topic does not exist.
    pub(super) leader: Option<Leader>,
    pub(super) position: Position,
    /// How many of the offsets that were passed had no record, because compaction had removed it.
    pub(super) compacted_records: i64,
    pub(super) unreadable_records: u64,
}

impl Snapshot {
    pub(super) fn partition(&self) -> Option<PartitionId> {
        self.leader.map(|leader| leader.partition)
    }

    /// Applies the fetched batches that start below `end_offset`. There must be at least one.
    pub(super) fn apply(&mut self, batches: &[u8], end_offset: i64) -> Result<(), ReadError> {
        let (mut decompressor, start_offset) = (Decompressor::new(), self.position.offset);
        for entry in entries(batches) {
            let entry = entry.map_err(|error| self.read_error(&error))?;
            let batch = entry.batch();
            if batch.base_offset() >= end_offset {
                self.advance(end_offset, 0);
                break;
            }
            self.apply_batch(&batch, &mut decompressor)?;
        }
        if self.position.offset == start_offset {
            return Err(self.read_error(&"the leader returned no records"));
        }
        Ok(())
    }

    /// Transactions are ignored, as they are by the registries whose topics are taken over.
    fn apply_batch(
        &mut self,
        batch: &BatchView<'_>,
        decompressor: &mut Decompressor,
    ) -> Result<(), ReadError> {
        for record in batch.records(decompressor, BATCH_BYTES_MAX).map_err(|error| self.read_error(&error))? {
            let record = record.map_err(|error| self.read_error(&error))?;
            if !batch.is_control() && batch.offset_of(&record) >= self.position.offset {
                let (key, timestamp_ms) = (record.key.unwrap_or_default(), batch.timestamp_of(&record));
                let is_readable = self.registry.apply(key, record.value, timestamp_ms);
                self.unreadable_records += u64::from(!is_readable);
            }
        }
        self.advance(batch.next_offset(), batch.count());
        self.position.last_epoch = Some(batch.leader_epoch());
        Ok(())
    }

    fn advance(&mut self, offset: i64, records: i32) {
        self.compacted_records += (offset - self.position.offset - i64::from(records)).max(0);
        self.position.offset = self.position.offset.max(offset);
    }

    fn read_error(&self, why: &impl ToString) -> ReadError {
        ReadError::Batch { offset: self.position.offset, why: why.to_string() }
    }
}

/// The latest snapshot that a core has received.
#[derive(Default)]
pub(super) struct CurrentSnapshot(RefCell<Option<Arc<Snapshot>>>);

impl CurrentSnapshot {
    pub(super) fn get(&self) -> Option<Arc<Snapshot>> {
        self.0.borrow().clone()
    }

    pub(super) fn generation(&self) -> u64 {
        self.0.borrow().as_ref().map_or(0, |snapshot| snapshot.generation)
    }

    pub(super) fn set(&self, snapshot: Arc<Snapshot>) {
        self.0.replace(Some(snapshot));
    }
}
