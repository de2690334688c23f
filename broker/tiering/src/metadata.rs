//! Which remote segments exist: the state that the records of Kafka's `__remote_log_metadata` add up to.
//!
//! The state is persistent. A clone takes constant time and shares its structure, so it serves as a snapshot
//! for other threads.

use protocol::ids::Uuid;
use protocol::partitioner::partition_of_key;
use rpds::RedBlackTreeMapSync as Map;

use crate::segment::RemotePartition;

pub mod deletion_intent;
mod extent;
mod record;
mod remote_log;
mod snapshot;

pub use extent::Extent;
pub use record::{Event, PartitionDeletion, Record, RecordError, SegmentUpdate};
pub use remote_log::{Rejection, RemoteLog, Totals};
pub use snapshot::{Snapshot, SnapshotError, SnapshotFile};

pub const METADATA_TOPIC: &str = "__remote_log_metadata";

/// The remote logs of any number of partitions. None of them is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteMetadata {
    logs: Map<(Uuid, i32), (RemotePartition, RemoteLog)>,
}

impl RemoteMetadata {
    pub fn get(&self, topic_id: Uuid, index: i32) -> Option<&RemoteLog> {
        self.logs.get(&(topic_id, index)).map(|(_, log)| log)
    }

    /// In the order of topic ids and partition indexes.
    pub fn iter(&self) -> impl Iterator<Item = (&RemotePartition, &RemoteLog)> {
        self.logs.values().map(|(partition, log)| (partition, log))
    }

    /// Counts the segments of every state.
    pub fn segment_count(&self) -> u64 {
        self.iter().map(|(_, log)| log.segments().len() as u64).sum()
    }

    /// A rejected record changes nothing.
    pub fn apply(&mut self, record: Record) -> Result<(), Rejection> {
        self.change(record.partition, |log| log.apply(record.event))
    }

    fn change<T>(&mut self, partition: RemotePartition, change: impl FnOnce(&mut RemoteLog) -> T) -> T {
        let key = (partition.topic_id, partition.index);
        if !self.logs.contains_key(&key) {
            self.logs.insert_mut(key, (partition, RemoteLog::default()));
        }
        let (_, log) = self.logs.get_mut(&key).expect("a missing log was just inserted");
        let result = change(log);
        if log.is_empty() {
            self.logs.remove_mut(&key);
        }
        result
    }
}

/// Which of the metadata topic's `partitions` has the records of a partition.
pub fn metadata_partition(topic_id: Uuid, index: i32, partitions: i32) -> i32 {
    // Kafka: Java's `Objects.hash` of the id's low half, its high half and the index.
    let id = u128::from_be_bytes(topic_id.0);
    let hash_of_long = |half: u64| (half ^ half >> 32) as i32;
    let fields = [hash_of_long(id as u64), hash_of_long((id >> 64) as u64), index];
    let hash = fields.into_iter().fold(1, |hash: i32, field| hash.wrapping_mul(31).wrapping_add(field));
    partition_of_key(&hash.to_be_bytes(), partitions)
}

#[cfg(test)]
mod tests;
