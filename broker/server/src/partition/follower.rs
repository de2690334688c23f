//! The follower's side of replication: appends the leader's batches byte for byte. `mismatch.rs` has what
//! happens if they do not continue the log.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use cluster::metadata::Partition as Registered;
use protocol::fetch::{EpochEndOffset, FetchedPartition};
use protocol::records::batch::BatchError;
use protocol::records::legacy::entries;
use reactor::host;
use storage::Error;
use storage::log::{AppendError, Log, Offsets, Stamp};

use super::truncation::Truncation;
use super::{Partition, State};

/// A follower's position in one partition, as sent in a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) leader_epoch: i32,
    pub(crate) offset: i64,
    /// The leader epoch of the last local batch, by which the leader detects divergence.
    pub(crate) last_epoch: i32,
    /// The durable log start offset, which the leader needs to acknowledge DeleteRecords.
    pub(crate) log_start_offset: i64,
}

/// What a fetch response says of the leader's log. A session reports it only when it changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderOffsets {
    high_watermark: i64,
    log_start_offset: i64,
}

/// Why a leader's response was not applied to the log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyFetchError {
    #[error("the leader sent an invalid batch: {0}")]
    Batch(#[from] BatchError),
    #[error("the leader sent a batch of leader epoch {0}, which this broker's metadata has not reached")]
    LaterEpoch(i32),
    #[error("failed to append: {0}")]
    Append(AppendError),
    #[error("failed to truncate: {0}")]
    Truncate(#[from] Error),
}

/// A follower's state besides its log.
#[derive(Clone, Default)]
pub(super) struct FollowerState {
    /// Whether this replica is in the ISR or is an eligible leader replica. It may then become leader at any
    /// moment, and must keep its records.
    is_electable: Cell<bool>,
    is_in_isr: Cell<bool>,
    /// The leader's log start offset. A fetch session reports it only once, possibly before this log reaches
    /// it.
    leader_start: Cell<i64>,
    /// Whether the partition has other replicas.
    has_peers: Cell<bool>,
    /// Where the files began when the log was opened, if its oldest segments were missing.
    missing_end: Cell<Option<i64>>,
    /// Since the log was opened, nothing has checked that its remote records have copies.
    needs_gap_check: Cell<bool>,
    /// The leader epoch in which the log start offset was last compared with the leader's.
    start_checked_in: Cell<Option<i32>>,
    /// The end of the last records that this replica, as the leader, may have acknowledged before its ISR had them.
    acks_1_end: Cell<i64>,
    /// When it last stopped leading, its high watermark covered all that was acknowledged with acks=all.
    has_led_in_sync: Cell<bool>,
}

impl FollowerState {
    pub(super) fn apply_metadata(&self, metadata: &Registered, node_id: i32) {
        self.has_peers.set(metadata.replicas.len() > 1);
        self.is_in_isr.set(metadata.isr.contains(&node_id));
        self.is_electable.set(self.is_in_isr.get() || metadata.elr().contains(&node_id));
        if metadata.leader == node_id {
            self.leader_start.set(0);
        }
    }

    pub(super) fn is_in_isr(&self) -> bool {
        self.is_in_isr.get()
    }

    pub(super) fn has_peers(&self) -> bool {
        self.has_peers.get()
    }

    #[inline]
    pub(super) fn record_acks_1(&self, end_offset: i64) {
        self.acks_1_end.update(|it| it.max(end_offset));
    }

    pub(super) fn acks_1_end(&self) -> i64 {
        self.acks_1_end.get()
    }

    pub(super) fn record_resignation(&self, is_high_watermark_current: bool) {
        self.has_led_in_sync.set(is_high_watermark_current);
    }

    /// Whether this former leader has acknowledged none of its records from `offset` on, which is not below its
    /// high watermark.
    pub(super) fn is_own_unacknowledged(&self, offset: i64) -> bool {
        self.has_led_in_sync.get() && offset >= self.acks_1_end.get()
    }

    pub(super) fn on_open(&self, missing_end: Option<i64>) {
        self.missing_end.set(missing_end);
        self.needs_gap_check.set(true);
    }

    pub(super) fn forget_missing_start(&self) {
        self.missing_end.set(None);
    }

    pub(super) fn on_truncate(&self) {
        self.leader_start.set(0);
        self.start_checked_in.set(None);
    }
}

/// How a fetch response does not fit the log.
pub(crate) enum Mismatch {
    /// The leader's log has this epoch in place of the requested one, or ends it earlier.
    Epoch(EpochEndOffset, LeaderOffsets),
    /// The leader has other batches or another epoch from this offset on.
    From(i64),
    /// Kafka: DeleteRecords may put the log start offset inside a batch, which is still stored in full. The
    /// records are kept, because the leader refuses a fetch from their base offset.
    StartInBatch { base_offset: i64, records: Vec<u8>, offsets: LeaderOffsets },
}

impl Partition {
    /// The position at which fetching can start. `None` unless the entire log is durable or in the write
    /// cache, because the fetch offset acknowledges it.
    pub(crate) fn next_fetch_position(&self) -> Option<FetchPosition> {
        self.position().filter(|_| self.may_fetch())
    }

    /// The position to report while the leader continues after `received`. `None` if the log no longer ends
    /// there, as after a rollback.
    pub(crate) fn continued_position(&self, received: FetchPosition) -> Option<FetchPosition> {
        self.stored_position(&*self.log_if_ends_at(received)?).filter(|_| self.may_fetch())
    }

    fn may_fetch(&self) -> bool {
        let is_paused = self.history.is_awaiting_space() && !self.is_in_isr();
        !is_paused && !self.history.has_stale_checkpoints() && !self.has_doubtful_start()
    }

    /// Like [`Self::next_fetch_position`], but also while stale checkpoints or a doubtful log start delay the
    /// next fetch.
    pub(crate) fn position(&self) -> Option<FetchPosition> {
        self.stored_position(&*self.log().filter(|log| log.acknowledged_offset() == log.end_offset())?)
    }

    /// The end of what is durable or in the write cache.
    fn stored_position(&self, log: &Log) -> Option<FetchPosition> {
        let offset = log.acknowledged_offset();
        let (latest, of_last_batch) = (log.latest_epoch(), log.epoch_at(offset - 1));
        // Kafka names the latest epoch even if that has no batch, and so truncates after each change of an idle
        // partition's leader. Here that is left to the next batch, which usually replaces the epoch.
        let is_batch_known = of_last_batch.is_some() || offset == 0;
        let names_batch =
            offset < log.end_offset() || is_batch_known && latest <= Some(self.leader_epoch.get());
        let last_epoch = if names_batch { of_last_batch } else { latest };
        self.is_following().then(|| FetchPosition {
            leader_epoch: self.leader_epoch.get(),
            offset,
            last_epoch: last_epoch.unwrap_or(-1),
            log_start_offset: self.reported_start_offset(log),
        })
    }

    fn is_following(&self) -> bool {
        let is_following =
            !self.is_leader() && !self.history.is_truncating() && !self.history.is_awaiting_repair();
        // A follower that kept fetching would return to the ISR while its disk hangs.
        is_following && !self.log_dir.borrow().health.hangs()
    }

    /// Returns the log if it is still at the position that was requested. While the fetch was in flight, the
    /// leader may have changed, or the log may have been truncated or recreated.
    pub(crate) fn log_if_at(&self, requested: FetchPosition) -> Option<Rc<Log>> {
        self.log_if_ends_at(requested).filter(|log| log.acknowledged_offset() == requested.offset)
    }

    /// Like [`Self::log_if_at`], but the last records may still be on their way to the disk.
    pub(crate) fn log_if_ends_at(&self, received: FetchPosition) -> Option<Rc<Log>> {
        let is_current = self.is_following() && self.leader_epoch.get() == received.leader_epoch;
        self.log().filter(|log| is_current && log.end_offset() == received.offset)
    }

    /// Returns the position for a fetch that is about to be sent. From then on the leader may rely on it.
    pub(crate) fn start_fetch(&self) -> Option<FetchPosition> {
        let position = self.next_fetch_position()?;
        self.follower.start_checked_in.set(Some(position.leader_epoch));
        Some(position)
    }

    /// Whether only a response or a metadata change can alter the next fetch: no throttle applies to the
    /// replica, and it has no log start offset left to save and report.
    pub(crate) fn is_settled_follower(&self) -> bool {
        let has_start = |log: Rc<Log>| log.saved_start_offset() >= self.follower.leader_start.get();
        self.follower.is_in_isr.get() && self.log().is_some_and(has_start)
    }

    /// Whether [`Self::until_written`] would wait for work that has already started.
    pub(crate) fn is_opening_or_writing(&self) -> bool {
        match &*self.state.borrow() {
            State::Opening(_) => true,
            State::Open(log) => log.acknowledged_offset() < log.end_offset() && log.fenced().is_none(),
            State::Closed(_) | State::Offline(_) => false,
        }
    }

    pub(crate) fn needs_gap_check(&self) -> bool {
        self.follower.needs_gap_check.get()
    }

    pub(crate) fn finish_gap_check(&self) {
        self.follower.needs_gap_check.set(false);
    }

    pub(crate) fn is_in_isr(&self) -> bool {
        self.follower.is_in_isr()
    }

    pub(crate) fn is_electable(&self) -> bool {
        self.follower.is_electable.get()
    }

    /// Whether the oldest segments are missing, and have been neither repaired nor deleted.
    pub(crate) fn lacks_segments(&self) -> bool {
        self.follower.missing_end.get().is_some()
    }

    /// The offsets at the start of the log whose files were missing when it was opened.
    pub(crate) fn missing_offsets(&self, log: &Log) -> Option<Range<i64>> {
        let offsets = log.start_offset()..self.follower.missing_end.get()?;
        (!offsets.is_empty() && !log.is_tiered()).then_some(offsets)
    }

    /// Whether the leader may have records below this log's start. A fetch would wrongly claim them, because
    /// an empty log has no leader epoch by which the leader could detect divergence.
    pub(crate) fn has_doubtful_start(&self) -> bool {
        self.follower.start_checked_in.get() != Some(self.leader_epoch.get())
            && (self.lacks_segments()
                || (!self.is_electable() && self.log().is_some_and(|log| is_blank(&log))))
    }

    /// Resolves [`Self::has_doubtful_start`], given the log start offset of this epoch's leader.
    pub(crate) async fn check_start(
        self: &Rc<Self>,
        log: &Rc<Log>,
        leader_epoch: i32,
        leader_start: i64,
    ) -> Result<(), Error> {
        if let Some(missing_end) = self.follower.missing_end.get() {
            // Otherwise the segments are being repaired.
            if leader_start.max(log.start_offset()) >= missing_end {
                self.follower.forget_missing_start();
                log.delete_before(missing_end, host().wall_ms())?;
            }
        } else if leader_start < log.end_offset() && is_blank(log) && !self.is_electable() {
            tracing::info!(partition = %self.dir, start = log.end_offset(), leader_start, "the leader has older records; fetching the entire log again");
            self.truncate(log, Truncation::RestartAt(leader_start)).await?;
        }
        self.follower.start_checked_in.set(Some(leader_epoch));
        Ok(())
    }

    /// Applies the leader's Fetch response for this partition, unless the log has to be truncated first.
    pub(crate) fn apply_fetched(
        self: &Rc<Self>,
        log: &Rc<Log>,
        leader_epoch: i32,
        fetched: &FetchedPartition<'_>,
    ) -> Result<Option<Mismatch>, ApplyFetchError> {
        let offsets = LeaderOffsets {
            high_watermark: fetched.high_watermark,
            log_start_offset: fetched.log_start_offset,
        };
        if let Some(epoch) = fetched.diverging_epoch {
            return Ok(Some(Mismatch::Epoch(epoch, offsets)));
        }
        let records = fetched.records.unwrap_or_default();
        if !records.is_empty() {
            self.log_dir().health.record_fetched(self.id());
            self.count_write(records.len());
        }
        if precedes_empty_epoch(log, records) {
            return Ok(Some(Mismatch::From(log.end_offset())));
        }
        match self.append_records(log, leader_epoch, records, offsets) {
            // The logs have diverged although their epochs match.
            Err(ApplyFetchError::Append(AppendError::NotNext { base_offset, end_offset }))
                if log.start_offset() < end_offset =>
            {
                Ok(Some(Mismatch::From(base_offset)))
            }
            Err(ApplyFetchError::Append(AppendError::NotNext { base_offset, .. })) => {
                Ok(Some(Mismatch::StartInBatch { base_offset, records: records.to_vec(), offsets }))
            }
            appended => appended.map(|()| None),
        }
    }

    /// The leader's offsets are not applied to a log that the records overlap.
    pub(super) fn append_records(
        self: &Rc<Self>,
        log: &Rc<Log>,
        leader_epoch: i32,
        records: &[u8],
        offsets: LeaderOffsets,
    ) -> Result<(), ApplyFetchError> {
        let appended = append_fetched(log, records, leader_epoch, host().wall_ms());
        if log.acknowledged_offset() < log.end_offset() {
            self.flush(log);
        }
        if !matches!(appended, Err(ApplyFetchError::Append(AppendError::NotNext { .. }))) {
            self.apply_leader_offsets(log, offsets);
        }
        appended
    }

    pub(super) fn apply_leader_offsets(self: &Rc<Self>, log: &Rc<Log>, fetched: LeaderOffsets) {
        if !self.is_leader() {
            self.follower.leader_start.set(fetched.log_start_offset);
        }
        self.set_leader_high_watermark(fetched.high_watermark);
        if log.saved_start_offset() < fetched.log_start_offset {
            self.maintain(log);
        }
    }

    /// Moves the log start offset up to the leader's, as far as the log is durable.
    pub(super) fn advance_log_start(&self, log: &Log) {
        let start_offset = self.follower.leader_start.get().min(log.durable_offset());
        if start_offset > log.saved_start_offset() && !self.history.is_truncating() {
            log.delete_before(start_offset, host().wall_ms()).expect("the offset is durable");
            log.save_start_later();
        }
    }

    /// Waits until the log is open and everything appended may be acknowledged, or until that fails.
    pub(crate) async fn until_written(self: &Rc<Self>) -> Result<(), Error> {
        let log = match self.log() {
            Some(log) => log,
            None => self.opened().await?,
        };
        log.acknowledged(log.end_offset()).await?;
        self.advance_high_watermark();
        Ok(())
    }
}

/// Whether the log continues at a later offset than 0, and knows nothing of the records before it.
fn is_blank(log: &Log) -> bool {
    log.latest_epoch().is_none() && log.end_offset() > 0 && log.local_start_offset() == log.end_offset()
}

/// Whether the records are from before the log's latest epoch, which has no batch. That must be removed first,
/// because recovery trusts the epochs' file over the batches.
fn precedes_empty_epoch(log: &Log, records: &[u8]) -> bool {
    let Some(Ok(first)) = entries(records).next() else { return false };
    let latest = log.latest_epoch();
    Some(first.batch().leader_epoch()) < latest && log.epoch_at(log.end_offset() - 1) != latest
}

fn append_fetched(
    log: &Rc<Log>,
    records: &[u8],
    leader_epoch: i32,
    now_ms: i64,
) -> Result<(), ApplyFetchError> {
    for entry in entries(records) {
        let entry = entry?;
        let batch = entry.batch();
        batch.verify_crc()?;
        // Kafka: the leader may have been truncated and re-elected while it served the fetch. Such a batch
        // would hide from the next fetch that the records before it diverge (KAFKA-18723).
        if batch.leader_epoch() > leader_epoch {
            return Err(ApplyFetchError::LaterEpoch(batch.leader_epoch()));
        }
        let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
        match log.append(entry.stored(), stamp, now_ms) {
            Ok(_) => {}
            // The response may start with a batch that this log already has.
            Err(AppendError::NotNext { .. }) if batch.last_offset() < log.end_offset() => {}
            Err(error) => return Err(ApplyFetchError::Append(error)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::records::batch::{BatchHeader, stamp};
    use protocol::records::builder::BatchBuilder;
    use storage::cache::TailCache;
    use storage::disk::memory::{Executor, MemoryDisk};
    use storage::log::{LogConfig, LogIdentity};

    use super::*;

    fn empty_log() -> Rc<Log> {
        let dir = LogIdentity { topic: "t".to_owned(), partition: 0, topic_id: Uuid([7; 16]) };
        let (disk, cache) = (Rc::new(MemoryDisk::new(1)), Rc::new(TailCache::new(1 << 20)));
        Executor::new(1).block_on(Log::open(disk, dir, LogConfig::default(), None, cache, 0)).unwrap()
    }

    fn batch(offset: i64, leader_epoch: i32) -> Vec<u8> {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        batch.append(0, None, Some(b"x"), &[]).unwrap();
        let mut batch = batch.build().unwrap();
        stamp(&mut batch, offset, leader_epoch, None);
        batch
    }

    #[test]
    fn batches_of_a_later_leader_epoch_than_the_fetch_are_left_out() {
        let log = empty_log();
        let records = [batch(0, 3), batch(1, 4), batch(2, 6), batch(3, 6)].concat();
        assert!(matches!(append_fetched(&log, &records, 4, 0), Err(ApplyFetchError::LaterEpoch(6))));
        assert_eq!((log.end_offset(), log.latest_epoch()), (2, Some(4)));
    }

    #[test]
    fn messages_of_the_old_formats_are_replicated() {
        // Magic 0: no attributes, no key, the value "x".
        let message = [0, 0, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1, b'x'];
        let old = [&0_i64.to_be_bytes()[..], &15_i32.to_be_bytes(), &0x35b4_92f2_u32.to_be_bytes(), &message]
            .concat();
        let log = empty_log();
        append_fetched(&log, &[old, batch(1, 4)].concat(), 4, 0).unwrap();
        assert_eq!(log.end_offset(), 2);
    }
}
