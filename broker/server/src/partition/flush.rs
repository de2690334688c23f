//! Passes a partition's appends to its core's group commit, and handles their completion.

use std::rc::Rc;

use reactor::host;
use storage::disk::Class;
use storage::group_commit::{FlushObserver, GroupCommit};
use storage::log::{Flushed, Log};

use super::Partition;
use super::log_dir::LogDir;

impl Partition {
    /// Schedules everything appended to become durable. Followers replicate it meanwhile: their waiting
    /// fetches are woken, and run once the appending task has finished its request.
    pub(super) fn flush(self: &Rc<Self>, log: &Rc<Log>) {
        self.log_dir().group_commit().schedule(log, self.clone());
        self.notify_offsets();
    }
}

impl FlushObserver for Partition {
    fn flush_began(&self) {
        self.flush_started_ns.set(host().now_ns());
    }

    fn flush_ended(self: Rc<Self>, log: &Rc<Log>, flushed: Flushed) {
        let (log_dir, now_ns) = (self.log_dir(), host().now_ns());
        log_dir.metrics.flushed(flushed, now_ns - self.flush_started_ns.get());
        self.advance_timed_appends(log, None);
        self.advance_high_watermark();
        self.blocking_transaction.observe(log.producers().first_unstable_offset(), now_ns);
        log_dir.maintain_commit_log();
        self.maintain(log);
    }
}

impl LogDir {
    /// The directory's group commit, whose task is started by the first append.
    fn group_commit(&self) -> &GroupCommit {
        self.group_commit.get_or_init(|| {
            let group_commit = Rc::<GroupCommit>::default();
            host().spawn(Class::Append, group_commit.run());
            group_commit
        })
    }

    /// Called twice a second. Writes old tails, and retries writes that failed for lack of space.
    pub(crate) fn tick_writes(self: &Rc<Self>) {
        if let Some(group_commit) = self.group_commit.get() {
            group_commit.tick();
        }
        if let Some(commit_log) = &*self.commit_log.borrow() {
            commit_log.tick();
        }
        self.maintain_commit_log();
    }

    fn maintain_commit_log(self: &Rc<Self>) {
        let commit_log = self.commit_log.borrow();
        let Some(commit_log) = commit_log.as_ref().filter(|it| it.needs_maintenance()) else { return };
        let (log_dir, maintenance) = (self.clone(), commit_log.maintain());
        let reporting = async move {
            if let Err(error) = maintenance.await
                && log_dir.commit_log_lines.admit(host().now_ns()).is_some()
            {
                let directory = log_dir.location.path.display();
                tracing::warn!(%directory, %error, "failed to free space in the commit log; logs may have to fsync individually");
            }
        };
        // The I/O has low priority, but the task does not, because appends depend on it keeping up.
        host().spawn(Class::Append, Box::pin(reporting));
    }
}
