//! The broker's static configuration: read in layers, validated, and exposed as typed fields.
//!
//! Later layers take precedence: defaults, single-node defaults, `--default`, `--dev`, the file, `KAFKA_`
//! variables (in the container image), `MILLSTREAM_` variables, the command line. All errors are reported
//! together, each with its location. Only in Apache Kafka's own file are unsupported settings ignored. This
//! module does no I/O itself: it takes text and returns values.

mod access;
mod bitnami;
mod cluster_rules;
pub mod connections;
mod console;
mod controller_listeners;
mod cores;
pub mod definition;
pub mod deployment;
pub mod describe;
pub mod disclosure;
mod dynamic;
mod failover;
mod file;
mod gateways;
pub mod groups;
pub mod groups_claims;
mod kafka_file;
pub mod kafka_variables;
mod layers;
pub mod links;
pub mod listeners;
pub mod membership;
mod memory;
pub mod metadata_log;
pub(crate) mod pins;
pub mod presentation;
pub(crate) mod providers;
pub mod quorum;
mod quorum_access;
pub mod quotas;
#[cfg(test)]
mod reference;
pub mod replication;
mod restrictions;
pub mod roles;
pub mod sasl;
pub mod schema_registry;
pub mod secrets;
mod share_state;
mod sources;
pub mod tiering;
pub mod transactions;
mod upstream;
mod validation;
pub mod values;
mod variables;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use cluster::access::Authorizer;
use cluster::controller;
use cluster::group_settings::GroupDefaults;
use cluster::groups::GroupSettings;
use cluster::metadata::Overrides;
use cluster::transactions::TransactionSettings;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::{CorePlan, Plan};
pub use settings::choices::{AuditLog, Durability};
use settings::{broker_settings, keys, own_settings};

pub use dynamic::{DynamicSettings, LogCleaner};
pub use failover::Failover;
pub use gateways::{Gateway, GatewayKind, GatewayLimits};
pub use keys::PlainSettings;
use keys::*;
use layers::Layers;
pub use listeners::{HTTP, HttpListener, Listener};
pub use memory::MemoryPlan;
pub use sources::{CommandLine, ConfigError, InitialTopic, Sources};
use validation::{Parts, validate};
use values::{Origin, Problem, Values};

