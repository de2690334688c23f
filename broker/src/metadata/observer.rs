//! The metadata log observer, used when the controllers are other nodes. It fetches the log from them, stores
//! it locally and hands out records up to the quorum's high watermark.
//!
//! Records above the high watermark may still be truncated, so they are stored but not applied. If a power
//! loss drops the end of the local log, that part is fetched again. The entire log is fetched again if it is
//! missing, corrupt or diverges from the controllers' log.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use cluster::metadata::{Image, MetadataRecord};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use storage::data_dir::{PartitionDirState, suffixed_dir_name};
use storage::disk::{Class, Disk};
use storage::format::METADATA_LOG;
use storage::log::{Durability, Log};
use storage::{Error, partition_dir};

use super::active::ActiveController;
use super::maintenance::{MetadataMaintenance, NewestSnapshot};
use super::quorum_state::{KnownEpoch, QuorumState};
use super::reader::MetadataReader;
use super::replay::{ReplayState, open};
use super::snapshot::MetadataDirListing;
use super::{ControllerError, Epochs, METADATA_NAME, Node};
use crate::metrics::Metrics;
use crate::partition::log_dir::LogDir;
use crate::promise::{Promise, promise};
use client::peer::Address;
use client::peer::{Credentials, PeerError};

mod backlog;
mod fetch_snapshot;
mod fetcher;

use fetcher::Fetcher;

/// The next committed metadata to apply.
pub(crate) enum MetadataUpdate {
    /// Records with their offsets, and the offset after the last one.
    Records(Vec<(i64, MetadataRecord)>, i64),
    /// A complete metadata image from a snapshot, sent because this node was too far behind, and the
    /// snapshot's end offset.
    Snapshot(Box<Image>, i64),
}

pub(crate) struct Observer {
    disk: Rc<dyn Disk>,
    log: Rc<Log>,
    maintenance: MetadataMaintenance,
    active: Rc<ActiveController>,
    node_id: i32,
    cluster_id: String,
    metadata_dir: Uuid,
    state: RefCell<State>,
    waiter: RefCell<Option<Promise<()>>>,
    /// The offset after the last record that every core has applied.
    applied_end_offset: Cell<i64>,
    kraft_version: Cell<i16>,
    /// When records or a part of a snapshot last arrived.
    progress_ns: Cell<u64>,
    /// Only Millstream has run on this data since `quorum-state` was last written.
    millstream_ran_last: bool,
    /// There was no local log, so it is unknown which software ran last.
    is_new: bool,
    metrics: Rc<Metrics>,
}

#[derive(Default)]
struct State {
    /// Every record below this offset has been handed out to be applied.
    delivered_offset: i64,
    /// Fetched records from `delivered_offset` on.
    pending: VecDeque<(i64, MetadataRecord)>,
    /// The image of a snapshot, to be handed out before `pending`.
    snapshot: Option<Box<Image>>,
    /// The quorum's high watermark; -1 until a controller has reported it.
    high_watermark: i64,
    /// The last fetch reached the controller's high watermark.
    is_caught_up: bool,
    /// The send time of the last fetch that caught up, and the high watermark after it.
    caught_up_fetch: Option<(u64, i64)>,
    /// The send time of the last such fetch whose records were applied before the next one completed.
    applied_fetch_ns: Option<u64>,
    /// Metadata has been handed out, so the local log can no longer be replaced.
    is_in_use: bool,
    /// A snapshot was fetched in place of records.
    has_gap: bool,
    /// Why the last fetch failed.
    failure: Option<String>,
    /// How the log found at startup diverges from the controllers' log. If set, fetching has stopped.
    divergence: Option<String>,
}

/// Why a starting broker failed to catch up with the controllers' metadata.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CatchUpError {
    #[error("{0}")]
    Diverged(String),
    #[error(
        "no metadata came from the controllers within initial.broker.registration.timeout.ms ({} ms): {cause}",
        .timeout.as_millis()
    )]
    TimedOut { timeout: Duration, cause: String },
    #[error("the metadata log has failed: {0}")]
    Log(Error),
}

