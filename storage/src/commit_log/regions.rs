//! The regions of a commit log's file: where the next group goes, and when the file grows or its oldest region is
//! reclaimed. Decides, and does no I/O.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use super::{Member, Membership};
use crate::disk::BLOCK_BYTES;

const BLOCK: u64 = BLOCK_BYTES as u64;
const REGION_BYTES_MAX: u64 = 8 << 20;
/// Reclaiming costs an fsync for each log. With more logs than this the file grows first, to do that less often.
const FEW_MEMBERS: usize = 16;
/// Left for revocations when no region is free: a truncation cannot do without the commit log.
const RESERVE_BYTES_MAX: u64 = 16 * BLOCK;

pub(super) struct Regions {
    region_bytes: u64,
    count_max: usize,
    /// Oldest first, with consecutive generations. The last one takes the groups.
    live: VecDeque<Region>,
    /// Indexes in the file.
    free: Vec<u64>,
    next_generation: u64,
    /// A group found no space, so reclaiming does not keep up.
    has_overflowed: bool,
}

/// A log with batches in a region, and where the last of those ends.
pub(super) type Participant = (Weak<dyn Member>, i64);

struct Region {
    index: u64,
    generation: u64,
    used_bytes: u64,
    members: Vec<Participant>,
}

/// The last region that a log has batches in, and its place among the members.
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
}

impl Regions {
    pub(super) fn new(file_bytes: u64) -> Self {
        let region_bytes = (file_bytes / 4 / BLOCK * BLOCK).clamp(BLOCK, REGION_BYTES_MAX);
        Self {
            region_bytes,
            count_max: usize::try_from(file_bytes / region_bytes).unwrap_or(usize::MAX).max(2),
            live: VecDeque::new(),
            free: Vec::new(),
            next_generation: 1,
            has_overflowed: false,
        }
    }

    pub(super) fn region_bytes(&self) -> u64 {
        self.region_bytes
    }

    pub(super) fn count(&self) -> usize {
        self.live.len() + self.free.len()
    }

    /// Where the last region ends.
    pub(super) fn end(&self) -> u64 {
        region_position(self.count() as u64, self.region_bytes)
    }

    /// The file has one more region.
    pub(super) fn add(&mut self) {
        self.free.push(self.count() as u64);
        self.has_overflowed = false;
    }

    /// Whether the current region has space for a group of so many bytes.
    pub(super) fn fits(&self, bytes: u64, is_revocation: bool) -> bool {
        let keeps_reserve = self.free.is_empty() && !is_revocation;
        let reserve = if keeps_reserve { RESERVE_BYTES_MAX.min(self.region_bytes / 2) } else { 0 };
        self.live.back().is_some_and(|region| region.used_bytes + bytes + reserve <= self.region_bytes)
    }

    /// Goes on in a free region, for a group that does not fit in the current one. False if that does not help.
    pub(super) fn advance(&mut self, bytes: u64) -> bool {
        // Recovery expects a group in each region but the last.
        if bytes > self.region_bytes || self.live.back().is_some_and(|region| region.used_bytes == 0) {
            return false;
        }
        let Some(index) = self.free.pop() else {
            self.has_overflowed = true;
            return false;
        };
        let generation = self.next_generation;
        self.next_generation += 1;
        self.live.push_back(Region { index, generation, used_bytes: 0, members: Vec::new() });
        true
    }

    pub(super) fn allocate(&mut self, bytes: u64) -> Slot {
        let region = self.live.back_mut().expect("a group is staged where there is space");
        let position = region_position(region.index, self.region_bytes) + region.used_bytes;
        region.used_bytes += bytes;
        assert!(region.used_bytes <= self.region_bytes, "a group lies within its region");
        Slot { generation: region.generation, position, bytes }
    }

    /// The write failed: the next group takes its place.
    pub(super) fn release(&mut self, slot: Slot) {
        self.region_mut(slot).used_bytes -= slot.bytes;
    }

    /// A log has batches up to `offset` in a group.
    pub(super) fn register(&mut self, slot: Slot, membership: &Membership, offset: i64) {
        let (known, generation) = (membership.region.get(), slot.generation);
        let members = &mut self.region_mut(slot).members;
        if known.generation == generation {
            // The larger one, should the log have been truncated: that is cautious.
            members[known.index].1 = members[known.index].1.max(offset);
        } else {
            membership.region.set(Registration { generation, index: members.len() });
            members.push((Weak::clone(&membership.member), offset));
        }
    }

    fn region_mut(&mut self, slot: Slot) -> &mut Region {
        let current = self.live.back_mut().filter(|region| region.generation == slot.generation);
        current.expect("a region stays the current one while it is written")
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Rc<dyn Member>> {
        self.live.iter().flat_map(|region| &region.members).filter_map(|(member, _)| member.upgrade())
    }

    /// What it takes to have a quarter of the file free, and at least one region.
    pub(super) fn next_step(&self, may_grow: bool, may_reclaim: bool) -> Option<Step> {
        if self.free.len() >= (self.count() / 4).max(1) {
            return None;
        }
        let oldest = self.live.front().filter(|_| may_reclaim && self.live.len() > 1);
        let is_cheap = oldest.is_some_and(|oldest| oldest.members.len() <= FEW_MEMBERS);
        if may_grow && self.count() < self.count_max && (!is_cheap || self.has_overflowed) {
            return Some(Step::Grow);
        }
        oldest.map(|_| Step::Reclaim)
    }

    /// The generation of the oldest region, and its members.
    pub(super) fn oldest(&self) -> (u64, Vec<Participant>) {
        let oldest = self.live.front().expect("there is one to reclaim");
        (oldest.generation, oldest.members.clone())
    }

    pub(super) fn free_oldest(&mut self) {
        assert!(self.live.len() > 1, "the current region is never reclaimed");
        self.free.extend(self.live.pop_front().map(|oldest| oldest.index));
    }
}

/// Regions follow the file's head.
pub(super) fn region_position(index: u64, region_bytes: u64) -> u64 {
    BLOCK + index * region_bytes
}
