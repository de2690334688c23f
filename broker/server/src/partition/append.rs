//! The leader's side of Produce: validates a batch as Kafka does and appends it to the log. The synchronous
//! part fixes the order of appends.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::{budget, host};

use bytes::Bytes;
use fairness::Name;
use protocol::error_code::ErrorCode;
use protocol::records::batch::BatchView;
use protocol::records::produced::{Rules, accept, only_batch};
use storage::Error;
use storage::disk::Class;
use storage::log::{AppendError, Appended, Log, Offsets, Stamp};

use super::meter::Transit;
use super::validation::{self, DeferredBatch, Failure};
use super::{Partition, error_code};
use crate::memory::Charge;
use crate::placement::PartitionId;

mod acks;
mod codec_cost;
pub(super) mod hold;
mod outcome;
pub(super) mod queue;
pub(crate) mod sequence_gaps;

pub(crate) use acks::{AppendFuture, InLog};
use codec_cost::CodecCost;
use outcome::rejected;
pub(crate) use outcome::{ProduceOutcome, append_error_code};
use queue::Arrival;
use sequence_gaps::{Attempt, BatchId};

/// The records of a produce request for one partition.
#[derive(Clone)]
pub(crate) struct ProducedRecords {
    pub(crate) records: Bytes,
    /// That of a large request. It is kept until the records are durable here.
    pub(crate) charge: Option<Arc<Charge>>,
    /// The version of the Produce request.
    pub(crate) version: i16,
    /// Whether the entire ISR must have the records (acks=all).
    pub(crate) acks_all: bool,
    /// False for acks=0.
    pub(crate) has_response: bool,
    /// When the request times out.
    pub(crate) deadline_ns: u64,
    pub(crate) transit: Transit,
    /// Who is charged for their validation. `None` for anonymous clients.
    pub(crate) user: Option<Name>,
}

impl ProducedRecords {
    /// `None` unless the producer is idempotent.
    pub(crate) fn attempt(&self, partition: PartitionId, leader_epoch: i32) -> Option<Attempt> {
        let arrived = Duration::from_nanos(self.transit.read_ns);
        BatchId::of(&self.records).map(|batch| Attempt { partition, leader_epoch, batch, arrived })
    }
}

/// Why a batch was not appended immediately.
enum NotAppended {
    Rejected(ProduceOutcome),
    /// The batch cannot be validated on the core, because of its decompressed size or its schemas.
    /// Or the log has to be read first, because the batches before it may have been in a lost write cache.
    NeedsOffload,
}

impl From<ProduceOutcome> for NotAppended {
    fn from(outcome: ProduceOutcome) -> Self {
        Self::Rejected(outcome)
    }
}

impl Partition {
    /// Appends the records of one produce request. Everything before this returns is the ordered part; the
    /// future resolves when the records are durable or rejected.
    pub(crate) fn append(self: &Rc<Self>, produced: ProducedRecords) -> AppendFuture {
        if !self.log_dir.borrow().health.admit(produced.records.len()) && self.is_leader() {
            return self.fail_append(&produced, ProduceOutcome::rejected(ErrorCode::KAFKA_STORAGE_ERROR));
        }
        let is_next = self.queued_appends.is_empty();
        if !is_next && let Some(refusal) = self.refuse_if_backlogged(&produced) {
            return refusal.unwrap_or_else(|outcome| self.fail_append(&produced, outcome));
        }
        // A request may have many small compressed batches. Those beyond its budget wait for their turn.
        let has_time = self.codec_cost(&produced).is_none() || !budget::is_spent();
        let mut needs_offload = false;
        if let Some(log) = self.log().filter(|_| is_next && has_time && !self.is_handing_over()) {
            match self.append_to(&log, &produced) {
                Ok(appended) => {
                    return self.wait_for_acks(&log, appended, &produced);
                }
                Err(NotAppended::Rejected(outcome)) => return self.fail_append(&produced, outcome),
                Err(NotAppended::NeedsOffload) => needs_offload = !self.has_validation(),
            }
        }
        let arrival = Arrival {
            queued_ns: host().now_ns(),
            leader_epoch: self.leader_epoch.get(),
            was_log_open: self.log().is_some(),
            needs_offload,
        };
        let promised = self.queued_appends.push(produced, arrival);
        if is_next {
            host().spawn(Class::Append, Box::pin(self.clone().append_queued()));
        }
        AppendFuture::deferred(promised)
    }

