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

use cluster::metadata::{Image, MetadataRecord};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use storage::data_dir::{FolderState, folder_name_aside};
use storage::disk::{Class, Disk};
use storage::format::METADATA_LOG;
use storage::log::{Durability, Log};
use storage::{Error, folder};

use super::active::ActiveController;
use super::history::History;
use super::quorum_state::{KnownEpoch, QuorumState};
use super::replay::{Contents, open};
use super::snapshot::Folder;
use super::upkeep::{Newest, Upkeep};
use super::{ControllerError, Epochs, METADATA_NAME, Node};
use crate::config::membership::Address;
use crate::metrics::Metrics;
use crate::partition::home::Home;
use crate::peer::{Credentials, PeerError};
use crate::promise::{Promise, promise};

mod backlog;
mod fetch_snapshot;
mod fetcher;

use fetcher::Fetcher;

/// The next committed metadata to apply.
pub(crate) enum News {
    /// Records with their offsets, and the offset after the last one.
    Records(Vec<(i64, MetadataRecord)>, i64),
    /// A complete metadata image from a snapshot, sent because this node was too far behind, and the
    /// snapshot's end offset.
    Everything(Box<Image>, i64),
}

pub(crate) struct Observer {
    disk: Rc<dyn Disk>,
    log: Rc<Log>,
    upkeep: Upkeep,
    active: Rc<ActiveController>,
    node_id: i32,
    cluster_id: String,
    metadata_dir: Uuid,
    state: RefCell<State>,
    waiting: RefCell<Option<Promise<()>>>,
    /// The offset after the last record that every core has applied.
    applied: Cell<i64>,
    kraft_version: Cell<i16>,
    /// When records or a part of a snapshot last arrived.
    progress_ns: Cell<u64>,
    /// Only Millstream has run on this data since `quorum-state` was last written.
    is_ours: bool,
    /// There was no local log, so it is unknown which software ran last.
    is_new: bool,
    metrics: Rc<Metrics>,
}

#[derive(Default)]
struct State {
    /// Every record below this offset has been handed out to be applied.
    taken: i64,
    /// Fetched records from `delivered_offset` on.
    pending: VecDeque<(i64, MetadataRecord)>,
    /// The image of a snapshot, to be handed out before `pending`.
    snapshot: Option<Box<Image>>,
    /// The quorum's high watermark; -1 until a controller has reported it.
    high_watermark: i64,
    /// The last fetch reached the controller's high watermark.
    is_current: bool,
    /// The send time of the last fetch that caught up, and the high watermark after it.
    current_fetch: Option<(u64, i64)>,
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

const ANSWER_BYTES: i32 = 1 << 20;
/// Kafka: after this long without a response, the fetch goes to another controller.
const PATIENCE: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const CATCH_UP_STEP: Duration = Duration::from_millis(5);

impl Observer {
    /// Opens and reads the local log; a corrupt one is set aside. Nothing in it is applied until a controller
    /// confirms it.
    pub(crate) async fn open(
        home: &Home,
        node: &Node,
        controllers: &[Address],
        credentials: &Credentials,
    ) -> Result<Rc<Self>, ControllerError> {
        // Start from epoch 0: with the stored epoch, controllers restored from a backup would be ignored
        // forever.
        let active = ActiveController::new(controllers.to_vec(), credentials.clone(), 0);
        match Self::read(home, node, active.clone()).await {
            Err(error) if is_damage(&error) => {
                set_aside(&*home.disk, &error.to_string()).await?;
                Self::read(home, node, active).await
            }
            read => read,
        }
    }