/// The configuration that the broker was started with. It dereferences to the [`PlainSettings`], and its own
/// fields are derived values.
#[derive(Clone, Debug)]
pub struct Config {
    pub(crate) plain: PlainSettings,
    pub(crate) has_broker_role: bool,
    pub(crate) has_controller_role: bool,
    pub log_dirs: Vec<PathBuf>,
    pub metadata_log: metadata_log::MetadataLog,
    /// The listeners to open: those for clients, then those for controllers.
    pub listeners: Vec<Listener>,
    /// The SASL settings of each SASL listener, by listener name.
    pub sasl: BTreeMap<String, security::sasl::settings::Sasl>,
    pub delegation_tokens: Option<sasl::DelegationTokens>,
    /// How this node's broker takes part in a cluster. `None` on a controller-only node, and on a node that
    /// must stay a single node.
    pub membership: Option<membership::Membership>,
    pub deployment: deployment::Deployment,
    /// Empty on a node that must stay a single node.
    pub links: Vec<links::Link>,
    /// Why this node must stay a single node, with its controller listeners closed.
    pub growth_obstacle: Option<String>,
    /// Why this node cannot join its cluster, and must not start. Offline tools still accept the settings.
    pub start_obstacle: Option<ConfigError>,
    pub other_controllers: roles::OtherControllers,
    pub quorum: quorum::QuorumConfig,
    pub replication: replication::Replication,
    pub failover: Failover,
    pub quotas: quotas::Windows,
    pub http: Option<HttpListener>,
    pub gateways: Vec<Gateway>,
    pub console: console::Console,
    pub reactor: reactor::Kind,
    pub pinning: reactor::Pin,
    pub cores: Vec<Core>,
    /// The CPUs for threads other than the cores; empty if not set. A start puts those in effect here.
    pub helper_cpus: Vec<usize>,
    pub core_count_source: CoreCountSource,
    pub pins: pins::Pins,
    /// The load, as a fraction of a core, from which a core gives up partitions. `None` disables balancing.
    pub core_balance_threshold: Option<f64>,
    pub memory: MemoryPlan,
    pub(crate) is_dev: bool,
    /// Whether a lone node may found a cluster in unformatted directories.
    pub auto_format: bool,
    pub initial_topics: Vec<InitialTopic>,
    pub schema_registry: schema_registry::SchemaRegistry,
    pub groups: GroupSettings,
    pub group_defaults: GroupDefaults,
    /// The definition from which `__consumer_offsets` is created.
    pub offsets_topic: CreatableTopic,
    pub transactions: TransactionSettings,
    /// The definition from which `__transaction_state` is created.
    pub transactions_topic: CreatableTopic,
    pub share_state: share_state::ShareStateConfig,
    pub tiering: Option<tiering::TieringConfig>,
    /// The dynamic settings as of startup; see [`Config::current_dynamic`].
    pub dynamic: DynamicSettings,
    pub connection_limits: connections::ConnectionLimits,
    /// The static values of Kafka's settings, by name. Topics inherit their defaults from these.
    pub statics: Overrides,
    /// All configured values, with their origins.
    pub values: Values,
    /// `None` if authorization is disabled.
    pub authorizer: Option<Authorizer>,
    /// Messages logged at startup. Warnings are about behavior that the operator may miss; notes are about
    /// settings that have no effect and need none.
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
    /// In an offline configuration, the settings whose values would come from providers.
    pub unresolved: Vec<String>,
    pub provided: providers::Provided,
}

/// Reads the metadata log, given the directories that may hold it and this node's id.
pub type ReadStoredNodes<'a> = &'a dyn Fn(&[PathBuf], i32) -> Option<deployment::StoredNodes>;

/// One core's settings.
#[derive(Clone, Debug)]
pub struct Core {
    pub plan: CorePlan,
    /// A start sets this to zero if the host cannot poll.
    pub napi_busy_poll_us: u32,
    /// `None` leaves the cache's size to the memory limit.
    pub tail_cache_bytes: Option<usize>,
    pub commit_log: storage::commit_log::Limits,
    /// Neither `commit_log_bytes` nor `unwritten_bytes` is configured, so both rise with the number of logs.
    pub is_commit_log_elastic: bool,
    /// `None` lets the commit log follow its device.
    pub commit_mode: Option<storage::commit_log::CommitMode>,
    /// The values of the core's `[[core]]` table.
    pub values: Values,
}

/// What determines the number of cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoreCountSource {
    /// The `cores` setting.
    Setting,
    /// The number of `[[core]]` tables.
    Tables,
    /// The number of CPUs that this process may use, as far as the memory limit allows.
    Cpus,
}

/// The default `reserve_bytes` takes at most one part in this many of a disk.
const DISK_PARTS_PER_RESERVE: u64 = 10;
/// The memory budget of a decoded request: a factor per request byte, a base and a maximum. A request with
/// 100,000 topics fits. Some responses take ten times as much memory as their request.
const REQUEST_WEIGHT: usize = 16;
const REQUEST_WEIGHT_BASE: usize = 64 << 10;
const REQUEST_WEIGHT_MAX: usize = 16 << 20;

impl Config {
    /// Whether the HTTP port may name topics, groups, users and clients to any caller.
    pub fn has_public_names(&self) -> bool {
        self.authorizer.is_none() || self.http_public_names
    }

    /// Loads the configuration as for empty data directories.
    pub fn load(sources: &Sources<'_>) -> Result<Self, ConfigError> {
        Self::load_with(sources, &|_, _| Some(deployment::StoredNodes::default()))
    }

