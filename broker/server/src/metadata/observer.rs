//! The metadata log observer, used when the controllers are other nodes. It fetches the log from them, stores
//! it locally and hands out records up to the quorum's high watermark.
//!
//! Records above the high watermark may still be truncated, so they are stored but not applied. If a power
//! loss drops the end of the local log, that part is fetched again. The entire log is fetched again if it is
//! missing or corrupt, or if the quorum was rebuilt. A controller with another history is not followed.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use cluster::quorum::{OTHER_HISTORY_ADVICE, RecentBatches};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use storage::data_dir::{PartitionDirState, suffixed_dir_name};
use storage::disk::{Class, Disk};
use storage::format::METADATA_LOG;
use storage::log::{Durability, Log};
use storage::{Error, partition_dir};

use super::active::ActiveController;
use super::feed::MetadataFeed;
use super::last_committed::LastCommittedFile;
use super::maintenance::{MetadataMaintenance, NewestSnapshot, SnapshotPoint};
use super::quorum_state::{KnownEpoch, QuorumState};
use super::reader::MetadataReader;
use super::replay::{ReplayState, open};
use super::snapshot::MetadataDirListing;
use super::{ControllerError, Epochs, METADATA_NAME, Node};
use crate::partition::log_dir::LogDir;
use client::peer::{Credentials, PeerError};
use protocol::node::Address;

mod backlog;
mod discovery;
mod fetch_snapshot;
mod fetcher;
mod verification;

use fetcher::Fetcher;

pub(crate) struct Observer {
    disk: Rc<dyn Disk>,
    log: Rc<Log>,
    maintenance: MetadataMaintenance,
    feed: Rc<MetadataFeed>,
    recent: RefCell<RecentBatches>,
    last_committed: LastCommittedFile,
    node_id: i32,
    cluster_id: String,
    metadata_dir: Uuid,
    /// Only Millstream has run on this data since `quorum-state` was last written.
    millstream_ran_last: bool,
    /// There was no local log, so it is unknown which software ran last.
    is_new: bool,
    /// Nothing more may be appended, because the log does not reject appends while it closes.
    is_closing: Cell<bool>,
}

const FETCH_MAX_BYTES: i32 = 1 << 20;
/// Kafka: after this long without a response, the fetch goes to another controller.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

impl Observer {
    /// Opens and reads the local log; a corrupt one is set aside. Nothing in it is applied until a controller
    /// confirms it.
    pub(crate) async fn open(
        log_dir: &LogDir,
        node: &Node,
        controllers: &[Address],
        credentials: &Credentials,
    ) -> Result<Rc<Self>, ControllerError> {
        // Start from epoch 0: with the stored epoch, controllers restored from a backup would be ignored
        // forever.
        let active = ActiveController::new(controllers.to_vec(), credentials.clone(), 0);
        match Self::read(log_dir, node, active.clone()).await {
            Err(error) if is_corruption(&error) => {
                set_aside(&*log_dir.disk, &error.to_string()).await?;
                Self::read(log_dir, node, active).await
            }
            read => read,
        }
    }

    async fn read(
        log_dir: &LogDir,
        node: &Node,
        active: Rc<ActiveController>,
    ) -> Result<Rc<Self>, ControllerError> {
        let disk = log_dir.disk.clone();
        let directory = MetadataDirListing::read(&*disk).await?;
        let contents = ReplayState::newest_snapshot(&*disk, &directory, node, false).await?;
        let log = open(log_dir, node, contents.snapshot, Durability::Written).await?;
        let from = contents.snapshot.map_or(0, |snapshot| snapshot.offset).max(log.start_offset());
        let mut pending = Vec::new();
        let (bytes, quorum) = {
            let mut reader = MetadataReader::new(|record, offset| {
                pending.push((offset, record));
                Ok(())
            });
            reader.quorum = contents.quorum;
            reader.log(&log, from, log.durable_offset()).await?;
            (reader.bytes, reader.quorum)
        };
        let epoch = log.latest_epoch().or(contents.snapshot.map(|it| it.epoch)).unwrap_or(0);
        let known = KnownEpoch { epoch, is_millstream: false, lists_voters: quorum.names_voters() };
        let last = QuorumState::read(&*disk, known).await?;
        let newest =
            NewestSnapshot { id: contents.snapshot, corrupt_ids: contents.corrupt_ids, new_bytes: bytes };
        let feed = MetadataFeed::new(active, log_dir.metrics.clone(), from);
        if contents.snapshot.is_some() {
            feed.start_with(contents.state_machine.into_image());
        }
        feed.append(pending);
        feed.raise_kraft_version(quorum.level());
        Ok(Rc::new(Self {
            maintenance: MetadataMaintenance::new(disk.clone(), log.clone(), node.metadata_log, newest)
                .await?,
            recent: RefCell::new(recent_batches(&*disk, &log).await),
            last_committed: LastCommittedFile::default(),
            is_new: log.end_offset() == 0,
            is_closing: Cell::new(false),
            disk,
            log,
            feed,
            node_id: node.settings.node_id,
            cluster_id: node.cluster_id.clone(),
            metadata_dir: node.metadata_dir,
            millstream_ran_last: last.millstream_since <= last.epoch,
        }))
    }

    /// Sets the local log aside after it has diverged, so that the next [`Self::open`] starts with an empty
    /// one.
    pub(crate) async fn discard(&self, why: &str) -> Result<(), ControllerError> {
        self.close().await?;
        Ok(set_aside(&*self.disk, why).await?)
    }

