//! What identifies and describes a segment in the object store.

use std::sync::Arc;

use protocol::ids::Uuid;

/// A partition, as object keys and metadata records name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RemotePartition {
    pub topic_id: Uuid,
    pub index: i32,
    pub topic: Arc<str>,
}

/// A segment only moves forward through these states. The values are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    CopyStarted = 0,
    CopyFinished = 1,
    DeleteStarted = 2,
    DeleteFinished = 3,
}

/// The first offset that a leader epoch has in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentEpoch {
    pub epoch: i32,
    pub start_offset: i64,
}

/// One attempt to copy a segment. Each has a new random id, so no object is ever overwritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    pub id: Uuid,
    pub state: SegmentState,
    pub start_offset: i64,
    /// Inclusive, as in Kafka's records.
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    pub bytes: u64,
    /// Ascending, and never empty.
    pub epochs: Box<[SegmentEpoch]>,
    pub is_txn_index_empty: bool,
    /// The broker and the time of the last change of state, unless a deletion intent has altered them.
    pub broker_id: i32,
    pub event_ms: i64,
    /// What the plug-in of an Apache Kafka broker has attached.
    pub custom_metadata: Option<Box<[u8]>>,
}

impl RemoteSegment {
    pub(crate) fn last_epoch(&self) -> i32 {
        self.epochs.last().map_or(0, |it| it.epoch)
    }
}
