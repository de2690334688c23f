//! An assignment that is being computed, with the count and load of each broker. Brokers and partitions are
//! identified by their index in the planner's input.

use std::collections::{BTreeMap, BTreeSet};

use super::{Partition, Room};

/// The broker index of a replica that is unassigned or on an excluded broker.
pub(super) const EXCLUDED: usize = usize::MAX;

/// The nested groups that a partition is counted in: its topic, all partitions with its replication factor,
/// and all partitions. Without the second, a broker could be filled with partitions that only it can lead.
pub(super) const LEVELS: usize = 3;

/// What does not change while planning.
pub(super) struct Workload {
    pub(super) brokers: usize,
    pub(super) items: Vec<Item>,
    /// Ordered by level, topics first.
    pub(super) groups: Vec<Group>,
}

/// A partition's groups and weights.
pub(super) struct Item {
    pub(super) groups: [usize; LEVELS],
    weights: [u64; 2],
}

pub(super) struct Group {
    pub(super) level: usize,
    pub(super) members: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dimension {
    Traffic,
    Bytes,
}

/// Where either the replicas or the leaders of all partitions are.
pub(super) struct Layout<'a> {
    pub(super) workload: &'a Workload,
    rule: Rule<'a>,
    original: Vec<Vec<usize>>,
    on: Vec<Vec<usize>>,
    /// By broker.
    held: Vec<BTreeSet<usize>>,
    /// By broker, then by dimension.
    loads: Vec<[u64; 2]>,
    /// By group, then by broker.
    counts: Vec<u32>,
    /// By broker.
    limits: Vec<Limit>,
}

#[derive(Clone, Copy)]
struct Limit {
    bytes_max: u64,
    /// How many more bytes the plan may copy to the broker.
    receivable: u64,
}

