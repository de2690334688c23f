//! What the client knows about the topics.

use std::collections::BTreeMap;

use protocol::ids::Uuid;
use storage::format::PARTITION_METADATA;

use super::corruption::Corruption;
use super::partition::Partition;
use super::transactions::Transactions;

#[derive(Default)]
pub(super) struct Model {
    pub(super) topics: BTreeMap<&'static str, Topic>,
    pub(super) partitions: Vec<Partition>,
    pub(super) transactions: Transactions,
    /// Whether a file that belongs to no single partition was ever corrupted.
    pub(super) has_shared_corruption: bool,
    /// For the messages of failures.
    pub(super) last_corruption: String,
    /// The corrupted `partition.metadata` of deleted partitions. It keeps their directories from being
    /// recognized, so a successor may meet them.
    pub(super) lost_identities: Vec<Corruption>,
    record_count: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Topic {
    /// The request has not succeeded, but may have taken effect.
    Creating,
    Created(Uuid),
    /// Like `Creating`.
    Deleting(Uuid),
}

impl Model {
    pub(super) fn next_number(&mut self) -> u64 {
        self.record_count += 1;
        self.record_count
    }

    pub(super) fn is_metadata_in_doubt(&self) -> bool {
        self.topics.values().any(|topic| !matches!(topic, Topic::Created(_)))
    }

    pub(super) fn record_fault(&mut self, is_disk_full: bool) {
        self.partitions.iter_mut().for_each(|partition| partition.was_disk_full |= is_disk_full);
    }

    pub(super) fn remove_topic(&mut self, name: &str) {
        self.topics.remove(name);
        let removed = self.partitions.extract_if(.., |partition| partition.topic == name);
        let corruption = removed.flat_map(|partition| partition.corruption);
        self.lost_identities.extend(corruption.filter(|it| it.path.ends_with(PARTITION_METADATA)));
    }
}
