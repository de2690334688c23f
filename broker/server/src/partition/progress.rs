//! When a partition's records last became durable and reached each follower. The flight recorder divides the
//! time of a slow append by these, so that a fast one needs no clock of its own.

use std::cell::{Cell, RefCell};
use std::num::NonZeroU64;
use std::ops::Range;

use reactor::host;

use crate::flight_recorder::request::FollowerTime;

#[derive(Default)]
pub(crate) struct Progress {
    flush_started_ns: Cell<u64>,
    /// Set while two flushes overlap.
    second_flush_started_ns: Cell<Option<NonZeroU64>>,
    last_flush: Cell<Flush>,
    /// Remembered for as long again as it took, because fast flushes may follow before its requests complete.
    slow_flush: Cell<Flush>,
    rolled_ns: Cell<u64>,
    isr_shrunk_ns: Cell<u64>,
    followers: RefCell<Vec<Follower>>,
}

#[derive(Clone, Copy, Default)]
struct Flush {
    started_ns: u64,
    ended_ns: u64,
    /// The durable offset before and after it.
    from_offset: i64,
    to_offset: i64,
}

impl Flush {
    fn duration_ns(self) -> u64 {
        self.ended_ns - self.started_ns
    }

    fn contains(self, offset: i64) -> bool {
        (self.from_offset..self.to_offset).contains(&offset)
    }
}

struct Follower {
    id: i32,
    end_offset: i64,
    /// The oldest step that the high watermark had not passed when it was taken, and its time.
    step: Range<i64>,
    step_ns: u64,
}

impl Progress {
    pub(super) fn start_flush(&self, now_ns: u64) {
        self.flush_started_ns.set(now_ns);
    }

    pub(super) fn start_second_flush(&self, now_ns: u64) {
        self.second_flush_started_ns.set(NonZeroU64::new(now_ns));
    }

    /// Returns the time of the flush.
    pub(super) fn end_flush(&self, durable_offset: i64, now_ns: u64) -> Range<u64> {
        let (started_ns, from_offset) = (self.flush_started_ns.get(), self.last_flush.get().to_offset);
        let flush = Flush { started_ns, ended_ns: now_ns, from_offset, to_offset: durable_offset };
        self.last_flush.set(flush);
        self.flush_started_ns.set(self.second_flush_started_ns.take().map_or(started_ns, NonZeroU64::get));
        let slow = self.slow_flush.get();
        if now_ns >= slow.ended_ns + slow.duration_ns() {
            self.slow_flush.set(flush);
        }
        started_ns..now_ns
    }

    /// Returns whether the last flush was the first of the segment at `base_offset`.
    pub(super) fn check_roll(&self, base_offset: i64) -> bool {
        let last = self.last_flush.get();
        // The offset before this run's first flush is not known.
        let is_roll = last.from_offset > 0 && last.contains(base_offset);
        if is_roll {
            self.rolled_ns.set(last.ended_ns);
        }
        is_roll
    }

    pub(crate) fn has_rolled_since(&self, time_ns: u64) -> bool {
        self.rolled_ns.get() > time_ns
    }

    pub(super) fn record_isr_shrink(&self, now_ns: u64) {
        self.isr_shrunk_ns.set(now_ns);
    }

    pub(super) fn has_isr_shrunk_since(&self, time_ns: u64) -> bool {
        self.isr_shrunk_ns.get() >= time_ns
    }

    /// The time of the flush that wrote `offset`, which was appended at `appended_ns`.
    pub(crate) fn flush_of(&self, offset: i64, appended_ns: u64, now_ns: u64) -> Range<u64> {
        let last = self.last_flush.get();
        if let Some(flush) = [last, self.slow_flush.get()].iter().find(|it| it.contains(offset)) {
            flush.started_ns..flush.ended_ns
        } else if offset >= last.to_offset {
            let is_running =
                |since_ns: &u64| *since_ns > last.started_ns || *since_ns >= last.ended_ns.max(1);
            let running_since_ns = Some(self.flush_started_ns.get()).filter(is_running);
            running_since_ns.unwrap_or(now_ns)..now_ns
        } else {
            // The request was waiting for something else by then, so the length of a later flush will do.
            appended_ns..now_ns.min(appended_ns + last.duration_ns())
        }
    }

    pub(super) fn record_follower(&self, id: i32, end_offset: i64, high_watermark: i64) {
        let mut followers = self.followers.borrow_mut();
        let Some(follower) = followers.iter_mut().find(|it| it.id == id) else {
            return followers.push(Follower { id, end_offset, step: 0..0, step_ns: 0 });
        };
        let before = std::mem::replace(&mut follower.end_offset, end_offset);
        if end_offset < before || (end_offset > before && follower.step.end <= high_watermark) {
            (follower.step, follower.step_ns) = (before..end_offset, host().now_ns());
        }
    }

    pub(crate) fn follower_time(&self, id: i32, offset: i64, appended_ns: u64) -> FollowerTime {
        match self.followers.borrow().iter().find(|it| it.id == id && it.end_offset > offset) {
            Some(it) if it.step.contains(&offset) => {
                FollowerTime::After(it.step_ns.saturating_sub(appended_ns))
            }
            Some(_) => FollowerTime::Earlier,
            None => FollowerTime::Never,
        }
    }
}
