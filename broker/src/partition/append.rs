//! The leader's side of Produce: validates a batch as Kafka does and appends it to the log. The synchronous
//! part fixes the order of appends.

use std::borrow::Cow;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::records::batch::BatchView;
use protocol::records::compression::{DecompressError, Decompressor};
use protocol::records::produced::{Refusal, Rules, accept, only_batch};
use protocol::records::record::RecordError;
use reactor::host;
use storage::Error;
use storage::disk::{Class, LocalFuture};
use storage::log::{AppendError, Appended, Durable, Log, Offsets, Stamp};

use super::home::Home;
use super::waiters::Wait;
use super::{Partition, error_code};
use crate::promise::{Promise, aside, promise};

/// The result of a produce request for one partition.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) error: ErrorCode,
    pub(crate) base_offset: i64,
    pub(crate) log_append_time_ms: i64,
    pub(crate) log_start_offset: i64,
    pub(crate) message: Option<String>,
    pub(crate) record_errors: Vec<(i32, String)>,
}

impl Outcome {
    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self {
            error,
            base_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: -1,
            message: None,
            record_errors: Vec::new(),
        }
    }
}

impl Outcome {
    /// Adds the log start offset. Kafka: errors include it, except for oversized or corrupt batches and
    /// storage errors.
    fn of(self, log: &Log) -> Self {
        let log_start_offset = match self.error {
            ErrorCode::CORRUPT_MESSAGE
            | ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::RECORD_LIST_TOO_LARGE
            | ErrorCode::KAFKA_STORAGE_ERROR => -1,
            _ => log.start_offset(),
        };
        Self { log_start_offset, ..self }
    }
}

impl From<Refusal> for Outcome {
    fn from(refusal: Refusal) -> Self {
        let record_errors = refusal.records().iter().map(|one| (one.index, one.reason.to_string())).collect();
        Self { message: Some(refusal.to_string()), record_errors, ..Self::refused(refusal.error_code()) }
    }
}

/// The records of a produce request for one partition.
#[derive(Clone)]
pub(crate) struct Produced {
    pub(crate) records: Bytes,
    /// The version of the Produce request.
    pub(crate) version: i16,
    /// Whether the entire ISR must have the records (acks=all).
    pub(crate) by_all: bool,
}

/// Resolves when the appended records are durable or rejected. The append progresses without being polled,
/// and allocates only if it has to be queued.
pub(crate) struct Appending(Stage);

enum Stage {
    /// The append is queued and not in the log yet.
    Deferred(LocalFuture<'static, Appending>),
    Flushing(Flushing),
    Replicating(Wait, Appended),
    /// None once the outcome has been returned.
    Done(Option<Outcome>),
}

struct Flushing {
    durable: Durable,
    /// For acks=all, if other replicas lack the records.
    replicated: Option<Wait>,
    appended: Appended,
    partition: Rc<Partition>,
    home: Rc<Home>,
    began_ns: u64,
}

impl Appending {
    pub(crate) fn refused(outcome: Outcome) -> Self {
        Self(Stage::Done(Some(outcome)))
    }

    pub(crate) fn deferred(appended: impl Future<Output = Self> + 'static) -> Self {
        Self(Stage::Deferred(Box::pin(appended)))
    }
}

impl Future for Appending {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        loop {
            self.0 = match &mut self.0 {
                Stage::Deferred(appended) => ready!(appended.as_mut().poll(context)).0,
                Stage::Flushing(flushing) => ready!(flushing.poll(context)),
                Stage::Replicating(wait, appended) => {
                    let replicated = ready!(Pin::new(wait).poll(context));
                    Stage::Done(Some(replicated.map_or_else(Outcome::refused, |()| accepted(appended))))
                }
                Stage::Done(outcome) => return Poll::Ready(outcome.take().expect("polled after completion")),
            };
        }
    }
}

impl Flushing {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Stage> {
        let durable = ready!(Pin::new(&mut self.durable).poll(context));
        self.home.metrics.became_durable(host().now_ns() - self.began_ns);
        Poll::Ready(match (durable, self.replicated.take()) {
            (Ok(()), Some(wait)) => Stage::Replicating(wait, self.appended),
            (Ok(()), None) => Stage::Done(Some(accepted(&self.appended))),
            (Err(error), _) => {
                if error.passes() && self.home.may_tell_of_shortage() {
                    tracing::error!(partition = %self.partition.dir, %error, "records are refused for now because of a transient storage error");
                }
                Stage::Done(Some(Outcome::refused(error_code(&error))))
            }
        })
    }
}