    pub fn load_with(sources: &Sources<'_>, stored: ReadStoredNodes<'_>) -> Result<Self, ConfigError> {
        let mut layers = Layers::read(sources)?;
        let parts = validate(&mut layers, sources, stored);
        if !layers.problems.is_empty() {
            return Err(ConfigError(layers.problems));
        }
        let mut config = build(layers, parts, sources);
        config.fit_memory(None);
        config.warnings.extend(config.memory_warning());
        Ok(config)
    }

    pub fn has_broker_role(&self) -> bool {
        self.has_broker_role
    }

    pub fn has_controller_role(&self) -> bool {
        self.has_controller_role
    }

    /// Whether this node is a single node unless its metadata log shows other nodes.
    pub fn may_be_single_node(&self) -> bool {
        self.deployment.kind != deployment::Kind::DeclaredCluster
    }

    /// Why this controller could not form a quorum with other voters, if it could not.
    pub fn quorum_obstacle(&self) -> Option<String> {
        let checked = quorum_access::check(&self.values, &self.listeners, self.authorizer.as_ref());
        checked.err().map(|problem| problem.message)
    }

    /// Describes this node's id and roles; `None` if it may be a single node.
    pub fn describe_roles(&self) -> Option<String> {
        let roles = match (self.has_broker_role(), self.has_controller_role()) {
            _ if self.may_be_single_node() => return None,
            (true, true) => "broker and controller",
            (true, false) => "broker",
            (false, _) => "controller",
        };
        Some(format!("{}, {roles}", self.node_id))
    }

    /// Keeps this node a single node. Returns the notes to log.
    pub fn close_controller_listeners(&mut self, why: String, warnings: &mut Vec<String>) -> Vec<String> {
        assert!(!self.deployment.requires_cluster(), "a controller of a cluster needs its listeners");
        for listener in self.listeners.extract_if(.., |it| it.is_controller) {
            self.sasl.remove(&listener.name);
        }
        self.membership = None;
        self.links.clear();
        warnings.extend(cluster_rules::isolation_warning(&self.deployment, &why));
        let notes = closed_listener_notes(&self.values, &why);
        self.growth_obstacle = Some(why);
        notes
    }

    /// Returns the replication factor of an internal topic that is created in a cluster of `brokers`; `None`
    /// for other topics. A node with the single-node default of 1 uses Kafka's default if it can.
    pub fn replication_factor_in_cluster(&self, topic: &str, brokers: usize) -> Option<i16> {
        let setting = match topic {
            groups::OFFSETS_TOPIC | schema_registry::SCHEMAS_TOPIC => OFFSETS_TOPIC_REPLICATION_FACTOR,
            transactions::TRANSACTIONS_TOPIC => TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
            _ => return None,
        };
        let factor = match self.values.given(setting).is_some_and(|it| it.origin == Origin::SingleNode) {
            true => (setting.default_value() as usize).min(brokers).max(1),
            false => self.values.get(setting) as usize,
        };
        i16::try_from(factor).ok()
    }

    /// Returns `__share_group_state` as it is created in a cluster of `brokers`.
    pub fn share_state_topic_in_cluster(&self, brokers: usize) -> CreatableTopic {
        let (factor, min_isr) = self.replication_in_cluster(
            SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
            SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR,
            brokers,
        );
        share_state::topic(&self.values, factor, min_isr)
    }