/// The brokers that a partition may be transferred to.
#[derive(Clone, Copy)]
pub(super) enum Rule<'a> {
    /// For replicas: any that does not reduce the partition's number of racks. Holds each broker's rack.
    KeepRacks(&'a [usize]),
    /// For leaders: the partition's replicas.
    Among(&'a [Vec<usize>]),
}

impl Workload {
    pub(super) fn of(partitions: &[Partition], brokers: usize, traffic_min: u64) -> Self {
        let total: u64 = partitions.iter().map(|it| it.traffic).sum();
        let idle = total / brokers.max(1) as u64 / IDLE_TRAFFIC_DIVISOR;
        let item = |it: &Partition| {
            let traffic = if total >= traffic_min && it.traffic > idle { it.traffic } else { 0 };
            Item { groups: [0; LEVELS], weights: [traffic, it.bytes] }
        };
        let mut items: Vec<Item> = partitions.iter().map(item).collect();
        let mut groups = Vec::new();
        for level in 0..LEVELS {
            let mut members: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
            for (at, it) in partitions.iter().enumerate() {
                let keys = [(it.topic, it.replicas.len()), (0, it.replicas.len()), (0, 0)];
                members.entry(keys[level]).or_default().push(at);
            }
            for members in members.into_values() {
                members.iter().for_each(|at| items[*at].groups[level] = groups.len());
                groups.push(Group { level, members });
            }
        }
        Self { brokers, items, groups }
    }
}

impl Item {
    pub(super) fn weight(&self, by: Dimension) -> u64 {
        self.weights[by as usize]
    }
}

impl<'a> Layout<'a> {
    pub(super) fn new(workload: &'a Workload, original: Vec<Vec<usize>>, rule: Rule<'a>) -> Self {
        let mut layout = Self {
            workload,
            rule,
            on: original.clone(),
            original: Vec::new(),
            held: vec![BTreeSet::new(); workload.brokers],
            loads: vec![[0; 2]; workload.brokers],
            counts: vec![0; workload.groups.len() * workload.brokers],
            limits: vec![Limit { bytes_max: u64::MAX, receivable: u64::MAX }; workload.brokers],
        };
        for (at, on) in original.iter().enumerate() {
            on.iter().filter(|broker| **broker != EXCLUDED).for_each(|broker| layout.add(at, *broker));
        }
        Self { original, ..layout }
    }

    /// Also pads each broker's bytes, so that they are even when the disks are equally full.
    pub(super) fn limit_to(&mut self, rooms: &[Room]) {
        let share = |(broker, room): (usize, &Room)| {
            self.load(broker, Dimension::Bytes).saturating_add_signed(-room.excess)
        };
        let level = rooms.iter().enumerate().map(share).max().unwrap_or(0);
        for (broker, room) in rooms.iter().enumerate() {
            let bytes = level.saturating_add_signed(room.excess);
            self.loads[broker][Dimension::Bytes as usize] = bytes;
            self.limits[broker] = Limit { bytes_max: bytes + room.growth_max, receivable: room.received_max };
        }
    }

    /// Whether the broker has room for the partition if it gives up `freed_bytes` in return.
    pub(super) fn has_room(&self, at: usize, broker: usize, freed_bytes: u64) -> bool {
        let (bytes, limit) = (self.workload.items[at].weight(Dimension::Bytes), self.limits[broker]);
        self.load(broker, Dimension::Bytes) + bytes <= limit.bytes_max.saturating_add(freed_bytes)
            && self.copied_bytes(at, broker) <= limit.receivable
    }

    fn copied_bytes(&self, at: usize, broker: usize) -> u64 {
        if self.is_new_on(at, broker) { self.workload.items[at].weight(Dimension::Bytes) } else { 0 }
    }

    /// Returns each partition's brokers. Those that it had originally keep their positions.
    pub(super) fn into_assignment(self) -> Vec<Vec<usize>> {
        let merge = |(mut original, on): (Vec<usize>, Vec<usize>)| {
            let added: Vec<usize> = on.iter().copied().filter(|it| !original.contains(it)).collect();
            original.iter_mut().filter(|it| !on.contains(it)).zip(added).for_each(|(old, new)| *old = new);
            original
        };
        self.original.into_iter().zip(self.on).map(merge).collect()
    }

    pub(super) fn brokers_of(&self, at: usize) -> &[usize] {
        &self.on[at]
    }

    pub(super) fn held_by(&self, broker: usize) -> &BTreeSet<usize> {
        &self.held[broker]
    }

    pub(super) fn load(&self, broker: usize, by: Dimension) -> u64 {
        self.loads[broker][by as usize]
    }

    /// Returns how many of the group's partitions each broker has.
    pub(super) fn counts(&self, group: usize) -> &[u32] {
        &self.counts[group * self.workload.brokers..][..self.workload.brokers]
    }

    /// Whether the group's counts differ by at most one.
    pub(super) fn is_even(&self, group: usize) -> bool {
        let counts = self.counts(group);
        let least = counts.iter().copied().min().unwrap_or(0);
        counts.iter().all(|count| *count <= least + 1)
    }

    /// Orders brokers by their counts in the partition's groups from `level` outward, then by their bytes.
    pub(super) fn rank(&self, at: usize, level: usize, broker: usize) -> ([u32; LEVELS], u64) {
        let mut counts = [0; LEVELS];
        for (count, group) in counts.iter_mut().zip(&self.workload.items[at].groups[level..]) {
            *count = self.counts(*group)[broker];
        }
        (counts, self.load(broker, Dimension::Bytes))
    }

    /// Whether the rule allows the transfer, and it makes none of the partition's groups below `level` less
    /// even.
    pub(super) fn may_transfer(&self, at: usize, level: usize, from: usize, to: usize) -> bool {
        let has_surplus = |group: &usize| self.counts(*group)[from] > self.counts(*group)[to];
        self.on[at].contains(&from)
            && !self.on[at].contains(&to)
            && self.workload.items[at].groups[..level].iter().all(has_surplus)
            && match self.rule {
                Rule::KeepRacks(_) => !self.shares_rack(at, from, to) || self.shares_rack(at, from, from),
                Rule::Among(replicas) => replicas[at].contains(&to),
            }
    }

    /// Whether `to` is in the rack of one of the partition's replicas other than the one on `from`.
    pub(super) fn shares_rack(&self, at: usize, from: usize, to: usize) -> bool {
        let Rule::KeepRacks(racks) = self.rule else { return false };
        self.on[at].iter().any(|on| *on != from && *on != EXCLUDED && racks[*on] == racks[to])
    }

    /// Whether the plan so far puts the partition on the broker, or would have to.
    pub(super) fn is_new_on(&self, at: usize, broker: usize) -> bool {
        !self.original[at].contains(&broker)
    }

    /// Returns how many copies the transfer adds to the plan: 1, 0 if it redirects one, or -1 if it undoes
    /// one.
    pub(super) fn added_copies(&self, at: usize, from: usize, to: usize) -> i8 {
        i8::from(self.is_new_on(at, to)) - i8::from(self.is_new_on(at, from))
    }

    pub(super) fn transfer(&mut self, at: usize, from: usize, to: usize) {
        let place = self.on[at].iter_mut().find(|on| **on == from);
        *place.expect("the partition is on the source broker") = to;
        if from != EXCLUDED {
            self.remove(at, from);
            self.limits[from].receivable += self.copied_bytes(at, from);
        }
        self.add(at, to);
        self.limits[to].receivable -= self.copied_bytes(at, to);
    }

    fn add(&mut self, at: usize, broker: usize) {
        let item = &self.workload.items[at];
        self.held[broker].insert(at);
        self.loads[broker].iter_mut().zip(item.weights).for_each(|(load, weight)| *load += weight);
        item.groups.iter().for_each(|group| self.counts[group * self.workload.brokers + broker] += 1);
    }

    fn remove(&mut self, at: usize, broker: usize) {
        let item = &self.workload.items[at];
        self.held[broker].remove(&at);
        self.loads[broker].iter_mut().zip(item.weights).for_each(|(load, weight)| *load -= weight);
        item.groups.iter().for_each(|group| self.counts[group * self.workload.brokers + broker] -= 1);
    }
}

/// A partition with less than this fraction (1/N) of a broker's share of the traffic counts as idle.
const IDLE_TRAFFIC_DIVISOR: u64 = 10_000;
