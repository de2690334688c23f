//! Assigns this broker's replicas to its cores. A replica keeps its core for as long as the broker runs. Does
//! no I/O.
//!
//! In a small cluster, the planner also repeats the other brokers' plans for their leaders, and puts a
//! follower on the same core. If the brokers have as many cores and the same history, a fetch then stays on
//! one core.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cluster::metadata::Image;
use foldhash::fast::FixedState;
use protocol::ids::Uuid;

use super::PartitionId;

mod broker;
mod load;

use broker::BrokerPlan;

/// A core follows about this many leaders, each over a connection of its own. With fewer, a failover would
/// hand its partitions to too few cores.
const LEADERS_PER_CORE: usize = 4;

/// The cores of this broker's replicas. All cores share it.
#[derive(Clone, Default)]
pub(crate) struct Assignments(HashMap<Uuid, TopicAssignments, FixedState>);

/// By partition index.
pub(crate) type TopicAssignments = Arc<[Option<Assignment>]>;

#[derive(Clone, Copy)]
pub(crate) struct Assignment {
    core: u16,
    /// `None` if the replica has left this broker.
    role: Option<Role>,
}

/// A replica's role while the preferred leader leads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

impl Assignments {
    pub(crate) fn core_of(&self, id: PartitionId) -> Option<usize> {
        let assignment = self.0.get(&id.topic)?.get(usize::try_from(id.index).ok()?)?;
        assignment.map(|it| it.core.into())
    }

    pub(crate) fn set(&mut self, topic: Uuid, assignments: TopicAssignments) {
        if assignments.is_empty() {
            self.0.remove(&topic);
        } else {
            self.0.insert(topic, assignments);
        }
    }
}

pub(crate) struct Planner {
    node_id: i32,
    cores: usize,
    own: BrokerPlan,
    /// Empty in a cluster so large that a core follows only some of the leaders.
    peers: BTreeMap<i32, (BrokerPlan, Assignments)>,
}

impl Planner {
    pub(crate) fn new(node_id: i32, cores: usize) -> Self {
        Self { node_id, cores, own: BrokerPlan::new(node_id, cores, true), peers: BTreeMap::new() }
    }

    /// Returns a topic's assignments for `image`, and adds the replicas that get a core to `added`. The
    /// caller stores the result in `current` before it plans the topic again.
    pub(crate) fn plan(
        &mut self,
        image: &Image,
        current: &Assignments,
        topic: Uuid,
        added: &mut Vec<(PartitionId, usize)>,
    ) -> TopicAssignments {
        let peers = image.brokers.keys().filter(|id| **id != self.node_id);
        let is_small = peers.clone().count() <= LEADERS_PER_CORE && self.cores > 1;
        self.peers.retain(|id, _| is_small && image.brokers.contains_key(id));
        for id in peers.filter(|_| is_small) {
            let new = || (BrokerPlan::new(*id, self.cores, false), Assignments::default());
            let (plan, assignments) = self.peers.entry(*id).or_insert_with(new);
            assignments.set(topic, plan.plan(image, assignments, topic, |_, _| None, &mut Vec::new()));
        }
        self.own.plan(image, current, topic, |leader, id| self.peers.get(&leader)?.1.core_of(id), added)
    }
}

#[cfg(test)]
mod tests;
