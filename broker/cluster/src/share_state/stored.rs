//! The durable state of one share group in one partition, as the share coordinator's clients see it.

use std::fmt;
use std::sync::Arc;

use protocol::ids::Uuid;

/// Identifies a share partition: one partition as read by one share group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub topic: Uuid,
    pub partition: i32,
}

/// Consecutive offsets with the same delivery state and count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    /// Kafka's code: 0 is available, 2 acknowledged, 3 archiving and 4 archived.
    pub delivery_state: i8,
    pub delivery_count: i16,
}

/// A change that a partition's leader writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateUpdate {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// -1 leaves the start offset unchanged.
    pub start_offset: i64,
    /// The number of acknowledged or archived offsets from the start offset on; -1 if unknown.
    pub delivery_complete_count: i32,
    /// Only the offsets that changed.
    pub batches: Vec<StateBatch>,
}

/// The state from which a leader resumes delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredState {
    pub state_epoch: i32,
    /// -1 until a leader has applied `share.auto.offset.reset`.
    pub start_offset: i64,
    /// Sorted and disjoint. Offsets between them have no recorded delivery.
    pub batches: Vec<StateBatch>,
}

/// The state without its batches, from which lag is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub delivery_complete_count: i32,
}

impl StateSummary {
    /// The summary of a share partition that has no state.
    pub const UNINITIALIZED: Self =
        Self { state_epoch: 0, leader_epoch: 0, start_offset: -1, delivery_complete_count: -1 };
}

impl ShareKey {
    /// Parses the key of a FindCoordinator request. The group id may contain colons.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, partition) = text.rsplit_once(':')?;
        let (group, topic) = rest.rsplit_once(':').filter(|(group, _)| !group.trim().is_empty())?;
        Some(Self { group: group.into(), topic: topic.parse().ok()?, partition: partition.parse().ok()? })
    }
}

/// The form whose hash selects the key's coordinator.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic, self.partition)
    }
}

/// Each of Kafka's messages declares the same batch again.
macro_rules! convert_batches {
    ($($message:ident),*) => {$(
        impl From<&protocol::messages::$message::StateBatch> for StateBatch {
            fn from(batch: &protocol::messages::$message::StateBatch) -> Self {
                Self {
                    first_offset: batch.first_offset,
                    last_offset: batch.last_offset,
                    delivery_state: batch.delivery_state,
                    delivery_count: batch.delivery_count,
                }
            }
        }

        impl From<&StateBatch> for protocol::messages::$message::StateBatch {
            fn from(batch: &StateBatch) -> Self {
                let StateBatch { first_offset, last_offset, delivery_state, delivery_count } = *batch;
                Self { first_offset, last_offset, delivery_state, delivery_count }
            }
        }
    )*};
}

convert_batches!(
    read_share_group_state_response,
    share_snapshot_value,
    share_update_value,
    write_share_group_state_request
);
