//! The broker's static configuration: read in layers, validated, and exposed as typed fields.
//!
//! Later layers take precedence: defaults, single-node defaults, `--default`, `--dev`, the file, `KAFKA_`
//! variables (in the container image), `MILLSTREAM_` variables, the command line. All errors are reported
//! together, each with its location. Only in Apache Kafka's own file are unsupported settings ignored. This
//! module does no I/O itself: it takes text and returns values.

pub mod access;
mod bitnami;
pub mod broker_settings;
pub mod connections;
mod console;
mod controller_listeners;
mod cores;
pub mod definition;
pub mod describe;
pub mod disclosure;
mod file;
mod gateways;
pub mod groups;
mod kafka_file;
pub mod kafka_variables;
mod layers;
pub mod listeners;
pub mod membership;
pub mod metadata_log;
pub(crate) mod own_settings;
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
pub mod tiering;
pub mod transactions;
mod upstream;
mod validation;
pub mod values;
mod variables;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use client::admin::activity::IDS_PER_BROKER;
use cluster::access::Authorizer;
use cluster::controller;
use cluster::group_settings::GroupDefaults;
use cluster::groups::GroupSettings;
use cluster::metadata::{Image, Overrides, ResourceKind};
use cluster::transactions::TransactionSettings;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::{CorePlan, Kind, Pin, Plan};

pub use gateways::{Gateway, GatewayKind};
use layers::Layers;
pub use listeners::{HTTP, HttpListener, Listener};
use validation::{Parts, validate};
use values::{Origin, Problem, Values};

/// The configuration that the broker was started with.
#[derive(Clone, Debug)]
pub struct Config {
    pub node_id: i32,
    pub rack: Option<String>,
    /// The ID for a new cluster, or the ID that an existing cluster must have.
    pub cluster_id: Option<String>,
    pub log_dirs: Vec<PathBuf>,
    /// The directory of the metadata log. Defaults to the first of `log_dirs`.
    pub metadata_log_dir: Option<PathBuf>,
    pub metadata_log: metadata_log::MetadataLog,
    /// The listeners to open: those for clients, then those for controllers.
    pub listeners: Vec<Listener>,
    /// The SASL settings of each SASL listener, by listener name.
    pub sasl: BTreeMap<String, security::sasl::settings::Sasl>,
    pub delegation_tokens: Option<sasl::DelegationTokens>,
    /// The maximum size of a message before authentication completes.
    pub sasl_receive_max_bytes: usize,
    pub failed_authentication_delay: Duration,
    /// How this node's broker takes part in a cluster. `None` on a controller-only node, and on a node that
    /// must stay a single node.
    pub membership: Option<membership::Membership>,
    /// Why this node must stay a single node, with its controller listeners closed.
    pub growth_obstacle: Option<String>,
    pub other_controllers: roles::OtherControllers,
    pub quorum: quorum::QuorumConfig,
    pub replication: replication::Replication,
    pub quotas: quotas::Windows,
    pub http: Option<HttpListener>,
    pub gateways: Vec<Gateway>,
    pub http_tls: bool,
    pub http_login: bool,
    pub console: console::Console,
    pub cores: Vec<Core>,
    pub core_count_source: CoreCountSource,
    /// Whether each core is advertised as a node to clients of the per-core listeners.
    pub core_nodes: bool,
    pub pins: pins::Pins,
    /// The load, as a fraction of a core, from which a core gives up partitions. `None` disables balancing.
    pub core_balance_threshold: Option<f64>,
    pub reactor: Kind,
    pub pinning: Pin,
    pub durability: Durability,
    /// The free space to keep on each data directory's filesystem.
    pub reserve_bytes: u64,
    pub topic_metrics_max: usize,
    pub(crate) shutdown_timeout_ms: u64,
    pub socket_request_max_bytes: usize,
    pub socket_listen_backlog: i32,
    pub connections_max_idle_ms: i64,
    pub queued_max_request_bytes: usize,
    pub fetch_max_bytes: i32,
    /// The maximum size of pushed client metrics, as received.
    pub telemetry_max_bytes: usize,
    pub max_incremental_fetch_session_cache_slots: usize,
    pub max_request_partition_size_limit: i32,
    pub auto_create_topics_enable: bool,
    pub delete_topic_enable: bool,
    pub num_partitions: i32,
    pub log_initial_task_delay_ms: u64,
    pub log_retention_check_interval_ms: u64,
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
    pub audit_log: access::AuditLog,
    /// Messages logged at startup. Warnings are about behavior that the operator may miss; notes are about
    /// settings that have no effect and need none.
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
    /// In an offline configuration, the settings whose values would come from providers.
    pub unresolved: Vec<String>,
    pub provided: providers::Provided,
}

