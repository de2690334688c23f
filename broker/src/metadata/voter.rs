//! The only voter of a quorum of one, and so its active controller. It drives the metadata state machine:
//! decide a command, append its records, wait until they are durable, apply them.
//!
//! The metadata log is Kafka's own `__cluster_metadata-0`. Commands are decided one at a time, each on the
//! state that the previous one left. Every run of the broker leads the log in a new epoch, as Kafka's
//! controllers do.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::controller::{Command, Controller as Metadata, Reply};
use cluster::metadata::MetadataRecord;
use cluster::quota::Mutations;
use protocol::ids::Uuid;
use protocol::messages::AbortTransactionRecord;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;
use storage::disk::{Class, Disk, LocalFuture};
use storage::format::BALLAST;
use storage::log::{AppendError, Log, Offsets, Stamp};

use super::maintenance::MetadataMaintenance;
use super::quorum_state::QuorumState;
use super::{CommittedRecords, ControllerError, Epochs, Node, QuorumStatus, ReplayedMetadata};
use crate::promise::{Promise, promise};

/// The metadata state machine and the metadata log.
pub(crate) struct Voter {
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
pub(crate) struct VoterGuard(Rc<Voter>);

impl Drop for VoterGuard {
    fn drop(&mut self) {
        self.0.is_locked.set(false);
        let next = self.0.lock_waiters.borrow_mut().pop_front();
        if let Some(next) = next {
            next.fulfil(());
        }
    }
}

impl Voter {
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
    pub(crate) async fn lock(self: &Rc<Self>) -> VoterGuard {
        while self.is_locked.get() {
            let (promise, promised) = promise();
            self.lock_waiters.borrow_mut().push_back(promise);
            promised.await;
        }
        self.is_locked.set(true);
        VoterGuard(self.clone())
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

    /// Spawns the maintenance task, which runs as long as the controller exists.
    pub(crate) fn start_maintenance(self: &Rc<Self>) {
        let this = Rc::downgrade(self);
        host().spawn(
            Class::Background,
            Box::pin(async move {
                while let Some(controller) = this.upgrade()
                    && controller.log.fenced().is_none()
                {
                    // Order: taking the lock waits until the topics that earlier records deleted are removed.
                    // A startup only sees deletions that come after the snapshot.
                    let snapshot_offset = async || {
                        let _guard = controller.lock().await;
                        controller.log.durable_offset()
                    };
                    controller.maintenance.run_due(snapshot_offset).await;
                    drop(controller);
                    host().sleep(CHECK_INTERVAL).await;
                }
            }),
        );
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
