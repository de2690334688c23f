//! Limits the cost of a lost write cache to its records.
//!
//! A crashed replica that returns to the ISR as a follower has lost nothing. If it becomes the leader
//! instead, consumers may be ahead of its log, and many never check that. So it appends a *gap*: an empty
//! batch over all offsets that the cache could have held. Followers need the gap to join the ISR, so every
//! later leader has it.

use std::rc::Rc;

use cluster::metadata::Partition as Registered;
use cluster::metadata::topics::LeaderRecovery;
use cluster::write_caching::RECORDS_MAX;
use protocol::records::batch::{BatchView, HEADER_BYTES, batches};
use reactor::host;
use storage::Error;
use storage::log::{Log, ReadOutcome, ReadRequest, Slices};

use super::append::{ProduceOutcome, ProducedRecords};
use super::{Partition, recovery_report};

impl Partition {
    /// Call when the log becomes usable, before a leadership starts at its end.
    pub(super) fn settle_lost_cache(self: &Rc<Self>, log: &Rc<Log>) {
        if !log.write_cache().needs_gap() {
            return;
        }
        if self.is_leader() {
            self.append_gap(log);
        } else if self.follower.is_in_isr() && self.is_replaceable() {
            log.write_cache().forget_loss();
            self.update_write_cache(log);
        }
    }

    /// Likewise for an open log. Call with the new leader epoch set, before the rest of `metadata` applies.
    pub(super) fn settle_lost_cache_for(self: &Rc<Self>, metadata: &Registered, node_id: i32) {
        let Some(log) = self.log().filter(|_| !self.history.is_truncating()) else { return };
        if metadata.isr.len() > 1 && metadata.isr.contains(&node_id) {
            return log.write_cache().forget_loss();
        }
        // A replica outside the ISR caches nothing, but may be elected in place of those that did.
        let is_substitute = metadata.recovery == LeaderRecovery::Recovering
            && metadata.replicas.len() > 1
            && !self.is_electable()
            && self.settings.borrow().write_cache.is_some();
        if metadata.leader == node_id && (log.write_cache().needs_gap() || is_substitute) {
            self.append_gap(&log);
        }
    }

    fn append_gap(self: &Rc<Self>, log: &Rc<Log>) {
        if recovery_report::report_write_cache(log) {
            self.log_dir().metrics.log_losses.add(1);
        }
        // A log that refuses the gap takes no records either, and keeps its marker.
        if log.write_cache().skip_offsets(RECORDS_MAX, self.leader_epoch.get(), host().wall_ms()).is_ok() {
            self.schedule_flush(log);
        }
    }

    /// Whether only the leader can tell if a consumer's offset is out of range.
    pub(super) fn may_lack_gap_at(&self, log: &Log, offset: i64) -> bool {
        offset > log.end_offset() && !self.is_leader() && log.write_cache().may_have_lost()
    }

    /// The id and last offset of a producer whose missing batches are overdue, if a write cache may have lost
    /// them.
    #[inline]
    pub(super) fn interrupted_producer(&self, log: &Log, produced: &ProducedRecords) -> Option<(i64, i64)> {
        if self.settings.borrow().write_cache.is_none() && !log.write_cache().was_used() {
            return None;
        }
        self.find_interrupted_producer(log, produced)
    }

    #[cold]
    fn find_interrupted_producer(&self, log: &Log, produced: &ProducedRecords) -> Option<(i64, i64)> {
        let view = BatchView::parse(&produced.records).ok().filter(|it| !it.is_transactional())?;
        let attempt = self.attempt(produced)?;
        attempt.batch.first_missing(&log.producers())?;
        if self.awaits_earlier_batch(log, attempt) {
            return None;
        }
        let last_offset = log.producers().get(view.producer_id())?.last_batch()?.last_offset;
        (log.epoch_at(last_offset) < log.latest_epoch()).then_some((view.producer_id(), last_offset))
    }

    /// Likewise, if the log confirms a loss. That producer may continue, because any error would be fatal in
    /// librdkafka. After any other leader change, its missing batches may still arrive.
    pub(super) async fn producer_of_lost_batches(
        &self,
        log: &Rc<Log>,
        produced: &ProducedRecords,
    ) -> Result<Option<(i64, i64)>, ProduceOutcome> {
        let Some(producer @ (_, last_offset)) = self.interrupted_producer(log, produced) else {
            return Ok(None);
        };
        match has_gap_after(log, last_offset).await {
            Ok(has_gap) => Ok(has_gap.then_some(producer)),
            Err(_) => Err(ProduceOutcome::retriable("the log cannot be read".to_owned())),
        }
    }
}

/// Whether a cache was lost after `offset`. Only the log is consulted, so later leaders and runs agree.
async fn has_gap_after(log: &Rc<Log>, offset: i64) -> Result<bool, Error> {
    // A gap is the first batch of its leader epoch.
    for epoch in log.leader_epochs().entries().iter().filter(|it| it.start_offset > offset) {
        let (start, end) = (epoch.start_offset, epoch.start_offset + i64::from(RECORDS_MAX));
        let has_room = log.end_offset_for_epoch(epoch.epoch).is_some_and(|(_, it)| it >= end);
        if !has_room || start < log.local_start_offset() {
            continue;
        }
        log.acknowledged(end).await?;
        let first = match log.read(ReadRequest::new(start, HEADER_BYTES, end, true)) {
            ReadOutcome::Now(read) => read?,
            ReadOutcome::Later(read) => read.await?,
        };
        if has_only_gaps(&first) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn has_only_gaps(slices: &Slices) -> bool {
    let count = (slices.bytes / HEADER_BYTES) as i64;
    let is_gap = |batch: BatchView<'_>| batch.count() == 0 && !batch.has_producer_id();
    count > 0
        && slices.next_offset - slices.first_offset == count * i64::from(RECORDS_MAX)
        && batches(&slices.parts.concat()).all(|it| it.is_ok_and(is_gap))
}