    /// Ends an append that did not reach the log, so that the producer's next batch cannot overtake it.
    pub(crate) fn fail_append(&self, produced: &ProducedRecords, outcome: ProduceOutcome) -> AppendFuture {
        if let Some(attempt) = self.attempt(produced) {
            self.refused_batches.record(attempt, Some(&outcome));
        }
        AppendFuture::rejected(outcome)
    }

    pub(super) fn attempt(&self, produced: &ProducedRecords) -> Option<Attempt> {
        produced.attempt(self.id(), self.leader_epoch.get())
    }

    pub(super) fn awaits_earlier_batch(&self, log: &Log, attempt: Attempt) -> bool {
        // A flush ends some time after its rollback.
        self.record_any_rollback(log);
        let awaited = self.refused_batches.awaited(attempt, &log.producers());
        awaited.is_some_and(|it| !self.rejected_batches.contains(it))
    }

    #[inline]
    pub(super) fn record_any_rollback(&self, log: &Log) {
        if log.take_rollback() {
            self.refused_batches.record_interruption(self.id(), Duration::from_nanos(host().now_ns()));
        }
    }

    /// A queued batch counts towards its connection's limit only until its request times out. From then on,
    /// nothing else would keep the queue from growing. With schema validation, stale batches leave it.
    fn refuse_if_backlogged(
        self: &Rc<Self>,
        produced: &ProducedRecords,
    ) -> Option<Result<AppendFuture, ProduceOutcome>> {
        let is_backlogged = !self.has_validation() && self.queued_appends.is_overdue(host().now_ns());
        let log = self.log().filter(|_| is_backlogged)?;
        let failure = Failure::Transient("earlier batches have waited too long for validation".to_owned());
        let duplicate = self
            .check_can_append(&log, produced.acks_all)
            .and_then(|()| self.reject(&log, produced, failure));
        Some(duplicate.map(|it| self.wait_for_acks(&log, it, produced)))
    }

    async fn append_queued(self: Rc<Self>) {
        while let Some((produced, arrival)) = self.queued_appends.first() {
            budget::yield_if_spent().await;
            if let Some(cost_ns) = self.inline_cost_ns(&produced).filter(|_| !arrival.needs_offload) {
                self.log_dir().decompression.wait_for_turn(cost_ns).await;
            }
            let appended = self.append_next_queued(&produced, arrival).await;
            self.queued_appends.complete_first(appended.unwrap_or_else(|it| self.fail_append(&produced, it)));
        }
    }

    /// The expected time of a batch that will be decompressed or validated on the core.
    fn inline_cost_ns(&self, produced: &ProducedRecords) -> Option<u64> {
        let codec = self.codec_cost(produced);
        let schemas_ns = match &self.settings.borrow().validation {
            _ if codec.as_ref().is_some_and(|it| !it.may_fit_inline()) => return None,
            Some(topic) if topic.skips_core() => return None,
            validation => validation.as_ref().map(|_| budget::BUDGET_NS / 4),
        };
        codec.map(|it| it.expected_ns()).into_iter().chain(schemas_ns).reduce(|a, b| a + b)
    }

    #[inline]
    fn codec_cost(&self, produced: &ProducedRecords) -> Option<CodecCost> {
        let batch = BatchView::parse(&produced.records).ok()?;
        CodecCost::of(&batch, self.settings.borrow().rules.codec, &self.expansion)
    }

    async fn append_next_queued(
        self: &Rc<Self>,
        produced: &ProducedRecords,
        arrival: Arrival,
    ) -> Result<AppendFuture, ProduceOutcome> {
        let mut log = self.log_to_append().await?;
        self.check_can_append(&log, produced.acks_all)?;
        let attempt = match self.check_not_stale(produced, arrival) {
            Ok(()) if arrival.needs_offload => Err(NotAppended::NeedsOffload),
            Ok(()) => self.append_to(&log, produced),
            Err(failure) => self.reject(&log, produced, failure).map_err(NotAppended::from),
        };
        let appended = match attempt {
            Ok(appended) => appended,
            Err(NotAppended::Rejected(outcome)) => return Err(outcome),
            Err(NotAppended::NeedsOffload) => {
                let excused = self.producer_of_lost_batches(&log, produced).await?;
                let validated = self.validate_offloaded(produced, arrival).await;
                // The log may have moved to another directory meanwhile.
                log = self.log_to_append().await?;
                self.check_can_append(&log, produced.acks_all)?;
                match self.check_same_leader(produced, arrival).and(validated) {
                    Ok(batch) => {
                        let unchanged =
                            self.interrupted_producer(&log, produced).filter(|it| Some(*it) == excused);
                        if let Some((producer_id, _)) = unchanged {
                            log.forget_producer(producer_id);
                        }
                        self.append_validated(&log, produced, &batch, host().wall_ms())?
                    }
                    Err(failure) => self.reject(&log, produced, failure)?,
                }
            }
        };
        Ok(self.wait_for_acks(&log, appended, produced))
    }