/// The settings that can change at runtime, other than the defaults of topics and groups.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DynamicSettings {
    pub log_cleaner: LogCleaner,
    pub producer_id_expiration_ms: i64,
    /// transaction.partition.verification.enable
    pub verifies_transactions: bool,
    pub tiering: tiering::DynamicTiering,
}

/// The `log.cleaner.*` settings. The limits apply to all cores together.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LogCleaner {
    pub enable: bool,
    pub backoff_ms: u64,
    pub dedupe_buffer_size: usize,
    pub io_buffer_load_factor: f64,
    pub io_max_bytes_per_second: f64,
}

/// One core's settings.
#[derive(Clone, Debug)]
pub struct Core {
    pub plan: CorePlan,
    pub tail_cache_bytes: usize,
    pub commit_log: storage::commit_log::Limits,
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
    /// The number of CPUs that this process may use.
    Cpus,
}

/// When a record counts as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once it is on stable storage.
    Synced,
    /// Once the device has accepted it. A power loss may still lose it.
    Written,
}

/// The settings from the command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandLine {
    pub dev: bool,
    pub data_dir: Option<PathBuf>,
    /// host:port
    pub listen: Option<String>,
    /// host:port
    pub http: Option<String>,
    pub shards: Option<usize>,
    /// `key=value`, in the order given.
    pub settings: Vec<String>,
    /// Like `settings`, but with lower precedence than all other layers.
    pub defaults: Vec<String>,
    /// Like `settings`, but read like the lines of Apache Kafka's file.
    pub overrides: Vec<String>,
    /// Whether the configuration is for another machine. Placeholders then replace the content of the files
    /// and variables that it refers to.
    pub is_offline: bool,
}

/// The inputs from which a configuration is built.
#[derive(Clone, Debug)]
pub struct Sources<'a> {
    /// The file's path, whose extension may indicate the format, and its content.
    pub file: Option<(&'a str, &'a [u8])>,
    /// All environment variables. Those starting with `MILLSTREAM_` are used, and in the container image also
    /// those starting with `KAFKA_`.
    pub environment: Vec<(String, String)>,
    pub command_line: &'a CommandLine,
    /// How many CPUs this process may use.
    pub cpus: usize,
    /// The host name, which is advertised for listeners that do not specify a host.
    pub host_name: &'a str,
    /// File access for `config.providers`.
    pub read: providers::ReadFile,
    pub resolve: providers::ResolvePath,
}

/// The problems that make a configuration invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub Vec<Problem>);

/// The default replication factor on a standalone node.
const STANDALONE_REPLICATION_FACTOR: i16 = 1;
/// The limit used when `queued.max.request.bytes` is -1.
const QUEUED_REQUEST_BYTES: usize = 512 << 20;
/// The memory budget of a decoded request: a factor per request byte, a base and a maximum. A request with
/// 100,000 topics fits. Some responses take ten times as much memory as their request.
const REQUEST_WEIGHT: usize = 16;
const REQUEST_WEIGHT_BASE: usize = 64 << 10;
const REQUEST_WEIGHT_MAX: usize = 16 << 20;

impl Config {
    pub fn load(sources: &Sources<'_>) -> Result<Self, ConfigError> {
        let mut layers = Layers::read(sources)?;
        let parts = validate(&mut layers, sources);
        if !layers.problems.is_empty() {
            return Err(ConfigError(layers.problems));
        }
        Ok(build(layers, parts, sources))
    }

    pub fn has_broker_role(&self) -> bool {
        self.values.has_role("broker")
    }

    pub fn has_controller_role(&self) -> bool {
        self.values.has_role("controller")
    }

