//! The metadata log of a cluster whose controllers are other nodes: fetched from them, kept here, and read as far as a majority of
//! them has it.
//!
//! What lies behind that may still be taken back, so it is kept, too, but counts for nothing yet. A power cut may cost the last of it
//! here: it is fetched again.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::{Image, MetadataRecord};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::fetch_response::{NodeEndpoint, PartitionData};
use protocol::messages::{FetchRequest, FetchResponse};
use protocol::records::batch::batches;
use reactor::host;
use storage::Error;
use storage::disk::{Class, Disk};
use storage::log::{Durability, Log, Offsets, Stamp};

use super::active::ActiveController;
use super::history::History;
use super::quorum_state::{KnownEpoch, QuorumState};
use super::replay::{Contents, open, remove_segments};
use super::snapshot::{Folder, SnapshotId};
use super::upkeep::{Newest, Upkeep};
use super::{ControllerError, METADATA_TOPIC, Node};
use crate::config::membership::Address;
use crate::partition::home::Home;
use crate::peer::{Credentials, Peer, PeerError};
use crate::promise::{Promise, promise};

mod fetch_snapshot;

/// What there is to apply, in its order.
pub(crate) enum News {
    /// Records, each with its offset, and the offset behind the last of them.
    Records(Vec<(i64, MetadataRecord)>, i64),
    /// This node was so far behind that it got all there is instead; the offset behind it.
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
    /// The offset behind the last record that every core has applied.
    applied: Cell<i64>,
    kraft_version: Cell<i16>,
    /// In `quorum-state`.
    noted_epoch: Cell<Option<i32>>,
    /// Nobody but Millstream ran on these data since they were last noted.
    is_ours: bool,
}

struct State {
    /// Whoever applies the metadata has taken everything below.
    taken: i64,
    /// Behind it.
    pending: VecDeque<(i64, MetadataRecord)>,
    /// Of a snapshot, which comes before them.
    snapshot: Option<Box<Image>>,
    /// A majority has everything below; -1 until a controller has said so.
    high_watermark: i64,
    /// The last answer did not hold all that a majority has.
    is_behind: bool,
}

