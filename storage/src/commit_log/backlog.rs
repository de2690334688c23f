//! Chooses the next tail to write to its segment: full tails first, then the oldest. Does no I/O.
//!
//! With more tails than the configured memory can keep large, they are written in turn, at a pace that
//! follows the committed bytes. So their writes do not coincide, and a region is written back before it is
//! reclaimed.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use super::options::PACED_WRITE_BYTES;
use super::{Limits, Member, Membership};

/// The maximum number of tails that all cores write to a disk per tick because of age alone. With few logs,
/// segment files catch up with acknowledgements within two ticks; with many, the extra writes stay bounded.
const AGED_PER_TICK: usize = 64;
/// How far the paced writes may fall behind the committed bytes, or be ahead of them.
const CREDIT_BYTES_MAX: isize = 256 * PACED_WRITE_BYTES as isize;

/// The size of a log's tails.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TailSize {
    /// Bytes that are durable only in the commit log.
    pub(crate) unwritten_bytes: usize,
    pub(crate) memory_bytes: usize,
    pub(crate) is_being_written: bool,
}

/// A log's entry in the backlog.
#[derive(Clone, Copy, Default)]
pub(super) struct Entry {
    key: Option<Key>,
    memory_bytes: usize,
    /// The tail is due and waits for its turn, so it is not queued again.
    is_taken: bool,
}

impl Entry {
    pub(super) fn released(self) -> Self {
        Self { is_taken: false, ..self }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    can_grow: bool,
    /// Increases with the time at which the tail was started.
    ticket: u64,
}

pub(super) struct Backlog {
    limits: Limits,
    queue: BTreeMap<Key, Weak<dyn Member>>,
    memory_bytes: usize,
    next_ticket: u64,
    /// `next_ticket` at the last two ticks, the earlier one first.
    ticks: [u64; 2],
    aged_per_tick: usize,
    aged_left: usize,
    /// The memory budget, which follows the number of logs.
    budget_bytes: usize,
    /// The committed bytes that no write has been made for.
    credit_bytes: isize,
    /// Set after a write fails. No further write starts before the next tick.
    pub(super) is_paused: bool,
    pub(super) is_running: bool,
}

impl Backlog {
    pub(super) fn new(limits: Limits, cores: usize) -> Self {
        Self {
            limits,
            queue: BTreeMap::new(),
            memory_bytes: 0,
            next_ticket: 0,
            ticks: [0; 2],
            aged_per_tick: (AGED_PER_TICK / cores.max(2)).max(1),
            aged_left: 0,
            budget_bytes: limits.unwritten_bytes,
            credit_bytes: 0,
            is_paused: false,
            is_running: false,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.memory_bytes >= self.budget_bytes
    }

    #[inline]
    pub(super) fn track(&mut self, membership: &Membership, size: TailSize, was_written: bool) {
        let before = membership.backlog.get();
        self.memory_bytes = self.memory_bytes + size.memory_bytes - before.memory_bytes;
        // A tail that is being written leaves the queue; its writer reports the size again afterwards.
        let key = (size.unwritten_bytes > 0 && !size.is_being_written && !before.is_taken).then(|| {
            let ticket = before.key.filter(|_| !was_written).map_or(self.next_ticket, |key| key.ticket);
            self.next_ticket = self.next_ticket.max(ticket + 1);
            // Count the tail as full slightly early, so that batches arriving before the write starts still
            // fit in its buffer.
            Key { can_grow: size.unwritten_bytes < self.limits.segment_write_bytes / 8 * 7, ticket }
        });
        if key != before.key {
            before.key.map(|key| self.queue.remove(&key));
            key.map(|key| self.queue.insert(key, Weak::clone(&membership.member)));
        }
        membership.backlog.set(Entry { key, memory_bytes: size.memory_bytes, ..before });
    }

    pub(super) fn count_committed(&mut self, bytes: usize) {
        let is_paced = self.queue.len() * PACED_WRITE_BYTES / 2 > self.limits.unwritten_bytes / 4 * 3;
        self.credit_bytes =
            if is_paced { (self.credit_bytes + bytes as isize).min(CREDIT_BYTES_MAX) } else { 0 };
    }

    pub(super) fn tick(&mut self, budget_bytes: usize) {
        self.budget_bytes = budget_bytes;
        self.ticks = [self.ticks[1], self.next_ticket];
        self.aged_left = self.aged_per_tick;
        self.is_paused = false;
    }

    pub(super) fn has_due(&self) -> bool {
        let Some((first, _)) = self.queue.first_key_value().filter(|_| !self.is_paused) else { return false };
        // The last quarter of the budget is reserved for batches that arrive while writes are in flight.
        let is_memory_low = self.memory_bytes > self.budget_bytes / 4 * 3;
        let is_aged = self.aged_left > 0 && first.ticket < self.ticks[0];
        !first.can_grow || is_memory_low || is_aged || self.credit_bytes >= PACED_WRITE_BYTES as isize
    }

    pub(super) fn take_due(&mut self) -> Option<Rc<dyn Member>> {
        let (_, member) = self.has_due().then(|| self.queue.pop_first()).flatten()?;
        let member = member.upgrade().expect("a log leaves the backlog when it is dropped");
        let entry = &member.membership().backlog;
        entry.set(Entry { key: None, is_taken: true, ..entry.get() });
        self.aged_left = self.aged_left.saturating_sub(1);
        self.credit_bytes = (self.credit_bytes - PACED_WRITE_BYTES as isize).max(-CREDIT_BYTES_MAX);
        Some(member)
    }
}
