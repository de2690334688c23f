//! Background maintenance of a commit log: providing space for groups, and writing tails back to their
//! segments.

use std::rc::Rc;

use futures_util::future::{OptionFuture, join4};
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::backlog::Entry;
use super::space::SpaceTask;
use super::turns::{Turn, TurnKind};
use super::{CommitLog, Member, WRITES_IN_FLIGHT};
use crate::Error;
use crate::disk::LocalFuture;

impl CommitLog {
    /// Whether [`Self::maintain`] has work to do. Cheap enough to call after each flush.
    pub fn needs_maintenance(&self) -> bool {
        self.needs_space()
            || self.needs_write_back()
            || self.forwarder.iter().any(|it| it.needs_file() || self.needs_turn_to_grow())
    }

    fn needs_space(&self) -> bool {
        !self.space.borrow().is_running && self.next_step().is_some()
    }

    fn needs_write_back(&self) -> bool {
        let backlog = self.backlog.borrow();
        !backlog.is_running && backlog.has_due()
    }

    /// Runs the maintenance that is due and not already running. A failure loses no data: logs write directly
    /// to their segments, and the work is retried after [`Self::tick`]. Do not cancel the future, because
    /// that fences the logs being written.
    pub fn maintain(self: &Rc<Self>) -> LocalFuture<'static, Result<(), Error>> {
        let space = self.needs_space().then(|| SpaceTask::try_start(self)).flatten().map(SpaceTask::run);
        let growth = OptionFuture::from(self.needs_turn_to_grow().then(|| self.grow_in_turn()));
        let write_back = self.needs_write_back().then(|| WriteBackTask::start(self).run());
        let joining = self.forwarder.as_ref().filter(|it| it.needs_file()).map(|forwarder| {
            let (this, request) = (Rc::clone(self), forwarder.request_file());
            async move { this.forwarder.as_ref().expect("this is a forwarder").record_file(request.await) }
        });
        Box::pin(async move {
            let (space, write_back) = (OptionFuture::from(space), OptionFuture::from(write_back));
            let (space, growth, write_back, _) =
                join4(space, growth, write_back, OptionFuture::from(joining)).await;
            [space, growth, write_back].into_iter().flatten().collect()
        })
    }

    /// Makes old tails and failed work due, and adapts the limits to the number of logs. Call this about
    /// twice a second, followed by [`Self::maintain`].
    pub fn tick(&self) {
        self.space.borrow_mut().tick(self.writer.borrow().last_written());
        let logs = self.members.len();
        self.regions.borrow_mut().set_limit(self.limits.file_bytes_for(self.active_cores.logs().max(logs)));
        self.backlog.borrow_mut().tick(self.limits.unwritten_bytes_for(logs));
        self.active_cores.tick();
        self.forwarder.iter().for_each(|it| it.tick());
    }

    /// More would only hold turns while they wait in the runtime's queue.
    pub(super) fn write_backs_max(&self) -> usize {
        self.options.share_of(WRITES_IN_FLIGHT)
    }

    /// [`Member::write_back`], in a turn. It fails only for a log that still needs the commit log.
    pub(super) async fn write_back(&self, member: Rc<dyn Member>, offset: i64) -> Result<(), Error> {
        let _turn = if member.has_unwritten(offset) {
            Turn::take(self.options.sharing.as_ref(), TurnKind::WriteBack).await
        } else {
            None
        };
        member.membership().backlog.update(Entry::released);
        let outcome = Rc::clone(&member).write_back(offset).await;
        if member.needs_commit_log() { outcome } else { Ok(()) }
    }
}

/// Guard for the single task that writes the backlog's tails to their segments.
struct WriteBackTask(Rc<CommitLog>);

impl WriteBackTask {
    fn start(commit_log: &Rc<CommitLog>) -> Self {
        commit_log.backlog.borrow_mut().is_running = true;
        Self(Rc::clone(commit_log))
    }

    async fn run(self) -> Result<(), Error> {
        let (backlog, mut writes, mut result) = (&self.0.backlog, FuturesUnordered::new(), Ok(()));
        loop {
            while writes.len() < self.0.write_backs_max() {
                let Some(member) = backlog.borrow_mut().take_due() else { break };
                writes.push(self.0.write_back(member, i64::MAX));
            }
            let Some(written) = writes.next().await else { return result };
            // A non-transient error has fenced that log, which then leaves the backlog.
            backlog.borrow_mut().is_paused |= written.as_ref().is_err_and(Error::is_transient);
            result = result.and(written);
        }
    }
}

impl Drop for WriteBackTask {
    fn drop(&mut self) {
        self.0.backlog.borrow_mut().is_running = false;
    }
}
