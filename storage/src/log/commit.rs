//! A log's side of its core's [commit log](crate::commit_log). Batches sent there become durable with their
//! group, and stay in the tail until they are written to their segment.

use std::cell::{Cell, OnceCell};
use std::rc::{Rc, Weak};

use super::activity::Activity;
use super::idleness::Idleness;
use super::{Log, State};
use crate::Error;
use crate::bulk::Rank;
use crate::commit_log::{
    CommitLog, Destination, FrameHeader, LogKey, Member, Membership, Staging, SyncRecorder, TailSize,
};
use crate::disk::{BLOCK_BYTES, LocalFuture};
use crate::format::SegmentFile;
use crate::lease::{Lease, LeaseFiles, LeaseId};
use crate::segment::{Mark, OpenSegment};
use crate::syncer::Syncer;

/// A log's frames in groups that have not completed. Together they are one [`Activity::Flush`].
#[derive(Clone, Copy)]
struct StagedFrames {
    /// That of their segment.
    base_offset: i64,
    destination: Destination,
    first_end: Mark,
    second_end: Option<Mark>,
}

struct Committer {
    commit_log: Rc<CommitLog>,
    membership: Membership,
    staged: Cell<Option<StagedFrames>>,
    /// The commit log may hold batches of the current lease up to this offset.
    committed_offset: Cell<i64>,
    /// A flush was small enough for a frame, but the log had no lease on the preferred commit log.
    wants_lease: Cell<bool>,
    idleness: Cell<Idleness>,
}

/// What the log knows of the [lease](crate::lease) in its directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LeaseState {
    #[default]
    Released,
    /// The frames of this lease are being replayed. It must outlast a failure of that.
    Replaying(Lease),
    /// The directory may hold this lease, but the log must write no frames under it: it is that of an
    /// earlier run, or its change has failed.
    Stale(Lease),
    Held(Lease),
}

impl LeaseState {
    pub(super) fn lease(self) -> Option<Lease> {
        match self {
            Self::Released => None,
            Self::Replaying(lease) | Self::Stale(lease) | Self::Held(lease) => Some(lease),
        }
    }

    fn held(self) -> Option<Lease> {
        if let Self::Held(lease) = self { Some(lease) } else { None }
    }
}

/// A log's ties to commit logs. Both are on the heap, because idle logs must stay small.
#[derive(Default)]
pub(super) struct CommitState {
    /// Set if the core has a commit log.
    committer: OnceCell<Box<Committer>>,
    lease: Cell<Option<Box<LeaseState>>>,
}

impl CommitState {
    pub(super) fn lease(&self) -> LeaseState {
        let boxed = self.lease.take();
        let state = boxed.as_deref().copied().unwrap_or_default();
        self.lease.set(boxed);
        state
    }

    pub(super) fn idleness(&self) -> Idleness {
        self.committer.get().map(|it| it.idleness.get()).unwrap_or_default()
    }

    pub(super) fn update_idleness(&self, change: impl FnOnce(Idleness) -> Idleness) {
        if let Some(committer) = self.committer.get() {
            committer.idleness.update(change);
        }
    }

    pub(super) fn set_lease(&self, state: LeaseState) {
        self.lease.set(state.lease().map(|_| Box::new(state)));
    }
}

impl Log {
    /// Lets future flushes use `commit_log`. Has no effect unless the topic has an id, and both have the same
    /// [durability](super::Durability). A log keeps the first commit log that it is given.
    pub fn commit_with(self: &Rc<Self>, commit_log: Rc<CommitLog>) {
        if !self.dir.topic_id.is_zero() && self.config().durability == commit_log.options().durability {
            let log: Weak<Self> = Rc::downgrade(self);
            let _ = self.commit.committer.set(Box::new(Committer {
                commit_log,
                membership: Membership::new(log),
                staged: Cell::new(None),
                committed_offset: Cell::new(0),
                wants_lease: Cell::new(false),
                idleness: Cell::default(),
            }));
        }
    }