    async fn read(
        home: &Home,
        node: &Node,
        active: Rc<ActiveController>,
    ) -> Result<Rc<Self>, ControllerError> {
        let disk = home.disk.clone();
        let folder = Folder::look(&*disk).await?;
        let found = Contents::newest_snapshot(&*disk, &folder, node).await?;
        let log = open(home, node, found.snapshot, Durability::Written).await?;
        let from = found.snapshot.map_or(0, |snapshot| snapshot.offset).max(log.start_offset());
        let mut pending = VecDeque::new();
        let (bytes, quorum) = {
            let mut history = History::new(|record, at| {
                pending.push_back((at, record));
                Ok(())
            });
            history.quorum = found.quorum;
            history.log(&log, from, log.durable_offset()).await?;
            (history.bytes, history.quorum)
        };
        let epoch = log.latest_epoch().or(found.snapshot.map(|it| it.epoch)).unwrap_or(0);
        let known = KnownEpoch { epoch, is_ours: false, names_voters: quorum.names_voters() };
        let last = QuorumState::read(&*disk, known).await?;
        let newest = Newest { id: found.snapshot, torn: found.torn, new_bytes: bytes };
        let snapshot = found.snapshot.map(|_| Box::new(found.machine.into_image()));
        Ok(Rc::new(Self {
            upkeep: Upkeep::begin(disk.clone(), log.clone(), node.metadata_log, newest).await?,
            is_new: log.end_offset() == 0,
            disk,
            log,
            active,
            node_id: node.settings.node_id,
            cluster_id: node.cluster_id.clone(),
            metadata_dir: node.metadata_dir,
            state: RefCell::new(State {
                taken: from,
                pending,
                snapshot,
                high_watermark: -1,
                ..State::default()
            }),
            waiting: RefCell::default(),
            applied: Cell::new(0),
            kraft_version: Cell::new(quorum.level()),
            progress_ns: Cell::new(0),
            is_ours: last.ours_since <= last.epoch,
            metrics: home.metrics.clone(),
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

    pub(crate) fn is_ours(&self) -> bool {
        self.is_ours
    }

    pub(crate) fn epochs(&self) -> Epochs {
        Epochs::of_member(self.is_ours || self.is_new)
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Whether a fetched snapshot replaced records that this broker never saw.
    pub(crate) fn has_gap(&self) -> bool {
        self.state.borrow().has_gap
    }

    /// Returns the reason why the applied metadata may be stale, if there is one.
    pub(crate) fn delay(&self) -> Option<String> {
        let state = self.state.borrow();
        let is_applying = self.applied.get() < state.high_watermark;
        state
            .failure
            .clone()
            .or_else(|| is_applying.then(|| "fetched records are not applied yet".to_owned()))
    }

    /// Returns a time such that every core has applied all that the controllers had committed by then.
    pub(crate) fn current_as_of_ns(&self) -> Option<u64> {
        let state = self.state.borrow();
        let applied = state.current_fetch.filter(|(_, high_watermark)| self.applied.get() >= *high_watermark);
        applied.map(|(sent_ns, _)| sent_ns).or(state.applied_fetch_ns)
    }

    /// Records that the fetch sent at `sent_ns` succeeded, with or without records.
    fn note_fetch(&self, sent_ns: u64) {
        let applied_fetch_ns = self.current_as_of_ns();
        let mut state = self.state.borrow_mut();
        if state.is_current {
            state.applied_fetch_ns = applied_fetch_ns;
            state.current_fetch = Some((sent_ns, state.high_watermark));
        }
    }

    /// Resolves if the local log fails and stops accepting writes without having been closed.
    pub(crate) fn failed(&self) -> storage::disk::LocalFuture<'static, Option<Error>> {
        self.log.failed()
    }

    /// The offset of the last applied record, as reported in broker heartbeats.
    pub(crate) fn applied_offset(&self) -> i64 {
        self.applied.get() - 1
    }

    pub(crate) fn note_applied(&self, next_offset: i64) {
        self.applied.set(next_offset);
    }

    /// Waits for committed metadata that has not been handed out yet. An update may only advance the offset.
    pub(crate) async fn next(&self) -> News {
        loop {
            if let Some(news) = self.try_next() {
                return news;
            }
            let (promise, promised) = promise();
            *self.waiting.borrow_mut() = Some(promise);
            promised.await;
        }
    }

    /// The offset after the last record that was handed out.
    pub(crate) fn taken_offset(&self) -> i64 {
        self.state.borrow().taken
    }

    pub(crate) fn try_next(&self) -> Option<News> {
        self.state.borrow_mut().take()
    }

    /// Waits until everything that the controllers have committed is fetched, and at least all records below
    /// `offset`. The timeout restarts on any progress, because there may be much to fetch.
    pub(crate) async fn catch_up(&self, offset: i64, timeout: Duration) -> Result<(), CatchUpError> {
        self.progress_ns.set(host().now_ns());
        loop {
            {
                let state = self.state.borrow();
                if state.is_current && state.high_watermark >= offset.max(state.taken) {
                    return Ok(());
                }
                if let Some(why) = &state.divergence {
                    return Err(CatchUpError::Diverged(why.clone()));
                }
                if let Some(error) = self.log.fenced() {
                    return Err(CatchUpError::Log(error));
                }
                if Duration::from_nanos(host().now_ns() - self.progress_ns.get()) > timeout {
                    let cause = state.failure.as_deref().unwrap_or("the controllers are not committing records");
                    return Err(CatchUpError::TimedOut { timeout, cause: cause.to_owned() });
                }
            }
            host().sleep(CATCH_UP_STEP).await;
        }
    }

    /// Spawns the fetch and maintenance tasks, which run until the log is closed.
    pub(crate) fn begin(self: &Rc<Self>) {
        host().spawn(Class::Append, Box::pin(Fetcher::new(self.clone()).run()));
        let this = Rc::downgrade(self);
        let tending = async move {
            while let Some(observer) = this.upgrade()
                && observer.log.fenced().is_none()
            {
                // Order: startup must read the existing records before a new snapshot replaces them.
                if observer.applied.get() > 0 {
                    let settled = async || observer.applied.get().min(observer.log.durable_offset());
                    observer.upkeep.look(settled).await;
                }
                drop(observer);
                host().sleep(LOOK_EVERY).await;
            }
        };
        host().spawn(Class::Background, Box::pin(tending));
    }

    /// Queues fetched records, which are now complete up to `end_offset`. `high_watermark` is the
    /// controller's, and is -1 just after its election.
    fn take_records(&self, records: Vec<(i64, MetadataRecord)>, end_offset: i64, high_watermark: i64) {
        let mut state = self.state.borrow_mut();
        state.pending.extend(records);
        state.high_watermark = state.high_watermark.max(high_watermark.min(end_offset));
        state.is_current = (0..=end_offset).contains(&high_watermark);
        drop(state);
        self.tell();
    }

    /// Wakes the task that waits in `next`, if there is an update.
    fn tell(&self) {
        let has_news = self.state.borrow().has_news();
        let waiting = if has_news { self.waiting.borrow_mut().take() } else { None };
        if let Some(waiting) = waiting {
            waiting.fulfil(());
        }
    }

    /// Closes the local log, leaving its files as Kafka would.
    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.log.close().await?;
        Ok(())
    }
}

/// Whether the error comes from the local log's content rather than from the disk.
fn is_damage(error: &ControllerError) -> bool {
    matches!(
        error,
        ControllerError::Hole { .. }
            | ControllerError::Torn { .. }
            | ControllerError::Record { .. }
            | ControllerError::Log(Error::Corrupt { .. } | Error::OutOfRange { .. })
    )
}

/// Renames the local log, so that it is fetched again. It is not deleted because it may be the only remaining
/// metadata: that of a single node started as a cluster member by mistake, or of controllers that lost
/// theirs.
async fn set_aside(disk: &dyn Disk, cause: &str) -> Result<(), Error> {
    let id = Uuid::from_u64_pair(host().random(), host().random());
    let kept_as = folder_name_aside(METADATA_NAME, 0, FolderState::Stray, id);
    tracing::warn!(cause, kept_as, "the local metadata log is unusable; fetching it from the controllers");
    folder::rename(disk, METADATA_LOG, &kept_as).await
}

impl State {
    fn has_news(&self) -> bool {
        self.high_watermark > self.taken || (self.snapshot.is_some() && self.high_watermark >= self.taken)
    }

    fn take(&mut self) -> Option<News> {
        if !self.has_news() {
            return None;
        }
        self.is_in_use = true;
        if let Some(image) = self.snapshot.take() {
            return Some(News::Everything(image, self.taken));
        }
        let count = self.pending.partition_point(|(at, _)| *at < self.high_watermark);
        self.taken = self.high_watermark;
        Some(News::Records(self.pending.drain(..count).collect(), self.taken))
    }
}

/// Why fetching metadata failed. Most causes are transient.
#[derive(Debug, thiserror::Error)]
enum ObserveError {
    #[error("{0}")]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Log(#[from] Error),
    #[error("{0}")]
    Record(#[from] ControllerError),
    #[error("invalid metadata batch: {0}")]
    Batch(String),
    #[error("the controllers do not belong to this broker's cluster {0}; format the data directories with \
         the controllers' cluster id")]
    OtherCluster(String),
    #[error("controller {address} responded with {}{}", .code.name(), advice(*.code))]
    Refused { address: Address, code: ErrorCode },
    #[error("the local metadata log differs from the controllers' ({0}); restart the broker to fetch it again")]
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