/// An append that has to wait, because the log is not open yet or a batch is being validated on a helper
/// thread.
pub(super) struct Queued {
    produced: Produced,
    appended: Promise<Appending>,
}

/// Why a batch was not appended immediately.
enum Stopped {
    Refused(Outcome),
    /// The batch decompresses to too many bytes to be validated on the core.
    TakesLong,
}

impl From<Outcome> for Stopped {
    fn from(outcome: Outcome) -> Self {
        Self::Refused(outcome)
    }
}

impl Partition {
    /// Appends the records of one produce request. Everything before this returns is the ordered part; the
    /// future resolves when the records are durable or rejected.
    pub(crate) fn append(self: &Rc<Self>, produced: Produced) -> Appending {
        let is_next = self.queued.borrow().is_empty();
        if let Some(log) = self.log().filter(|_| is_next) {
            match self.append_to(&log, &produced) {
                Ok(appended) => return self.durable(&log, appended, produced.by_all),
                Err(Stopped::Refused(outcome)) => return Appending::refused(outcome),
                Err(Stopped::TakesLong) => {}
            }
        }
        let (appended, promised) = promise();
        self.queued.borrow_mut().push_back(Queued { produced, appended });
        if is_next {
            host().spawn(Class::Append, Box::pin(self.clone().append_queued()));
        }
        Appending::deferred(promised)
    }

    pub(super) fn has_queued_batch_of(&self, producer_id: i64) -> bool {
        self.queued.borrow().iter().any(|Queued { produced, .. }| {
            only_batch(&produced.records, produced.version).is_ok_and(|it| it.producer_id() == producer_id)
        })
    }

    async fn append_queued(self: Rc<Self>) {
        loop {
            let next = self.queued.borrow().front().map(|next| next.produced.clone());
            let Some(produced) = next else { return };
            let appended = self.append_in_turn(produced).await.unwrap_or_else(Appending::refused);
            // Order: dequeue only after the append, so that a batch that arrives meanwhile cannot overtake
            // this one.
            let done = self.queued.borrow_mut().pop_front().expect("only this task dequeues");
            done.appended.fulfil(appended);
        }
    }

    async fn append_in_turn(self: &Rc<Self>, produced: Produced) -> Result<Appending, Outcome> {
        let mut log = self.opened().await.map_err(|error| Outcome::refused(error_code(&error)))?;
        let by_all = produced.by_all;
        let appended = match self.append_to(&log, &produced) {
            Ok(appended) => appended,
            Err(Stopped::Refused(outcome)) => return Err(outcome),
            Err(Stopped::TakesLong) => {
                let rules = self.settings.borrow().rules;
                let judged = judge_aside(produced.records, produced.version, rules).await;
                let batch = judged.map_err(|refusal| Outcome::from(refusal).of(&log))?;
                // The log may have moved to another directory meanwhile.
                log = self.opened().await.map_err(|error| Outcome::refused(error_code(&error)))?;
                self.check_leads(&log, by_all)?;
                self.append_judged(&log, &batch, host().wall_ms())?
            }
        };
        Ok(self.durable(&log, appended, by_all))
    }

    /// Checks that this broker is the leader and, for acks=all, that the ISR is large enough.
    fn check_leads(&self, log: &Log, by_all: bool) -> Result<(), Outcome> {
        self.check_led().map_err(Outcome::refused)?;
        if by_all && !self.has_enough_in_sync() {
            return Err(Outcome::refused(ErrorCode::NOT_ENOUGH_REPLICAS).of(log));
        }
        Ok(())
    }

    fn append_to(self: &Rc<Self>, log: &Rc<Log>, produced: &Produced) -> Result<Appended, Stopped> {
        self.check_leads(log, produced.by_all)?;
        let batch = only_batch(&produced.records, produced.version).map_err(Outcome::from)?;
        let unpacked_bytes_max = batch.batch_len().saturating_mul(UNPACK_FACTOR).max(UNPACKED_BYTES_MIN);
        let rules = Rules { unpacked_bytes_max, ..self.settings.borrow().rules };
        let now_ms = host().wall_ms();
        let judged = accept(batch, &rules, now_ms, &mut self.home().decompressor.borrow_mut());
        if let Err(Refusal::Malformed(RecordError::Decompress(DecompressError::TooLarge { .. }))) = judged {
            return Err(Stopped::TakesLong);
        }
        let batch = judged.map_err(|refusal| Outcome::from(refusal).of(log))?;
        Ok(self.append_judged(log, &batch, now_ms)?)
    }