    pub(crate) fn feed(&self) -> &Rc<MetadataFeed> {
        &self.feed
    }

    pub(crate) fn millstream_ran_last(&self) -> bool {
        self.millstream_ran_last
    }

    pub(crate) fn epochs(&self) -> Epochs {
        Epochs::of_member(self.millstream_ran_last || self.is_new)
    }

    /// Resolves if the local log fails and stops accepting writes without having been closed.
    pub(crate) fn failed(&self) -> storage::disk::LocalFuture<'static, Option<Error>> {
        self.log.failed()
    }

    /// Spawns the fetch and maintenance tasks, which run until the log is closed.
    pub(crate) fn start(self: &Rc<Self>) {
        host().spawn(Class::Append, Box::pin(Fetcher::new(self.clone()).run()));
        let this = Rc::downgrade(self);
        let maintenance = async move {
            while let Some(observer) = this.upgrade()
                && observer.log.fenced().is_none()
            {
                // Order: startup must read the existing records before a new snapshot replaces them.
                if observer.feed.applied_end_offset() > 0 {
                    let offset = observer.feed.applied_end_offset().min(observer.log.durable_offset());
                    let snapshot_point = async || {
                        observer.feed.carried_out(offset).await;
                        SnapshotPoint { offset, contents: None }
                    };
                    observer.maintenance.run_due(snapshot_point).await;
                }
                observer.record_committed().await;
                drop(observer);
                host().sleep(MAINTENANCE_INTERVAL).await;
            }
        };
        host().spawn(Class::Background, Box::pin(maintenance));
    }

    /// Closes the local log, leaving its files as Kafka would.
    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.record_committed().await;
        self.is_closing.set(true);
        self.log.close().await?;
        Ok(())
    }

    async fn record_committed(&self) {
        let batch = self.recent.borrow().last_committed().filter(|_| !self.is_closing.get());
        self.last_committed.update(&*self.disk, batch).await;
    }
}

/// The batch that an earlier run saw committed, unless the log contradicts it. The log may have lost it.
async fn recent_batches(disk: &dyn Disk, log: &Log) -> RecentBatches {
    let mut recent = RecentBatches::default();
    let batch = LastCommittedFile::read(disk).await.filter(|_| log.end_offset() > 0);
    if let Some(batch) = batch.filter(|it| log.epoch_at(it.base_offset).is_none_or(|epoch| epoch <= it.epoch))
    {
        recent.push(batch);
        recent.commit(batch.end_offset);
    }
    recent
}

/// Whether the error comes from the local log's content rather than from the disk.
fn is_corruption(error: &ControllerError) -> bool {
    matches!(
        error,
        ControllerError::MissingRecords { .. }
            | ControllerError::CorruptSnapshot { .. }
            | ControllerError::Record { .. }
            | ControllerError::Log(Error::Corrupt { .. } | Error::OutOfRange { .. })
    )
}

/// Renames the local log, so that it is fetched again. It is not deleted because it may be the only remaining
/// metadata: that of a single node started as a cluster member by mistake, or of controllers that lost
/// theirs.
async fn set_aside(disk: &dyn Disk, cause: &str) -> Result<(), Error> {
    let id = Uuid::from_u64_pair(host().random(), host().random());
    let kept_as = suffixed_dir_name(METADATA_NAME, 0, PartitionDirState::Stray, id);
    tracing::warn!(cause, kept_as, "the local metadata log is unusable; fetching it from the controllers");
    partition_dir::rename(disk, METADATA_LOG, &kept_as).await
}

/// Why fetching metadata failed. Most causes are transient.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("{0}")]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Log(#[from] Error),
    #[error("{0}")]
    Record(#[from] ControllerError),
    #[error("invalid metadata batch: {0}")]
    Batch(String),
    #[error(
        "the controllers do not belong to this broker's cluster {0}; format the data directories with \
         the controllers' cluster id"
    )]
    OtherCluster(String),
    #[error("controller {address} responded with {}{}", .code.name(), advice(*.code))]
    Rejected { address: Address, code: ErrorCode },
    #[error(
        "the local metadata log differs from the controllers' ({0}); restart the broker to fetch it again"
    )]
    Diverged(String),
    #[error("a controller is not followed, because {0}. {OTHER_HISTORY_ADVICE}")]
    OtherHistory(String),
    #[error(
        "this node is only a broker, but its node.id {0} is that of a voter. Give it another id, or remove that \
         voter first"
    )]
    IsVoter(i32),
    #[error("the metadata log cannot be written and the in-memory backlog is full; free space on its disk")]
    BacklogFull,
    #[error("failed to fetch the metadata snapshot: {0}")]
    Snapshot(String),
}

/// Returns advice for the operator, to be appended to the name of a controller's error code.
pub(crate) fn advice(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            ": grant this broker's principal CLUSTER_ACTION on the cluster"
        }
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::NOT_CONTROLLER => {
            ": this node is not the active controller; check that a majority of the controllers is running"
        }
        ErrorCode::UNKNOWN_LEADER_EPOCH => {
            ": if the controllers were restored from a backup, restart this broker"
        }
        ErrorCode::DUPLICATE_BROKER_REGISTRATION => {
            ": another process has this node.id, or the session of this broker's last run has not expired yet"
        }
        ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED => {
            ": this broker was unregistered, or another process took its node.id; restart it"
        }
        _ => "",
    }
}
