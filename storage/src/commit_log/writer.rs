//! Group commit: the frames of many logs are staged in one buffer and made durable with a single `RWF_DSYNC`
//! write. Up to two writes are in flight. They may end in any order, but their groups complete in sequence.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::{Rc, Weak};

use super::format::{FRAME_HEADER_BYTES, FrameHeader, GROUP_BYTES_MAX, GroupNumber};
use super::group::GroupBuilder;
use super::regions::Slot;
use super::{CommitLog, Frames, Member, Membership, Receipt, WriteStats};
use crate::Error;
use crate::buffer::{Buffer, Piece};
use crate::config::Durability;
use crate::disk::{LocalFuture, Sync, WriteSlot};
use crate::flushed::Flushed;
use crate::lease::Lease;

/// The format can describe no more.
const GROUPS_IN_FLIGHT_MAX: usize = 2;

/// Groups are numbered in the order in which they are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId(pub(super) u64);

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
    pub(crate) group: GroupId,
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
    /// The batches are better written only once, to their segment.
    TooLarge,
    /// The log or the commit log is not ready for frames.
    Rejected,
}

#[derive(Default)]
pub(super) struct Writer {
    /// The group that currently accepts frames. `staged` lists its logs.
    next: GroupId,
    builder: GroupBuilder,
    staged: Vec<Weak<dyn Member>>,
    staged_batches: usize,
    /// Empty vectors, kept to reuse their allocations.
    spare: Vec<Vec<Weak<dyn Member>>>,
    idle_slots: Vec<Box<dyn WriteSlot>>,
    /// The groups from `completed` to before `next`.
    in_flight: VecDeque<GroupInFlight>,
    /// All groups before this one have completed.
    completed: GroupId,
    last_failure: Option<(GroupId, Error)>,
    /// The last group that completed successfully.
    last_written: GroupNumber,
    pub(super) written: WriteStats,
}

/// That of a write. The error is boxed, because it is large and rare.
type Outcome = Result<(), Box<Error>>;

struct GroupInFlight {
    slot: Slot,
    number: GroupNumber,
    members: Vec<Weak<dyn Member>>,
    batches: usize,
    start_ns: Option<u64>,
    /// Set once the write has ended.
    outcome: Option<Outcome>,
}

impl Writer {
    pub(super) fn last_written(&self) -> GroupNumber {
        self.last_written
    }

    /// Whether no group is being collected or written.
    pub(super) fn is_idle(&self) -> bool {
        self.builder.is_empty() && self.in_flight.is_empty()
    }

    /// Whether the oldest group's write has succeeded.
    fn has_durable(&self) -> bool {
        self.in_flight.front().is_some_and(|it| matches!(it.outcome, Some(Ok(()))))
    }

    fn take_durable(&mut self) -> GroupInFlight {
        let group = self.in_flight.pop_front().expect("a group is durable");
        self.completed.0 += 1;
        assert_eq!(group.number.sequence, self.completed.0 as u32, "groups complete in order");
        self.last_written = group.number;
        group
    }

    /// The most severe error of the writes in flight, once all have ended. Until then, one could still
    /// overwrite the group that reuses its slot.
    fn settled_error(&self) -> Option<Error> {
        if self.in_flight.is_empty() || self.in_flight.iter().any(|it| it.outcome.is_none()) {
            return None;
        }
        self.in_flight
            .iter()
            .filter_map(|it| Some(*it.outcome.clone()?.err()?))
            .min_by_key(Error::is_transient)
    }
}

impl CommitLog {
    /// Takes the moving average of this core's pending bytes, which decides whether it writes for itself.
    pub(crate) fn set_load(&self, load_bytes: usize) {
        self.forwarder.iter().for_each(|it| it.set_load(load_bytes));
    }