    /// Waits until the log is open and no handover holds its appends.
    async fn log_to_append(self: &Rc<Self>) -> Result<Rc<Log>, ProduceOutcome> {
        loop {
            let log = self.opened().await.map_err(|error| ProduceOutcome::rejected(error_code(&error)))?;
            let Some(changed) = self.append_gate.changed() else { return Ok(log) };
            changed.await;
        }
    }

    /// Schema validation can keep a batch queued for seconds, or be slower than the producers.
    fn check_not_stale(&self, produced: &ProducedRecords, arrival: Arrival) -> Result<(), Failure> {
        let waited = Duration::from_nanos(host().now_ns() - arrival.queued_ns);
        if self.has_validation() && waited > validation::TIMEOUT {
            return Err(Failure::Transient("the batch waited too long for schema validation".to_owned()));
        }
        self.check_same_leader(produced, arrival)
    }

    /// Another leader may have ended the batch's transaction, which the batch would then reopen.
    fn check_same_leader(&self, produced: &ProducedRecords, arrival: Arrival) -> Result<(), Failure> {
        if (arrival.was_log_open || self.has_validation())
            && arrival.leader_epoch != self.leader_epoch.get()
            && BatchView::parse(&produced.records).is_ok_and(|it| it.is_transactional())
        {
            return Err(Failure::Transient("the leader changed during validation".to_owned()));
        }
        Ok(())
    }

    fn has_validation(&self) -> bool {
        self.settings.borrow().validation.is_some()
    }

    /// Validates a batch on a helper thread.
    async fn validate_offloaded(
        &self,
        produced: &ProducedRecords,
        arrival: Arrival,
    ) -> Result<Bytes, Failure> {
        let (settings, log_dir) = (self.settings.borrow().clone(), self.log_dir());
        let batch = DeferredBatch {
            records: &produced.records,
            rules: settings.rules,
            user: produced.user,
            queued_ns: arrival.queued_ns,
            deadline_ns: produced.deadline_ns,
            expansion: &self.expansion,
        };
        match &settings.validation {
            Some(topic) => log_dir.validator().accept_deferred(batch, topic).await,
            None => log_dir.validator().helpers.accept(&batch).await,
        }
    }

    /// Checks that this broker is the leader and, for acks=all, that the ISR is large enough.
    #[inline]
    fn check_can_append(&self, log: &Log, acks_all: bool) -> Result<(), ProduceOutcome> {
        self.check_leader().map_err(ProduceOutcome::rejected)?;
        if self.is_abandoned() {
            return Err(ProduceOutcome::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        if acks_all && !self.has_min_isr() {
            return Err(ProduceOutcome::rejected(ErrorCode::NOT_ENOUGH_REPLICAS).with_log_start(log));
        }
        Ok(())
    }

    fn append_to(
        self: &Rc<Self>,
        log: &Rc<Log>,
        produced: &ProducedRecords,
    ) -> Result<Appended, NotAppended> {
        self.check_can_append(log, produced.acks_all)?;
        let batch = only_batch(&produced.records, produced.version).map_err(ProduceOutcome::from)?;
        if self.interrupted_producer(log, produced).is_some() {
            return Err(NotAppended::NeedsOffload);
        }
        let now_ms = host().wall_ms();
        match self.validate_inline(batch, now_ms) {
            Ok(batch) => Ok(self.append_validated(log, produced, &batch, now_ms)?),
            Err(Failure::Deferred) => Err(NotAppended::NeedsOffload),
            Err(failure) => match failure.exceeded_bytes() {
                Some(limit_bytes) => {
                    self.expansion.record_exceeded(&batch, limit_bytes);
                    Err(NotAppended::NeedsOffload)
                }
                None => Ok(self.reject(log, produced, failure)?),
            },
        }
    }

    fn validate_inline<'a>(&self, batch: BatchView<'a>, now_ms: i64) -> Result<Cow<'a, [u8]>, Failure> {
        let (settings, log_dir) = (self.settings.borrow(), self.log_dir.borrow());
        let rules = match CodecCost::of(&batch, settings.rules.codec, &self.expansion) {
            None => settings.rules,
            Some(cost) if cost.may_fit_inline() => {
                Rules { unpacked_bytes_max: cost.inline_bytes_max(), ..settings.rules }
            }
            Some(_) => return Err(Failure::Deferred),
        };
        log_dir.decompression.run(|decompressor| match &settings.validation {
            None => Ok(accept(batch, &rules, now_ms, decompressor)?),
            Some(topic) => log_dir.validator().accept(batch, rules, topic, now_ms, decompressor),
        })
    }