    fn append_judged(self: &Rc<Self>, log: &Rc<Log>, batch: &[u8], now_ms: i64) -> Result<Appended, Outcome> {
        let stamp = Stamp {
            leader_epoch: self.leader_epoch.get(),
            log_append_time: self.settings.borrow().rules.log_append_time.then_some(now_ms),
            offsets: Offsets::Assign,
        };
        let appended = log.append(batch, stamp, now_ms).map_err(|error| refused(&error, log))?;
        if !appended.duplicate {
            let count = BatchView::parse(batch).map_or(0, |batch| batch.count().unsigned_abs());
            self.home().metrics.produced_records.add(count.into());
            self.flush(log);
        }
        Ok(appended)
    }

    /// Appends a batch that this broker created. The caller waits on the log for durability.
    pub(crate) fn append_own(self: &Rc<Self>, log: &Rc<Log>, batch: &[u8]) -> Result<Appended, AppendError> {
        // Order: check leadership with no await before the append. The caller may not know yet that another
        // broker leads, and in a follower's log this batch would displace the leader's records under the same
        // epoch.
        self.check_led().map_err(|error| Error::Fenced(error.name().to_owned()))?;
        let stamp =
            Stamp { leader_epoch: self.leader_epoch.get(), log_append_time: None, offsets: Offsets::Assign };
        let appended = log.append(batch, stamp, host().wall_ms())?;
        self.flush(log);
        Ok(appended)
    }

    /// Returns a future that waits until the records are durable here or, for acks=all, on the entire ISR.
    fn durable(self: &Rc<Self>, log: &Rc<Log>, appended: Appended, by_all: bool) -> Appending {
        // Order: register with no await after the append, or the offsets could belong to another batch by
        // then.
        let next_offset = appended.last_offset + 1;
        Appending(Stage::Flushing(Flushing {
            durable: log.durable(next_offset),
            replicated: by_all.then(|| self.replica_wait(log, next_offset)).flatten(),
            appended,
            partition: self.clone(),
            home: self.home(),
            began_ns: host().now_ns(),
        }))
    }
}

/// Validates a batch on a helper thread.
async fn judge_aside(records: Bytes, version: i16, rules: Rules) -> Result<Vec<u8>, Refusal> {
    let now_ms = host().wall_ms();
    let judge = move || {
        let batch = only_batch(&records, version);
        let accepted = batch.and_then(|batch| accept(batch, &rules, now_ms, &mut Decompressor::new()));
        accepted.map(Cow::into_owned)
    };
    aside(judge).await
}

/// A batch is validated on the core if it decompresses to at most this many times its size, or to at most
/// `INLINE_BYTES_MIN`.
const UNPACK_FACTOR: usize = 64;
const UNPACKED_BYTES_MIN: usize = 1 << 20;

/// Converts an error of the log into a produce outcome with Kafka's error code.
fn refused(error: &AppendError, log: &Log) -> Outcome {
    let code = refusal_code(error);
    Outcome { message: Some(error.to_string()), ..Outcome::refused(code) }.of(log)
}

pub(crate) fn refusal_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::OutOfOrderSequence => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        AppendError::InvalidProducerEpoch => ErrorCode::INVALID_PRODUCER_EPOCH,
        AppendError::InvalidTransactionState => ErrorCode::INVALID_TXN_STATE,
        AppendError::CoordinatorFenced => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
        AppendError::TooLarge { .. } => ErrorCode::RECORD_LIST_TOO_LARGE,
        AppendError::NotNext { .. } | AppendError::NotABatch(_) => ErrorCode::INVALID_RECORD,
        AppendError::Storage(error) => error_code(error),
    }
}

fn accepted(appended: &Appended) -> Outcome {
    Outcome {
        base_offset: appended.base_offset,
        log_append_time_ms: appended.log_append_time,
        log_start_offset: appended.log_start_offset,
        ..Outcome::refused(ErrorCode::NONE)
    }
}