    /// Where a log with this lease writes its next frame, and whether that is the preferred commit log. If it
    /// is not, the flush counts towards creating that one.
    #[inline]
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
        batches: impl ExactSizeIterator<Item = &'a Piece>,
    ) -> Staging {
        if self.backlog.borrow().is_over_budget() {
            return Staging::Busy;
        }
        let staging = match self.forwarder.as_ref().filter(|_| destination == Destination::Shared) {
            Some(forwarder) => forwarder.stage(membership, header, batches),
            None => self.reserve(FRAME_HEADER_BYTES + header.bytes).err().unwrap_or_else(|| {
                let flushed = Flushed::committed(batches.len(), header.bytes);
                self.add_member(membership);
                Staging::Staged(self.push(header, batches).own(), flushed)
            }),
        };
        if let Staging::Staged(..) = staging {
            self.backlog.borrow_mut().count_committed(header.bytes);
        }
        staging
    }

    fn add_member(&self, membership: &Membership) {
        let staged = &mut self.writer.borrow_mut().staged;
        if self.options.sharing.is_some() && staged.is_empty() {
            self.active_cores.record(self.id.core, self.members.len());
        }
        staged.push(Weak::clone(&membership.member));
    }

    /// Ensures that the next group has space for more frames of this size.
    #[inline]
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
        // If a write in flight fails for lack of space, it may leave its region empty, which recovery would
        // treat as a gap.
        if !writer.in_flight.is_empty() {
            return Err(Staging::GroupFull(writer.completed.own()));
        }
        if regions.advance(bytes as u64) {
            return Ok(());
        }
        Err(if bytes as u64 > regions.region_bytes() { Staging::Rejected } else { Staging::Busy })
    }

    fn push<'a>(&self, header: FrameHeader, batches: impl ExactSizeIterator<Item = &'a Piece>) -> GroupId {
        assert!(header.follows < header.end_offset, "a frame advances its log: {header:?}");
        let mut writer = self.writer.borrow_mut();
        writer.staged_batches += batches.len();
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
            None => self.commit_group(group).await.is_ok(),
        }
    }

    /// Resolves when the group has completed; the first caller writes it. If the write fails for lack of
    /// space or memory, its logs roll back their appends. Any other error is permanent, because the state on
    /// disk is unknown.
    pub(crate) async fn commit_group(&self, group: GroupId) -> Result<(), Error> {
        let has_started = || self.writer.borrow().next > group;
        let has_bytes = |bytes| self.writer.borrow().builder.frame_bytes() >= bytes;
        let may_start = || self.writer.borrow().in_flight.is_empty() || self.may_overlap(has_bytes);
        let has_completed = || self.writer.borrow().completed > group;
        while !has_completed() {
            if has_started() || !may_start() {
                self.waiters.until_true(|| has_completed() || (!has_started() && may_start())).await;
            } else if let Some(delay) = self.spacing(has_bytes) {
                delay.await;
            } else {
                self.write_group().await;
            }
        }
        // A late caller may see the failure of a later group, which errs on the safe side.
        match &self.writer.borrow().last_failure {
            Some((failed, error)) if *failed >= group => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Whether a second group may start now. `has_bytes` tells whether it reaches a size.
    pub(crate) fn may_overlap(&self, has_bytes: impl FnOnce(usize) -> bool) -> bool {
        self.writer.borrow().in_flight.len() == 1 && self.overlap_bytes_min().is_some_and(has_bytes)
    }

    async fn write_group(&self) {
        let (mut write, position, data) = self.start_write();
        let sync = if self.options.durability == Durability::Synced { Sync::Durable } else { Sync::Later };
        if let Some(failure) = self.failure() {
            write.outcome = Some(Err(failure.into()));
            return;
        }
        let idle = self.writer.borrow_mut().idle_slots.pop();
        let mut slot = idle.unwrap_or_else(|| self.space.borrow().file().write_slot());
        slot.start(position, data, sync);
        let written = poll_fn(|context| slot.poll(context)).await;
        self.writer.borrow_mut().idle_slots.push(slot);
        write.outcome = Some(written.map_err(|error| Error::io(&self.name, error).into()));
    }

    /// Returns the next group with its file position.
    #[inline]
    fn start_write(&self) -> (GroupWrite<'_>, u64, Buffer) {
        let writer = &mut *self.writer.borrow_mut();
        let (group, slot) = (writer.next, self.regions.borrow_mut().allocate(writer.builder.bytes() as u64));
        assert!(writer.in_flight.len() < GROUPS_IN_FLIGHT_MAX, "too many groups are in flight");
        assert_eq!(writer.completed.0 + writer.in_flight.len() as u64, group.0, "groups start in order");
        let in_flight_bytes = writer.in_flight.back().map_or(0, |earlier| {
            assert!(earlier.outcome.is_none(), "no group continues a failed one");
            let end = (earlier.slot.generation, earlier.slot.position + earlier.slot.bytes);
            assert_eq!(end, (slot.generation, slot.position), "the groups in flight are adjacent");
            earlier.slot.bytes as u32
        });
        writer.next.0 += 1;
        // The sequence number wraps around.
        let number = GroupNumber { generation: slot.generation, sequence: writer.next.0 as u32 };
        let data = writer.builder.finish(self.salt, number, writer.last_written.sequence, in_flight_bytes);
        assert!(data.len() as u64 == slot.bytes && data.len() <= GROUP_BYTES_MAX, "a group fills its slot");
        writer.in_flight.push_back(GroupInFlight {
            slot,
            number,
            members: std::mem::replace(&mut writer.staged, writer.spare.pop().unwrap_or_default()),
            batches: std::mem::take(&mut writer.staged_batches),
            start_ns: self.now_ns(),
            outcome: None,
        });
        writer.written.rounds += 1;
        writer.written.bytes += slot.bytes;
        (GroupWrite { commit_log: self, group, outcome: None }, slot.position, data)
    }

    /// Records the outcome of a write, and completes the groups that this decides.
    fn end_write(&self, group: GroupId, outcome: Outcome) {
        let at = (group.0 - self.writer.borrow().completed.0) as usize;
        assert!(
            self.writer.borrow_mut().in_flight[at].outcome.replace(outcome).is_none(),
            "a write ends once"
        );
        while self.writer.borrow().has_durable() {
            let group = self.writer.borrow_mut().take_durable();
            if let Some((start_ns, end_ns)) = group.start_ns.zip(self.recent_ns()) {
                self.policy.borrow_mut().record_group(
                    start_ns..end_ns,
                    group.slot.bytes as usize,
                    group.batches,
                );
            }
            self.complete_members(group, &Ok(()));
        }
        let error = self.writer.borrow().settled_error();
        if let Some(error) = error {
            self.fail_groups(error);
        }
        self.waiters.notify_all();
    }

    /// Fails the groups in flight and the staged one, because their frames may continue those that failed.
    fn fail_groups(&self, error: Error) {
        let (groups, staged) = {
            let writer = &mut *self.writer.borrow_mut();
            writer.next.0 += u64::from(!std::mem::take(&mut writer.builder).is_empty());
            (writer.completed, writer.staged_batches) = (writer.next, 0);
            writer.last_failure = Some((GroupId(writer.next.0 - 1), error.clone()));
            (std::mem::take(&mut writer.in_flight), std::mem::take(&mut writer.staged))
        };
        if error.is_transient() {
            groups.iter().rev().for_each(|group| self.regions.borrow_mut().release(group.slot));
        } else {
            self.fail(error.clone());
        }
        let outcome = Err(error);
        groups.into_iter().for_each(|group| self.complete_members(group, &outcome));
        for member in staged.iter().filter_map(Weak::upgrade) {
            member.complete_commit(&outcome);
        }
    }

    fn complete_members(&self, mut group: GroupInFlight, outcome: &Result<(), Error>) {
        for member in group.members.iter().filter_map(Weak::upgrade) {
            let offset = member.complete_commit(outcome);
            self.regions.borrow_mut().register(group.slot, member.membership(), offset);
        }
        group.members.clear();
        self.writer.borrow_mut().spare.push(group.members);
    }
}

/// A write in flight. Dropping it ends the write.
struct GroupWrite<'a> {
    commit_log: &'a CommitLog,
    group: GroupId,
    /// `None` if the write was cancelled.
    outcome: Option<Outcome>,
}

impl Drop for GroupWrite<'_> {
    fn drop(&mut self) {
        let cancelled = || Err(Error::Fenced("a group commit was cancelled".to_owned()).into());
        self.commit_log.end_write(self.group, self.outcome.take().unwrap_or_else(cancelled));
    }
}