    /// Rejects a batch that failed validation. The retry of a stored batch succeeds instead, whatever has
    /// happened to its schemas or to the topic's validation since.
    fn reject(
        self: &Rc<Self>,
        log: &Rc<Log>,
        produced: &ProducedRecords,
        failure: Failure,
    ) -> Result<Appended, ProduceOutcome> {
        let batch = only_batch(&produced.records, produced.version)?.bytes();
        let outcome = match failure {
            Failure::Batch(rejection) => ProduceOutcome::from(rejection),
            Failure::Deferred => unreachable!("a deferred batch is validated again"),
            _ if log.is_duplicate(batch) => {
                return self.append_validated(log, produced, batch, host().wall_ms());
            }
            Failure::Records(record_errors) => {
                self.log_dir().metrics.schema_rejected_batches.add(1);
                let message = record_errors.first().map(|(_, reason)| reason.clone());
                ProduceOutcome::explained(ErrorCode::INVALID_RECORD, message, record_errors)
            }
            Failure::Transient(message) => {
                self.log_dir().metrics.schema_undecided_batches.add(self.has_validation().into());
                ProduceOutcome::retriable(message)
            }
        };
        self.rejected_batches.record(batch, outcome.error);
        Err(outcome.with_log_start(log))
    }

    fn append_validated(
        self: &Rc<Self>,
        log: &Rc<Log>,
        produced: &ProducedRecords,
        batch: &[u8],
        now_ms: i64,
    ) -> Result<Appended, ProduceOutcome> {
        // Order: a rollback adds to the refused batches.
        self.record_any_rollback(log);
        let attempt = if self.refused_batches.is_empty() { None } else { self.attempt(produced) };
        if attempt.is_some_and(|it| self.awaits_earlier_batch(log, it)) {
            return Err(ProduceOutcome::gap().with_log_start(log));
        }
        let stamp = Stamp {
            leader_epoch: self.leader_epoch.get(),
            log_append_time: self.settings.borrow().rules.log_append_time.then_some(now_ms),
            offsets: Offsets::Assign,
        };
        let appended = log
            .append(batch, stamp, now_ms)
            .map_err(|error| rejected(&error, log))
            .inspect_err(|outcome| self.rejected_batches.record(batch, outcome.error))?;
        if let Some(attempt) = attempt {
            self.refused_batches.record(attempt, None);
        }
        if !appended.duplicate {
            self.count_produced(&appended, batch.len() as u64);
            self.flush(log);
        }
        Ok(appended)
    }

    /// A validated batch has one record for each of its offsets.
    fn count_produced(&self, appended: &Appended, bytes: u64) {
        let records = appended.last_offset.abs_diff(appended.base_offset) + 1;
        let log_dir = self.log_dir.borrow();
        log_dir.metrics.produced_batches.add(1);
        log_dir.metrics.produced_records.add(records);
        log_dir.metrics.produced_bytes.add(bytes);
        self.count_producer_write(records, bytes);
    }

    /// Appends a batch that this broker created. The caller waits on the log for durability.
    pub(crate) fn append_internal(
        self: &Rc<Self>,
        log: &Rc<Log>,
        batch: &[u8],
    ) -> Result<Appended, AppendError> {
        // Order: check leadership with no await before the append. The caller may not know yet that another
        // broker leads, and in a follower's log this batch would displace the leader's records under the same
        // epoch.
        self.check_leader().map_err(|error| Error::Fenced(error.name().to_owned()))?;
        let stamp =
            Stamp { leader_epoch: self.leader_epoch.get(), log_append_time: None, offsets: Offsets::Assign };
        let appended = log.append(batch, stamp, host().wall_ms())?;
        self.count_write(batch.len());
        self.flush(log);
        Ok(appended)
    }
}
