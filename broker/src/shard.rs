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
use crate::config::{Config, DynamicSettings};
use crate::controller::Controller;
use crate::metrics::Metrics;
use crate::partition::Partition;
use crate::partition::log_dir::LogDir;
use crate::partition::settings::TopicSettings;
use crate::peer::{ClientKey, Credentials};
use crate::promise::{Promise, promise};
use crate::telemetry::Telemetry;

pub(crate) mod access;
pub(crate) mod appends;
mod assignments;
mod authentication;
pub(crate) mod auto_creation;
mod broker_connections;
pub(crate) mod catalogues;
pub(crate) mod checkpoints;
pub(crate) mod commit_logs;
pub(crate) mod configs;
pub(crate) mod connection_balancer;
pub(crate) mod connections;
pub(crate) mod coordinators;
pub(crate) mod core_nodes;
pub(crate) mod delegation_tokens;
pub(crate) mod fetch;
pub(crate) mod fetch_sessions;
pub(crate) mod groups;
pub(crate) mod jwks;
pub(crate) mod leader_epochs;
pub(crate) mod log_cleaner;
mod log_dir_failures;
pub(crate) mod log_dirs;
pub(crate) mod mailbox;
pub(crate) mod member;
pub(crate) mod metadata_cache;
pub(crate) mod moves;
mod new_replicas;
pub(crate) mod offset_commit;
pub(crate) mod partitions;
pub(crate) mod periodic;
pub(crate) mod placement;
pub(crate) mod producer_ids;
pub(crate) mod publish;
pub(crate) mod quotas;
pub(crate) mod read_budget;
pub(crate) mod repair;
pub(crate) mod replica_fetcher;
mod replicas;
pub(crate) mod retention;
pub(crate) mod retries;
pub(crate) mod scatter;
mod telemetry;
pub(crate) mod throttles;
pub(crate) mod timed;
pub(crate) mod tls_keys;
pub(crate) mod transactions;
pub(crate) mod txn_verifier;
pub(crate) mod unsynced;
pub(crate) mod vec_pool;

use access::audit::Audit;
use appends::Appends;
use assignments::DirectoryAssignments;
use auto_creation::AutoCreation;
use broker_connections::BrokerConnections;
use connection_balancer::ConnectionBalancer;
use connections::Connections;
use coordinators::Coordinators;
use delegation_tokens::TokenCredentials;
use fetch::FetchRouter;
use fetch_sessions::FetchSessionCache;
use jwks::JwksCache;
use log_cleaner::CleanerState;
use mailbox::Mailbox;
use member::ClusterMember;
use metadata_cache::MetadataResponseCache;
use moves::LogMoves;
use new_replicas::NewReplicas;
pub(crate) use placement::PartitionId;
use producer_ids::ProducerIds;
use quotas::Quotas;
use read_budget::ReadBudget;
use replica_fetcher::ReplicaFetchers;
use throttles::Throttle;
use tls_keys::TlsKeys;
use txn_verifier::TxnVerifier;

