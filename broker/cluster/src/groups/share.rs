//! A share group (KIP-932): its members consume the same partitions and acknowledge records one by one.
//!
//! The epochs are those of a consumer group. Partitions are not exclusive, so a member adopts its target
//! assignment at once. Partition leaders track the records, and share coordinators store that state.
//!
//! Invariant: a partition is assigned only after its state is initialized.

pub(super) mod admin;
mod assignor;
mod describe;
pub(super) mod dispatch;
mod heartbeat;
mod lookup;
mod records;
pub(super) mod state_changes;
mod state_partitions;
mod target;

use std::cell::Cell;
use std::collections::BTreeMap;

use protocol::ids::Uuid;
use protocol::messages::ShareGroupMemberMetadataValue;

use super::assignment::Assignment;
use super::member_epoch;
use super::name::Name;
use super::record::{CoordinatorRecord, ShareRecord};
use state_partitions::StatePartitions;

#[derive(Debug)]
pub(super) struct ShareGroup {
    id: Name,
    epoch: i32,
    /// The hash of the subscribed topics' metadata, as of the group epoch.
    metadata_hash: i64,
    members: BTreeMap<Name, Member>,
    target_epoch: i32,
    target_timestamp: i64,
    targets: BTreeMap<Name, Assignment>,
    state: StatePartitions,
    /// Not logged: the image offset at which the epoch and the state partitions were found to be up to date.
    checked_at: Cell<Option<i64>>,
}

#[derive(Debug)]
struct Member {
    /// Its topic names are sorted.
    metadata: ShareGroupMemberMetadataValue,
    epoch: i32,
    previous_epoch: i32,
    assigned: Assignment,
}

/// Epochs start at 1, because member epoch 0 means joining.
const FIRST_EPOCH: i32 = 1;

impl Default for Member {
    fn default() -> Self {
        Self {
            metadata: ShareGroupMemberMetadataValue { rack_id: None, ..Default::default() },
            epoch: member_epoch::JOIN,
            previous_epoch: member_epoch::LEAVE,
            assigned: Assignment::default(),
        }
    }
}

impl ShareGroup {
    pub(super) fn new(id: &Name) -> Self {
        Self {
            id: id.clone(),
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            members: BTreeMap::new(),
            target_epoch: FIRST_EPOCH,
            target_timestamp: 0,
            targets: BTreeMap::new(),
            state: StatePartitions::default(),
            checked_at: Cell::new(None),
        }
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Appends the tombstones that delete the group, which must be empty.
    pub(super) fn push_tombstones(&self, records: &mut Vec<CoordinatorRecord>) {
        records.extend(records::group_removal(&self.id));
    }

    /// The record that drops deleted topics, if the group has any. The share coordinators delete their state
    /// on their own.
    pub(super) fn forget_topics(&self, is_deleted: impl Fn(Uuid) -> bool) -> Option<CoordinatorRecord> {
        let mut deleted = self.state.topics().filter(|id| is_deleted(*id)).peekable();
        deleted.peek()?;
        let mut state = self.state.clone();
        deleted.for_each(|id| state.forget(id));
        self.state_record(&state)
    }

    /// The record that replaces the state partitions, unless they are unchanged.
    fn state_record(&self, state: &StatePartitions) -> Option<CoordinatorRecord> {
        (*state != self.state).then(|| records::state_partitions(&self.id, state.to_value()))
    }

    pub(super) fn apply(&mut self, record: &ShareRecord) {
        if !matches!(record, ShareRecord::CurrentAssignment(_)) {
            self.checked_at.set(None);
        }
        match record {
            ShareRecord::Metadata(entry) => {
                if let Some(value) = &entry.value {
                    (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash);
                }
            }
            ShareRecord::Member(entry) => match &entry.value {
                Some(value) => {
                    let member = self.member_mut(&entry.key.member_id);
                    member.metadata = value.clone();
                    member.metadata.subscribed_topic_names.sort_unstable();
                }
                None => drop(self.members.remove(&*entry.key.member_id)),
            },
            ShareRecord::TargetAssignmentEpoch(entry) => {
                (self.target_epoch, self.target_timestamp) =
                    entry.value.as_ref().map_or((-1, 0), |it| (it.assignment_epoch, it.assignment_timestamp));
            }
            ShareRecord::TargetAssignment(entry) => match &entry.value {
                Some(value) => {
                    let topics = value.topic_partitions.iter().map(|it| (it.topic_id, it.partitions.clone()));
                    self.targets.insert(Name::from(&*entry.key.member_id), topics.collect());
                }
                None => drop(self.targets.remove(&*entry.key.member_id)),
            },
            // The tombstone of a current assignment is always followed by that of its member.
            ShareRecord::CurrentAssignment(entry) => {
                let Some(value) = &entry.value else { return };
                let member = self.member_mut(&entry.key.member_id);
                (member.epoch, member.previous_epoch) = (value.member_epoch, value.previous_member_epoch);
                member.assigned =
                    value.assigned_partitions.iter().map(|it| (it.topic_id, it.partitions.clone())).collect();
            }
            ShareRecord::StatePartitions(entry) => {
                self.state = entry.value.as_ref().map(StatePartitions::from_value).unwrap_or_default();
            }
        }
    }

    fn member_mut(&mut self, id: &str) -> &mut Member {
        self.members.entry(id.into()).or_default()
    }
}