    pub(crate) fn commit_log(&self) -> Option<&Rc<CommitLog>> {
        self.commit.committer.get().map(|committer| &committer.commit_log)
    }

    /// Size of the batches that are not durable yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.state.borrow().open_segments().map(|segment| segment.pending_bytes()).sum()
    }

    /// Size of the batches that the next flush would take, if it could start now.
    pub(crate) fn unstaged_bytes(&self) -> usize {
        let Some(staged) = self.commit.committer.get().and_then(|it| it.staged.get()) else {
            return self.pending_bytes();
        };
        // Only within the core's own file do frames complete, and fail, in order.
        let state = self.state.borrow();
        if staged.destination != Destination::Own || staged.second_end.is_some() || state.fence.is_some() {
            return 0;
        }
        let open = state.segment(staged.base_offset).and_then(|segment| segment.open.as_deref());
        open.map_or(0, |open| (open.tail.end().end.position - staged.first_end.end.position) as usize)
    }

    /// Whether there are batches for a second frame, while the first is in flight.
    pub(crate) fn needs_second_frame(&self) -> bool {
        let overlaps =
            |it: &Committer| it.commit_log.overlap_bytes_min().is_some() && it.staged.get().is_some();
        self.commit.committer.get().is_some_and(|it| overlaps(it)) && self.unstaged_bytes() > 0
    }

    /// Stages the pending batches in the commit log's next group, unless they exceed `bytes_max`.
    pub(crate) fn stage(&self, bytes_max: usize) -> Staging {
        let is_due = self.state.borrow().allows_flush() || self.needs_second_frame();
        let Some(committer) = self.commit.committer.get().filter(|_| is_due) else {
            return Staging::Rejected;
        };
        let (mut state, earlier) = (self.state.borrow_mut(), committer.staged.get());
        let Some((base_offset, open)) = state.stageable() else { return Staging::Rejected };
        assert!(earlier.is_none_or(|it| it.base_offset == base_offset), "frames in flight share a segment");
        let (from, to) = (earlier.map_or(open.durable, |it| it.first_end).end, open.tail.end());
        let bytes = (to.end.position - from.position) as usize;
        let tail_bytes = open.unwritten_bytes() + (to.end.position - open.durable.end.position) as usize;
        if bytes > bytes_max || tail_bytes > committer.commit_log.tail_bytes_max() {
            return Staging::TooLarge;
        }
        let held = self.commit.lease().held().unwrap_or_default();
        let (destination, is_preferred) = committer.commit_log.destination(&held);
        committer.wants_lease.set(committer.wants_lease.get() || !is_preferred);
        let destination = destination.filter(|it| earlier.is_none_or(|earlier| earlier.destination == *it));
        let Some(destination) = destination else { return Staging::Rejected };
        let batches = open.tail.batches_from(from.offset).map(|batch| &batch.data);
        let ((topic_id, partition), follows, end_offset) = (self.key(), from.offset, to.end.offset);
        let header = FrameHeader { topic_id, partition, lease: held.id, follows, end_offset, bytes };
        let staging = committer.commit_log.stage(destination, &committer.membership, header, batches);
        if let Staging::Staged(..) = staging {
            committer.staged.set(Some(match earlier {
                Some(earlier) => StagedFrames { second_end: Some(to), ..earlier },
                None => {
                    state.activities.start(Activity::Flush);
                    StagedFrames { base_offset, destination, first_end: to, second_end: None }
                }
            }));
            committer.committed_offset.set(to.end.offset);
        }
        staging
    }

    fn key(&self) -> LogKey {
        (self.dir.topic_id, self.dir.partition)
    }

    /// The lease of a new directory. With its lineage, a copy of the directory admits all later frames.
    pub(super) fn first_lease(&self) -> Lease {
        self.commit.lease().lease().unwrap_or_else(|| {
            let lineage = self.commit_log().map_or(0, |it| it.members().new_lineage(it.id()));
            Lease::released(LeaseId { number: 0, lineage })
        })
    }

    /// Whether maintenance should take a lease.
    pub(super) fn needs_lease(&self) -> bool {
        let Some(committer) = self.commit.committer.get().filter(|it| it.wants_lease.get()) else {
            return false;
        };
        let held = self.commit.lease().held().unwrap_or_default();
        committer.commit_log.usable_files().any(|id| !held.names(id))
    }

    /// Takes a new lease on the commit logs that exist, which ends any earlier one, or extends the held one.
    pub(super) async fn take_lease(&self, syncer: &Syncer<'_>) -> Result<(), Error> {
        let committer = self.commit.committer.get().expect("only a log with a commit log wants a lease");
        let (commit_log, directory) = (&committer.commit_log, self.dir.directory());
        let _running = self.start(Activity::Lease).await?;
        committer.wants_lease.set(false);
        let known = match self.commit.lease() {
            LeaseState::Held(held) => return self.extend_lease(held, commit_log, syncer).await,
            state => state.lease(),
        };
        self.sync_durable().await?;
        let files = LeaseFiles::read(&*self.disk, &directory).await?;
        let last = known.into_iter().chain(files.lease()).map(|it| it.id).max().unwrap_or_default();
        let lineage = match last.lineage {
            0 => commit_log.members().new_lineage(commit_log.id()),
            lineage => lineage,
        };
        let lease =
            Lease::released(LeaseId { number: last.number + 1, lineage }).with(commit_log.usable_files());
        if !lease.is_held() {
            return Ok(());
        }
        commit_log.members().add_lease(self.key());
        self.commit.set_lease(LeaseState::Stale(lease));
        files.replace(syncer, &directory, lease).await?;
        self.commit.set_lease(LeaseState::Held(lease));
        committer.wants_lease.set(false);
        Ok(())
    }

    /// Frames continue meanwhile, because the lease keeps its id.
    async fn extend_lease(
        &self,
        held: Lease,
        commit_log: &CommitLog,
        syncer: &Syncer<'_>,
    ) -> Result<(), Error> {
        let (extended, directory) = (held.with(commit_log.usable_files()), self.dir.directory());
        LeaseFiles::read(&*self.disk, &directory).await?.replace(syncer, &directory, extended).await?;
        if self.commit.lease() == LeaseState::Held(held) {
            self.commit.set_lease(LeaseState::Held(extended));
        }
        Ok(())
    }

    /// Releases the lease if frames may hold batches from `end_offset` on. Must complete before those offsets
    /// are reused.
    pub(super) async fn revoke(&self, end_offset: i64, syncer: &Syncer<'_>) -> Result<(), Error> {
        let is_unaffected = matches!(self.commit.lease(), LeaseState::Held(_))
            && self.commit.committer.get().is_some_and(|it| it.committed_offset.get() <= end_offset);
        if is_unaffected {
            Ok(())
        } else {
            self.release_lease(|it| !matches!(it, LeaseState::Replaying(_)), syncer).await
        }
    }

    /// Releases the lease of an earlier run, if the log has not taken a new one yet. The commit log that it
    /// names must exist until then.
    pub async fn release_earlier_lease(&self) -> Result<(), Error> {
        let is_stale = |state| matches!(state, LeaseState::Stale(_));
        if !is_stale(self.commit.lease()) {
            return Ok(());
        }
        self.release_lease(is_stale, &self.bulk_syncer(Rank::Last).await).await
    }

    /// Fsyncs the durable batches in their segments, and then durably releases the lease if it `is_due`.
    pub(super) async fn release_lease(
        &self,
        is_due: fn(LeaseState) -> bool,
        syncer: &Syncer<'_>,
    ) -> Result<(), Error> {
        let _running = self.start(Activity::Lease).await?;
        let Some(lease) = self.commit.lease().lease().filter(|_| is_due(self.commit.lease())) else {
            return Ok(());
        };
        // Only a later flush is a reason for another lease.
        self.commit.committer.get().inspect(|it| it.wants_lease.set(false));
        self.commit.set_lease(LeaseState::Stale(lease));
        assert!(
            self.commit.committer.get().is_none_or(|it| it.staged.get().is_none()),
            "no frame is in flight"
        );
        self.sync_durable().await?;
        let directory = self.dir.directory();
        let files = LeaseFiles::read(&*self.disk, &directory).await?;
        // A creation that has failed may have left a lease too.
        if self.state.borrow().has_directory || files.lease().is_some() {
            files.replace(syncer, &directory, Lease::released(lease.id)).await?;
        }
        self.forget_lease();
        Ok(())
    }

    /// Call once the directory durably holds no lease, or is deleted.
    pub(super) fn forget_lease(&self) {
        self.commit.set_lease(LeaseState::Released);
        if let Some(committer) = self.commit.committer.get() {
            committer.commit_log.members().remove_lease(self.key());
            committer.committed_offset.set(0);
        }
    }

    /// Reports the tail's size to the commit log, which schedules its write-back. `was_written` resets the
    /// tail's age.
    pub(super) fn report_tail(&self, was_written: bool) {
        let Some(committer) = self.commit.committer.get() else { return };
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
        let Some(committer) = self.commit.committer.get() else { return };
        committer.commit_log.track(&committer.membership, TailSize::default(), true);
        if self.needs_commit_log() {
            committer.commit_log.members().orphan_frames();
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
        &self.commit.committer.get().expect("a member log has a commit log").membership
    }

    fn complete_commit(&self, outcome: &Result<(), Error>) -> i64 {
        let committer = self.commit.committer.get().expect("a member log has a commit log");
        let staged = committer.staged.get().expect("the log has staged batches");
        let rest = staged.second_end.map(|first_end| StagedFrames { first_end, second_end: None, ..staged });
        committer.staged.set(rest);
        match outcome {
            _ if self.state.borrow().fence.is_some() => {}
            Ok(()) => {
                assert!(!self.state.borrow().has_rolled_back_data, "no frame succeeds after a failed one");
                assert!(self.durable_offset() < staged.first_end.end.offset, "frames complete in order");
                self.advance_durable(staged.base_offset, staged.first_end);
            }
            Err(error) => self.fail_flush(error),
        }
        if rest.is_none() {
            self.finish_activity(Activity::Flush);
        }
        self.report_tail(false);
        self.durable_offset()
    }

    fn abandon_commit(&self) {
        let staged = self.commit.committer.get().and_then(|it| it.staged.take());
        assert!(staged.is_some_and(|it| it.second_end.is_none()), "a declined frame is its log's only one");
        self.finish_activity(Activity::Flush);
    }

    fn sync_recorder(self: Rc<Self>, offset: i64) -> Option<(String, SyncRecorder)> {
        if self.fenced().is_some() {
            return None;
        }
        let ((base_offset, _, mark), swaps) =
            (self.state.borrow().first_unsynced(offset)?, self.swap_count());
        let path = self.path(base_offset, SegmentFile::Log);
        let record: SyncRecorder = Box::new(move |outcome| {
            match outcome.map_err(|error| Error::io(&self.dir.directory(), error)) {
                // A running fsync may have taken the file's error, which the shared sync then missed.
                Ok(()) if self.fenced().is_none() && !self.is_running(Activity::Sync) => {
                    self.record_sync(base_offset, mark, swaps);
                }
                // After a failure of the device, a later fsync may falsely succeed.
                Err(error) if error.is_media_error() => self.fence(&error),
                _ => {}
            }
        });
        Some((path, record))
    }

    fn has_unwritten(&self, offset: i64) -> bool {
        let offset = offset.min(self.durable_offset());
        self.state.borrow().first_unwritten(offset).is_some()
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
        state.deletions.has_unsynced()
            || state.first_unwritten(i64::MAX).is_some()
            || state.first_unsynced(i64::MAX).is_some()
    }
}
