//! Defines which activities may run concurrently in one log, with one exclusion table and one guard type.

use super::Log;
use crate::Error;

/// Work that spans awaits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    /// Pending batches are made durable, by a group commit or in their segment.
    Flush,
    /// A segment file is written. Two concurrent writes would overlap in its last block.
    Write,
    /// An fsync. If two overlapped, one could consume the error for data that the other then reports as
    /// synced.
    Sync,
    /// A segment file is created or opened, or its preallocated space changes.
    Open,
    Upkeep,
    Compact,
    /// Compaction is replacing segments. No segment is removed from the log meanwhile.
    Replace,
    /// Segment files are renamed or truncated. Readers wait, and repeat any read that overlapped.
    Swap,
    Truncate,
    /// The log is closed or deleted. This activity never finishes.
    End,
}

struct Rule {
    /// The activity does not start while any of these is running.
    blocked_by: &'static [Activity],
    /// Once started, the activity waits for these to finish. Starting first keeps the activities that it
    /// blocks from starving it.
    waits_for: &'static [Activity],
}

impl Activity {
    const fn rule(self) -> Rule {
        use Activity::{Compact, End, Flush, Open, Replace, Swap, Sync, Truncate, Upkeep, Write};
        let (blocked_by, waits_for): (&[Self], &[Self]) = match self {
            Flush => (&[Flush], &[]),
            Write => (&[Write], &[]),
            Sync => (&[Sync], &[]),
            Open => (&[Open], &[]),
            Upkeep => (&[Upkeep, Truncate, End], &[]),
            Compact => (&[Compact, Truncate, End], &[]),
            Replace => (&[Replace], &[]),
            Swap => (&[Swap], &[]),
            Truncate => (&[Truncate, End], &[Flush, Write, Upkeep, Compact]),
            End => (&[], &[Flush, Write, Upkeep, Compact, Truncate]),
        };
        Rule { blocked_by, waits_for }
    }

    const fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// The set of running activities.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activities {
    running: u16,
    /// How many times [`Activity::Swap`] has started or finished.
    swaps: u64,
}

impl Activities {
    pub(super) fn has(&self, activity: Activity) -> bool {
        self.running & activity.bit() != 0
    }

    pub(super) fn has_any(&self, activities: &[Activity]) -> bool {
        activities.iter().any(|activity| self.has(*activity))
    }

    pub(super) fn allows(&self, activity: Activity) -> bool {
        !self.has_any(activity.rule().blocked_by)
    }

    pub(super) fn swaps(&self) -> u64 {
        self.swaps
    }

    pub(super) fn begin(&mut self, activity: Activity) {
        assert!(self.allows(activity), "{activity:?} must not start during {self:?}");
        self.running |= activity.bit();
        self.swaps += u64::from(activity == Activity::Swap);
    }

    fn end(&mut self, activity: Activity) {
        assert!(self.has(activity), "{activity:?} finished without having started");
        self.running &= !activity.bit();
        self.swaps += u64::from(activity == Activity::Swap);
    }
}

/// A guard that finishes its activity when dropped.
#[must_use]
pub(super) struct Running<'a> {
    log: &'a Log,
    activity: Activity,
    is_critical: bool,
}

impl Running<'_> {
    /// Runs I/O that must not be cancelled. Cancellation leaves the state on disk unknown, so it fences the
    /// log.
    pub(super) async fn critical<T>(&mut self, work: impl Future<Output = T>) -> T {
        self.is_critical = true;
        let result = work.await;
        self.is_critical = false;
        result
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if self.is_critical {
            self.log.fence(&Error::Fenced(format!("{:?} was cancelled", self.activity)));
        }
        self.log.end_activity(self.activity);
    }
}

impl Log {
    pub(super) fn is_running(&self, activity: Activity) -> bool {
        self.state.borrow().activities.has(activity)
    }

    /// Starts an activity if the exclusion table allows it now.
    pub(super) fn try_begin(&self, activity: Activity) -> Option<Running<'_>> {
        let activities = &mut self.state.borrow_mut().activities;
        activities.allows(activity).then(|| {
            activities.begin(activity);
            Running { log: self, activity, is_critical: false }
        })
    }

    /// Starts an activity as soon as the exclusion table allows it. Fails if the log is closed or deleted
    /// first.
    pub(super) async fn begin(&self, activity: Activity) -> Result<Running<'_>, Error> {
        let is_final = activity.rule().blocked_by.contains(&Activity::End);
        let is_decided = |now: Activities| now.allows(activity) || (is_final && now.has(Activity::End));
        self.waiting.until(|| is_decided(self.state.borrow().activities)).await;
        let running = self.try_begin(activity).ok_or_else(being_closed)?;
        self.wait_for_others(activity).await;
        Ok(running)
    }

    /// Starts [`Activity::Close`] immediately. The future resolves when the other activities have finished.
    pub(super) fn begin_ending(&self) -> impl Future<Output = ()> {
        self.state.borrow_mut().activities.begin(Activity::End);
        self.wait_for_others(Activity::End)
    }

    async fn wait_for_others(&self, activity: Activity) {
        let others = activity.rule().waits_for;
        if !others.is_empty() {
            // Wake a waiting compaction, so that it aborts.
            self.waiting.wake_idle();
            self.waiting.until(|| !self.state.borrow().activities.has_any(others)).await;
        }
    }

    /// Finishes an activity, including one that was started without a guard.
    pub(super) fn end_activity(&self, activity: Activity) {
        self.state.borrow_mut().activities.end(activity);
        self.waiting.wake_idle();
    }
}

pub(super) fn being_closed() -> Error {
    Error::Fenced("the log is being closed".to_owned())
}
