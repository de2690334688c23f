//! A log's side of its core's [commit log](crate::commit_log). Batches sent there become durable with their
//! group, and stay in the tail until they are written to their segment.

use std::cell::Cell;
use std::rc::{Rc, Weak};

use super::activity::Activity;
use super::{Durability, Log, State};
use crate::Error;
use crate::commit_log::{CommitLog, FrameHeader, Member, Membership, Staging, TailSize};
use crate::disk::{BLOCK_BYTES, LocalFuture};
use crate::segment::{Mark, OpenSegment};

pub(super) struct Committer {
    pub(super) commit_log: Rc<CommitLog>,
    membership: Membership,
    /// The segment's base offset and the end of the batches staged in a group that has not completed.
    staged: Cell<Option<(i64, Mark)>>,
    /// Commit logs may hold this log's batches up to this offset.
    committed_offset: Cell<i64>,
}

impl Log {
    /// Lets future flushes use `commit_log`. Has no effect unless the topic has an id and the log uses
    /// [`Durability::Synced`]. A log keeps the first commit log that it is given.
    pub fn commit_with(self: &Rc<Self>, commit_log: Rc<CommitLog>) {
        if !self.dir.topic_id.is_zero() && self.config().durability == Durability::Synced {
            let log: Weak<Self> = Rc::downgrade(self);
            let _ = self.committer.set(Box::new(Committer {
                commit_log,
                membership: Membership::new(log),
                staged: Cell::new(None),
                committed_offset: Cell::new(self.leftover_offset.get()),
            }));
        }
    }

    pub(crate) fn commit_log(&self) -> Option<&Rc<CommitLog>> {
        self.committer.get().map(|committer| &committer.commit_log)
    }

    /// Size of the batches that are not durable yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.state.borrow().open_segments().map(|segment| segment.pending_bytes()).sum()
    }

    /// Stages the pending batches in the commit log's next group, unless they exceed `bytes_max`.
    pub(crate) fn stage(&self, bytes_max: usize) -> Staging {
        let Some(committer) = self.committer.get().filter(|_| self.needs_flush()) else {
            return Staging::Rejected;
        };
        let mut state = self.state.borrow_mut();
        let Some((base_offset, open)) = state.stageable() else { return Staging::Rejected };
        let (from, to) = (open.durable.end, open.tail.end());
        let bytes = (to.end.position - from.position) as usize;
        if bytes > bytes_max || open.unwritten_bytes() + bytes > committer.commit_log.tail_bytes_max() {
            return Staging::Rejected;
        }
        let batches = open.tail.batches_from(from.offset).map(|batch| &batch.data[..]);
        let header = self.frame_header(from.offset, bytes);
        let staging = committer.commit_log.stage(&committer.membership, header, batches);
        if let Staging::Staged(..) = staging {
            state.activities.start(Activity::Flush);
            committer.staged.set(Some((base_offset, to)));
            committer.committed_offset.set(to.end.offset);
        }
        staging
    }

    fn frame_header(&self, follows: i64, bytes: usize) -> FrameHeader {
        FrameHeader { topic_id: self.dir.topic_id, partition: self.dir.partition, follows, bytes }
    }

    /// Revokes rolled-back or truncated batches from `end_offset` on that may be in a commit log. Must
    /// complete before those offsets are reused.
    pub(super) async fn revoke(&self, end_offset: i64) -> Result<(), Error> {
        if let Some(committer) = self.committer.get().filter(|it| it.committed_offset.get() > end_offset) {
            self.write_revocation(end_offset).await?;
            committer.committed_offset.set(end_offset);
        }
        Ok(())
    }

    /// Revokes all batches of a closed log that will be reopened in this run. The reopened log does not know
    /// what the commit log holds, so a crash would otherwise restore data that it truncates. Does nothing if
    /// the log's own files are incomplete.
    pub async fn revoke_committed(&self) -> Result<(), Error> {
        assert!(self.is_running(Activity::Close), "the log must be closed before its batches are revoked");
        if self.needs_commit_log() { Ok(()) } else { self.revoke(0).await }
    }

    pub(super) async fn write_revocation(&self, end_offset: i64) -> Result<(), Error> {
        let Some(commit_log) = self.commit_log() else { return Ok(()) };
        commit_log.revoke(self.frame_header(end_offset, 0)).await
    }

    /// Reports the tail's size to the commit log, which schedules its write-back. `was_written` resets the
    /// tail's age.
    pub(super) fn report_tail(&self, was_written: bool) {
        let Some(committer) = self.committer.get() else { return };
        let mut size = TailSize { is_being_written: self.is_running(Activity::Write), ..TailSize::default() };
        let state = self.state.borrow();
        // A fenced log's tail can never be written, so it is not counted.
        let opens = state.open_segments().filter_map(|segment| segment.open.as_deref());
        for open in opens.filter(|open| state.fence.is_none() && open.unwritten_bytes() > 0) {
            size.unwritten_bytes += open.unwritten_bytes();
            size.memory_bytes += open.tail.memory_bytes();
        }
        committer.commit_log.track(&committer.membership, size, was_written);
    }

    /// Deregisters the log from the commit log when the log is dropped.
    pub(super) fn leave_commit_log(&self) {
        let Some(committer) = self.committer.get() else { return };
        committer.commit_log.track(&committer.membership, TailSize::default(), true);
        if self.needs_commit_log() {
            committer.commit_log.keep_file();
        }
    }
}

impl State {
    /// The segment whose pending batches may go to the commit log. Its file must be open and preallocated for
    /// them, so that the later write-back cannot hit a full disk.
    fn stageable(&self) -> Option<(i64, &OpenSegment)> {
        if self.has_rolled_back_data || self.activities.has_any(&[Activity::Truncate, Activity::Close]) {
            return None;
        }
        let base_offset = self.first_pending()?;
        let open = self.segment(base_offset)?.open.as_deref()?;
        let end = u64::from(open.tail.end().end.position).next_multiple_of(BLOCK_BYTES as u64);
        let is_ready =
            open.on_disk.is_ready() && open.tail.missing().is_none() && open.preallocation.reserved >= end;
        is_ready.then_some((base_offset, open))
    }
}

impl Member for Log {
    fn membership(&self) -> &Membership {
        &self.committer.get().expect("a member log has a commit log").membership
    }

    fn complete_commit(&self, outcome: &Result<(), Error>) -> i64 {
        let staged = self.committer.get().and_then(|committer| committer.staged.take());
        let (base_offset, mark) = staged.expect("the log has staged batches");
        match outcome {
            _ if self.state.borrow().fence.is_some() => {}
            Ok(()) => self.advance_durable(base_offset, mark),
            Err(error) => self.fail_flush(error),
        }
        self.finish_activity(Activity::Flush);
        self.report_tail(false);
        self.durable_offset()
    }

    fn write_back(self: Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let written = self.write_below(offset.min(self.durable_offset())).await;
            self.report_tail(false);
            written
        })
    }

    fn sync_back(self: Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>> {
        Box::pin(async move { self.sync_below(offset.min(self.durable_offset())).await })
    }

    fn needs_commit_log(&self) -> bool {
        let state = self.state.borrow();
        !state.unsynced_deletions.is_empty()
            || state.first_unwritten(i64::MAX).is_some()
            || state.first_unsynced(i64::MAX).is_some()
    }
}
