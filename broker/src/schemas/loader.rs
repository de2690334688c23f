//! Keeps this broker's snapshot up to date. One task on core 0 works in rounds: each reads `_schemas-0` up to
//! the leader's high watermark, and serves all callers that were waiting when it began.

use std::cell::{Cell, RefCell};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::controller::ApiError;
use futures_util::future::join;
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::log_limit::{FailureStreak, LogLimit};
use reactor::offload::offload_lookup;
use reactor::timeout::{with_deadline, with_timeout};
use storage::disk::Class;

use super::leader::LeaderClient;
use super::snapshot::{Chunk, CurrentSnapshot, Leader, Position, Snapshot};
use crate::config::schema_registry::SCHEMAS_TOPIC;
use crate::context::CoreContext;
use crate::promise::Notifier;

/// How long a deletion can stay unknown to those who use the snapshot without catching up.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

pub(super) struct Loader {
    context: Rc<CoreContext>,
    leader: LeaderClient,
    current: Rc<CurrentSnapshot>,
    is_started: Cell<bool>,
    /// The numbers of the last round that a caller requested, that began, and that ended.
    requested_round: Cell<u64>,
    started_round: Cell<u64>,
    ended_round: Cell<u64>,
    /// The last round that succeeded with a confirmed leader.
    confirmed_round: Cell<u64>,
    /// Why the last round failed.
    error: RefCell<Option<ApiError>>,
    requests: Notifier,
    results: Notifier,
    failures: FailureStreak,
    unreadable_log: LogLimit,
}

impl Loader {
    pub(super) fn new(context: Rc<CoreContext>, leader: LeaderClient, current: Rc<CurrentSnapshot>) -> Self {
        Self {
            context,
            leader,
            current,
            is_started: Cell::default(),
            requested_round: Cell::default(),
            started_round: Cell::default(),
            ended_round: Cell::default(),
            confirmed_round: Cell::default(),
            error: RefCell::default(),
            requests: Notifier::default(),
            results: Notifier::default(),
            failures: FailureStreak::default(),
            unreadable_log: LogLimit::default(),
        }
    }

    pub(super) fn start(self: &Rc<Self>) {
        if !self.is_started.replace(true) {
            host().spawn(Class::Append, Box::pin(self.clone().run()));
        }
    }

    /// The latest snapshot, unless its topic has been deleted or created since.
    pub(super) fn latest(&self) -> Option<Arc<Snapshot>> {
        self.current.get().filter(|it| it.partition() == self.context.partition_id(SCHEMAS_TOPIC, 0).ok())
    }

