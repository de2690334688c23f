//! The state at one offset of a metadata partition, and the file in which a broker keeps those states.
//!
//! The file is a cache: without it, the topic is read from its start. It is big-endian, and consists of the
//! magic bytes, the version, the topic's id, the partition count, the partitions and a CRC32C of all that.
//! A partition is its offset, its last batch's CRC and a counted list of length-prefixed records, each of
//! which adds a segment in its current state.

use protocol::ids::Uuid;
use protocol::primitives::{DecodeError, Reader, Writer};
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;

use super::record::{Event, Record, RecordError};
use super::remote_log::Rejection;
use super::{RemoteMetadata, metadata_partition};
use crate::segment::RemoteSegment;

const MAGIC: &[u8] = b"MSRM";
const VERSION: u16 = 1;
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub metadata: RemoteMetadata,
    /// The offset of the next record.
    pub offset: i64,
    /// Skipped records that describe no segment.
    pub invalid_records: u64,
    /// Skipped records that may describe a segment: of a later version, or for another partition count.
    pub unsupported_records: u64,
    index: i32,
    partitions: i32,
    last_batch_crc: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    pub topic_id: Uuid,
    /// One for each partition of the topic, in order.
    pub snapshots: Vec<Snapshot>,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("batch at offset {offset}: {why}")]
    Batch { offset: i64, why: String },
    #[error("the file is corrupt")]
    Corrupt,
    #[error("the file has the unknown version {0}")]
    Version(u16),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Record(#[from] RecordError),
}

impl Snapshot {
    /// The empty state of partition `index` of `partitions`, whose log starts at `offset`.
    pub fn new(index: i32, partitions: i32, offset: i64) -> Self {
        let (metadata, invalid_records, unsupported_records, last_batch_crc) = Default::default();
        Self { metadata, offset, invalid_records, unsupported_records, index, partitions, last_batch_crc }
    }

    /// Whether `batches`, fetched at the offset before this snapshot's, are from the log that it was built
    /// from. The leader epoch would not show that: a sole replica can lose records within one epoch.
    pub fn is_prefix_of(&self, batches: &[u8]) -> bool {
        let first = entries(batches).next().and_then(Result::ok);
        first.is_some_and(|it| (it.batch().next_offset(), it.crc()) == (self.offset, self.last_batch_crc))
    }

    /// Applies the batches below `end_offset` of a fetch at this snapshot's offset. There must be a batch.
    pub fn apply_batches(mut self, batches: &[u8], end_offset: i64) -> Result<Self, SnapshotError> {
        let (start_offset, mut decompressor) = (self.offset, Decompressor::new());
        for entry in entries(batches) {
            let entry = entry.map_err(|error| self.batch_error(&error))?;
            let batch = entry.batch();
            if batch.base_offset() >= end_offset {
                self.offset = self.offset.max(end_offset);
                break;
            }
            self.apply_batch(&batch, &mut decompressor)?;
            (self.offset, self.last_batch_crc) = (self.offset.max(batch.next_offset()), entry.crc());
        }
        if self.offset == start_offset {
            return Err(self.batch_error(&"the leader returned no records"));
        }
        Ok(self)
    }

    fn apply_batch(&mut self, batch: &BatchView<'_>, codec: &mut Decompressor) -> Result<(), SnapshotError> {
        batch.verify_crc().map_err(|error| self.batch_error(&error))?;
        for record in
            batch.records(codec, DECOMPRESSED_BYTES_MAX).map_err(|error| self.batch_error(&error))?
        {
            let record = record.map_err(|error| self.batch_error(&error))?;
            if !batch.is_control() && batch.offset_of(&record) >= self.offset {
                self.apply_value(record.value.unwrap_or_default());
            }
        }
        Ok(())
    }

    fn apply_value(&mut self, value: &[u8]) {
        let index_of =
            |it: &Record| metadata_partition(it.partition.topic_id, it.partition.index, self.partitions);
        match Record::decode(value) {
            Ok(record) if index_of(&record) == self.index => {
                self.invalid_records += u64::from(self.metadata.apply(record) == Err(Rejection::Malformed));
            }
            Ok(_) | Err(RecordError::Unsupported { .. }) => self.unsupported_records += 1,
            Err(_) => self.invalid_records += 1,
        }
    }

    fn batch_error(&self, why: &impl ToString) -> SnapshotError {
        SnapshotError::Batch { offset: self.offset, why: why.to_string() }
    }

    fn encode(&self, writer: &mut Writer) -> Result<(), RecordError> {
        writer.i64(self.offset);
        writer.u32(self.last_batch_crc);
        writer.i64(self.metadata.segment_count() as i64);
        for (partition, log) in self.metadata.iter() {
            for segment in log.segments() {
                let event = Event::Add(RemoteSegment::clone(segment));
                writer.bytes(&Record { partition: partition.clone(), event }.encode()?, false)?;
            }
        }
        Ok(())
    }

    fn decode(reader: &mut Reader<'_>, index: i32, partitions: i32) -> Result<Self, SnapshotError> {
        let mut snapshot = Self::new(index, partitions, reader.i64()?);
        snapshot.last_batch_crc = reader.u32()?;
        for _ in 0..reader.i64()? {
            let record = Record::decode(reader.bytes_in_place(false)?.unwrap_or_default())?;
            let Event::Add(segment) = record.event else { return Err(SnapshotError::Corrupt) };
            snapshot
                .metadata
                .change(record.partition, |log| log.insert(segment))
                .or(Err(SnapshotError::Corrupt))?;
        }
        Ok(snapshot)
    }
}

impl SnapshotFile {
    pub fn encode(&self) -> Result<Vec<u8>, RecordError> {
        let mut writer = Writer::new();
        writer.raw(MAGIC);
        writer.u16(VERSION);
        writer.uuid(self.topic_id);
        writer.array_len(Some(self.snapshots.len()), false)?;
        for snapshot in &self.snapshots {
            match snapshot.unsupported_records {
                0 => snapshot.encode(&mut writer)?,
                // A later version must get to see those records.
                _ => Snapshot::new(snapshot.index, snapshot.partitions, 0).encode(&mut writer)?,
            }
        }
        writer.u32(crc32c::crc32c(writer.written()));
        Ok(writer.into_vec())
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, SnapshotError> {
        let checked =
            bytes.split_last_chunk().filter(|(body, crc)| crc32c::crc32c(body).to_be_bytes() == **crc);
        let body = checked.and_then(|(body, _)| body.strip_prefix(MAGIC)).ok_or(SnapshotError::Corrupt)?;
        let mut reader = Reader::new(body);
        let version = reader.u16()?;
        if version != VERSION {
            return Err(SnapshotError::Version(version));
        }
        let (topic_id, partitions) = (reader.uuid()?, reader.i32()?);
        let snapshots = (0..partitions).map(|index| Snapshot::decode(&mut reader, index, partitions));
        Ok(Self { topic_id, snapshots: snapshots.collect::<Result<_, _>>()? })
    }
}
