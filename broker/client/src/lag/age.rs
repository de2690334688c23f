//! How far a group is behind in one partition, in records and in time.

use std::ops::Range;

use protocol::error_code::ErrorCode;
use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;

use super::Topic;
use crate::Client;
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
        let undecodable = |why| ClientError::Rejected {
            what: format!("{} [{index}] at offset {}", topic.name, unread.start),
            code: ErrorCode::INVALID_RECORD,
            message: Some(why),
        };
        let found = first_timestamp(&batch, unread.start, DECOMPRESSED_BYTES_MAX).map_err(undecodable)?;
        if let Some(timestamp) = found {
            return Ok((timestamp >= 0).then(|| (now_ms - timestamp).max(0) / 1_000));
        }
        unread.start = batch.next_offset();
    }
    Ok(None)
}

/// Returns the timestamp of the batch's first record at or after `offset`. Fails if that record cannot be
/// decoded, or not be reached within `cap_bytes` of decompressed data.
pub fn first_timestamp(batch: &BatchView<'_>, offset: i64, cap_bytes: usize) -> Result<Option<i64>, String> {
    if batch.is_control() {
        return Ok(None);
    }
    let mut decompressor = Decompressor::new();
    for record in batch.outlines(&mut decompressor, cap_bytes).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        if batch.offset_of(&record) >= offset {
            return Ok(Some(batch.timestamp_of(&record)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use protocol::records::batch::BatchHeader;
    use protocol::records::builder::BatchBuilder;
    use protocol::records::compression::Codec;

    use super::*;

    #[test]
    fn a_batch_that_cannot_be_decoded_has_no_timestamp() {
        let mut builder = BatchBuilder::new(BatchHeader { codec: Codec::Gzip, ..BatchHeader::default() });
        for timestamp in [10, 20, 30] {
            builder.append(timestamp, None, Some(b"value"), &[]).unwrap();
        }
        let mut bytes = builder.build().unwrap();
        let first = |bytes: &[u8], offset| {
            first_timestamp(&BatchView::parse(bytes).unwrap(), offset, DECOMPRESSED_BYTES_MAX)
        };
        assert_eq!((first(&bytes, 1), first(&bytes, 3)), (Ok(Some(20)), Ok(None)));
        let records_at = bytes.len() - BatchView::parse(&bytes).unwrap().records_bytes().len();
        bytes[records_at..].fill(0);
        assert!(first(&bytes, 1).is_err());
    }
}