    /// Returns a snapshot with everything that was acknowledged before this call.
    pub(super) async fn catch_up(self: &Rc<Self>, deadline_ns: u64) -> Result<Arc<Snapshot>, ApiError> {
        self.start();
        // The round in progress may have queried the leader before this call.
        let round = self.started_round.get() + 1;
        let result = with_deadline(deadline_ns, self.results.until(|| self.poll_round(round))).await;
        result.unwrap_or_else(|| {
            let message = format!("this broker has not caught up with {SCHEMAS_TOPIC} in time");
            Err(self.error.borrow().clone().unwrap_or(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message)))
        })
    }

    /// Returns the result of `round` or a later one, or else requests another.
    fn poll_round(&self, round: u64) -> Option<Result<Arc<Snapshot>, ApiError>> {
        if self.confirmed_round.get() >= round {
            return self.current.get().map(Ok);
        }
        if self.context.is_closing() {
            return Some(Err(ApiError::new(ErrorCode::LEADER_NOT_AVAILABLE, "the broker is shutting down")));
        }
        let lasting_error = self.error.borrow().clone().filter(|it| it.code == ErrorCode::INVALID_CONFIG);
        if self.ended_round.get() >= round && lasting_error.is_some() {
            return lasting_error.map(Err);
        }
        self.requested_round.set(self.requested_round.get().max(round).max(self.ended_round.get() + 1));
        self.requests.notify_all();
        None
    }

    async fn run(self: Rc<Self>) {
        while !self.context.is_closing() {
            let round = self.started_round.get() + 1;
            self.started_round.set(round);
            let is_requested = self.requested_round.get() >= round;
            let error = self.refresh(is_requested).await.err();
            let has_failed = error.is_some();
            if is_requested && !has_failed {
                self.confirmed_round.set(round);
            }
            self.report(error);
            self.ended_round.set(round);
            self.results.notify_all();
            if has_failed {
                host().sleep(RETRY_BACKOFF).await;
            }
            let requested = self.requests.until(|| (self.requested_round.get() > round).then_some(()));
            with_timeout(REFRESH_INTERVAL, requested).await;
        }
        self.results.notify_all();
    }

    fn report(&self, error: Option<ApiError>) {
        let now_ns = host().now_ns();
        if let Some(error) = &error {
            self.context.metrics.schemas.read_failures.add(1);
            if let Some(lasted) = self.failures.failed(now_ns) {
                let (cause, seconds) = (error.message.as_deref(), lasted.as_secs());
                tracing::warn!(
                    cause,
                    seconds,
                    "the schema registry cannot catch up; it serves only the ids that it knows"
                );
            }
        } else if self.failures.succeeded(now_ns).is_some() {
            tracing::info!("the schema registry has caught up");
        }
        self.error.replace(error);
    }

    async fn refresh(&self, confirms_leader: bool) -> Result<(), ApiError> {
        let leader = self.leader.find()?;
        if confirms_leader {
            self.leader.confirm(leader).await?;
        }
        let latest = self.latest();
        let Some(leader) = leader else {
            if latest.is_none() {
                self.publish(Snapshot::default()).await;
            }
            return Ok(());
        };
        let end_offset = self.leader.high_watermark(leader).await?;
        let extended = match latest {
            Some(it) if (it.leader, it.position.offset) == (Some(leader), end_offset) => return Ok(()),
            Some(it) if it.position.offset <= end_offset => self.extend(&it, leader, end_offset).await?,
            _ => None,
        };
        match extended {
            Some(snapshot) => self.publish(snapshot).await,
            None => self.load(leader, end_offset).await?,
        }
        Ok(())
    }

    /// Returns `None` if the log must be read from its start: it was truncated, or compaction has removed
    /// records that this broker has not seen, which may have been tombstones.
    async fn extend(
        &self,
        latest: &Snapshot,
        leader: Leader,
        end_offset: i64,
    ) -> Result<Option<Snapshot>, ApiError> {
        match self.read(latest.clone(), leader, end_offset).await {
            Ok(snapshot) => Ok(Some(snapshot).filter(|it| it.compacted_records == latest.compacted_records)),
            Err(error) if error.code == ErrorCode::OFFSET_OUT_OF_RANGE => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn load(&self, leader: Leader, end_offset: i64) -> Result<(), ApiError> {
        let started_ns = host().now_ns();
        let position = Position { offset: self.leader.start_offset(leader).await?, last_epoch: None };
        let mut snapshot =
            self.read(Snapshot { position, ..Snapshot::default() }, leader, end_offset).await?;
        // Compaction may have replaced a record by a later one meanwhile, so that neither was read.
        let mut compacted_records = 0;
        while snapshot.compacted_records > compacted_records {
            compacted_records = snapshot.compacted_records;
            snapshot = self.read(snapshot, leader, self.leader.high_watermark(leader).await?).await?;
        }
        let (schemas, took_ms) =
            (snapshot.registry.counts().schemas, (host().now_ns() - started_ns) / 1_000_000);
        tracing::info!(schemas, took_ms, "loaded the schema registry");
        let replaced = self.current.get();
        self.publish(snapshot).await;
        // It shares nothing with its successor, so freeing it takes long.
        offload_lookup(move || drop(replaced)).await;
        Ok(())
    }

    /// Fetches at least once, so that a new leader checks the snapshot's position against its log.
    async fn read(
        &self,
        mut snapshot: Snapshot,
        leader: Leader,
        end_offset: i64,
    ) -> Result<Snapshot, ApiError> {
        snapshot.leader = Some(leader);
        let mut next = self.read_chunk(leader, snapshot.position, end_offset).await;
        // Decoding takes about as long as applying, so the two overlap.
        while let Some(chunk) = next? {
            let position = chunk.end;
            let applying = offload_lookup(move || snapshot.apply(chunk));
            if position.offset >= end_offset {
                return Ok(applying.await);
            }
            (snapshot, next) = join(applying, self.read_chunk(leader, position, end_offset)).await;
        }
        Ok(snapshot)
    }

    /// Returns `None` if there is nothing to read below `end_offset`.
    async fn read_chunk(
        &self,
        leader: Leader,
        start: Position,
        end_offset: i64,
    ) -> Result<Option<Chunk>, ApiError> {
        let parts = self.leader.fetch(leader, start).await?;
        if start.offset >= end_offset {
            return Ok(None);
        }
        let decoded = offload_lookup(move || Chunk::decode(&parts.concat(), start, end_offset)).await;
        decoded.map(Some).map_err(|error| {
            ApiError::new(ErrorCode::KAFKA_STORAGE_ERROR, format!("cannot read {SCHEMAS_TOPIC}: {error}"))
        })
    }

    async fn publish(&self, snapshot: Snapshot) {
        let records = snapshot.unreadable_records;
        if records > self.current.get().map_or(0, |it| it.unreadable_records)
            && self.unreadable_log.admit(host().now_ns()).is_some()
        {
            tracing::warn!(records, "the schema registry has skipped unreadable records in {SCHEMAS_TOPIC}");
        }
        self.context.metrics.schemas.counts.set(snapshot.registry.counts());
        let snapshot = Arc::new(Snapshot { generation: self.current.generation() + 1, ..snapshot });
        let publishing = self.context.mailbox.on_every_core(move |current: &Rc<CurrentSnapshot>| {
            current.set(snapshot.clone());
            Box::pin(ready(()))
        });
        publishing.await;
    }
}
