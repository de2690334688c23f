//! Which core owns a partition. By default that is the core which `planner.rs` has assigned. A partition that
//! is pinned or has been moved has an override. No file or directory name contains a core, and no placement
//! is stored.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use foldhash::fast::FixedState;
use protocol::ids::Uuid;
use storage::catalogue::Entry;
use storage::log::LogIdentity;

pub(crate) mod balancer;
pub(crate) mod planner;

use crate::workload::ENTRIES_PER_CHECK;
use planner::Assignments;

/// Identifies a partition by its topic's id, which unlike the name is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionId {
    pub(crate) topic: Uuid,
    pub(crate) index: i32,
}

/// The derived one hashes the topic id as a slice with a length, which takes twice as long.
impl Hash for PartitionId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u128(u128::from_ne_bytes(self.topic.0));
        state.write_i32(self.index);
    }
}

impl PartitionId {
    pub(crate) fn of(log: &LogIdentity) -> Self {
        Self { topic: log.topic_id, index: log.partition }
    }

    pub(crate) fn of_entry(entry: &Entry) -> Self {
        Self { topic: Uuid(entry.topic_id), index: entry.partition }
    }
}

/// Why a partition is on its core. The values are those of DescribeActivity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlacementReason {
    /// The planner has assigned the core.
    Hash = 0,
    /// The configuration names the core.
    Pinned = 1,
    /// An operator has moved the partition.
    Moved = 2,
    /// The core balancer has moved the partition.
    Balanced = 3,
}

/// One core's table of the partitions' owners. Every core has the same, except during a move.
pub(crate) struct Placement {
    core: usize,
    cores: usize,
    assignments: RefCell<Arc<Assignments>>,
    /// The partitions that are assigned to this core, by topic.
    assigned: RefCell<BTreeMap<Uuid, Vec<i32>>>,
    /// A lookup in an empty map computes no hash.
    overrides: RefCell<HashMap<PartitionId, Override, FixedState>>,
    /// The partition that is being moved, whose work this core holds.
    paused: Cell<Option<PartitionId>>,
    version: Cell<u64>,
}

/// A move takes precedence over a pin, which is kept so that the partition can return to it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Override {
    pinned: Option<usize>,
    moved: Option<(usize, PlacementReason)>,
}

impl Placement {
    pub(crate) fn new(core: usize, cores: usize) -> Self {
        let (assignments, assigned, overrides, paused, version) = Default::default();
        Self { core, cores, assignments, assigned, overrides, paused, version }
    }

    /// Switches to new assignments, in which the replicas `added` have got their cores.
    pub(crate) fn assign(&self, assignments: Arc<Assignments>, added: &[(PartitionId, usize)]) {
        self.assignments.replace(assignments);
        for of_topic in added.chunk_by(|(a, _), (b, _)| a.topic == b.topic) {
            let mut own = of_topic.iter().filter(|(_, core)| *core == self.core).peekable();
            if let Some(topic) = own.peek().map(|(id, _)| id.topic) {
                self.assigned.borrow_mut().entry(topic).or_default().extend(own.map(|(id, _)| id.index));
            }
        }
    }

    /// Call before all replicas are assigned again.
    pub(crate) fn clear_assigned(&self) {
        self.assigned.take();
    }