    /// Returns an internal topic's replication factor and minimum ISR, given their settings.
    ///
    /// Many configurations predate the topic, or the cluster's growth. Unless the replication factor is set,
    /// it is therefore Kafka's default, or less in a smaller cluster if the offsets topic has less too.
    fn replication_in_cluster(&self, factor: Key<i32>, min_isr: Key<usize>, brokers: usize) -> (i16, usize) {
        let values = &self.values;
        let is_explicit = |name| values.given(name).is_some_and(|it| it.origin != Origin::SingleNode);
        let of_offsets =
            self.replication_factor_in_cluster(groups::OFFSETS_TOPIC, brokers).unwrap_or(1).unsigned_abs();
        let (replicas, in_sync) = match is_explicit(factor.name) {
            true => (values.get(factor) as usize, min_isr.default_value()),
            false => {
                let replicas = (factor.default_value() as usize).min(brokers.max(of_offsets.into()));
                (replicas, replicas.div_ceil(2))
            }
        };
        let in_sync = if is_explicit(min_isr.name) { values.get(min_isr) } else { in_sync };
        (i16::try_from(replicas).unwrap_or(i16::MAX), in_sync)
    }

    /// Whether the data directories are configured. Kafka's default is a temporary directory.
    pub fn has_log_dirs(&self) -> bool {
        self.values.given(LOG_DIRS).is_some() || self.values.given(LOG_DIR).is_some()
    }

    /// Lowers the default reserve, so that a disk of this size is not full while it is empty.
    pub fn fit_reserve(&mut self, disk_bytes: u64) {
        if self.values.given(RESERVE_BYTES).is_none() {
            self.plain.reserve_bytes = self.reserve_bytes.min(disk_bytes / DISK_PARTS_PER_RESERVE);
        }
    }

    pub fn runtime_plan(&self) -> Plan {
        Plan {
            kind: self.reactor,
            cores: self.cores.iter().map(|core| core.plan.clone()).collect(),
            data_dirs: self.log_dirs.clone(),
            pin: self.pinning,
        }
    }

    /// Returns the settings that the controller needs.
    pub fn controller_settings(&self) -> controller::Settings {
        let is_fixed = self.values.given(DEFAULT_REPLICATION_FACTOR).is_some() || !self.may_be_single_node();
        controller::Settings {
            node_id: self.node_id,
            num_partitions: self.num_partitions,
            default_replication_factor: is_fixed
                .then(|| replication_factor(&self.values, DEFAULT_REPLICATION_FACTOR)),
            delete_topic_enable: self.delete_topic_enable,
            statics: self.statics.clone(),
        }
    }

    pub fn tail_cache_bytes(&self, core: usize) -> Option<usize> {
        self.cores[core].tail_cache_bytes
    }

    /// Returns `None` if the core has no commit log.
    pub fn commit_log_limits(&self, core: usize) -> Option<storage::commit_log::Limits> {
        Some(self.cores[core].commit_log).filter(|it| it.file_bytes > 0 && it.segment_write_bytes > 0)
    }

    pub fn disk_timeout(&self) -> Duration {
        Duration::from_millis(self.disk_timeout_ms)
    }

    pub fn shutdown_timeout(&self) -> Duration {
        Duration::from_millis(self.shutdown_timeout_ms)
    }

    /// The HTTP ports that a start requires, each with its setting.
    pub fn http_ports(&self) -> impl Iterator<Item = (&'static str, &HttpListener)> {
        let gateways =
            self.gateways.iter().filter(|it| !it.is_implied).map(|it| (it.kind.setting().name, &it.address));
        self.http.iter().map(|http| (HTTP_LISTEN.name, http)).chain(gateways)
    }

    pub fn serves_https(&self) -> bool {
        self.http_tls && self.http_ports().next().is_some()
    }

    /// Returns the memory budget for decoding a request of `body_bytes` bytes.
    pub fn request_weight_max(&self, body_bytes: usize) -> usize {
        REQUEST_WEIGHT_BASE + body_bytes.saturating_mul(REQUEST_WEIGHT).min(REQUEST_WEIGHT_MAX)
    }
}

