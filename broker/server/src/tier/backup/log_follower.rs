//! Keeps the compacted contents of an internal partition during one leadership, so that each backup reads
//! only what was appended since the last.

use std::mem::take;
use std::time::Duration;

use bytes::Bytes;
use config::groups::OFFSETS_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use reactor::offload::offload_to;
use reactor::{Pool, host};
use tiering::backup::{BYTES_MAX, Backup, CompactedLog, Descent, Revision};

use super::descent::LogPoint;
use crate::partition::records::{LogItem, ReadError, StoredRecord, for_each_in_batch};
use crate::topic_client::local_log::{Leader, LocalLog, Position};

/// After a longer pause the log is read from its start, because compaction may have removed tombstones and
/// markers.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

pub(super) struct LogFollower {
    topic: &'static str,
    leader: Leader,
    contents: CompactedLog,
    point: LogPoint,
    read_ns: u64,
    /// The last revision that was written to the store.
    pub(super) stored: Option<Revision>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FollowError {
    #[error("{0}")]
    Log(ErrorCode),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("its keys and values exceed {BYTES_MAX} bytes")]
    TooLarge,
}

impl LogFollower {
    pub(super) fn new(topic: &'static str, leader: Leader) -> Self {
        let (contents, read_ns) = (CompactedLog::default(), host().now_ns());
        Self { topic, leader, contents, point: LogPoint::default(), read_ns, stored: None }
    }

    pub(super) fn follows(&self, leader: Leader) -> bool {
        self.leader == leader
    }

    /// Reads up to the high watermark. After an error, the follower must be dropped.
    pub(super) async fn catch_up(&mut self, log: &LocalLog) -> Result<(), FollowError> {
        if Duration::from_nanos(host().now_ns() - self.read_ns) > PAUSE_MAX {
            (self.contents, self.point) = Default::default();
        }
        self.read_ns = host().now_ns();
        let end_offset = log.high_watermark(self.leader).await.map_err(FollowError::Log)?;
        let start_offset = log.start_offset(self.leader).await.map_err(FollowError::Log)?;
        self.point.skip_to(start_offset);
        while self.point.next_offset() < end_offset {
            let (topic, offset) = (self.topic, self.point.next_offset());
            let fetched = log.fetch(self.leader, Position { offset, last_epoch: None }).await;
            let parts = fetched.map_err(FollowError::Log)?;
            let (mut contents, mut point) = (take(&mut self.contents), take(&mut self.point));
            let work = move || {
                apply_batches(&mut contents, &mut point, topic, &parts.concat()).map(|()| (contents, point))
            };
            (self.contents, self.point) = offload_to(Pool::Worker, work).await?;
            if self.contents.bytes() > BYTES_MAX {
                return Err(FollowError::TooLarge);
            }
        }
        Ok(())
    }

    pub(super) async fn encode(&mut self, revision: Revision) -> Bytes {
        let contents = take(&mut self.contents);
        let (bytes, contents) = offload_to(Pool::Worker, move || {
            (Backup { revision, entries: contents.entries() }.encode(), contents)
        })
        .await;
        self.contents = contents;
        bytes
    }

    pub(super) fn descent_from(&self, stored: Revision) -> Descent {
        self.point.descent_from(stored, self.leader.epoch)
    }

    pub(super) fn revision(&self) -> Revision {
        Revision { epoch: self.leader.epoch, offset: self.point.next_offset() }
    }
}

/// Applies the result of a fetch at `point`, and advances that.
fn apply_batches(
    contents: &mut CompactedLog,
    point: &mut LogPoint,
    topic: &str,
    batches: &[u8],
) -> Result<(), ReadError> {
    let (mut decompressor, offset) = (Decompressor::new(), point.next_offset());
    for entry in entries(batches) {
        let entry = entry.map_err(|error| ReadError::Batch { offset, why: error.to_string() })?;
        for_each_in_batch::<ReadError>(&entry.batch(), &mut decompressor, &mut |item| {
            match item {
                LogItem::Record(record) => apply_record(contents, topic, &record),
                LogItem::Marker { producer_id, is_commit, .. } => {
                    contents.end_transaction(producer_id, is_commit)
                }
            }
            Ok(())
        })?;
        let batch = entry.batch();
        point.add_batch(batch.leader_epoch(), batch.base_offset(), batch.next_offset());
    }
    if point.next_offset() == offset {
        return Err(ReadError::Batch { offset, why: "the log ends early".to_owned() });
    }
    Ok(())
}

/// Of a group, only the committed offsets outlive its cluster. Their keys have the type 1, or 0 in old logs.
fn apply_record(contents: &mut CompactedLog, topic: &str, stored: &StoredRecord<'_>) {
    let mut apply =
        |key: &[u8]| contents.apply(stored.offset, key, stored.record.value, stored.transactional_producer);
    match (topic, stored.record.key) {
        (OFFSETS_TOPIC, Some([0, 0 | 1, rest @ ..])) => apply(&[&[0, 1], rest].concat()),
        (OFFSETS_TOPIC, _) | (_, None) => {}
        (_, Some(key)) => apply(key),
    }
}