/// One core's state.
pub(crate) struct Shard {
    pub(crate) core: usize,
    pub(crate) cores: usize,
    pub(crate) config: Arc<Config>,
    /// The current values of the broker settings that can change at runtime.
    pub(crate) live: Cell<DynamicSettings>,
    /// This core's metadata image. Every core applies the same records.
    pub(crate) image: Rc<RefCell<Image>>,
    pub(crate) metadata_cache: MetadataResponseCache,
    /// The replicas that this core owns. The fixed hash seed makes iteration order deterministic; it is safe
    /// because only the controller chooses topic ids.
    pub(crate) partitions: RefCell<HashMap<PartitionId, Rc<Partition>, FixedState>>,
    /// Topic settings, each computed on the first use of one of the topic's partitions.
    pub(crate) topic_settings: RefCell<HashMap<Uuid, Rc<TopicSettings>>>,
    /// The log directories; those that hold partitions come first.
    pub(crate) log_dirs: Vec<Rc<LogDir>>,
    /// The actual log directory of each partition whose directory is missing or wrong in the metadata image.
    pub(crate) directory_overrides: RefCell<Arc<HashMap<PartitionId, Uuid>>>,
    pub(crate) connections: Connections,
    /// This core's bound sockets, each with its listener's index, until the broker starts accepting clients.
    pub(crate) bound_listeners: RefCell<Vec<(usize, Rc<dyn Listener>)>>,
    pub(crate) tls_keys: RefCell<TlsKeys>,
    /// The TLS keys for outgoing connections to brokers and controllers.
    pub(crate) client_keys: RefCell<Vec<ClientKey>>,
    /// The credentials for connections to other brokers.
    pub(crate) credentials: RefCell<Credentials>,
    /// Distributes connections among the cores. This field and the next two are used only on core 0.
    pub(crate) connection_balancer: RefCell<ConnectionBalancer>,
    connection_limits: RefCell<ConnectionLimits>,
    pub(crate) controller: RefCell<Option<Rc<Controller>>>,
    /// The broker lifecycle state. Set only on core 0, and only with remote controllers.
    member: RefCell<Option<Rc<ClusterMember>>>,
    /// Core 0 only: this broker has registered and may lead partitions.
    is_registered: Cell<bool>,
    /// The level of the `kraft.version` feature; 0 with a static quorum.
    pub(crate) kraft_version: Cell<i16>,
    /// The replica fetchers for the partitions that this core follows.
    replica_fetchers: ReplicaFetchers,
    /// The replication throttles for the leader side and the follower side.
    throttles: [Throttle; 2],
    /// Replication has started: followers are fetching, and it is known which partitions this core leads.
    is_replication_started: Cell<bool>,
    assignments: DirectoryAssignments,
    jwks: JwksCache,
    token_credentials: TokenCredentials,
    pub(crate) mailbox: Mailbox,
    appends: Appends,
    pub(crate) metrics: Rc<Metrics>,
    pub(crate) quotas: Quotas,
    pub(crate) read_budget: ReadBudget,
    pub(crate) fetch_sessions: RefCell<FetchSessionCache>,
    pub(crate) fetches: FetchRouter,
    /// Encodes fetch responses. One is enough because it is never held across an await.
    pub(crate) fetch_writer: RefCell<FetchResponseWriter>,
    pub(crate) producer_ids: ProducerIds,
    /// The group coordinators on this core.
    pub(crate) groups: Coordinators<Groups>,
    pub(crate) transactions: Coordinators<Transactions>,
    pub(crate) txn_verifier: TxnVerifier,
    marker_health: transactions::MarkerHealth,
    /// Connections to the other brokers.
    broker_connections: BrokerConnections,
    pub(crate) log_cleaner: CleanerState,
    /// The clients on this core that push their metrics.
    pub(crate) telemetry: RefCell<Telemetry>,
    moves: LogMoves,
    new_replicas: NewReplicas,
    audit: Rc<Audit>,
    auto_creation: AutoCreation,
    /// Core 0 only: the commit logs of earlier runs, by log directory, until they are replayed and removed.
    leftover_commit_logs: RefCell<Vec<commit_logs::files::LeftoverFiles>>,
    /// When the catalogues were last written.
    pub(crate) checkpointed_ns: Cell<u64>,
    /// How many times the catalogues have been written.
    checkpoint_count: Cell<u64>,
    /// Serializes writes of the checkpoint files; see `lock_checkpoints`.
    checkpoint_lock: Mutex<()>,
    closing: Cell<bool>,
    closing_waiter: RefCell<Option<Promise<()>>>,
    released: Cell<bool>,
    release_waiter: RefCell<Option<Promise<()>>>,
}

