//! Leader side of produce: Kafka's checks, then the log. The synchronous part fixes the order.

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

/// What became of one partition's records.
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
    /// Kafka: what the log refuses comes with its start, but for what is too large or broken.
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

/// What a client produced for one partition.
#[derive(Clone)]
pub(crate) struct Produced {
    pub(crate) records: Bytes,
    /// Of the request.
    pub(crate) version: i16,
    /// All replicas in sync are to have it: acks=all.
    pub(crate) by_all: bool,
}

/// Resolves when appended records are durable, or refused. It makes progress without being polled, and
/// allocates only for an append that has to wait for its turn.
pub(crate) struct Appending(Stage);

enum Stage {
    /// Not in the log yet.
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
                Stage::Done(outcome) => return Poll::Ready(outcome.take().expect("it is ready once")),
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
                    tracing::error!(partition = %self.partition.dir, %error, "records are refused for now");
                }
                Stage::Done(Some(Outcome::refused(error_code(&error))))
            }
        })
    }
}

/// An append whose turn has not come: its log is not open yet, or a batch takes long to look through.
pub(super) struct Queued {
    produced: Produced,
    appended: Promise<Appending>,
}

/// Why a batch is not in the log.
enum Stopped {
    Refused(Outcome),
    /// It unpacks to so much that the core has better things to do than to look through it.
    TakesLong,
}

impl From<Outcome> for Stopped {
    fn from(outcome: Outcome) -> Self {
        Self::Refused(outcome)
    }
}

impl Partition {
    /// Appends one produce request's records. What happens before this returns is the ordered part;
    /// the future resolves when the records are on stable storage, or refused.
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
            // Order: it leaves the queue once it is in the log, so that nobody who comes meanwhile gets ahead of it.
            let done = self.queued.borrow_mut().pop_front().expect("only this task takes out");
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
                // It may have moved meanwhile.
                log = self.opened().await.map_err(|error| Outcome::refused(error_code(&error)))?;
                self.check_leads(&log, by_all)?;
                self.append_judged(&log, &batch, host().wall_ms())?
            }
        };
        Ok(self.durable(&log, appended, by_all))
    }

    /// Whether this broker may take records, and there are enough others for those that all are to have.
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

    /// Appends a batch that this broker made itself. It is durable when the log says so.
    pub(crate) fn append_own(self: &Rc<Self>, log: &Rc<Log>, batch: &[u8]) -> Result<Appended, AppendError> {
        // Order: in the turn of the append. Whoever decided it may not have heard yet that another broker leads, and in the log of a
        // follower it would take the place of what that leader has there, under the same epoch.
        self.check_led().map_err(|error| Error::Fenced(error.name().to_owned()))?;
        let stamp =
            Stamp { leader_epoch: self.leader_epoch.get(), log_append_time: None, offsets: Offsets::Assign };
        let appended = log.append(batch, stamp, host().wall_ms())?;
        self.flush(log);
        Ok(appended)
    }

    /// Waits until the records are on stable storage, here or, if so wanted, on all replicas in sync.
    fn durable(self: &Rc<Self>, log: &Rc<Log>, appended: Appended, by_all: bool) -> Appending {
        // Order: asked in the turn of the append, or the offsets could be another batch's by then.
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

/// Looks through a batch on a helper thread.
async fn judge_aside(records: Bytes, version: i16, rules: Rules) -> Result<Vec<u8>, Refusal> {
    let now_ms = host().wall_ms();
    let judge = move || {
        let batch = only_batch(&records, version);
        let accepted = batch.and_then(|batch| accept(batch, &rules, now_ms, &mut Decompressor::new()));
        accepted.map(Cow::into_owned)
    };
    aside(judge).await
}

/// A batch is looked through at once if it unpacks to no more than this many times its size, or this many bytes.
const UNPACK_FACTOR: usize = 64;
const UNPACKED_BYTES_MIN: usize = 1 << 20;

/// What the log itself refuses, under Kafka's codes.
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
