//! Group commit: the frames of many logs are staged in one buffer and made durable with a single `RWF_DSYNC`
//! write.

use std::rc::{Rc, Weak};

use bytes::Bytes;

use super::format::{FrameHeader, GROUP_BYTES_MAX, GroupNumber};
use super::group::GroupBuilder;
use super::regions::Slot;
use super::{CommitLog, Member, Membership, WriteStats};
use crate::Error;
use crate::disk::{Class, File, Sync};
use crate::flushed::Flushed;

/// Groups are numbered in the order in which they are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId(u64);

/// The result of trying to stage a log's pending batches.
pub(crate) enum Staging {
    /// The batches are durable once [`CommitLog::commit`] of this group succeeds.
    Staged(GroupId, Flushed),
    /// The batches may fit in a later group, once this one has completed.
    GroupFull(GroupId),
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
    /// Copies a log's batches into the next group.
    pub(crate) fn stage<'a>(
        &self,
        membership: &Membership,
        header: FrameHeader,
        batches: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> Staging {
        if self.backlog.borrow().is_over_budget() {
            return Staging::Busy;
        }
        if !self.is_usable() {
            return Staging::Rejected;
        }
        let (mut writer, mut regions) = (self.writer.borrow_mut(), self.regions.borrow_mut());
        let bytes = writer.builder.bytes_with(header);
        if bytes > GROUP_BYTES_MAX || !regions.fits(bytes as u64) {
            if !writer.builder.is_empty() {
                return Staging::GroupFull(writer.next);
            }
            // If the write in flight fails for lack of space, it may leave its region empty, which recovery
            // would treat as a gap.
            if writer.is_writing {
                return Staging::GroupFull(writer.completed);
            }
            if !regions.advance(bytes as u64) {
                return if bytes as u64 > regions.region_bytes() { Staging::Rejected } else { Staging::Busy };
            }
        }
        let flushed = Flushed::committed(batches.len(), header.bytes);
        writer.builder.push(&*self.disk, self.salt, header, batches);
        writer.staged.push(Weak::clone(&membership.member));
        writer.written.frames += 1;
        Staging::Staged(writer.next, flushed)
    }

    /// As [`Self::commit`], but yields first so that other ready tasks can join the group.
    pub(crate) async fn commit_soon(&self, group: GroupId) -> Result<(), Error> {
        futures_lite::future::yield_now().await;
        self.commit(group).await
    }

    /// Resolves when the group has completed; the first caller writes it. If the write fails for lack of
    /// space or memory, its logs roll back their appends. Any other error is permanent, because the state on
    /// disk is unknown.
    pub(crate) async fn commit(&self, group: GroupId) -> Result<(), Error> {
        let is_completed = || self.writer.borrow().completed > group;
        self.wait_until(|| is_completed() || !self.writer.borrow().is_writing).await;
        if !is_completed() {
            self.write_group().await;
        }
        // A late caller may see the failure of a later group, which errs on the safe side.
        let failure = self.writer.borrow().last_failure.clone().filter(|(failed, _)| *failed >= group);
        failure.map_or(Ok(()), |(_, error)| Err(error))
    }

    async fn write_group(&self) {
        let (mut write, file, data) = self.start_write();
        write.outcome = Some(match self.failure() {
            Some(failure) => Err(failure),
            None => {
                let written = file.write_at(write.slot.position, data, Sync::Durable, Class::Append).await;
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
        commit_log.wake_all();
    }
}
