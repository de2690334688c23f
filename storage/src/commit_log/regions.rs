//! Manages the regions of a commit log file: where the next group goes, and when to grow the file or reclaim
//! its oldest region. Does no I/O.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Weak;

use super::format::REGION_BYTES_MAX;
use super::sync_back::Participant;
use super::{Destination, Membership};
use crate::disk::BLOCK_BYTES;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// Reclaiming a region costs one fsync per log. If a region has more logs than this, the file grows first, so
/// that it is reclaimed less often.
const FEW_MEMBERS: usize = 16;
/// With fewer regions, none could be reclaimed.
pub(super) const COUNT_MIN: usize = 2;

pub(super) struct Regions {
    region_bytes: u64,
    count_max: usize,
    /// Oldest first, with consecutive generations. New groups go into the last one.
    live: VecDeque<Region>,
    /// Indexes of the free regions in the file.
    free: BTreeSet<u64>,
    next_generation: u64,
    /// A group found no space, which shows that reclaiming does not keep up.
    has_overflowed: bool,
}

struct Region {
    index: u64,
    used_bytes: u64,
    members: Participants,
    /// The other cores with frames in the region.
    forwarders: BTreeSet<u32>,
}

/// One core's logs with batches in a region.
pub(super) struct Participants {
    pub(super) generation: u64,
    pub(super) logs: Vec<Participant>,
}

impl Participants {
    pub(super) fn new(generation: u64) -> Self {
        Self { generation, logs: Vec::new() }
    }

    /// Records that a log has batches up to `offset` in the region.
    pub(super) fn register(&mut self, membership: &Membership, destination: Destination, offset: i64) {
        let (last, generation) = (&membership.regions[destination as usize], self.generation);
        assert!(last.get().generation <= generation, "a log's frames complete in the order of their regions");
        if last.get().generation == generation {
            // The log may have been truncated since; keeping the larger offset is the safe choice.
            let (_, known) = &mut self.logs[last.get().index];
            *known = offset.max(*known);
        } else {
            last.set(Registration { generation, index: self.logs.len() });
            self.logs.push((Weak::clone(&membership.member), offset));
        }
    }
}

/// The last region in which a log has batches, and the log's index in that region's participants.
#[derive(Clone, Copy, Default)]
pub(super) struct Registration {
    generation: u64,
    index: usize,
}

/// Where a group is written.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) generation: u64,
    pub(super) position: u64,
    pub(super) bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Grow,
    Reclaim,
    /// Continues in a free region, because the current one is the last in the file.
    Vacate,
    /// Removes the last region of the file, which is free.
    Shrink,
    /// Records the last completed group in the header.
    Mark,
}

impl Regions {
    pub(super) fn new(file_bytes: u64) -> Self {
        let region_bytes = (file_bytes / 4 / BLOCK * BLOCK).clamp(BLOCK, REGION_BYTES_MAX);
        Self {
            region_bytes,
            count_max: count_max(file_bytes, region_bytes),
            live: VecDeque::new(),
            free: BTreeSet::new(),
            next_generation: 1,
            has_overflowed: false,
        }
    }

    /// A file that is larger already keeps its size.
    pub(super) fn set_limit(&mut self, file_bytes: u64) {
        self.count_max = count_max(file_bytes, self.region_bytes);
    }

    pub(super) fn region_bytes(&self) -> u64 {
        self.region_bytes
    }

    pub(super) fn count(&self) -> usize {
        self.live.len() + self.free.len()
    }

    /// The file position at which the last region ends.
    pub(super) fn end(&self) -> u64 {
        region_position(self.count() as u64, self.region_bytes)
    }

    /// Records that the file has grown by one region.
    pub(super) fn add(&mut self) {
        assert!(self.free.insert(self.count() as u64), "regions are numbered without gaps");
        self.has_overflowed = false;
    }

