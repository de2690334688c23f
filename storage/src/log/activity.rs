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
    /// The lease is taken or released.
    Lease,
    /// The leader epoch file is replaced. Two writers would share its temporary file.
    SaveEpochs,
    Maintenance,
    Compact,
    /// Compaction is replacing segments. No segment is removed from the log meanwhile.
    Replace,
    /// Segment files are renamed or truncated. Readers wait, and repeat any read that overlapped.
    Swap,
    Truncate,
    /// The log is closed or deleted. This activity never finishes.
    Close,
}

struct Exclusions {
    /// The activity does not start while any of these is running.
    blocked_by: &'static [Activity],
    /// Once started, the activity waits for these to finish. Starting first keeps the activities that it
    /// blocks from starving it.
    waits_for: &'static [Activity],
}

impl Activity {
    const fn exclusions(self) -> Exclusions {
        use Activity::{
            Close, Compact, Flush, Lease, Maintenance, Open, Replace, SaveEpochs, Swap, Sync, Truncate, Write,
        };
        let (blocked_by, waits_for): (&[Self], &[Self]) = match self {
            Flush => (&[Flush], &[]),
            Write => (&[Write], &[]),
            Sync => (&[Sync], &[]),
            Open => (&[Open], &[]),
            Lease => (&[Lease], &[]),
            SaveEpochs => (&[SaveEpochs], &[]),
            Maintenance => (&[Maintenance, Truncate, Close], &[]),
            Compact => (&[Compact, Truncate, Close], &[]),
            Replace => (&[Replace], &[]),
            Swap => (&[Swap], &[]),
            Truncate => (&[Truncate, Close], &[Flush, Write, Maintenance, Compact]),
            Close => (&[], &[Flush, Write, Lease, Maintenance, Compact, Truncate]),
        };
        Exclusions { blocked_by, waits_for }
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
    swap_count: u32,
}

impl Activities {
    pub(super) fn has(&self, activity: Activity) -> bool {
        self.running & activity.bit() != 0
    }

    #[inline]
    pub(super) fn has_any(&self, activities: &[Activity]) -> bool {
        activities.iter().any(|activity| self.has(*activity))
    }

    #[inline]
    pub(super) fn allows(&self, activity: Activity) -> bool {
        !self.has_any(activity.exclusions().blocked_by)
    }

    pub(super) fn swap_count(&self) -> u64 {
        self.swap_count.into()
    }

    #[inline]
    pub(super) fn start(&mut self, activity: Activity) {
        assert!(self.allows(activity), "{activity:?} must not start during {self:?}");
        self.running |= activity.bit();
        self.swap_count = self.swap_count.wrapping_add(u32::from(activity == Activity::Swap));
    }

    fn finish(&mut self, activity: Activity) {
        assert!(self.has(activity), "{activity:?} finished without having started");
        self.running &= !activity.bit();
        self.swap_count = self.swap_count.wrapping_add(u32::from(activity == Activity::Swap));
    }
}

/// A guard that finishes its activity when dropped.
#[must_use]
pub(super) struct ActivityGuard<'a> {
    log: &'a Log,
    activity: Activity,
    is_critical: bool,
}

impl ActivityGuard<'_> {
    /// Runs I/O that must not be cancelled. Cancellation leaves the state on disk unknown, so it fences the
    /// log.
    pub(super) async fn critical<T>(&mut self, work: impl Future<Output = T>) -> T {
        self.is_critical = true;
        let result = work.await;
        self.is_critical = false;
        result
    }
}

impl Drop for ActivityGuard<'_> {
    fn drop(&mut self) {
        if self.is_critical {
            self.log.fence(&Error::Fenced(format!("{:?} was cancelled", self.activity)));
        }
        self.log.finish_activity(self.activity);
    }
}

impl Log {
    pub(super) fn is_running(&self, activity: Activity) -> bool {
        self.state.borrow().activities.has(activity)
    }

    /// Starts an activity if the exclusion table allows it now.
    pub(super) fn try_start(&self, activity: Activity) -> Option<ActivityGuard<'_>> {
        let activities = &mut self.state.borrow_mut().activities;
        activities.allows(activity).then(|| {
            activities.start(activity);
            ActivityGuard { log: self, activity, is_critical: false }
        })
    }

    /// Starts an activity as soon as the exclusion table allows it. Fails if the log is closed or deleted
    /// first.
    pub(super) async fn start(&self, activity: Activity) -> Result<ActivityGuard<'_>, Error> {
        let is_blocked_by_close = activity.exclusions().blocked_by.contains(&Activity::Close);
        let is_decided =
            |now: Activities| now.allows(activity) || (is_blocked_by_close && now.has(Activity::Close));
        self.activity_changes.until_true(|| is_decided(self.state.borrow().activities)).await;
        let running = self.try_start(activity).ok_or_else(closing_error)?;
        self.wait_for_others(activity).await;
        Ok(running)
    }

    /// Starts [`Activity::Close`] immediately. The future resolves when the other activities have finished.
    pub(super) fn start_closing(&self) -> impl Future<Output = ()> {
        self.state.borrow_mut().activities.start(Activity::Close);
        self.wait_for_others(Activity::Close)
    }

    async fn wait_for_others(&self, activity: Activity) {
        let others = activity.exclusions().waits_for;
        if !others.is_empty() {
            // Wake a waiting compaction, so that it aborts.
            self.activity_changes.notify_all();
            self.activity_changes.until_true(|| !self.state.borrow().activities.has_any(others)).await;
        }
    }

    /// Finishes an activity, including one that was started without a guard.
    pub(super) fn finish_activity(&self, activity: Activity) {
        self.state.borrow_mut().activities.finish(activity);
        self.activity_changes.notify_all();
    }
}

pub(super) fn closing_error() -> Error {
    Error::Fenced("the log is being closed".to_owned())
}
