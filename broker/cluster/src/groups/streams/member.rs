//! A member of a streams group, as defined by its records. Each stream thread is a member.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::messages::streams_group_current_member_assignment_value::TaskIds;
use protocol::messages::{StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataValue};

use super::tasks::{self, Role, Task, Tasks};
use crate::groups::member_epoch as epoch;
use crate::groups::name::Name;

/// A member's reconciliation state, with its code in records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The member is fully reconciled at its epoch.
    Stable = 1,
    /// The member must revoke tasks first.
    UnrevokedTasks = 2,
    /// Other members must revoke tasks first.
    UnreleasedTasks = 3,
    /// Written by a later version.
    Unknown = 127,
}

/// Cheap to clone, because the large fields are shared.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    pub(super) id: Name,
    /// The metadata from the member's requests. Client tags are sorted by key.
    pub(super) metadata: Rc<StreamsGroupMemberMetadataValue>,
    pub(super) epoch: i32,
    /// Kept because the member may have missed the last response.
    pub(super) previous_epoch: i32,
    pub(super) state: State,
    pub(super) assigned: Rc<Tasks>,
    /// An active task that is becoming a standby is both here and in `assigned`.
    pub(super) revoking: Rc<Tasks>,
    /// The epoch at which each active task was assigned, including those being revoked.
    pub(super) active_since: Rc<BTreeMap<Task, i32>>,
}

impl Member {
    pub(super) fn new(id: Name) -> Self {
        let metadata = StreamsGroupMemberMetadataValue {
            instance_id: None,
            rack_id: None,
            topology_epoch: -1,
            user_endpoint: None,
            ..Default::default()
        };
        Self {
            id,
            metadata: Rc::new(metadata),
            epoch: epoch::JOIN,
            previous_epoch: epoch::JOIN,
            state: State::Stable,
            assigned: Rc::default(),
            revoking: Rc::default(),
            active_since: Rc::default(),
        }
    }

    pub(super) fn instance(&self) -> Option<&str> {
        self.metadata.instance_id.as_deref()
    }

    pub(super) fn tag(&self, key: &str) -> Option<&str> {
        self.metadata.client_tags.iter().find(|tag| tag.key == key).map(|tag| &*tag.value)
    }

    /// Whether `other` is an earlier state of this member, or the static member that it replaces.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        self.id == other.id || (self.instance().is_some() && self.instance() == other.instance())
    }

    pub(super) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == State::Stable && self.epoch == target_epoch
    }

    /// The tasks that the member may be running. A task may be repeated.
    pub(super) fn held_tasks(&self) -> impl Iterator<Item = &Task> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The state of a static member that left temporarily. Its tasks are kept for its instance id.
    pub(super) fn left_temporarily(&self) -> Self {
        let active = self.assigned.iter().filter(|(_, role)| **role == Role::Active);
        Self {
            epoch: epoch::LEAVE_STATIC,
            revoking: Rc::default(),
            active_since: Rc::new(active.map(|(task, _)| (task.clone(), epoch::JOIN)).collect()),
            ..self.clone()
        }
    }

    pub(super) fn clear_assignment(&mut self) {
        (self.epoch, self.previous_epoch) = (epoch::LEAVE, epoch::LEAVE);
        (self.assigned, self.revoking, self.active_since) = Default::default();
    }

    pub(super) fn apply_assignment(&mut self, value: &StreamsGroupCurrentMemberAssignmentValue) {
        let read = |lists: [&[TaskIds]; 3]| {
            Rc::new(tasks::from_lists(lists, |it| (&it.subtopology_id, &it.partitions)))
        };
        (self.epoch, self.previous_epoch) = (value.member_epoch, value.previous_member_epoch);
        let known = [State::Stable, State::UnrevokedTasks, State::UnreleasedTasks];
        self.state = known.into_iter().find(|state| *state as i8 == value.state).unwrap_or(State::Unknown);
        self.assigned = read([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]);
        self.revoking = read([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]);
        let mut active_since = BTreeMap::new();
        for entry in value.active_tasks.iter().chain(&value.active_tasks_pending_revocation) {
            let subtopology = Name::from(&*entry.subtopology_id);
            for (index, &partition) in entry.partitions.iter().enumerate() {
                // Kafka: older versions wrote no assignment epochs.
                let since = entry.assignment_epochs.as_ref().and_then(|epochs| epochs.get(index).copied());
                let task = Task { subtopology: subtopology.clone(), partition };
                active_since.insert(task, since.unwrap_or(value.member_epoch));
            }
        }
        self.active_since = Rc::new(active_since);
    }

    pub(super) fn assignment_value(&self) -> StreamsGroupCurrentMemberAssignmentValue {
        let [active_tasks, standby_tasks, warmup_tasks] = self.lists(&self.assigned);
        let [revoking_active, revoking_standby, revoking_warmup] = self.lists(&self.revoking);
        StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state as i8,
            active_tasks,
            standby_tasks,
            warmup_tasks,
            active_tasks_pending_revocation: revoking_active,
            standby_tasks_pending_revocation: revoking_standby,
            warmup_tasks_pending_revocation: revoking_warmup,
        }
    }

    fn lists(&self, tasks: &Tasks) -> [Vec<TaskIds>; 3] {
        let entry = |subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
        let [mut active, standby, warmup] = tasks::to_lists(tasks, entry);
        for entry in &mut active {
            let subtopology = Name::from(&*entry.subtopology_id);
            let since = |&partition| self.active_since[&Task { subtopology: subtopology.clone(), partition }];
            entry.assignment_epochs = Some(entry.partitions.iter().map(since).collect());
        }
        [active, standby, warmup]
    }
}
