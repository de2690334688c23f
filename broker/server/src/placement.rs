//! Which core owns a partition. By default a hash of the partition's id decides. A partition that is pinned
//! or has been moved has an override. No file or directory name contains a core, and no override is stored.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use foldhash::fast::FixedState;
use protocol::ids::Uuid;
use storage::catalogue::Entry;
use storage::log::LogIdentity;

pub(crate) mod balancer;

/// Identifies a partition by its topic's id, which unlike the name is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct PartitionId {
    pub(crate) topic: Uuid,
    pub(crate) index: i32,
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
    cores: usize,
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
    pub(crate) fn new(cores: usize) -> Self {
        Self { cores, overrides: RefCell::default(), paused: Cell::new(None), version: Cell::new(0) }
    }

    pub(crate) fn owner(&self, id: PartitionId) -> usize {
        self.current(id).0
    }

    /// The core to send a partition's work to; `None` if it must wait for a move (`Mailbox::hold`).
    pub(crate) fn route(&self, id: PartitionId) -> Option<usize> {
        (self.paused.get() != Some(id)).then(|| self.owner(id))
    }

    pub(crate) fn reason(&self, id: PartitionId) -> PlacementReason {
        self.current(id).1
    }

    fn current(&self, id: PartitionId) -> (usize, PlacementReason) {
        let found = self.overrides.borrow().get(&id).copied().unwrap_or_default();
        found.moved.unwrap_or_else(|| self.unmoved(id, found))
    }

    /// Where the partition is after a restart: on the core that it is pinned to, or else on the hashed one.
    pub(crate) fn configured(&self, id: PartitionId) -> (usize, PlacementReason) {
        self.unmoved(id, self.overrides.borrow().get(&id).copied().unwrap_or_default())
    }

    fn unmoved(&self, id: PartitionId, found: Override) -> (usize, PlacementReason) {
        match found.pinned {
            Some(core) => (core, PlacementReason::Pinned),
            None => (hashed_core(id, self.cores), PlacementReason::Hash),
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

    /// Ends the pause, and returns the core that owns the partition now.
    pub(crate) fn resume(&self) -> usize {
        self.owner(self.paused.take().expect("a partition is paused"))
    }

    /// A number that changes whenever a move starts or changes an owner.
    pub(crate) fn version(&self) -> u64 {
        self.version.get()
    }

    /// Forgets a partition's pin and move, once its topic is deleted.
    pub(crate) fn remove(&self, id: PartitionId) {
        self.overrides.borrow_mut().remove(&id);
    }
}

/// Consecutive partitions of a topic go to consecutive cores. That spreads each topic evenly, and the random
/// topic id spreads single-partition topics evenly.
fn hashed_core(id: PartitionId, cores: usize) -> usize {
    let [a, b, c, d, e, f, g, h, ..] = id.topic.0;
    let start = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
    (start.wrapping_add(id.index.unsigned_abs().into()) % cores as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_of_a_topic_spread_evenly() {
        let (placement, mut counts) = (Placement::new(4), [0; 4]);
        for index in 0..64 {
            counts[placement.owner(PartitionId { topic: Uuid([7; 16]), index })] += 1;
        }
        assert_eq!(counts, [16; 4]);
    }

    #[test]
    fn a_move_takes_precedence_over_a_pin_and_a_pin_over_the_hash() {
        let (placement, id) = (Placement::new(4), PartitionId { topic: Uuid([0; 16]), index: 1 });
        assert_eq!(placement.current(id), (1, PlacementReason::Hash));
        placement.set(id, 2, PlacementReason::Pinned);
        assert_eq!(placement.current(id), (2, PlacementReason::Pinned));
        placement.set(id, 3, PlacementReason::Moved);
        placement.set(id, 2, PlacementReason::Pinned);
        assert_eq!(placement.current(id), (3, PlacementReason::Moved));
        assert_eq!(placement.configured(id), (2, PlacementReason::Pinned));
        placement.set_moved(id, 2, PlacementReason::Pinned);
        assert_eq!(placement.current(id), (2, PlacementReason::Pinned));
        placement.remove(id);
        assert_eq!(placement.current(id), (1, PlacementReason::Hash));
    }
}
