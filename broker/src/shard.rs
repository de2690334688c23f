//! The state that one core owns: connections, partitions with their logs, and a metadata image. Nothing is
//! shared between cores, so there are no cross-thread locks or atomics; work for another core is sent as a
//! message (`mailbox.rs`).

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::groups::Groups;
use cluster::metadata::Image;
use cluster::transactions::Transactions;
use foldhash::fast::FixedState;
use protocol::fetch::FetchResponseWriter;
use protocol::ids::Uuid;
use reactor::{Listener, host};
use tokio::sync::Mutex;

use crate::config::connections::ConnectionLimits;
use crate::config::{Config, Live};
use crate::controller::Controller;
use crate::metrics::Metrics;
use crate::partition::Partition;
use crate::partition::home::Home;
use crate::partition::settings::TopicSettings;
use crate::peer::{Credentials, OwnKey};
use crate::promise::{Promise, promise};
use crate::telemetry::Telemetry;

pub(crate) mod access;
pub(crate) mod appends;
mod assignments;
mod brokers;
pub(crate) mod budget;
pub(crate) mod catalogues;
pub(crate) mod checkpoints;
pub(crate) mod chores;
pub(crate) mod cleaning;
pub(crate) mod commit_logs;
pub(crate) mod configs;
pub(crate) mod connections;
pub(crate) mod coordinators;
pub(crate) mod core_nodes;
pub(crate) mod creation;
pub(crate) mod dealt;
mod failures;
pub(crate) mod fetch_sessions;
pub(crate) mod following;
pub(crate) mod groups;
pub(crate) mod jwks;
pub(crate) mod keys;
pub(crate) mod leader_epochs;
pub(crate) mod log_dirs;
mod logins;
pub(crate) mod mailbox;
pub(crate) mod member;
pub(crate) mod moves;
mod new_replicas;
pub(crate) mod offsets;
pub(crate) mod partitions;
pub(crate) mod placement;
pub(crate) mod producer_ids;
pub(crate) mod publish;
pub(crate) mod quotas;
pub(crate) mod reads;
pub(crate) mod repair;
mod replicas;
pub(crate) mod retention;
pub(crate) mod scatter;
pub(crate) mod setbacks;
pub(crate) mod spares;
mod telemetry;
pub(crate) mod throttles;
pub(crate) mod timed;
pub(crate) mod tokens;
pub(crate) mod transactions;
pub(crate) mod unsynced;
pub(crate) mod verifying;
pub(crate) mod whole_metadata;

use access::audit::Audit;
use appends::Appends;
use assignments::Assignments;
use brokers::Brokers;
use budget::ReadBudget;
use cleaning::Cleaning;
use connections::Connections;
use coordinators::Coordinators;
use creation::AutoCreation;
use dealt::Dealt;
use fetch_sessions::Sessions;
use following::Following;
use jwks::JwksOfListeners;
use keys::Keys;
use mailbox::Mailbox;
use member::Member;
use moves::Moves;
use new_replicas::NewReplicas;
pub(crate) use placement::PartitionId;
use producer_ids::ProducerIds;
use quotas::Quotas;
use reads::Reads;
use throttles::Throttle;
use tokens::TokenCredentials;
use verifying::Verifying;
use whole_metadata::WholeMetadata;