    /// This core's partitions, in small chunks of one topic. Some may have been reassigned to other brokers.
    /// The iterator may be kept across an await, but does not follow the moves made meanwhile.
    pub(crate) fn owned(&self) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
        let overridden: BTreeSet<PartitionId> = self.overrides.borrow().keys().copied().collect();
        let gained: Vec<_> = overridden.iter().copied().filter(|id| self.owner(*id) == self.core).collect();
        let (mut current, mut visited) = (Uuid::ZERO, 0);
        let assigned = std::iter::from_fn(move || {
            let assigned = self.assigned.borrow();
            let (topic, at, chunk) = assigned.range(current..).find_map(|(topic, indexes)| {
                let at = if *topic == current { visited } else { 0 };
                Some((*topic, at, indexes.chunks(ENTRIES_PER_CHECK).nth(at)?))
            })?;
            (current, visited) = (topic, at + 1);
            let stays = |&index: &i32| !overridden.contains(&PartitionId { topic, index });
            Some((topic, chunk.iter().copied().filter(stays).collect()))
        });
        assigned.chain(gained.into_iter().map(|id| (id.topic, vec![id.index])))
    }

    pub(crate) fn owner(&self, id: PartitionId) -> usize {
        self.current(id).0
    }

    /// The core to send a partition's work to; `None` if it must wait for a move (`Mailbox::hold`).
    pub(crate) fn route(&self, id: PartitionId) -> Option<usize> {
        (!self.is_paused(id)).then(|| self.owner(id))
    }

    pub(crate) fn reason(&self, id: PartitionId) -> PlacementReason {
        self.current(id).1
    }

    #[inline]
    fn current(&self, id: PartitionId) -> (usize, PlacementReason) {
        let found = self.overrides.borrow().get(&id).copied().unwrap_or_default();
        found.moved.unwrap_or_else(|| self.unmoved(id, found))
    }

    /// Where the partition is without a move: on the core that it is pinned to, or else on the assigned one.
    pub(crate) fn configured(&self, id: PartitionId) -> (usize, PlacementReason) {
        self.unmoved(id, self.overrides.borrow().get(&id).copied().unwrap_or_default())
    }

    fn unmoved(&self, id: PartitionId, found: Override) -> (usize, PlacementReason) {
        match found.pinned {
            Some(core) => (core, PlacementReason::Pinned),
            None => {
                let assigned = self.assignments.borrow().core_of(id);
                (assigned.unwrap_or_else(|| hashed_core(id, self.cores)), PlacementReason::Hash)
            }
        }
    }

    /// Records a pin or a move. A pin does not undo a move, so setting it again is harmless.
    pub(crate) fn set(&self, id: PartitionId, core: usize, reason: PlacementReason) {
        assert!(core < self.cores, "a partition is placed on a core that exists");
        let mut overrides = self.overrides.borrow_mut();
        let found = overrides.entry(id).or_default();
        match reason {
            PlacementReason::Hash => unreachable!("the hash needs no override"),
            PlacementReason::Pinned => found.pinned = Some(core),
            PlacementReason::Moved | PlacementReason::Balanced => found.moved = Some((core, reason)),
        }
    }

    /// Records the outcome of a move. With the reason `Hash` or `Pinned`, the partition has returned to its
    /// configured core.
    pub(crate) fn set_moved(&self, id: PartitionId, core: usize, reason: PlacementReason) {
        self.version.set(self.version.get() + 1);
        if matches!(reason, PlacementReason::Moved | PlacementReason::Balanced) {
            return self.set(id, core, reason);
        }
        assert_eq!(self.configured(id), (core, reason), "only a move puts a partition on another core");
        let pinned = self.overrides.borrow_mut().remove(&id).and_then(|found| found.pinned);
        pinned.into_iter().for_each(|core| self.set(id, core, PlacementReason::Pinned));
    }

    /// Stops routing a partition's work, until [`Self::resume`].
    pub(crate) fn pause(&self, id: PartitionId) {
        self.version.set(self.version.get() + 1);
        assert_eq!(self.paused.replace(Some(id)), None, "one partition is moved at a time");
    }

    #[inline]
    pub(crate) fn is_paused(&self, id: PartitionId) -> bool {
        self.paused.get() == Some(id)
    }

    /// Ends the pause, and returns the core that owns the partition now.
    pub(crate) fn resume(&self) -> usize {
        self.owner(self.paused.take().expect("a partition is paused"))
    }

    /// A number that changes whenever a move starts or changes an owner.
    pub(crate) fn version(&self) -> u64 {
        self.version.get()
    }

    /// Forgets a topic's partitions, with their pins and moves, once it is deleted.
    pub(crate) fn remove(&self, topic: Uuid) {
        self.assigned.borrow_mut().remove(&topic);
        self.overrides.borrow_mut().retain(|id, _| id.topic != topic);
    }
}

/// From 16 cores on, core 0 takes half as many partitions and connections, because it also serves the whole
/// broker. The exception is a topic with just one partition for each core, which still uses core 0.
pub(crate) fn has_half_share(core: usize, cores: usize) -> bool {
    core == 0 && cores >= 16
}

/// Consecutive partitions of a topic go to consecutive cores. The planner starts from this, and it gives an
/// owner to a partition without a replica here.
fn hashed_core(id: PartitionId, cores: usize) -> usize {
    let [a, b, c, d, e, f, g, h, ..] = id.topic.0;
    let start = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
    (start.wrapping_add(id.index.unsigned_abs().into()) % cores as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_takes_precedence_over_a_pin_and_a_pin_over_the_hash() {
        let (placement, id) = (Placement::new(0, 4), PartitionId { topic: Uuid([0; 16]), index: 1 });
        assert_eq!(placement.current(id), (1, PlacementReason::Hash));
        placement.set(id, 2, PlacementReason::Pinned);
        assert_eq!(placement.current(id), (2, PlacementReason::Pinned));
        placement.set(id, 3, PlacementReason::Moved);
        placement.set(id, 2, PlacementReason::Pinned);
        assert_eq!(placement.current(id), (3, PlacementReason::Moved));
        assert_eq!(placement.configured(id), (2, PlacementReason::Pinned));
        placement.set_moved(id, 2, PlacementReason::Pinned);
        assert_eq!(placement.current(id), (2, PlacementReason::Pinned));
        placement.remove(id.topic);
        assert_eq!(placement.current(id), (1, PlacementReason::Hash));
    }
}
