//! Keeps this broker's snapshot up to date. One task on core 0 follows `_schemas-0`.

use std::cell::Cell;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use cluster::controller::ApiError;
use config::schema_registry::SCHEMAS_TOPIC;
use futures_util::future::join;
use protocol::error_code::ErrorCode;
use reactor::log_limit::{FailureStreak, LogLimit};
use reactor::offload::offload_to;
use reactor::{Pool, host};
use registry::Registry;
use storage::disk::Class;

use super::snapshot::{Chunk, CurrentSnapshot, Snapshot};
use crate::context::CoreContext;
use crate::topic_client::leader::LeaderClient;
use crate::topic_client::local_log::{Leader, Position};
use crate::topic_client::rounds::{REFRESH_INTERVAL, Rounds};

pub(super) struct Loader {
    context: Rc<CoreContext>,
    leader: LeaderClient,
    current: Rc<CurrentSnapshot>,
    is_started: Cell<bool>,
    rounds: Rounds,
    failures: FailureStreak,
    unreadable_log: LogLimit,
}

impl Loader {
    pub(super) fn new(context: Rc<CoreContext>, leader: LeaderClient, current: Rc<CurrentSnapshot>) -> Self {
        Self {
            rounds: Rounds::new(context.clone(), SCHEMAS_TOPIC, REFRESH_INTERVAL),
            context,
            leader,
            current,
            is_started: Cell::default(),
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
        self.rounds.catch_up(deadline_ns).await?;
        Ok(self.current.get().expect("a successful round leaves a snapshot"))
    }

    async fn run(self: Rc<Self>) {
        self.rounds
            .run(async |is_requested| self.refresh(is_requested).await, |error| self.report(error))
            .await;
    }

    fn report(&self, error: Option<&ApiError>) {
        let now_ns = host().now_ns();
        if let Some(error) = error {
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
    }

    async fn refresh(&self, confirms_leader: bool) -> Result<(), ApiError> {
        self.check_partition_count()?;
        let leader = self.leader.find(0)?;
        if confirms_leader {
            self.leader.confirm(0, leader).await?;
        }
        let latest = self.latest();
        let Some(leader) = leader else {
            if latest.is_none() {
                self.publish(self.empty_snapshot()).await;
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

    fn empty_snapshot(&self) -> Snapshot {
        let registry = Registry::with_cache_bytes(self.context.config.memory.schema_cache_bytes);
        Snapshot { registry, ..Snapshot::default() }
    }

    fn check_partition_count(&self) -> Result<(), ApiError> {
        let count =
            self.context.image.borrow().topics.by_name(SCHEMAS_TOPIC).map_or(0, |it| it.partitions().len());
        if count <= 1 {
            return Ok(());
        }
        let message = format!(
            "the topic {SCHEMAS_TOPIC} has {count} partitions, but the schema registry needs exactly one; if it \
             holds no schemas, delete it"
        );
        Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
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
            self.read(Snapshot { position, ..self.empty_snapshot() }, leader, end_offset).await?;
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
        offload_to(Pool::Lookup, move || drop(replaced)).await;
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
            let applying = offload_to(Pool::Lookup, move || snapshot.apply(chunk));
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
        let decoded =
            offload_to(Pool::Lookup, move || Chunk::decode(&parts.concat(), start, end_offset)).await;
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