    /// Whether this node is a single node unless its metadata log shows other nodes.
    pub fn may_be_single_node(&self) -> bool {
        !roles::is_cluster_configuration(&self.values)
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
    pub fn close_controller_listeners(&mut self, why: String) -> Vec<String> {
        assert!(self.may_be_single_node(), "a controller of a cluster needs its listeners");
        for listener in self.listeners.extract_if(.., |it| it.is_controller) {
            self.sasl.remove(&listener.name);
        }
        self.membership = None;
        let notes = closed_listener_notes(&self.values, &why);
        self.growth_obstacle = Some(why);
        notes
    }

    /// Returns the replication factor of an internal topic that is created in a cluster of `brokers`; `None`
    /// for other topics. A node with the single-node default of 1 uses Kafka's default if it can.
    pub fn replication_factor_in_cluster(&self, topic: &str, brokers: usize) -> Option<i16> {
        let setting = match topic {
            groups::OFFSETS_TOPIC | schema_registry::SCHEMAS_TOPIC => "offsets.topic.replication.factor",
            transactions::TRANSACTIONS_TOPIC => "transaction.state.log.replication.factor",
            _ => return None,
        };
        let factor = match self.values.given(setting).is_some_and(|it| it.origin == Origin::SingleNode) {
            true => Values::default().size(setting).min(brokers).max(1),
            false => self.values.size(setting),
        };
        i16::try_from(factor).ok()
    }

    /// Returns an internal topic's replication factor and minimum ISR, given the names of their settings.
    ///
    /// Many configurations predate the topic, or the cluster's growth. Unless the replication factor is set,
    /// it is therefore Kafka's default, or less in a smaller cluster if the offsets topic has less too.
    fn replication_in_cluster(&self, factor_name: &str, min_isr_name: &str, brokers: usize) -> (i16, usize) {
        let (values, defaults) = (&self.values, Values::default());
        let explicit =
            |name| values.given(name).filter(|it| it.origin != Origin::SingleNode).map(|_| values.size(name));
        let of_offsets =
            self.replication_factor_in_cluster(groups::OFFSETS_TOPIC, brokers).unwrap_or(1).unsigned_abs();
        let (factor, min_isr) = match explicit(factor_name) {
            Some(factor) => (factor, defaults.size(min_isr_name)),
            None => {
                let factor = defaults.size(factor_name).min(brokers.max(of_offsets.into()));
                (factor, factor.div_ceil(2))
            }
        };
        (i16::try_from(factor).unwrap_or(i16::MAX), explicit(min_isr_name).unwrap_or(min_isr))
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
        controller::Settings {
            node_id: self.node_id,
            num_partitions: self.num_partitions,
            default_replication_factor: replication_factor(&self.values, "default.replication.factor"),
            delete_topic_enable: self.delete_topic_enable,
            statics: self.statics.clone(),
        }
    }

    /// Returns the current dynamic settings, including changes since startup.
    pub fn current_dynamic(&self, image: &Image) -> DynamicSettings {
        dynamic_settings(&self.current_values(image))
    }

    /// Returns the current connection limits, including changes since startup.
    pub fn current_connection_limits(&self, image: &Image) -> connections::ConnectionLimits {
        connections::ConnectionLimits::of(&self.current_values(image), &self.listeners)
    }

    /// Returns the static values with the dynamic per-broker and cluster-wide overrides applied.
    pub fn current_values(&self, image: &Image) -> Values {
        self.values_after(image, None)
    }

    /// Like [`Config::current_values`], but as if the overrides of the resource named in `replaced` were the
    /// given ones.
    pub fn values_after(&self, image: &Image, replaced: Option<(&str, &Overrides)>) -> Values {
        let node_id = self.node_id.to_string();
        // Per-broker overrides come last, so they take precedence.
        let set = ["", node_id.as_str()].into_iter().filter_map(|name| match replaced {
            Some((other, after)) if other == name => Some(after),
            _ => image.configs.of(ResourceKind::Broker, name),
        });
        self.values.with_dynamic(set)
    }

    pub fn tail_cache_bytes(&self, core: usize) -> usize {
        self.cores[core].tail_cache_bytes
    }

    /// Returns `None` if the core has no commit log.
    pub fn commit_log_limits(&self, core: usize) -> Option<storage::commit_log::Limits> {
        Some(self.cores[core].commit_log).filter(|it| it.file_bytes > 0 && it.segment_write_bytes > 0)
    }

    pub fn shutdown_timeout(&self) -> Duration {
        Duration::from_millis(self.shutdown_timeout_ms)
    }

    /// The HTTP ports that a start requires, each with its setting.
    pub fn http_ports(&self) -> impl Iterator<Item = (&'static str, &HttpListener)> {
        let gateways =
            self.gateways.iter().filter(|it| !it.is_implied).map(|it| (it.kind.setting(), &it.address));
        self.http.iter().map(|http| ("http_listen", http)).chain(gateways)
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
    Config {
        node_id: values.int("node.id"),
        rack: values.text("broker.rack"),
        cluster_id: values.text("cluster_id"),
        log_dirs: log_dirs(&values),
        metadata_log_dir: values.text("metadata.log.dir").map(PathBuf::from),
        metadata_log: metadata_log::settings(&values),
        connection_limits: connections::ConnectionLimits::of(&values, &listeners),
        listeners,
        sasl,
        delegation_tokens: sasl::delegation_tokens(&values),
        sasl_receive_max_bytes: values.size("sasl.server.max.receive.size"),
        failed_authentication_delay: sasl::failed_authentication_delay(&values),
        membership,
        other_controllers: roles::other_controllers(&values, sources.host_name),
        quorum: quorum::read(&values, &mut Vec::new()),
        replication: replication::Replication::of(&values),
        quotas: quotas::Windows::of(&values),
        http: parts.http,
        gateways: parts.gateways,
        http_tls: values.boolean("http_tls"),
        http_login: values.boolean("http_login"),
        console,
        cores,
        core_count_source: cores::count_source(&values, tables.len()),
        core_nodes: values.boolean("core_nodes"),
        pins,
        core_balance_threshold: cores::balance_threshold(&values),
        reactor: reactor(&values),
        pinning: pinning(&values),
        durability: durability(&values),
        reserve_bytes: values.size("reserve_bytes") as u64,
        topic_metrics_max: values.int("topic_metrics_max").unsigned_abs() as usize,
        shutdown_timeout_ms: values.size("shutdown_timeout_ms") as u64,
        socket_request_max_bytes: values.size("socket.request.max.bytes"),
        socket_listen_backlog: values.int("socket.listen.backlog.size"),
        connections_max_idle_ms: values.long("connections.max.idle.ms"),
        queued_max_request_bytes: queued_max_request_bytes(&values),
        fetch_max_bytes: values.int("fetch.max.bytes"),
        telemetry_max_bytes: values.size("telemetry.max.bytes"),
        max_incremental_fetch_session_cache_slots: values.size("max.incremental.fetch.session.cache.slots"),
        max_request_partition_size_limit: values.int("max.request.partition.size.limit"),
        auto_create_topics_enable: values.boolean("auto.create.topics.enable"),
        delete_topic_enable: values.boolean("delete.topic.enable"),
        num_partitions: values.int("num.partitions"),
        log_initial_task_delay_ms: values.size("log.initial.task.delay.ms") as u64,
        log_retention_check_interval_ms: values.size("log.retention.check.interval.ms") as u64,
        groups: GroupSettings { authorizer: authorizer.clone(), ..groups::settings(&values) },
        group_defaults: groups::defaults(&values),
        schema_registry: schema_registry::SchemaRegistry::of(&values),
        offsets_topic: groups::offsets_topic(&values),
        transactions: transactions::settings(&values),
        transactions_topic: transactions::topic(&values),
        share_state: share_state::ShareStateConfig::of(&values),
        tiering: parts.tiering,
        dynamic: dynamic_settings(&values),
        statics: values.statics(),
        authorizer,
        audit_log: access::AuditLog::of(&values),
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

/// Kafka: -1 means "no limit". No broker can honor that, so a default limit applies.
fn queued_max_request_bytes(values: &Values) -> usize {
    usize::try_from(values.long("queued.max.request.bytes")).unwrap_or(QUEUED_REQUEST_BYTES)
}

/// Returns a configured replication factor, or 1 for a single-node configuration.
fn replication_factor(values: &Values, setting: &str) -> i16 {
    let configured = i16::try_from(values.int(setting)).unwrap_or(i16::MAX);
    if roles::is_cluster_configuration(values) { configured } else { STANDALONE_REPLICATION_FACTOR }
}

/// Returns the value, or records the problem and returns `None`.
fn or_record<T>(read: Result<Option<T>, Problem>, problems: &mut Vec<Problem>) -> Option<T> {
    read.unwrap_or_else(|problem| {
        problems.push(problem);
        None
    })
}

fn durability(values: &Values) -> Durability {
    match values.text("durability").as_deref() {
        Some("written") => Durability::Written,
        _ => Durability::Synced,
    }
}

fn reactor(values: &Values) -> Kind {
    match values.text("reactor").as_deref() {
        Some("ring") => Kind::Ring,
        Some("portable") => Kind::Portable,
        _ => Kind::Auto,
    }
}

fn pinning(values: &Values) -> Pin {
    match values.text("pinning").as_deref() {
        Some("on") => Pin::On,
        Some("off") => Pin::Off,
        _ => Pin::Auto,
    }
}

fn dynamic_settings(values: &Values) -> DynamicSettings {
    DynamicSettings {
        log_cleaner: log_cleaner(values),
        producer_id_expiration_ms: values.long("producer.id.expiration.ms"),
        verifies_transactions: values.boolean("transaction.partition.verification.enable"),
        tiering: tiering::DynamicTiering::of(values),
    }
}

fn log_cleaner(values: &Values) -> LogCleaner {
    LogCleaner {
        enable: values.boolean("log.cleaner.enable"),
        backoff_ms: values.size("log.cleaner.backoff.ms") as u64,
        // Compaction still makes progress with a buffer that is too small.
        dedupe_buffer_size: usize::try_from(values.long("log.cleaner.dedupe.buffer.size")).unwrap_or(0),
        io_buffer_load_factor: values.double("log.cleaner.io.buffer.load.factor"),
        io_max_bytes_per_second: values.double("log.cleaner.io.max.bytes.per.second").max(1.0),
    }
}

fn log_dirs(values: &Values) -> Vec<PathBuf> {
    let dirs = values.list("log.dirs").or_else(|| values.list("log.dir")).unwrap_or_default();
    dirs.into_iter().map(PathBuf::from).collect()
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, problem) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str("\n")?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

#[cfg(test)]
mod tests;