const FETCH_MAX_BYTES: i32 = 1 << 20;
/// Kafka: after this long without a response, the fetch goes to another controller.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(5);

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
        let contents = ReplayState::newest_snapshot(&*disk, &directory, node).await?;
        let log = open(log_dir, node, contents.snapshot, Durability::Written).await?;
        let from = contents.snapshot.map_or(0, |snapshot| snapshot.offset).max(log.start_offset());
        let mut pending = VecDeque::new();
        let (bytes, quorum) = {
            let mut reader = MetadataReader::new(|record, offset| {
                pending.push_back((offset, record));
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
        let snapshot = contents.snapshot.map(|_| Box::new(contents.state_machine.into_image()));
        Ok(Rc::new(Self {
            maintenance: MetadataMaintenance::new(disk.clone(), log.clone(), node.metadata_log, newest)
                .await?,
            is_new: log.end_offset() == 0,
            disk,
            log,
            active,
            node_id: node.settings.node_id,
            cluster_id: node.cluster_id.clone(),
            metadata_dir: node.metadata_dir,
            state: RefCell::new(State {
                delivered_offset: from,
                pending,
                snapshot,
                high_watermark: -1,
                ..State::default()
            }),
            waiter: RefCell::default(),
            applied_end_offset: Cell::new(0),
            kraft_version: Cell::new(quorum.level()),
            progress_ns: Cell::new(0),
            millstream_ran_last: last.millstream_since <= last.epoch,
            metrics: log_dir.metrics.clone(),
        }))
    }

    /// Sets the local log aside after [`CatchUpError::Diverged`], so that the next [`Self::open`] starts with
    /// an empty one.
    pub(crate) async fn discard(&self, why: &str) -> Result<(), ControllerError> {
        self.close().await?;
        Ok(set_aside(&*self.disk, why).await?)
    }

    pub(crate) fn active(&self) -> &Rc<ActiveController> {
        &self.active
    }

    pub(crate) fn kraft_version(&self) -> i16 {
        self.kraft_version.get()
    }

    pub(crate) fn millstream_ran_last(&self) -> bool {
        self.millstream_ran_last
    }

    pub(crate) fn epochs(&self) -> Epochs {
        Epochs::of_member(self.millstream_ran_last || self.is_new)
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Whether a fetched snapshot replaced records that this broker never saw.
    pub(crate) fn has_gap(&self) -> bool {
        self.state.borrow().has_gap
    }

    /// Returns the reason why the applied metadata may be stale, if there is one.
    pub(crate) fn staleness_reason(&self) -> Option<String> {
        let state = self.state.borrow();
        let is_applying = self.applied_end_offset.get() < state.high_watermark;
        state
            .failure
            .clone()
            .or_else(|| is_applying.then(|| "fetched records are not applied yet".to_owned()))
    }

    /// Returns a time such that every core has applied all that the controllers had committed by then.
    pub(crate) fn current_as_of_ns(&self) -> Option<u64> {
        let state = self.state.borrow();
        let applied_end_offset = state
            .caught_up_fetch
            .filter(|(_, high_watermark)| self.applied_end_offset.get() >= *high_watermark);
        applied_end_offset.map(|(sent_ns, _)| sent_ns).or(state.applied_fetch_ns)
    }

    /// Records that the fetch sent at `sent_ns` succeeded, with or without records.
    fn record_fetch(&self, sent_ns: u64) {
        let applied_fetch_ns = self.current_as_of_ns();
        let mut state = self.state.borrow_mut();
        if state.is_caught_up {
            state.applied_fetch_ns = applied_fetch_ns;
            state.caught_up_fetch = Some((sent_ns, state.high_watermark));
        }
    }

    /// Resolves if the local log fails and stops accepting writes without having been closed.
    pub(crate) fn failed(&self) -> storage::disk::LocalFuture<'static, Option<Error>> {
        self.log.failed()
    }

    /// The offset of the last applied record, as reported in broker heartbeats.
    pub(crate) fn applied_offset(&self) -> i64 {
        self.applied_end_offset.get() - 1
    }

    pub(crate) fn set_applied(&self, next_offset: i64) {
        self.applied_end_offset.set(next_offset);
    }

    /// Waits for committed metadata that has not been handed out yet. An update may only advance the offset.
    pub(crate) async fn next(&self) -> MetadataUpdate {
        loop {
            if let Some(update) = self.try_next() {
                return update;
            }
            let (promise, promised) = promise();
            *self.waiter.borrow_mut() = Some(promise);
            promised.await;
        }
    }

    /// The offset after the last record that was handed out.
    pub(crate) fn delivered_offset(&self) -> i64 {
        self.state.borrow().delivered_offset
    }

    pub(crate) fn try_next(&self) -> Option<MetadataUpdate> {
        self.state.borrow_mut().take_update()
    }

    /// Waits until everything that the controllers have committed is fetched, and at least all records below
    /// `offset`. The timeout restarts on any progress, because there may be much to fetch.
    pub(crate) async fn catch_up(&self, offset: i64, timeout: Duration) -> Result<(), CatchUpError> {
        self.progress_ns.set(host().now_ns());
        loop {
            {
                let state = self.state.borrow();
                if state.is_caught_up && state.high_watermark >= offset.max(state.delivered_offset) {
                    return Ok(());
                }
                if let Some(why) = &state.divergence {
                    return Err(CatchUpError::Diverged(why.clone()));
                }
                if let Some(error) = self.log.fenced() {
                    return Err(CatchUpError::Log(error));
                }
                if Duration::from_nanos(host().now_ns() - self.progress_ns.get()) > timeout {
                    let cause =
                        state.failure.as_deref().unwrap_or("the controllers are not committing records");
                    return Err(CatchUpError::TimedOut { timeout, cause: cause.to_owned() });
                }
            }
            host().sleep(CATCH_UP_POLL_INTERVAL).await;
        }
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
                if observer.applied_end_offset.get() > 0 {
                    let snapshot_offset =
                        async || observer.applied_end_offset.get().min(observer.log.durable_offset());
                    observer.maintenance.run_due(snapshot_offset).await;
                }
                drop(observer);
                host().sleep(MAINTENANCE_INTERVAL).await;
            }
        };
        host().spawn(Class::Background, Box::pin(maintenance));
    }

    /// Queues fetched records, which are now complete up to `end_offset`. `high_watermark` is the
    /// controller's, and is -1 just after its election.
    fn enqueue_records(&self, records: Vec<(i64, MetadataRecord)>, end_offset: i64, high_watermark: i64) {
        let mut state = self.state.borrow_mut();
        state.pending.extend(records);
        state.high_watermark = state.high_watermark.max(high_watermark.min(end_offset));
        state.is_caught_up = (0..=end_offset).contains(&high_watermark);
        drop(state);
        self.wake_waiter();
    }

    /// Wakes the task that waits in `next`, if there is an update.
    fn wake_waiter(&self) {
        let has_update = self.state.borrow().has_update();
        let waiter = if has_update { self.waiter.borrow_mut().take() } else { None };
        if let Some(waiter) = waiter {
            waiter.fulfil(());
        }
    }

    /// Closes the local log, leaving its files as Kafka would.
    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.log.close().await?;
        Ok(())
    }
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

impl State {
    fn has_update(&self) -> bool {
        self.high_watermark > self.delivered_offset
            || (self.snapshot.is_some() && self.high_watermark >= self.delivered_offset)
    }

    fn take_update(&mut self) -> Option<MetadataUpdate> {
        if !self.has_update() {
            return None;
        }
        self.is_in_use = true;
        if let Some(image) = self.snapshot.take() {
            return Some(MetadataUpdate::Snapshot(image, self.delivered_offset));
        }
        let count = self.pending.partition_point(|(offset, _)| *offset < self.high_watermark);
        self.delivered_offset = self.high_watermark;
        Some(MetadataUpdate::Records(self.pending.drain(..count).collect(), self.delivered_offset))
    }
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
