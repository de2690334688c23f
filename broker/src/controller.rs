//! The controller of a single-node cluster. It runs on core 0 and drives the metadata state machine: decide a
//! command, append its records, wait until they are durable, apply them.
//!
//! The metadata log is Kafka's own `__cluster_metadata-0`. Commands are decided one at a time, each on the
//! state that the previous one left. Every run of the broker leads the log in a new epoch, as Kafka's
//! controllers do.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use cluster::controller::{ApiError, Command, Controller as Metadata, Reply};
use cluster::metadata::{ApplyError, MetadataRecord};
use cluster::quota::Mutations;
use protocol::ids::Uuid;
use protocol::messages::AbortTransactionRecord;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;
use storage::disk::{Disk, LocalFuture};
use storage::format::BALLAST;
use storage::log::{AppendError, Log, Offsets, Stamp};

use crate::partition::records::ReadError;
use crate::promise::{Promise, promise};

pub(crate) mod active;
mod maintenance;
mod node;
pub(crate) mod observer;
mod quorum_state;
mod reader;
mod replay;
pub(crate) mod snapshot;

use maintenance::MetadataMaintenance;
pub(crate) use node::Node;
pub(crate) use quorum_state::Epochs;
use quorum_state::QuorumState;
pub(crate) use replay::ReplayedMetadata;

/// The topic id that Kafka gives the metadata topic.
pub(crate) const METADATA_TOPIC: Uuid = Uuid::from_u64_pair(0, 1);
pub(crate) const METADATA_NAME: &str = "__cluster_metadata";

/// Committed metadata records, each with its offset.
#[derive(Clone)]
pub(crate) struct CommittedRecords {
    pub(crate) records: Arc<[(i64, MetadataRecord)]>,
    /// The level of `kraft.version`, the only feature that no metadata record carries.
    pub(crate) kraft_version: i16,
}

/// Returns the ids of the topics that `records` create and then remove, by topic name.
pub(crate) fn removed_topics<'a>(
    records: impl Iterator<Item = &'a MetadataRecord>,
) -> HashMap<String, Vec<Uuid>> {
    let (mut names, mut removed) = (HashMap::new(), HashMap::<_, Vec<_>>::new());
    for record in records {
        match record {
            MetadataRecord::Topic(topic) => _ = names.insert(topic.topic_id, topic.name.clone()),
            MetadataRecord::RemoveTopic(removal) => {
                if let Some(name) = names.remove(&removal.topic_id) {
                    removed.entry(name).or_default().push(removal.topic_id);
                }
            }
            _ => {}
        }
    }
    removed
}

/// The status of the metadata quorum, in which this node is the only voter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuorumStatus {
    pub(crate) epoch: i32,
    pub(crate) end_offset: i64,
    pub(crate) high_watermark: i64,
    /// The id of the directory that holds the metadata log; zero with a static quorum.
    pub(crate) directory_id: Uuid,
    /// The level of the `kraft.version` feature; 0 with a static quorum.
    pub(crate) kraft_version: i16,
}

/// The metadata state machine and the metadata log.
pub(crate) struct Controller {
    disk: Rc<dyn Disk>,
    log: Rc<Log>,
    quorum_state: QuorumState,
    maintenance: MetadataMaintenance,
    /// See [`QuorumStatus`].
    directory_id: Uuid,
    kraft_version: i16,
    state_machine: RefCell<Metadata>,
    is_locked: Cell<bool>,
    lock_waiters: RefCell<VecDeque<Promise<()>>>,
}

/// Holds the controller's lock: no other command is decided until the guard is dropped.
pub(crate) struct ControllerGuard(Rc<Controller>);

impl Drop for ControllerGuard {
    fn drop(&mut self) {
        self.0.is_locked.set(false);
        let next = self.0.lock_waiters.borrow_mut().pop_front();
        if let Some(next) = next {
            next.fulfil(());
        }
    }
}

