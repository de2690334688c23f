//! A streams group (KIP-1071): the members of a Kafka Streams application report its topology, and the
//! coordinator assigns them tasks.
//!
//! The three epochs work as in a consumer group. No tasks are assigned until the topology's topics exist with
//! the right partition counts.
//!
//! Invariants: no task is active on two members, and no member gets a task that another member of its process
//! has in any role, because they would share a state directory.

mod assignor;
mod describe;
pub(super) mod dispatch;
mod endpoints;
mod heartbeat;
mod limits;
mod member;
mod membership;
mod offsets;
#[cfg(test)]
mod properties;
mod reconcile;
mod records;
mod request;
mod resolution;
pub(super) mod status;
mod target;
mod tasks;
mod topology;

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::messages::{
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberValue,
};

use super::name::Name;
use super::record::{CoordinatorRecord, StreamsRecord};
use super::timers::Alarm;
use member::Member;
use resolution::Resolution;
use tasks::{Task, TaskOffsets, Tasks};
use topology::Topology;

#[derive(Debug)]
pub(super) struct StreamsGroup {
    id: Name,
    /// The group epoch, and what the assignment depended on at that epoch.
    metadata: StreamsGroupMetadataValue,
    topology: Option<Rc<Topology>>,
    members: BTreeMap<Name, Member>,
    /// Static members: the current member id of each instance id.
    instances: BTreeMap<Box<str>, Name>,
    target: Target,
    /// The members that have each task in any role, or have yet to revoke it.
    holders: BTreeMap<Task, Vec<Name>>,
    transient: Transient,
}

#[derive(Debug)]
struct Target {
    epoch: i32,
    timestamp: i64,
    members: BTreeMap<Name, Rc<Tasks>>,
}

/// The state that is not logged.
#[derive(Debug, Default)]
struct Transient {
    /// With the offset of the image for which it was last found to hold.
    resolution: Option<(i64, Rc<Resolution>)>,
    /// Holds back the first assignment, so that the members that start together are assigned together.
    initial_delay: Alarm,
    shutdown_requested_by: Option<Name>,
    /// Changes whenever the members' endpoints or their tasks do.
    endpoint_epoch: i32,
    /// By member: how far its state has been restored.
    task_offsets: BTreeMap<Name, TaskOffsets>,
    /// By member: where its changelogs end.
    task_end_offsets: BTreeMap<Name, TaskOffsets>,
}

/// Epochs start at 1, because member epoch 0 means joining.
const FIRST_EPOCH: i32 = 1;

impl StreamsGroup {
    pub(super) fn new(id: &Name) -> Self {
        Self {
            id: id.clone(),
            metadata: StreamsGroupMetadataValue { epoch: FIRST_EPOCH, ..Default::default() },
            topology: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            target: Target { epoch: FIRST_EPOCH, timestamp: 0, members: BTreeMap::new() },
            holders: BTreeMap::new(),
            transient: Transient::default(),
        }
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.topology.as_ref().is_some_and(|it| it.reader_of(topic).is_some())
    }

    pub(super) fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if !self.is_ready() {
            "NotReady"
        } else if self.metadata.epoch > self.target.epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target.epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Whether the topology's topics were ready at the group epoch.
    fn is_ready(&self) -> bool {
        self.topology.as_ref().is_some_and(|it| it.epoch == self.metadata.validated_topology_epoch)
    }

    /// Appends the tombstones that delete the group. Its offsets have their own tombstones.
    pub(super) fn push_tombstones(&self, tombstones: &mut Vec<CoordinatorRecord>) {
        let members = self.members.keys().flat_map(|member| records::member_removal(&self.id, member));
        tombstones.extend(members.chain(records::group_removal(&self.id)).map(CoordinatorRecord::from));
    }

    fn instance(&self, instance: &str) -> Option<&Member> {
        self.members.get(self.instances.get(instance)?)
    }

    /// The members after `updated` is applied, which may be new or replace another. It comes last.
    fn members_with<'a>(&'a self, updated: &'a Member) -> impl Iterator<Item = &'a Member> {
        self.members.values().filter(|other| !updated.supersedes(other)).chain([updated])
    }

    /// A member's target assignment. A returning static member gets that of its instance id.
    fn target_of(&self, member: &Member) -> Option<&Rc<Tasks>> {
        let current = member.instance().and_then(|instance| self.instances.get(instance));
        self.target.members.get(current.unwrap_or(&member.id))
    }

    // Applying records.

    pub(super) fn apply(&mut self, record: &StreamsRecord) {
        use StreamsRecord as R;
        match record {
            R::Metadata(entry) => self.metadata = entry.value.clone().unwrap_or_default(),
            R::Topology(entry) => self.topology = entry.value.clone().map(Topology::new).map(Rc::new),
            R::Member(entry) => match &entry.value {
                Some(value) => self.update(&entry.key.member_id, |it| it.metadata = Rc::new(value.clone())),
                None => drop(self.take(&entry.key.member_id)),
            },
            R::TargetAssignmentEpoch(entry) => {
                let value = entry.value.as_ref();
                (self.target.epoch, self.target.timestamp) =
                    value.map_or((FIRST_EPOCH, 0), |it| (it.assignment_epoch, it.assignment_timestamp));
            }
            R::TargetAssignment(entry) => self.apply_target(&entry.key.member_id, entry.value.as_ref()),
            R::CurrentAssignment(entry) => self.apply_current(&entry.key.member_id, entry.value.as_ref()),
        }
    }

    fn apply_target(&mut self, member: &str, value: Option<&StreamsGroupTargetAssignmentMemberValue>) {
        match value {
            Some(value) => self.target.members.insert(member.into(), Rc::new(records::target_tasks(value))),
            None => self.target.members.remove(member),
        };
    }

    fn apply_current(&mut self, member: &str, value: Option<&StreamsGroupCurrentMemberAssignmentValue>) {
        match value {
            Some(value) => self.update(member, |member| member.apply_assignment(value)),
            None if self.members.contains_key(member) => self.update(member, Member::clear_assignment),
            None => (),
        }
    }

    /// Updates a member and the indexes, creating it if needed.
    fn update(&mut self, id: &str, update: impl FnOnce(&mut Member)) {
        let mut member = self.take(id).unwrap_or_else(|| Member::new(id.into()));
        update(&mut member);
        for task in member.held_tasks() {
            self.holders.entry(task.clone()).or_default().push(member.id.clone());
        }
        if let Some(instance) = member.instance() {
            self.instances.insert(instance.into(), member.id.clone());
        }
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member, also from the indexes.
    fn take(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        for task in member.held_tasks() {
            let Some(holders) = self.holders.get_mut(task) else { continue };
            holders.retain(|holder| *holder != member.id);
            if holders.is_empty() {
                self.holders.remove(task);
            }
        }
        // In a compacted log, a new member may already have taken over the instance id.
        if let Some(instance) = member.instance()
            && self.instances.get(instance) == Some(&member.id)
        {
            self.instances.remove(instance);
        }
        Some(member)
    }
}
