//! Producer snapshot files, in Kafka's format version 1, with a checksum over the entries.
//!
//! Big-endian: the version (2 bytes), a CRC-32C of all that follows it (4), the entry count (4), and entries
//! of 46 bytes with the fields of [`SnapshotEntry`] in their order.

use protocol::crc32c::crc32c;

use super::{Producer, Sequence};
use crate::format::{Corruption, SNAPSHOT_ENTRY_BYTES, SNAPSHOT_HEADER_BYTES, SNAPSHOT_VERSION, bytes_at};

/// One producer in a snapshot file. -1 means that a field has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotEntry {
    pub producer_id: i64,
    pub epoch: i16,
    pub last_sequence: i32,
    pub last_offset: i64,
    pub offset_delta: i32,
    pub timestamp: i64,
    pub coordinator_epoch: i32,
    pub transaction_start: i64,
}

impl SnapshotEntry {
    pub(crate) fn of(producer_id: i64, producer: &Producer) -> Self {
        let none = Sequence { last_sequence: -1, offset_delta: 0, last_offset: -1, timestamp: -1 };
        let last = producer.last_batch().copied().unwrap_or(none);
        Self {
            producer_id,
            epoch: producer.epoch,
            last_sequence: last.last_sequence,
            last_offset: last.last_offset,
            offset_delta: last.offset_delta,
            timestamp: producer.last_timestamp,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_start: producer.transaction_start.unwrap_or(-1),
        }
    }
}

impl From<&SnapshotEntry> for Producer {
    fn from(entry: &SnapshotEntry) -> Self {
        let batch = (entry.last_offset >= 0).then_some(Sequence {
            last_sequence: entry.last_sequence,
            offset_delta: entry.offset_delta,
            last_offset: entry.last_offset,
            timestamp: entry.timestamp,
        });
        let transaction_start = (entry.transaction_start >= 0).then_some(entry.transaction_start);
        Self::saved(entry.epoch, entry.coordinator_epoch, entry.timestamp, transaction_start, batch)
    }
}

pub fn encode_snapshot(entries: &[SnapshotEntry]) -> Vec<u8> {
    let mut out = Vec::with_capacity(SNAPSHOT_HEADER_BYTES + entries.len() * SNAPSHOT_ENTRY_BYTES);
    out.resize(SNAPSHOT_HEADER_BYTES, 0);
    entries.iter().for_each(|entry| encode_entry(entry, &mut out));
    fill_header(&mut out);
    out
}

pub(crate) fn encode_entry(entry: &SnapshotEntry, out: &mut Vec<u8>) {
    out.extend(entry.producer_id.to_be_bytes());
    out.extend(entry.epoch.to_be_bytes());
    out.extend(entry.last_sequence.to_be_bytes());
    out.extend(entry.last_offset.to_be_bytes());
    out.extend(entry.offset_delta.to_be_bytes());
    out.extend(entry.timestamp.to_be_bytes());
    out.extend(entry.coordinator_epoch.to_be_bytes());
    out.extend(entry.transaction_start.to_be_bytes());
}

/// Fills in the header of a snapshot that has all its entries.
pub(crate) fn fill_header(out: &mut [u8]) {
    let count = (out.len() - SNAPSHOT_HEADER_BYTES) / SNAPSHOT_ENTRY_BYTES;
    let count = i32::try_from(count).expect("the producer count fits in i32");
    out[..2].copy_from_slice(&SNAPSHOT_VERSION.to_be_bytes());
    out[CHECKED_FROM..SNAPSHOT_HEADER_BYTES].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c(&out[CHECKED_FROM..]);
    out[2..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
}

pub fn decode_snapshot(bytes: &[u8]) -> Result<Vec<SnapshotEntry>, Corruption> {
    Ok(check_snapshot(bytes)?.as_chunks().0.iter().map(decode_entry).collect())
}

/// Returns the encoded entries of a valid snapshot.
pub(crate) fn check_snapshot(bytes: &[u8]) -> Result<&[u8], Corruption> {
    if bytes.len() < SNAPSHOT_HEADER_BYTES {
        return Err(Corruption::new(bytes.len(), "producer snapshot is truncated"));
    }
    let version = i16::from_be_bytes(bytes_at(bytes, 0));
    if version != SNAPSHOT_VERSION {
        return Err(Corruption::new(
            0,
            format!("unsupported producer snapshot version {version}, expected {SNAPSHOT_VERSION}"),
        ));
    }
    let (stored, computed) = (u32::from_be_bytes(bytes_at(bytes, 2)), crc32c(&bytes[CHECKED_FROM..]));
    if stored != computed {
        return Err(Corruption::new(
            2,
            format!("checksum mismatch: stored {stored:08x}, computed {computed:08x}"),
        ));
    }
    let count = i32::from_be_bytes(bytes_at(bytes, CHECKED_FROM));
    let entries = &bytes[SNAPSHOT_HEADER_BYTES..];
    if usize::try_from(count).ok().and_then(|count| count.checked_mul(SNAPSHOT_ENTRY_BYTES))
        != Some(entries.len())
    {
        return Err(Corruption::new(
            CHECKED_FROM,
            format!("{count} entries do not match a size of {} bytes", entries.len()),
        ));
    }
    Ok(entries)
}

pub(crate) fn decode_entry(bytes: &[u8; SNAPSHOT_ENTRY_BYTES]) -> SnapshotEntry {
    SnapshotEntry {
        producer_id: i64::from_be_bytes(bytes_at(bytes, 0)),
        epoch: i16::from_be_bytes(bytes_at(bytes, 8)),
        last_sequence: i32::from_be_bytes(bytes_at(bytes, 10)),
        last_offset: i64::from_be_bytes(bytes_at(bytes, 14)),
        offset_delta: i32::from_be_bytes(bytes_at(bytes, 22)),
        timestamp: i64::from_be_bytes(bytes_at(bytes, 26)),
        coordinator_epoch: i32::from_be_bytes(bytes_at(bytes, 34)),
        transaction_start: i64::from_be_bytes(bytes_at(bytes, 38)),
    }
}

/// The checksum covers the bytes after the version and the checksum itself.
const CHECKED_FROM: usize = 6;