/// One core's state.
pub(crate) struct Shard {
    pub(crate) core: usize,
    pub(crate) cores: usize,
    pub(crate) config: Arc<Config>,
    /// The current values of the broker settings that can change at runtime.
    pub(crate) live: Cell<Live>,
    /// This core's metadata image. Every core applies the same records.
    pub(crate) image: Rc<RefCell<Image>>,
    pub(crate) whole_metadata: WholeMetadata,
    /// The replicas that this core owns. The fixed hash seed makes iteration order deterministic; it is safe
    /// because only the controller chooses topic ids.
    pub(crate) partitions: RefCell<HashMap<PartitionId, Rc<Partition>, FixedState>>,
    /// Topic settings, each computed on the first use of one of the topic's partitions.
    pub(crate) topic_settings: RefCell<HashMap<Uuid, Rc<TopicSettings>>>,
    /// The log directories; those that hold partitions come first.
    pub(crate) homes: Vec<Rc<Home>>,
    /// The actual log directory of each partition whose directory is missing or wrong in the metadata image.
    pub(crate) places: RefCell<Arc<HashMap<PartitionId, Uuid>>>,
    pub(crate) connections: Connections,
    /// This core's bound sockets, each with its listener's index, until the broker starts accepting clients.
    pub(crate) bound: RefCell<Vec<(usize, Rc<dyn Listener>)>>,
    pub(crate) keys: RefCell<Keys>,
    /// The TLS keys for outgoing connections to brokers and controllers.
    pub(crate) own_keys: RefCell<Vec<OwnKey>>,
    /// The credentials for connections to other brokers.
    pub(crate) credentials: RefCell<Credentials>,
    /// Distributes connections among the cores. This field and the next two are used only on core 0.
    pub(crate) dealt: RefCell<Dealt>,
    connection_limits: RefCell<ConnectionLimits>,
    pub(crate) controller: RefCell<Option<Rc<Controller>>>,
    /// The broker lifecycle state. Set only on core 0, and only with remote controllers.
    member: RefCell<Option<Rc<Member>>>,
    /// Core 0 only: this broker has registered and may lead partitions.
    is_in_office: Cell<bool>,
    /// The level of the `kraft.version` feature; 0 with a static quorum.
    pub(crate) kraft_version: Cell<i16>,
    /// The replica fetchers for the partitions that this core follows.
    following: Following,
    /// The replication throttles for the leader side and the follower side.
    throttles: [Throttle; 2],
    /// Replication has started: followers are fetching, and it is known which partitions this core leads.
    has_replicas: Cell<bool>,
    assignments: Assignments,
    jwks: JwksOfListeners,
    token_credentials: TokenCredentials,
    pub(crate) mailbox: Mailbox,
    appends: Appends,
    pub(crate) metrics: Rc<Metrics>,
    pub(crate) quotas: Quotas,
    pub(crate) read_budget: ReadBudget,
    pub(crate) sessions: RefCell<Sessions>,
    pub(crate) reads: Reads,
    /// Encodes fetch responses. One is enough because it is never held across an await.
    pub(crate) fetch_writer: RefCell<FetchResponseWriter>,
    pub(crate) producer_ids: ProducerIds,
    /// The group coordinators on this core.
    pub(crate) groups: Coordinators<Groups>,
    pub(crate) transactions: Coordinators<Transactions>,
    pub(crate) verifying: Verifying,
    marker_health: transactions::MarkerHealth,
    /// Connections to the other brokers.
    brokers: Brokers,
    pub(crate) cleaning: Cleaning,
    /// The clients on this core that push their metrics.
    pub(crate) telemetry: RefCell<Telemetry>,
    moves: Moves,
    new_replicas: NewReplicas,
    audit: Rc<Audit>,
    auto_creation: AutoCreation,
    /// Core 0 only: the commit logs of earlier runs, by log directory, until they are replayed and removed.
    left_commit_logs: RefCell<Vec<commit_logs::files::Files>>,
    /// When the catalogues were last written.
    pub(crate) checkpointed_ns: Cell<u64>,
    /// How many times the catalogues have been written.
    checkpoints: Cell<u64>,
    /// Serializes writes of the checkpoint files; see `lock_checkpoints`.
    noting: Mutex<()>,
    closing: Cell<bool>,
    until_closing: RefCell<Option<Promise<()>>>,
    released: Cell<bool>,
    until_released: RefCell<Option<Promise<()>>>,
}

