//! Group commit: the frames of many logs are staged in one buffer and made durable with a single `RWF_DSYNC`
//! write.

use std::rc::{Rc, Weak};

use bytes::Bytes;

use super::format::{FRAME_HEADER_BYTES, FrameHeader, GROUP_BYTES_MAX, GroupNumber};
use super::group::GroupBuilder;
use super::regions::Slot;
use super::{CommitLog, Frames, Member, Membership, Receipt, WriteStats};
use crate::Error;
use crate::config::Durability;
use crate::disk::{Class, File, LocalFuture, Sync};
use crate::flushed::Flushed;
use crate::lease::Lease;

/// Groups are numbered in the order in which they are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupId(pub(super) u64);

/// The commit log that a frame goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Own,
    /// That of another core.
    Shared,
}

/// The frames that become durable together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    pub(crate) destination: Destination,
    pub(super) group: GroupId,
}

impl GroupId {
    fn own(self) -> Round {
        Round { destination: Destination::Own, group: self }
    }
}

/// The result of trying to stage a log's pending batches.
pub(crate) enum Staging {
    /// The batches are durable once [`CommitLog::commit`] of this group succeeds.
    Staged(Round, Flushed),
    /// The batches may fit in a later group, once this one has completed.
    GroupFull(Round),
    /// The file has no space, or the tails are over their memory budget, until maintenance catches up.
    Busy,
    Rejected,
}

#[derive(Default)]
pub(super) struct Writer {
    /// The group that currently accepts frames. `staged` lists its logs.
    next: GroupId,
    builder: GroupBuilder,
    staged: Vec<Weak<dyn Member>>,
    /// An empty vector, kept to reuse its allocation.
    spare: Vec<Weak<dyn Member>>,
    is_writing: bool,
    /// All groups before this one have completed.
    completed: GroupId,
    last_failure: Option<(GroupId, Error)>,
    /// The last group whose write succeeded.
    last_written: GroupNumber,
    pub(super) written: WriteStats,
}

impl Writer {
    pub(super) fn last_written(&self) -> GroupNumber {
        self.last_written
    }

    /// Whether no group is being collected or written.
    pub(super) fn is_idle(&self) -> bool {
        self.builder.is_empty() && !self.is_writing
    }
}

impl CommitLog {
    /// Takes the moving average of this core's pending bytes, which decides whether it writes for itself.
    pub(crate) fn set_load(&self, load_bytes: usize) {
        self.forwarder.iter().for_each(|it| it.set_load(load_bytes));
    }

    /// Where a log with this lease writes its next frame, and whether that is the preferred commit log. If it
    /// is not, the flush counts towards creating that one.
    pub(crate) fn destination(&self, lease: &Lease) -> (Option<Destination>, bool) {
        let own = lease.names(self.id).then_some(Destination::Own);
        let shared_file = self.forwarder.as_ref().and_then(|it| it.file());
        let shared = shared_file.is_some_and(|it| lease.names(it)).then_some(Destination::Shared);
        match self.forwarder.as_ref().filter(|it| it.is_preferred()) {
            Some(_) if shared.is_some() => return (shared, true),
            None if own.is_some() => return (own, true),
            Some(forwarder) => forwarder.count_missed_flush(),
            None => self.space.borrow_mut().count_missed_flushes(1),
        }
        (own.or(shared), false)
    }