/// Kafka's word for a leader that is not known.
const NOBODY: i32 = -1;
const WAIT_MS: i32 = 500;
const ANSWER_BYTES: i32 = 1 << 20;
/// Kafka: when nothing comes for so long, another controller is asked.
const PATIENCE: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(50);
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl Observer {
    /// Reads what lies here. Nothing of it counts before a controller was heard.
    pub(crate) async fn open(
        home: &Home,
        node: &Node,
        controllers: Vec<Address>,
        credentials: Credentials,
    ) -> Result<Rc<Self>, ControllerError> {
        let disk = home.disk.clone();
        let folder = Folder::look(&*disk).await?;
        let found = match Contents::newest_snapshot(&*disk, &folder, node).await {
            Err(error @ (ControllerError::Hole { .. } | ControllerError::Torn { .. })) => {
                tracing::warn!(%error, "the metadata is fetched anew");
                remove_segments(&*disk).await?;
                Contents::nothing(node)
            }
            found => found?,
        };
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
            disk,
            log,
            active: ActiveController::new(controllers, credentials, last.epoch),
            node_id: node.settings.node_id,
            cluster_id: node.cluster_id.clone(),
            metadata_dir: node.metadata_dir,
            state: RefCell::new(State {
                taken: from,
                pending,
                snapshot,
                high_watermark: -1,
                is_behind: false,
            }),
            waiting: RefCell::default(),
            applied: Cell::new(0),
            kraft_version: Cell::new(quorum.level()),
            noted_epoch: Cell::new(None),
            is_ours: last.ours_since <= last.epoch,
        }))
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

    /// The log takes nothing more, though nobody closed it.
    pub(crate) fn failed(&self) -> storage::disk::LocalFuture<'static, Option<Error>> {
        self.log.failed()
    }

    /// What a heartbeat says: the offset of the last record that was applied.
    pub(crate) fn applied_offset(&self) -> i64 {
        self.applied.get() - 1
    }

    pub(crate) fn note_applied(&self, next_offset: i64) {
        self.applied.set(next_offset);
    }

    /// Waits until there is something that counts and was not taken yet, if only that the log went on.
    pub(crate) async fn next(&self) -> News {
        loop {
            if let Some(news) = self.state.borrow_mut().take() {
                return news;
            }
            let (promise, promised) = promise();
            *self.waiting.borrow_mut() = Some(promise);
            promised.await;
        }
    }

    /// Whether [`Self::next`] has more to give of what is decided already.
    pub(crate) fn has_more(&self) -> bool {
        let state = self.state.borrow();
        state.has_news() || state.is_behind
    }

    /// Begins to fetch, and goes on until the log is closed.
    pub(crate) fn begin(self: &Rc<Self>) {
        let this = self.clone();
        host().spawn(Class::Append, Box::pin(async move { this.follow().await }));
        let this = Rc::downgrade(self);
        let tending = async move {
            while let Some(observer) = this.upgrade()
                && observer.log.fenced().is_none()
            {
                observer
                    .upkeep
                    .look(async || observer.applied.get().min(observer.log.durable_offset()))
                    .await;
                drop(observer);
                host().sleep(LOOK_EVERY).await;
            }
        };
        host().spawn(Class::Background, Box::pin(tending));
    }

    async fn follow(self: Rc<Self>) {
        let mut peer: Option<Peer> = None;
        let mut told = false;
        while self.log.fenced().is_none() {
            let address = self.active.to_ask();
            let mut asked = peer.take().filter(|peer| *peer.address() == address).unwrap_or_else(|| {
                Peer::new(address, format!("raft-client-{}", self.node_id), &self.active.credentials)
            });
            match self.fetch(&mut asked).await {
                Ok(true) => peer = Some(asked),
                Ok(false) => {
                    peer = Some(asked);
                    host().sleep(RETRY).await;
                }
                Err(error) => {
                    // That does not pass by itself.
                    if matches!(error, ObserveError::OtherCluster(_)) && !std::mem::replace(&mut told, true) {
                        tracing::warn!(%error, "metadata cannot be fetched");
                    }
                    tracing::debug!(%error, "metadata cannot be fetched");
                    self.active.lose();
                    host().sleep(RETRY).await;
                }
            }
        }
    }

    /// One fetch. False: whoever was asked has nothing to give.
    async fn fetch(&self, peer: &mut Peer) -> Result<bool, ObserveError> {
        let answer: FetchResponse = peer.ask(&self.request(), PATIENCE).await?;
        if answer.error_code == ErrorCode::INCONSISTENT_CLUSTER_ID.0 {
            return Err(ObserveError::OtherCluster(self.cluster_id.clone()));
        }
        let endpoints = answer.node_endpoints;
        let found = answer.responses.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
        let Some(found) = found else { return Ok(false) };
        self.hear_leader(&found, &endpoints);
        if found.error_code != 0 {
            if !matches!(
                ErrorCode(found.error_code),
                ErrorCode::NOT_LEADER_OR_FOLLOWER
                    | ErrorCode::FENCED_LEADER_EPOCH
                    | ErrorCode::UNKNOWN_LEADER_EPOCH
            ) {
                self.active.lose();
            }
            return Ok(false);
        }
        self.note_epoch().await?;
        if found.snapshot_id.end_offset >= 0 {
            let id = SnapshotId { offset: found.snapshot_id.end_offset, epoch: found.snapshot_id.epoch };
            self.take_snapshot(peer, id).await?;
        } else if found.diverging_epoch.end_offset >= 0 {
            self.cut(found.diverging_epoch.epoch, found.diverging_epoch.end_offset).await?;
        } else {
            self.take_records(&found).await?;
        }
        Ok(true)
    }

    fn request(&self) -> FetchRequest {
        let state = self.state.borrow();
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch: self.active.epoch(),
            fetch_offset: self.log.end_offset(),
            last_fetched_epoch: self.last_epoch(),
            partition_max_bytes: 0,
            replica_directory_id: self.metadata_dir,
            high_watermark: state.high_watermark,
            ..FetchPartition::default()
        };
        FetchRequest {
            cluster_id: Some(self.cluster_id.clone()),
            replica_state: ReplicaState { replica_id: self.node_id, replica_epoch: -1 },
            max_wait_ms: WAIT_MS,
            min_bytes: 0,
            max_bytes: ANSWER_BYTES,
            topics: vec![FetchTopic {
                topic_id: METADATA_TOPIC,
                partitions: vec![partition],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        }
    }

    /// Of the last record, which may be one of a snapshot.
    fn last_epoch(&self) -> i32 {
        self.log.latest_epoch().or_else(|| self.upkeep.newest().map(|it| it.epoch)).unwrap_or(0)
    }

    fn hear_leader(&self, found: &PartitionData, endpoints: &[NodeEndpoint]) {
        let leader = &found.current_leader;
        let endpoint = endpoints.iter().find(|it| it.node_id == leader.leader_id);
        let address = endpoint
            .and_then(|it| Some(Address { host: it.host.clone(), port: u16::try_from(it.port).ok()? }));
        if leader.leader_epoch >= 0 {
            self.active.hear(leader.leader_id, leader.leader_epoch, address);
        }
    }

    /// Kafka's note of the epoch, for whoever starts on these data next.
    async fn note_epoch(&self) -> Result<(), Error> {
        let epoch = self.active.epoch();
        if self.noted_epoch.get() != Some(epoch) {
            let leader_id = self.active.leader_id().unwrap_or(NOBODY);
            QuorumState::of_follower(epoch).write(&*self.disk, leader_id).await?;
            self.noted_epoch.set(Some(epoch));
        }
        Ok(())
    }

    async fn take_records(&self, found: &PartitionData) -> Result<(), ObserveError> {
        let records = found.records.as_deref().unwrap_or_default();
        let mut taken = Vec::new();
        let appended = self.append(records, &mut taken).await;
        let end_offset = self.log.end_offset();
        self.log.flush().await;
        // Invariant: what is pending is what the log has, whatever went wrong half-way. Without room it takes back what came.
        let kept = self.log.durable_offset();
        let mut state = self.state.borrow_mut();
        state.pending.extend(taken.into_iter().filter(|(at, _)| *at < kept));
        state.high_watermark = state.high_watermark.max(found.high_watermark.min(kept));
        state.is_behind = kept < found.high_watermark;
        drop(state);
        self.tell();
        if kept < end_offset { Err(self.log.fenced().unwrap_or(Error::Full).into()) } else { appended }
    }

    async fn append(
        &self,
        records: &[u8],
        taken: &mut Vec<(i64, MetadataRecord)>,
    ) -> Result<(), ObserveError> {
        let mut history = History::new(|record, at| {
            taken.push((at, record));
            Ok(())
        });
        for batch in batches(records) {
            let batch = batch.map_err(|error| ObserveError::Batch(error.to_string()))?;
            batch.verify_crc().map_err(|error| ObserveError::Batch(error.to_string()))?;
            history.batch(&batch, None).await?;
            let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
            let appended = self.log.append(batch.bytes(), stamp, host().wall_ms());
            appended.map_err(storage::log::AppendError::into_storage)?;
            self.kraft_version.set(self.kraft_version.get().max(history.quorum.level()));
            self.upkeep.note_appended(batch.bytes().len());
        }
        Ok(())
    }

    /// What somebody waits for may be there.
    fn tell(&self) {
        let has_news = self.state.borrow().has_news();
        let waiting = if has_news { self.waiting.borrow_mut().take() } else { None };
        if let Some(waiting) = waiting {
            waiting.fulfil(());
        }
    }

    /// The leader's history parts from this one: what it does not have never counted.
    async fn cut(&self, epoch: i32, end_offset: i64) -> Result<(), ObserveError> {
        let offset = match self.log.end_offset_for_epoch(epoch) {
            Some((known, own)) if known != epoch => own,
            Some((_, own)) => own.min(end_offset),
            None => end_offset,
        };
        {
            let mut state = self.state.borrow_mut();
            if offset < state.taken {
                return Err(ObserveError::TakenBack { offset, taken: state.taken });
            }
            while state.pending.back().is_some_and(|(at, _)| *at >= offset) {
                state.pending.pop_back();
            }
        }
        tracing::info!(offset, "the metadata log is cut to what the controllers have");
        self.log.truncate(offset).await?;
        Ok(())
    }

    /// Leaves the log's files as Kafka would.
    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.log.close().await?;
        Ok(())
    }
}

impl State {
    fn has_news(&self) -> bool {
        self.high_watermark > self.taken || (self.snapshot.is_some() && self.high_watermark >= self.taken)
    }

    fn take(&mut self) -> Option<News> {
        if !self.has_news() {
            return None;
        }
        if let Some(image) = self.snapshot.take() {
            return Some(News::Everything(image, self.taken));
        }
        let count = self.pending.partition_point(|(at, _)| *at < self.high_watermark);
        self.taken = self.high_watermark;
        Some(News::Records(self.pending.drain(..count).collect(), self.taken))
    }
}

/// Why the metadata does not come. Most of it passes.
#[derive(Debug, thiserror::Error)]
enum ObserveError {
    #[error("{0}")]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Log(#[from] Error),
    #[error("{0}")]
    Record(#[from] ControllerError),
    #[error("a batch of the metadata: {0}")]
    Batch(String),
    #[error("the controllers are of another cluster than {0}")]
    OtherCluster(String),
    #[error("the controllers have no more than up to offset {offset}, and {taken} were applied")]
    TakenBack { offset: i64, taken: i64 },
    #[error("the snapshot: {0}")]
    Snapshot(String),
}