/// A failure to read or write the metadata log, or to execute a controller command.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ControllerError {
    #[error("{0}")]
    Log(#[from] storage::Error),
    #[error("invalid metadata record at offset {offset}: {why}")]
    Record { offset: i64, why: String },
    #[error("metadata snapshot {path} is incomplete or corrupt: {why}")]
    CorruptSnapshot { path: String, why: String },
    #[error(
        "the log starts at offset {start_offset} and no snapshot covers the earlier records, so metadata is \
         missing. Restore the *.checkpoint files of {METADATA_NAME}-0{}",
        if .corrupt_snapshots.is_empty() { String::new() } else { format!(" ({})", .corrupt_snapshots.join("; ")) }
    )]
    MissingRecords { start_offset: i64, corrupt_snapshots: Vec<String> },
    #[error(
        "the log's metadata.version is older than 3.3, which Millstream cannot write. Upgrade it with \
         the Apache Kafka that wrote it: kafka-features.sh upgrade --release-version 3.3, or newer"
    )]
    VersionTooOld,
    #[error("the broker is shutting down")]
    Closed,
    #[error("this broker cannot register with the cluster: {0}")]
    Registration(String),
    #[error("this operation must be handled by the cluster's controllers: {0}")]
    Forwarded(String),
    #[error("{} {}", .0.code.name(), .0.message.as_deref().unwrap_or(""))]
    Rejected(ApiError),
}

impl From<ApiError> for ControllerError {
    fn from(rejection: ApiError) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<ReadError> for ControllerError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Log(error) => Self::Log(error),
            ReadError::Batch { offset, why } => Self::Record { offset, why },
        }
    }
}

impl From<ApplyError> for ControllerError {
    fn from(error: ApplyError) -> Self {
        Self::Record { offset: error.offset, why: error.reason }
    }
}

impl Controller {
    /// Becomes the leader of the metadata log in a new epoch; this is the first write of a startup. Returns
    /// all metadata records. A new cluster gets the same bootstrap records as in Kafka.
    pub(crate) async fn become_leader(
        replayed: ReplayedMetadata,
        node: &Node,
    ) -> Result<(Rc<Self>, CommittedRecords), ControllerError> {
        let ReplayedMetadata {
            disk,
            log,
            state_machine,
            mut records,
            quorum,
            bootstrap_records,
            quorum_state,
            newest,
        } = replayed;
        if let Some(other) = quorum_state.leader_id.filter(|id| *id != node.settings.node_id) {
            tracing::warn!(
                "node {other} led the metadata log until now; it will not receive metadata changes made \
                 here, so its Apache Kafka cannot continue with this data"
            );
        }
        let quorum_state = quorum_state.next();
        // Order: `quorum-state` is written first, so the next leader knows of this epoch even if none of its
        // records reach the log.
        quorum_state.write(&*disk, node.settings.node_id).await?;
        let leader_change_batch = node.epoch_start_batch(&quorum, log.end_offset() == 0, host().wall_ms());
        let in_transaction = state_machine.image().is_in_transaction();
        let controller = Self {
            disk: disk.clone(),
            log: log.clone(),
            quorum_state,
            maintenance: MetadataMaintenance::new(disk, log, node.metadata_log, newest).await?,
            directory_id: if quorum.names_voters() { node.metadata_dir } else { Uuid::ZERO },
            kraft_version: quorum.level(),
            state_machine: RefCell::new(state_machine),
            is_locked: Cell::new(false),
            lock_waiters: RefCell::default(),
        };
        controller.append_batch(&leader_change_batch)?;
        let mut missing = Vec::new();
        if in_transaction {
            // Kafka: a new leader aborts the metadata transaction that its predecessor left open.
            let reason = Some("failover".to_owned());
            missing.push(MetadataRecord::AbortTransaction(AbortTransactionRecord { reason }));
        }
        missing.extend(bootstrap_records);
        if !missing.is_empty() {
            records.extend(controller.commit(missing).await?.records.iter().cloned());
        }
        Ok((Rc::new(controller), CommittedRecords { records: records.into(), kraft_version: quorum.level() }))
    }

    /// The epoch in which this run leads the log. It is higher than that of every earlier leader.
    fn epoch(&self) -> i32 {
        self.quorum_state.epoch
    }

    pub(crate) fn epochs(&self) -> Epochs {
        self.quorum_state.epochs()
    }