impl Shard {
    pub(crate) fn new(
        config: Arc<Config>,
        cluster_id: &str,
        log_dirs: Vec<Rc<LogDir>>,
        metrics: Rc<Metrics>,
    ) -> Self {
        let host = host();
        let cores = host.cores();
        Self {
            core: host.core(),
            cores,
            image: Rc::new(RefCell::new(Image::new(cluster_id))),
            metadata_cache: MetadataResponseCache::default(),
            partitions: RefCell::default(),
            topic_settings: RefCell::default(),
            log_dirs,
            directory_overrides: RefCell::default(),
            connections: Connections::default(),
            bound_listeners: RefCell::default(),
            tls_keys: RefCell::default(),
            client_keys: RefCell::default(),
            credentials: RefCell::default(),
            connection_balancer: RefCell::new(ConnectionBalancer::new(cores)),
            connection_limits: RefCell::new(config.connection_limits.clone()),
            controller: RefCell::new(None),
            member: RefCell::new(None),
            is_registered: Cell::new(false),
            kraft_version: Cell::new(0),
            replica_fetchers: ReplicaFetchers::default(),
            throttles: Default::default(),
            is_replication_started: Cell::new(false),
            assignments: DirectoryAssignments::default(),
            jwks: JwksCache::default(),
            token_credentials: TokenCredentials::default(),
            mailbox: Mailbox::default(),
            appends: Appends::default(),
            metrics,
            quotas: Quotas::new(config.quotas),
            read_budget: ReadBudget::new(config.queued_max_request_bytes / cores),
            fetch_sessions: RefCell::new(FetchSessionCache::new(
                host.core(),
                cores,
                config.max_incremental_fetch_session_cache_slots.div_ceil(cores),
            )),
            fetches: FetchRouter::default(),
            fetch_writer: RefCell::default(),
            producer_ids: ProducerIds::default(),
            groups: Coordinators::new(config.groups.clone()),
            transactions: Coordinators::new(config.transactions),
            txn_verifier: TxnVerifier::default(),
            marker_health: transactions::MarkerHealth::default(),
            broker_connections: BrokerConnections::default(),
            live: Cell::new(config.dynamic),
            log_cleaner: CleanerState::new(config.dynamic.log_cleaner),
            telemetry: RefCell::default(),
            moves: LogMoves::default(),
            new_replicas: NewReplicas::default(),
            audit: Rc::default(),
            auto_creation: AutoCreation::default(),
            leftover_commit_logs: RefCell::default(),
            checkpointed_ns: Cell::new(host.now_ns()),
            checkpoint_count: Cell::new(0),
            checkpoint_lock: Mutex::default(),
            closing: Cell::new(false),
            closing_waiter: RefCell::new(None),
            released: Cell::new(false),
            release_waiter: RefCell::new(None),
            config,
        }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Starts the shutdown: no new connections are accepted, and requests in flight complete. Idempotent.
    pub(crate) fn start_closing(&self) {
        self.closing.set(true);
        self.fetches.wake_all();
        self.groups.close_all();
        self.transactions.close_all();
        self.log_cleaner.wake();
        let waiter = self.closing_waiter.borrow_mut().take();
        if let Some(waiter) = waiter {
            waiter.fulfil(());
        }
    }

    /// Waits until the shutdown starts. Only one task per core may wait.
    pub(crate) async fn closing_waiter(&self) {
        if !self.closing.get() {
            let (promise, promised) = promise();
            *self.closing_waiter.borrow_mut() = Some(promise);
            promised.await;
        }
    }
}

impl Shard {
    /// Waits until all requests in flight have completed or the timeout expires, then closes every
    /// connection.
    pub(crate) async fn drain(&self, timeout: Duration) {
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        while self.connections.are_busy() && host().now_ns() < deadline_ns {
            host().sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.connections.close_all();
    }

    /// Signals that everything is closed and the core may exit.
    pub(crate) fn release(&self) {
        self.released.set(true);
        let waiter = self.release_waiter.borrow_mut().take();
        if let Some(waiter) = waiter {
            waiter.fulfil(());
        }
    }

    pub(crate) async fn release_waiter(&self) {
        if !self.released.get() {
            let (promise, promised) = promise();
            *self.release_waiter.borrow_mut() = Some(promise);
            promised.await;
        }
    }

    /// The epoch of this broker's registration; -1 before it has registered.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.image.borrow().brokers.get(&self.config.node_id).map_or(-1, |broker| broker.epoch)
    }
}

/// How often a stopping core checks whether its connections are idle.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

thread_local! {
    static CURRENT_SHARD: RefCell<Option<Rc<Shard>>> = const { RefCell::new(None) };
}

/// Returns the current core's shard, for work that arrives from another core.
///
/// # Panics
/// If the core's shard has not been set yet.
pub(crate) fn current_shard() -> Rc<Shard> {
    CURRENT_SHARD.with(|slot| slot.borrow().clone()).expect("the shard is set when the core starts")
}

/// Sets the current core's shard. Called once, when the core starts.
pub(crate) fn set_current_shard(shard: &Rc<Shard>) {
    CURRENT_SHARD.with(|slot| *slot.borrow_mut() = Some(shard.clone()));
}

/// Swaps the current shard, for the simulator, which runs all cores on one thread.
pub(crate) fn swap_current_shard(other: &mut Option<Rc<Shard>>) {
    CURRENT_SHARD.with(|slot| std::mem::swap(&mut *slot.borrow_mut(), other));
}
