//! The registry's state at one offset of `_schemas-0`.

use std::cell::RefCell;
use std::sync::Arc;

use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use registry::{Change, Registry};

use crate::partition::records::{BATCH_BYTES_MAX, ReadError};
use crate::placement::PartitionId;
use crate::topic_client::local_log::{Leader, Position};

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

    /// Applies a chunk that starts at this snapshot's position.
    pub(super) fn apply(mut self, chunk: Chunk) -> Self {
        for change in chunk.changes {
            self.unreadable_records += u64::from(!self.registry.apply_change(change));
        }
        self.position = chunk.end;
        self.compacted_records += chunk.compacted_records;
        self.unreadable_records += chunk.unreadable_records;
        self
    }
}

/// The decoded records of one fetch.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) end: Position,
    changes: Vec<Change>,
    bytes: usize,
    compacted_records: i64,
    unreadable_records: u64,
}

impl Chunk {
    /// No further batch is decoded once a chunk has this size. A fetch can decompress to much more.
    const BYTES_MAX: usize = 16 << 20;

    /// Decodes fetched batches that start below `end_offset`. There must be at least one.
    pub(super) fn decode(batches: &[u8], start: Position, end_offset: i64) -> Result<Self, ReadError> {
        let (mut decompressor, mut chunk) = (Decompressor::new(), Self { end: start, ..Self::default() });
        for entry in entries(batches) {
            let entry = entry.map_err(|error| chunk.read_error(&error))?;
            let batch = entry.batch();
            if batch.base_offset() >= end_offset {
                chunk.advance(end_offset, 0);
                break;
            }
            chunk.add_batch(&batch, &mut decompressor)?;
            if chunk.bytes >= Self::BYTES_MAX {
                break;
            }
        }
        if chunk.end.offset == start.offset {
            return Err(chunk.read_error(&"the leader returned no records"));
        }
        Ok(chunk)
    }

    /// Transactions are ignored, as they are by the registries whose topics are taken over.
    fn add_batch(&mut self, batch: &BatchView<'_>, decompressor: &mut Decompressor) -> Result<(), ReadError> {
        for record in batch.records(decompressor, BATCH_BYTES_MAX).map_err(|error| self.read_error(&error))? {
            let record = record.map_err(|error| self.read_error(&error))?;
            if !batch.is_control() && batch.offset_of(&record) >= self.end.offset {
                let key = record.key.unwrap_or_default();
                self.bytes += key.len() + record.value.map_or(0, <[u8]>::len);
                match Change::decode(key, record.value, batch.timestamp_of(&record)) {
                    Some(change) => self.changes.push(change),
                    None => self.unreadable_records += 1,
                }
            }
        }
        self.advance(batch.next_offset(), batch.count());
        self.end.last_epoch = Some(batch.leader_epoch());
        Ok(())
    }

    fn advance(&mut self, offset: i64, records: i32) {
        self.compacted_records += (offset - self.end.offset - i64::from(records)).max(0);
        self.end.offset = self.end.offset.max(offset);
    }

    fn read_error(&self, why: &impl ToString) -> ReadError {
        ReadError::Batch { offset: self.end.offset, why: why.to_string() }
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