fn build(layers: Layers, parts: Parts, sources: &Sources<'_>) -> Config {
    let Parts { listeners, sasl, cores, pins, membership, growth_obstacle, console, authorizer, .. } = parts;
    let Layers { values, cores: tables, kafka_findings, warnings, unresolved, provided, .. } = layers;
    let CommandLine { dev, auto_format, topics, .. } = sources.command_line;
    Config {
        plain: PlainSettings::of(|name| values.given(name).map(|given| &given.value)),
        has_broker_role: values.has_role("broker"),
        has_controller_role: values.has_role("controller"),
        log_dirs: log_dirs(&values),
        metadata_log: metadata_log::settings(&values),
        connection_limits: connections::ConnectionLimits::of(&values, &listeners),
        listeners,
        sasl,
        delegation_tokens: sasl::delegation_tokens(&values),
        membership,
        deployment: parts.deployment,
        links: parts.links,
        start_obstacle: parts.start_obstacle.map(|problem| ConfigError(vec![problem])),
        other_controllers: roles::other_controllers(&values, sources.host_name),
        quorum: quorum::read(&values, &mut Vec::new()),
        replication: replication::Replication::of(&values),
        failover: Failover::of(&values),
        quotas: quotas::Windows::of(&values),
        http: parts.http,
        gateways: parts.gateways,
        console,
        reactor: cores::reactor_kind(&values),
        pinning: cores::pinning(&values),
        helper_cpus: cores::helper_cpus(&values, &cores).unwrap_or_default(),
        cores,
        core_count_source: cores::count_source(&values, tables.len()),
        pins,
        core_balance_threshold: cores::balance_threshold(&values),
        memory: MemoryPlan::new(0),
        is_dev: *dev,
        auto_format: auto_format.unwrap_or(*dev || kafka_variables::are_read(&sources.environment)),
        initial_topics: topics.clone(),
        groups: GroupSettings { authorizer: authorizer.clone(), ..groups::settings(&values) },
        group_defaults: groups::defaults(&values),
        schema_registry: schema_registry::SchemaRegistry::of(&values),
        offsets_topic: groups::offsets_topic(&values),
        transactions: transactions::settings(&values),
        transactions_topic: transactions::topic(&values),
        share_state: share_state::ShareStateConfig::of(&values),
        tiering: parts.tiering,
        dynamic: dynamic::dynamic_settings(&values),
        statics: values.statics(),
        authorizer,
        notes: notes(&values, &kafka_findings, growth_obstacle.as_deref()),
        growth_obstacle,
        values,
        warnings,
        unresolved,
        provided,
    }
}

fn notes(values: &Values, kafka_findings: &[kafka_file::Findings], obstacle: Option<&str>) -> Vec<String> {
    let closed = match obstacle {
        Some(why) => closed_listener_notes(values, why),
        None if values.has_role("controller") => Vec::new(),
        None => {
            controller_listeners::notes(values, ": it is for controllers, and this node is only a broker")
        }
    };
    kafka_findings.iter().flat_map(kafka_file::Findings::notes).chain(closed).collect()
}

fn closed_listener_notes(values: &Values, why: &str) -> Vec<String> {
    controller_listeners::notes(values, &format!(", so no other node can join this one: {why}"))
}

fn replication_factor(values: &Values, setting: Key<i32>) -> i16 {
    i16::try_from(values.get(setting)).unwrap_or(i16::MAX)
}

/// Returns the value, or records the problem and returns `None`.
fn or_record<T>(read: Result<Option<T>, Problem>, problems: &mut Vec<Problem>) -> Option<T> {
    read.unwrap_or_else(|problem| {
        problems.push(problem);
        None
    })
}

fn log_dirs(values: &Values) -> Vec<PathBuf> {
    let dirs = values.get(LOG_DIRS).unwrap_or_else(|| values.get(LOG_DIR));
    dirs.into_iter().map(PathBuf::from).collect()
}

impl Deref for Config {
    type Target = PlainSettings;

    fn deref(&self) -> &PlainSettings {
        &self.plain
    }
}

#[cfg(test)]
mod tests;