impl Shard {
    pub(crate) fn new(
        config: Arc<Config>,
        cluster_id: &str,
        homes: Vec<Rc<Home>>,
        metrics: Rc<Metrics>,
    ) -> Self {
        let host = host();
        let cores = host.cores();
        Self {
            core: host.core(),
            cores,
            image: Rc::new(RefCell::new(Image::new(cluster_id))),
            whole_metadata: WholeMetadata::default(),
            partitions: RefCell::default(),
            topic_settings: RefCell::default(),
            homes,
            places: RefCell::default(),
            connections: Connections::default(),
            bound: RefCell::default(),
            keys: RefCell::default(),
            own_keys: RefCell::default(),
            credentials: RefCell::default(),
            dealt: RefCell::new(Dealt::new(cores)),
            connection_limits: RefCell::new(config.connection_limits.clone()),
            controller: RefCell::new(None),
            member: RefCell::new(None),
            is_in_office: Cell::new(false),
            kraft_version: Cell::new(0),
            following: Following::default(),
            throttles: Default::default(),
            has_replicas: Cell::new(false),
            assignments: Assignments::default(),
            jwks: JwksOfListeners::default(),
            token_credentials: TokenCredentials::default(),
            mailbox: Mailbox::default(),
            appends: Appends::default(),
            metrics,
            quotas: Quotas::new(config.quotas),
            read_budget: ReadBudget::new(config.queued_max_request_bytes / cores),
            sessions: RefCell::new(Sessions::new(
                host.core(),
                cores,
                config.max_incremental_fetch_session_cache_slots.div_ceil(cores),
            )),
            reads: Reads::default(),
            fetch_writer: RefCell::default(),
            producer_ids: ProducerIds::default(),
            groups: Coordinators::new(config.groups.clone()),
            transactions: Coordinators::new(config.transactions),
            verifying: Verifying::default(),
            marker_health: transactions::MarkerHealth::default(),
            brokers: Brokers::default(),
            live: Cell::new(config.live),
            cleaning: Cleaning::new(config.live.log_cleaner),
            telemetry: RefCell::default(),
            moves: Moves::default(),
            new_replicas: NewReplicas::default(),
            audit: Rc::default(),
            auto_creation: AutoCreation::default(),
            left_commit_logs: RefCell::default(),
            checkpointed_ns: Cell::new(host.now_ns()),
            checkpoints: Cell::new(0),
            noting: Mutex::default(),
            closing: Cell::new(false),
            until_closing: RefCell::new(None),
            released: Cell::new(false),
            until_released: RefCell::new(None),
            config,
        }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Starts the shutdown: no new connections are accepted, and requests in flight complete. Idempotent.
    pub(crate) fn begin_closing(&self) {
        self.closing.set(true);
        self.reads.wake_all();
        self.groups.close_all();
        self.transactions.close_all();
        self.cleaning.stir();
        let waiting = self.until_closing.borrow_mut().take();
        if let Some(waiting) = waiting {
            waiting.fulfil(());
        }
    }

    /// Waits until the shutdown starts. Only one task per core may wait.
    pub(crate) async fn until_closing(&self) {
        if !self.closing.get() {
            let (promise, promised) = promise();
            *self.until_closing.borrow_mut() = Some(promise);
            promised.await;
        }
    }
}

impl Shard {
    /// Waits until all requests in flight have completed or the timeout expires, then closes every
    /// connection.
    pub(crate) async fn drain(&self, patience: Duration) {
        let deadline_ns = host().now_ns() + patience.as_nanos() as u64;
        while self.connections.are_busy() && host().now_ns() < deadline_ns {
            host().sleep(DRAIN_STEP).await;
        }
        self.connections.close_all();
    }

    /// Signals that everything is closed and the core may exit.
    pub(crate) fn release(&self) {
        self.released.set(true);
        let waiting = self.until_released.borrow_mut().take();
        if let Some(waiting) = waiting {
            waiting.fulfil(());
        }
    }

    pub(crate) async fn until_released(&self) {
        if !self.released.get() {
            let (promise, promised) = promise();
            *self.until_released.borrow_mut() = Some(promise);
            promised.await;
        }
    }

    /// The epoch of this broker's registration; -1 before it has registered.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.image.borrow().brokers.get(&self.config.node_id).map_or(-1, |broker| broker.epoch)
    }
}

/// How often a stopping core checks whether its connections are idle.
const DRAIN_STEP: Duration = Duration::from_millis(10);

thread_local! {
    static HERE: RefCell<Option<Rc<Shard>>> = const { RefCell::new(None) };
}

/// Returns the current core's shard, for work that arrives from another core.
///
/// # Panics
/// If the core's shard has not been set yet.
pub(crate) fn here() -> Rc<Shard> {
    HERE.with(|slot| slot.borrow().clone()).expect("the shard is set when the core starts")
}

/// Sets the current core's shard. Called once, when the core starts.
pub(crate) fn set_here(shard: &Rc<Shard>) {
    HERE.with(|slot| *slot.borrow_mut() = Some(shard.clone()));
}

/// Swaps the current shard, for the simulator, which runs all cores on one thread.
pub(crate) fn swap_here(other: &mut Option<Rc<Shard>>) {
    HERE.with(|slot| std::mem::swap(&mut *slot.borrow_mut(), other));
}
