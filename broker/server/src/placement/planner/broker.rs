//! Assigns the replicas of one broker.
//!
//! A topic's replicas with the same preferred leader form a *class*, which is assigned to the cores in turn.
//! That spreads the leaders, each leader's followers, and so also what a failover hands over. The last,
//! incomplete round goes where the topic and the broker have the least.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::metadata::{Image, Partition, Topic};
use protocol::ids::Uuid;

use super::load::Load;
use super::{Assignment, Assignments, LEADERS_PER_CORE, Role, TopicAssignments};
use crate::placement::{PartitionId, hashed_core};

pub(super) struct BrokerPlan {
    node_id: i32,
    cores: usize,
    has_followers: bool,
    /// The replicas of all topics, by role.
    loads: [Load; 2],
}

/// The partitions of a topic with one preferred leader.
struct Class {
    /// The index of the first partition, plus the number of those seen.
    next_turn: i32,
    /// The replicas that have a core.
    load: Load,
    /// The others, each with its turn.
    unplaced: Vec<(i32, i32)>,
}

/// Consecutive cores, which wrap around.
#[derive(Clone, Copy)]
struct Window {
    start: usize,
    width: usize,
    cores: usize,
}

impl BrokerPlan {
    /// Without `has_followers`, only the replicas that the broker leads by preference are assigned.
    pub(super) fn new(node_id: i32, cores: usize, has_followers: bool) -> Self {
        Self { node_id, cores, has_followers, loads: [Load::new(cores), Load::new(cores)] }
    }

    /// As [`Planner::plan`](super::Planner::plan). `core_at` predicts a partition's core on its leader.
    pub(super) fn plan(
        &mut self,
        image: &Image,
        current: &Assignments,
        topic: Uuid,
        core_at: impl Fn(i32, PartitionId) -> Option<usize>,
        added: &mut Vec<(PartitionId, usize)>,
    ) -> TopicAssignments {
        let mut assignments = current.0.get(&topic).map_or_else(Vec::new, |it| it.to_vec());
        for (core, role) in assignments.iter().flatten().filter_map(|it| Some((it.core, it.role?))) {
            self.loads[role as usize].remove(core.into());
        }
        let Some(topic) = image.topics.by_id(topic) else { return Arc::default() };
        let count = topic.partitions().last().map_or(0, |last| last.index.unsigned_abs() as usize + 1);
        assignments.resize(count.max(assignments.len()), None);
        let mut loads = [Load::new(self.cores), Load::new(self.cores)];
        let mut classes = self.classify(topic, &mut assignments, &mut loads);
        let followers = classes.iter().filter(|(id, _)| **id != self.node_id).map(|(_, it)| it.len()).sum();
        for is_last_round in [false, true] {
            for (leader, class) in &mut classes {
                let (role, window) =
                    (self.role(*leader), self.window(image, *leader, class.len(), followers));
                let in_last_round = (class.len() % window.width).min(class.unplaced.len());
                let due = class.unplaced.len() - if is_last_round { 0 } else { in_last_round };
                for (index, turn) in class.unplaced.drain(..due) {
                    let id = PartitionId { topic: topic.id, index };
                    let (of_topic, all) = (&mut loads[role as usize], &mut self.loads[role as usize]);
                    let first = hashed_core(PartitionId { index: turn, ..id }, window.width);
                    let core = match core_at(*leader, id) {
                        Some(first) => {
                            window.choose(first, &class.load, |it| is_last_round.then(|| all.excess(it, 1)))
                        }
                        None => window.choose(first, &class.load, |it| {
                            is_last_round
                                .then(|| (of_topic.excess(it, 0), all.excess(it, 0), all.is_light(it)))
                        }),
                    };
                    [of_topic, all, &mut class.load].into_iter().for_each(|load| load.add(core));
                    let assigned = u16::try_from(core).expect("the number of cores fits in u16");
                    assignments[index as usize] = Some(Assignment { core: assigned, role: Some(role) });
                    added.push((id, core));
                }
            }
        }
        if assignments.iter().any(Option::is_some) { assignments.into() } else { Arc::default() }
    }

    /// Groups the partitions by preferred leader. Updates the roles of the replicas that have a core, and
    /// counts them in `loads` and in the broker's.
    fn classify(
        &mut self,
        topic: &Topic,
        assignments: &mut [Option<Assignment>],
        loads: &mut [Load; 2],
    ) -> BTreeMap<i32, Class> {
        let mut classes = BTreeMap::new();
        for Partition { index, replicas, .. } in topic.partitions().iter().filter(|it| it.index >= 0) {
            let Some(&leader) = replicas.first() else { continue };
            let new = || Class { next_turn: *index, load: Load::new(self.cores), unplaced: Vec::new() };
            let class = classes.entry(leader).or_insert_with(new);
            let is_own =
                if self.has_followers { replicas.contains(&self.node_id) } else { leader == self.node_id };
            let role = is_own.then(|| self.role(leader));
            match &mut assignments[*index as usize] {
                Some(assignment) => {
                    assignment.role = role;
                    if let Some(role) = role {
                        let all =
                            [&mut class.load, &mut loads[role as usize], &mut self.loads[role as usize]];
                        all.into_iter().for_each(|load| load.add(assignment.core.into()));
                    }
                }
                None => class.unplaced.extend(role.map(|_| (*index, class.next_turn))),
            }
            class.next_turn += 1;
        }
        classes.retain(|_, class| class.len() > 0);
        classes
    }

    fn role(&self, leader: i32) -> Role {
        if leader == self.node_id { Role::Leader } else { Role::Follower }
    }

    /// The cores for a class of `replicas`, in a topic with this many `followers` here. The leaders' windows
    /// overlap evenly. A class with more than its share of the topic gets a wider one.
    fn window(&self, image: &Image, leader: i32, replicas: usize, followers: usize) -> Window {
        let all = Window { start: 0, width: self.cores, cores: self.cores };
        if leader == self.node_id {
            return all;
        }
        let peers = image.brokers.keys().filter(|id| **id != self.node_id);
        let (rank, peers) = (peers.clone().filter(|id| **id < leader).count(), peers.count().max(1));
        let share = (LEADERS_PER_CORE * self.cores * replicas / followers).min(replicas);
        let width = (LEADERS_PER_CORE * self.cores).div_ceil(peers).max(share);
        if width >= self.cores { all } else { Window { start: rank * self.cores / peers, width, ..all } }
    }
}

impl Class {
    fn len(&self) -> usize {
        self.load.total() + self.unplaced.len()
    }
}

impl Window {
    /// Of the cores with the least of a class, the least crowded one that is nearest from the `first`.
    fn choose<T: Ord>(self, first: usize, class: &Load, crowding: impl Fn(usize) -> T) -> usize {
        let cores = (first..first + self.width).map(|at| (self.start + at % self.width) % self.cores);
        cores.min_by_key(|core| (class.weight(*core), crowding(*core))).expect("a window has a core")
    }
}