    /// Resolves if the metadata log fails and stops accepting writes without having been closed.
    pub(crate) fn failed(&self) -> LocalFuture<'static, Option<storage::Error>> {
        self.log.failed()
    }

    pub(crate) fn quorum(&self) -> QuorumStatus {
        QuorumStatus {
            epoch: self.epoch(),
            end_offset: self.log.end_offset(),
            high_watermark: self.log.durable_offset(),
            directory_id: self.directory_id,
            kraft_version: self.kraft_version,
        }
    }

    /// The offset of the next metadata record.
    pub(crate) fn end_offset(&self) -> i64 {
        self.log.end_offset()
    }

    /// Decides a command, makes its records durable and applies them. Returns the records, to be published to
    /// every core. The caller must hold the guard from [`Self::lock`] and must not cancel the future.
    pub(crate) async fn decide(
        &self,
        command: Command,
        mutations: &mut Mutations,
    ) -> Result<(Reply, Option<CommittedRecords>), ControllerError> {
        let decision = self.state_machine.borrow().decide(command, mutations);
        if decision.records.is_empty() {
            return Ok((decision.reply, None));
        }
        Ok((decision.reply, Some(self.commit(decision.records).await?)))
    }

    /// Waits until no other command is being decided or published, then takes the lock.
    pub(crate) async fn lock(self: &Rc<Self>) -> ControllerGuard {
        while self.is_locked.get() {
            let (promise, promised) = promise();
            self.lock_waiters.borrow_mut().push_back(promise);
            promised.await;
        }
        self.is_locked.set(true);
        ControllerGuard(self.clone())
    }

    /// Makes records durable, then applies them.
    async fn commit(&self, records: Vec<MetadataRecord>) -> Result<CommittedRecords, ControllerError> {
        let first_offset = match self.append(&records).await {
            Err(ControllerError::Log(error))
                if error.is_full() && self.free_ballast_for_deletion(&records).await =>
            {
                self.append(&records).await?
            }
            appended => appended?,
        };
        let records: Arc<[_]> = (first_offset..).zip(records).collect();
        let mut state_machine = self.state_machine.borrow_mut();
        for (offset, record) in records.iter() {
            state_machine.apply(record, *offset);
        }
        Ok(CommittedRecords { records, kraft_version: self.kraft_version })
    }

    /// Frees the ballast, the disk space reserved for the next startup, if `records` delete a topic: deleting
    /// topics is the way out of a full disk. Returns whether space was freed.
    async fn free_ballast_for_deletion(&self, records: &[MetadataRecord]) -> bool {
        let is_deletion = records.iter().any(|record| matches!(record, MetadataRecord::RemoveTopic(_)));
        is_deletion && self.disk.remove(BALLAST).await.is_ok()
    }

    /// Appends records as one batch and waits until they are durable.
    async fn append(&self, records: &[MetadataRecord]) -> Result<i64, ControllerError> {
        let now_ms = host().wall_ms();
        let mut batch = BatchBuilder::new(BatchHeader::default());
        let too_large = "the records of one request fit into a batch";
        let metadata_version = self.state_machine.borrow().image().metadata_version();
        for record in records {
            batch.append(now_ms, None, Some(&record.to_bytes_of(metadata_version)), &[]).expect(too_large);
        }
        let base_offset = self.append_batch(&batch.build().expect(too_large))?;
        // Order: the wait is registered before the flush. If the disk is full, the flush rolls the batch back
        // and its offsets become unassigned.
        let durable = self.log.durable(base_offset + records.len() as i64);
        while self.log.needs_flush() {
            self.log.flush().await;
        }
        durable.await?;
        Ok(base_offset)
    }

    fn append_batch(&self, batch: &[u8]) -> Result<i64, ControllerError> {
        let stamp = Stamp { leader_epoch: self.epoch(), log_append_time: None, offsets: Offsets::Assign };
        let appended = self.log.append(batch, stamp, host().wall_ms());
        match appended {
            Ok(appended) => {
                self.maintenance.record_appended(batch.len());
                Ok(appended.base_offset)
            }
            Err(AppendError::Storage(error)) => Err(error.into()),
            Err(other) => unreachable!("the metadata log has no idempotent producers: {other:?}"),
        }
    }

    /// Closes the metadata log, leaving its files as Kafka would.
    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.log.close().await?;
        Ok(())
    }
}
