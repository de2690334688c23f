//! Commit log replay: after a crash, a log appends the batches that commit logs hold beyond its end offset.

use std::rc::Rc;

use protocol::records::batch::BatchView;
use protocol::records::legacy::entries;

use super::commit::LeaseState;
use super::{AppendError, Log, Offsets, Stamp, State};
use crate::Error;
use crate::commit_log::{
    DiscardReason, EarlierFile, FrameLoader, FrameReader, Leftover, Loss, LossCause, without_revoked,
};
use crate::disk::Disk;
use crate::format::Corruption;
use crate::lease::{self, Lease, LeaseFiles};

/// A replay writes to the segments whenever this much is pending, which bounds its memory.
const PENDING_BYTES_MAX: usize = 512 << 10;

/// The commit logs that earlier runs left on a node.
#[derive(Clone, Copy)]
pub struct EarlierFiles<'a> {
    pub files: &'a [EarlierFile],
    /// The node's data directories.
    pub disks: &'a [Rc<dyn Disk>],
    /// The index of the one with the log that is replayed.
    pub dir: usize,
}

impl Log {
    /// Replays into a newly opened log the batches that commit logs hold beyond its end offset, and fsyncs
    /// them in its segments. Nothing may have been appended yet. Returns what the log still lacks; the caller
    /// makes that durably known, and then calls [`Self::release_earlier_lease`] before any append.
    pub async fn replay(
        self: &Rc<Self>,
        loader: &FrameLoader,
        leftover: &Leftover,
        earlier: EarlierFiles<'_>,
        now_ms: i64,
    ) -> Result<Vec<Loss>, Error> {
        let reader = FrameReader::new(loader, earlier.disks, (self.dir.topic_id, self.dir.partition));
        let (directory, mut discarded) = (self.dir.directory(), Vec::new());
        let files = LeaseFiles::read(&*self.disk, &directory).await?;
        if files.has_cache_marker() {
            self.write_cache().note_marker();
        }
        self.adopt_lease(leftover.live_lease(files.lease()));
        for frame in without_revoked(leftover.legacy_frames(earlier.dir, &files).0) {
            self.replay_batches(frame.follows, &frame.bytes, &mut discarded, now_ms).await?;
        }
        // A log is opened again in the same run only after its segments were fsynced.
        let is_current = |id| self.commit_log().is_some_and(|it| it.ids().any(|own| own == id));
        let is_of_this_run = files.lease().is_some_and(|lease| lease.commit_logs().any(is_current));
        let mut loss = None;
        if !is_of_this_run {
            loss = leftover.loss(files.lease(), earlier.files, self.end_offset())?;
            self.replay_runs(leftover, files.lease(), reader, &mut discarded, now_ms).await?;
        }
        self.sync_replayed(now_ms).await?;
        // After a loss, the caller releases the lease.
        let has_stranded_frames =
            leftover.live_runs(files.lease()).iter().any(|(_, run)| run.end_offset > self.end_offset());
        if has_stranded_frames && loss.is_none() && discarded.is_empty() {
            self.revoke_stranded_frames().await?;
        }
        discarded.extend(loss);
        Ok(discarded)
    }

    /// Durably records that the log needs none of the frames of versions 1 and 2 in `leftover`. Call it after
    /// the replay's losses are durably known, and before any append.
    pub async fn retire_legacy_frames(&self, leftover: &Leftover, dir: usize) -> Result<(), Error> {
        let directory = self.dir.directory();
        if leftover.legacy_frames(dir, &LeaseFiles::default()).1.is_none() {
            return Ok(());
        }
        let files = LeaseFiles::read(&*self.disk, &directory).await?;
        let Some(salt) = leftover.legacy_frames(dir, &files).1 else { return Ok(()) };
        self.create_directory().await?;
        lease::mark_replayed(&*self.disk, &directory, salt).await
    }

    /// Revokes frames that overtook a torn or failed write. Once appends have filled the gap before them,
    /// another replay would append them.
    async fn revoke_stranded_frames(&self) -> Result<(), Error> {
        match self.revoke(self.end_offset(), &self.syncer()).await {
            // The log stays readable on a full disk, and the next flush retries before it writes.
            Err(error) if error.is_transient() => {
                self.state.borrow_mut().has_rolled_back_data = true;
                Ok(())
            }
            revoked => revoked,
        }
    }

    fn adopt_lease(&self, lease: Option<Lease>) {
        if let Some(lease) =
            lease.filter(Lease::is_held).filter(|_| self.commit.lease() == LeaseState::Released)
        {
            self.commit.set_lease(LeaseState::Replaying(lease));
        }
    }