    /// Whether the current region has space for a group of `bytes`.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        self.live.back().is_some_and(|region| region.used_bytes + bytes <= self.region_bytes)
    }

    /// Switches to a free region for a group that does not fit in the current one. Returns false if no region
    /// is free or switching would not help.
    pub(super) fn advance(&mut self, bytes: u64) -> bool {
        // Recovery expects at least one group in every region but the last.
        if bytes > self.region_bytes || self.live.back().is_some_and(|region| region.used_bytes == 0) {
            return false;
        }
        let Some(index) = self.free.pop_first() else {
            self.has_overflowed = true;
            return false;
        };
        let members = Participants::new(self.next_generation);
        self.next_generation += 1;
        self.live.push_back(Region { index, used_bytes: 0, members, forwarders: BTreeSet::new() });
        true
    }

    pub(super) fn allocate(&mut self, bytes: u64) -> Slot {
        let region = self.live.back_mut().expect("a staged group has a live region");
        let position = region_position(region.index, self.region_bytes) + region.used_bytes;
        region.used_bytes += bytes;
        assert!(region.used_bytes <= self.region_bytes, "a group must fit in its region");
        Slot { generation: region.members.generation, position, bytes }
    }

    /// Releases the slot of a failed write, so that the next group overwrites it.
    pub(super) fn release(&mut self, slot: Slot) {
        let (region_bytes, region) = (self.region_bytes, self.region_mut(slot));
        region.used_bytes -= slot.bytes;
        let end = region_position(region.index, region_bytes) + region.used_bytes;
        assert_eq!(slot.position, end, "only the last slot is released");
    }

    /// Records that a log has batches up to `offset` in the group at `slot`.
    pub(super) fn register(&mut self, slot: Slot, membership: &Membership, offset: i64) {
        self.region_mut(slot).members.register(membership, Destination::Own, offset);
    }

    /// Records that another core has frames in the next group. Returns the generation of its region.
    pub(super) fn register_forwarder(&mut self, core: u32) -> u64 {
        let region = self.live.back_mut().expect("a staged group has a live region");
        region.forwarders.insert(core);
        region.members.generation
    }

    fn region_mut(&mut self, slot: Slot) -> &mut Region {
        let current = self.live.back_mut().filter(|region| region.members.generation == slot.generation);
        current.expect("the current region does not change during a write")
    }

    /// The oldest live generation.
    pub(super) fn first_generation(&self) -> u64 {
        self.live.front().map_or(self.next_generation, |oldest| oldest.members.generation)
    }

    /// The next step towards a file of the minimum size.
    pub(super) fn next_step_to_shrink(&self, may_vacate: bool) -> Option<Step> {
        let last = self.count().checked_sub(1).filter(|last| *last >= COUNT_MIN)? as u64;
        if self.free.contains(&last) {
            Some(Step::Shrink)
        } else if self.live.len() > 1 {
            Some(Step::Reclaim)
        } else {
            (may_vacate && self.live.iter().all(|region| region.used_bytes > 0)).then_some(Step::Vacate)
        }
    }

    /// Gives up the last region of the file.
    pub(super) fn remove_last(&mut self) {
        assert!(self.free.remove(&(self.count() as u64 - 1)), "only a free region is removed");
    }

    /// Whether a quarter of the file, and at least one region, is free.
    pub(super) fn has_enough_free(&self) -> bool {
        self.free.len() >= (self.count() / 4).max(1)
    }

    /// The next step towards that.
    pub(super) fn next_step(&self, may_grow: bool, may_reclaim: bool) -> Option<Step> {
        if self.has_enough_free() {
            return None;
        }
        let oldest = self.live.front().filter(|_| may_reclaim && self.live.len() > 1);
        let is_cheap = oldest
            .is_some_and(|oldest| oldest.members.logs.len() <= FEW_MEMBERS && oldest.forwarders.is_empty());
        if may_grow && self.count() < self.count_max && (!is_cheap || self.has_overflowed) {
            return Some(Step::Grow);
        }
        oldest.map(|_| Step::Reclaim)
    }

    /// The generation of the oldest region, its logs on this core, and its forwarders.
    pub(super) fn oldest(&self) -> (u64, Vec<Participant>, BTreeSet<u32>) {
        let oldest = self.live.front().expect("a live region exists to reclaim");
        (oldest.members.generation, oldest.members.logs.clone(), oldest.forwarders.clone())
    }

    pub(super) fn free_oldest(&mut self) {
        assert!(self.live.len() > 1, "the current region is never reclaimed");
        self.free.extend(self.live.pop_front().map(|oldest| oldest.index));
    }
}

fn count_max(file_bytes: u64, region_bytes: u64) -> usize {
    usize::try_from(file_bytes / region_bytes).unwrap_or(usize::MAX).max(COUNT_MIN)
}

/// The file position of a region. Regions start after the header block.
pub(super) fn region_position(index: u64, region_bytes: u64) -> u64 {
    BLOCK + index * region_bytes
}
