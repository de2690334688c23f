//! How far a group is behind in one partition, in records and in time.

use std::ops::Range;

use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;

use super::{Client, Topic};
use crate::error::ClientError;

/// The most transaction markers and compacted batches that are skipped in the search for a record.
const FETCHES_MAX: usize = 100;
/// The largest decompressed size that the batch format allows.
const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

/// Returns the number of offsets from `committed` to the end. It is unknown if the committed offset is beyond
/// the end, as after an unclean leader election: the consumer will then reset its position.
pub fn records_behind(committed: i64, log: &Range<i64>) -> Option<i64> {
    (committed <= log.end).then_some(log.end - committed)
}

/// Returns the age in seconds of the oldest record in `unread`, 0 if there is none, and `None` if it has no
/// timestamp.
pub fn seconds_behind(
    client: &mut Client,
    topic: &Topic,
    index: i32,
    mut unread: Range<i64>,
    now_ms: i64,
) -> Result<Option<i64>, ClientError> {
    let leader = topic.leader(index)?;
    for _ in 0..FETCHES_MAX {
        if unread.is_empty() {
            return Ok(Some(0));
        }
        // A limit of one byte returns exactly one batch.
        let (bytes, _) = client.batches_from(leader, (&topic.name, index), unread.start, 1)?;
        let Some(Ok(batch)) = batches(&bytes).next() else { break };
        if let Some(timestamp) = first_timestamp(&batch, unread.start, DECOMPRESSED_BYTES_MAX) {
            return Ok((timestamp >= 0).then(|| (now_ms - timestamp).max(0) / 1_000));
        }
        unread.start = batch.next_offset();
    }
    Ok(None)
}

/// Returns the timestamp of the batch's first record at or after `offset`. The batch's newest timestamp is
/// the best estimate for a record that cannot be reached within `cap_bytes` of decompressed data.
pub fn first_timestamp(batch: &BatchView<'_>, offset: i64, cap_bytes: usize) -> Option<i64> {
    if batch.is_control() {
        return None;
    }
    let (mut decompressor, newest) = (Decompressor::new(), Some(batch.max_timestamp()));
    let Ok(records) = batch.outlines(&mut decompressor, cap_bytes) else { return newest };
    for record in records {
        let Ok(record) = record else { return newest };
        if batch.offset_of(&record) >= offset {
            return Some(batch.timestamp_of(&record));
        }
    }
    None
}