    /// Reads only the frames that the log lacks, or that a later leader has replaced.
    async fn replay_runs(
        &self,
        leftover: &Leftover,
        lease: Option<Lease>,
        mut reader: FrameReader<'_>,
        discarded: &mut Vec<Loss>,
        now_ms: i64,
    ) -> Result<(), Error> {
        let runs = leftover.live_runs(lease);
        for (run_at, (_, run)) in runs.iter().enumerate() {
            let last_common = run.end_offset.min(self.end_offset()) - 1;
            let is_later = |epoch: Option<i32>| epoch.is_some_and(|epoch| epoch > run.leader_epoch);
            let is_replaced = is_later(self.epoch_at(last_common));
            if run.follows > self.end_offset() && !is_later(self.latest_epoch()) {
                // The gap is reported as a loss.
                break;
            }
            let mut follows = run.follows;
            for (at, place) in run.places.iter().enumerate() {
                if is_replaced || place.end_offset > self.end_offset() {
                    let batches = reader.read(&runs[run_at..], at).await?;
                    self.replay_batches(follows, &batches, discarded, now_ms).await?;
                }
                follows = place.end_offset;
            }
        }
        Ok(())
    }

    async fn replay_batches(
        &self,
        follows: i64,
        batches: &[u8],
        discarded: &mut Vec<Loss>,
        now_ms: i64,
    ) -> Result<(), Error> {
        for entry in entries(batches) {
            let entry = entry.map_err(|error| self.corruption_error(&error.to_string()))?;
            let batch = entry.batch();
            let verdict = self.state.borrow().should_replay(follows, &batch);
            match verdict {
                Ok(false) => {}
                Ok(true) => {
                    batch.verify_crc().map_err(|error| self.corruption_error(&error.to_string()))?;
                    let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
                    self.append(entry.stored(), stamp, now_ms).map_err(AppendError::into_storage)?;
                }
                Err(why) => self.discard(&batch, why, discarded),
            }
        }
        if self.pending_bytes() >= PENDING_BYTES_MAX { self.flush_replayed().await } else { Ok(()) }
    }

    async fn flush_replayed(&self) -> Result<(), Error> {
        let end_offset = self.end_offset();
        self.flush_to_segments().await?;
        if self.durable_offset() < end_offset { Err(self.fenced().unwrap_or(Error::Full)) } else { Ok(()) }
    }

    /// Fsyncs even with `Durability::Written`, because the segments will be the only copy.
    async fn sync_replayed(&self, now_ms: i64) -> Result<(), Error> {
        self.flush_replayed().await?;
        self.sync_durable().await?;
        if let LeaseState::Replaying(lease) = self.commit.lease() {
            self.commit.set_lease(LeaseState::Stale(lease));
        }
        let awaits_replay = self.state.borrow().start.awaits_replay();
        if awaits_replay { self.restore_start(now_ms).await } else { Ok(()) }
    }

    fn discard(&self, batch: &BatchView<'_>, why: DiscardReason, discarded: &mut Vec<Loss>) {
        let (last_offset, cause) = (Some(batch.last_offset()), LossCause::Discarded(why));
        match discarded.last_mut() {
            Some(last) if last.cause == cause => last.last_offset = last_offset,
            _ => {
                let first_offset = match why {
                    // The offsets in between are in neither the log nor the commit log.
                    DiscardReason::Missing => self.end_offset(),
                    DiscardReason::Superseded => batch.base_offset(),
                };
                discarded.push(Loss { first_offset, last_offset, cause });
            }
        }
    }

    fn corruption_error(&self, found: &str) -> Error {
        Corruption::new(0, found.to_owned()).at(&self.dir.directory())
    }
}

impl State {
    /// Whether to append a batch from a commit log; false if the log already has it. Fails if the batch does
    /// not continue the log's history.
    fn should_replay(&self, follows: i64, batch: &BatchView<'_>) -> Result<bool, DiscardReason> {
        let (base_offset, epoch) = (batch.base_offset(), batch.leader_epoch());
        let is_later = |other: Option<i32>| other.is_some_and(|other| other > epoch);
        if base_offset < self.end.offset() {
            let is_replaced =
                base_offset >= self.start.offset() && is_later(self.epochs.epoch_at(base_offset));
            return if is_replaced { Err(DiscardReason::Superseded) } else { Ok(false) };
        }
        if is_later(self.epochs.latest()) {
            return Err(DiscardReason::Superseded);
        }
        if follows > self.end.offset() { Err(DiscardReason::Missing) } else { Ok(true) }
    }
}
