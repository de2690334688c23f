//! How far a group is behind in one partition, in records and in time.

use std::ops::Range;

use client::admin::{Client, Topic};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;

use crate::DECOMPRESSED_BYTES_MAX;

/// The most transaction markers and compacted batches that are skipped in the search for a record.
const FETCHES_MAX: usize = 100;

/// Returns the number of offsets from `committed` to the end. It is unknown if the committed offset is beyond
/// the end, as after an unclean leader election: the consumer will then reset its position.
pub(super) fn records_behind(committed: i64, log: &Range<i64>) -> Option<i64> {
    (committed <= log.end).then_some(log.end - committed)
}

/// Returns the age in seconds of the oldest record in `unread`, 0 if there is none, and `None` if it has no
/// timestamp.
pub(super) fn seconds_behind(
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
        let found = first_timestamp(&batch, unread.start).map_err(|why| ClientError::Rejected {
            what: format!("{} [{index}] at offset {}", topic.name, unread.start),
            code: ErrorCode::INVALID_RECORD,
            message: Some(why),
        })?;
        if let Some(timestamp) = found {
            return Ok((timestamp >= 0).then(|| (now_ms - timestamp).max(0) / 1_000));
        }
        unread.start = batch.next_offset();
    }
    Ok(None)
}

/// Returns the timestamp of the batch's first record at or after `offset`.
fn first_timestamp(batch: &BatchView<'_>, offset: i64) -> Result<Option<i64>, String> {
    if batch.is_control() {
        return Ok(None);
    }
    let mut decompressor = Decompressor::new();
    for record in batch.records(&mut decompressor, DECOMPRESSED_BYTES_MAX).map_err(|it| it.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        if batch.offset_of(&record) >= offset {
            return Ok(Some(batch.timestamp_of(&record)));
        }
    }
    Ok(None)
}