    /// Adds a log's batches to the next round of a destination.
    pub(crate) fn stage<'a>(
        &self,
        destination: Destination,
        membership: &Membership,
        header: FrameHeader,
        batches: impl ExactSizeIterator<Item = &'a Bytes>,
    ) -> Staging {
        if self.backlog.borrow().is_over_budget() {
            return Staging::Busy;
        }
        let staging = match self.forwarder.as_ref().filter(|_| destination == Destination::Shared) {
            Some(forwarder) => forwarder.stage(membership, header, batches),
            None => self.reserve(FRAME_HEADER_BYTES + header.bytes).err().unwrap_or_else(|| {
                let flushed = Flushed::committed(batches.len(), header.bytes);
                self.writer.borrow_mut().staged.push(Weak::clone(&membership.member));
                Staging::Staged(self.push(header, batches).own(), flushed)
            }),
        };
        if let Staging::Staged(..) = staging {
            self.backlog.borrow_mut().count_committed(header.bytes);
        }
        staging
    }

    /// Ensures that the next group has space for more frames of this size.
    fn reserve(&self, frame_bytes: usize) -> Result<(), Staging> {
        if !self.is_usable() {
            return Err(Staging::Rejected);
        }
        let (writer, mut regions) = (self.writer.borrow(), self.regions.borrow_mut());
        let bytes = writer.builder.bytes_with(frame_bytes);
        if bytes <= GROUP_BYTES_MAX && regions.fits(bytes as u64) {
            return Ok(());
        }
        if !writer.builder.is_empty() {
            return Err(Staging::GroupFull(writer.next.own()));
        }
        // If the write in flight fails for lack of space, it may leave its region empty, which recovery would
        // treat as a gap.
        if writer.is_writing {
            return Err(Staging::GroupFull(writer.completed.own()));
        }
        if regions.advance(bytes as u64) {
            return Ok(());
        }
        Err(if bytes as u64 > regions.region_bytes() { Staging::Rejected } else { Staging::Busy })
    }

    fn push<'a>(&self, header: FrameHeader, batches: impl Iterator<Item = &'a Bytes>) -> GroupId {
        let mut writer = self.writer.borrow_mut();
        writer.builder.push(&*self.disk, self.salt, header, batches);
        writer.written.frames += 1;
        writer.next
    }

    /// Writes a forwarder's frames with the next group, or declines them if the file has no space. Do not
    /// cancel the future, because that fences the logs in the group.
    pub fn commit_frames(self: &Rc<Self>, frames: Frames) -> LocalFuture<'static, Receipt> {
        let this = Rc::clone(self);
        Box::pin(async move {
            this.active_cores.record(frames.core, frames.logs);
            while let Err(staging) = this.reserve(frames.bytes) {
                let Staging::GroupFull(round) = staging else { return Receipt::default() };
                // Its own callers handle a failure.
                let _ = this.commit_group(round.group).await;
            }
            let (group, mut batches) = (this.writer.borrow().next, frames.batches.iter());
            for (header, count) in frames.headers {
                this.push(header, batches.by_ref().take(count));
            }
            let generation = this.regions.borrow_mut().register_forwarder(frames.core);
            // Other forwarders' frames that have arrived join the group.
            futures_lite::future::yield_now().await;
            let outcome = Some(this.commit_group(group).await.map(|()| generation));
            Receipt { outcome, is_worth_sharing: this.active_cores.is_worth_sharing() }
        })
    }

    /// Resolves to whether the round is durable; the first caller writes or sends it.
    pub(crate) async fn commit(&self, Round { destination, group }: Round) -> bool {
        match self.forwarder.as_ref().filter(|_| destination == Destination::Shared) {
            Some(forwarder) => forwarder.commit(group, self.members.len()).await,
            None => {
                self.active_cores.record(self.id.core, self.members.len());
                self.commit_group(group).await.is_ok()
            }
        }
    }

    /// Resolves when the group has completed; the first caller writes it. If the write fails for lack of
    /// space or memory, its logs roll back their appends. Any other error is permanent, because the state on
    /// disk is unknown.
    async fn commit_group(&self, group: GroupId) -> Result<(), Error> {
        let is_completed = || self.writer.borrow().completed > group;
        self.waiters.until(|| is_completed() || !self.writer.borrow().is_writing).await;
        if !is_completed() {
            self.write_group().await;
        }
        // A late caller may see the failure of a later group, which errs on the safe side.
        let failure = self.writer.borrow().last_failure.clone().filter(|(failed, _)| *failed >= group);
        failure.map_or(Ok(()), |(_, error)| Err(error))
    }

    async fn write_group(&self) {
        let (mut write, file, data) = self.start_write();
        let sync = if self.options.durability == Durability::Synced { Sync::Durable } else { Sync::Later };
        write.outcome = Some(match self.failure() {
            Some(failure) => Err(failure),
            None => {
                let written = file.write_at(write.slot.position, data, sync, Class::Append).await;
                written.map_err(|error| Error::io(&self.name, error))
            }
        });
    }

    fn start_write(&self) -> (GroupWrite<'_>, Rc<dyn File>, Bytes) {
        let mut writer = self.writer.borrow_mut();
        let writer = &mut *writer;
        let slot = self.regions.borrow_mut().allocate(writer.builder.bytes() as u64);
        writer.next.0 += 1;
        // The sequence number wraps around.
        let number = GroupNumber { generation: slot.generation, sequence: writer.next.0 as u32 };
        let data = writer.builder.finish(self.salt, number, writer.last_written.sequence);
        let members = std::mem::replace(&mut writer.staged, std::mem::take(&mut writer.spare));
        writer.is_writing = true;
        writer.written.rounds += 1;
        writer.written.bytes += slot.bytes;
        (
            GroupWrite { commit_log: self, slot, number, members, outcome: None },
            self.space.borrow().file(),
            data,
        )
    }
}

/// The single group write in flight. Dropping it completes the group.
struct GroupWrite<'a> {
    commit_log: &'a CommitLog,
    slot: Slot,
    number: GroupNumber,
    members: Vec<Weak<dyn Member>>,
    /// `None` if the write was cancelled.
    outcome: Option<Result<(), Error>>,
}

impl Drop for GroupWrite<'_> {
    fn drop(&mut self) {
        let commit_log = self.commit_log;
        let cancelled = || Err(Error::Fenced("a group commit was cancelled".to_owned()));
        let outcome = self.outcome.take().unwrap_or_else(cancelled);
        match &outcome {
            Ok(()) => {}
            Err(error) if error.is_transient() => commit_log.regions.borrow_mut().release(self.slot),
            Err(error) => commit_log.fail(error.clone()),
        }
        for member in self.members.drain(..).filter_map(|member| member.upgrade()) {
            let offset = member.complete_commit(&outcome);
            commit_log.regions.borrow_mut().register(self.slot, member.membership(), offset);
        }
        {
            let mut writer = commit_log.writer.borrow_mut();
            match outcome {
                Ok(()) => writer.last_written = self.number,
                Err(error) => writer.last_failure = Some((writer.completed, error)),
            }
            writer.completed.0 += 1;
            writer.is_writing = false;
            writer.spare = std::mem::take(&mut self.members);
        }
        commit_log.waiters.wake_all();
    }
}
