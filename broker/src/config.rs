//! What the broker was started with: read in layers, checked, and given as values with names.
//!
//! Later layers win: defaults, what a single node needs, `--dev`, the file, the environment, the command line. Everything
//! that is wrong is told at once, with its place; only what Apache Kafka's own file says beyond what there is here is passed
//! over. Nothing here touches the machine: texts come in, values go out.

pub(crate) mod access;
pub(crate) mod broker_settings;
pub(crate) mod client_properties;
pub(crate) mod connections;
pub(crate) mod describe;
mod encoding;
mod file;
pub(crate) mod groups;
pub(crate) mod jaas;
mod kafka_file;
mod listeners;
pub(crate) mod membership;
pub(crate) mod metadata_log;
pub(crate) mod own_settings;
mod properties;
pub(crate) mod providers;
pub(crate) mod quotas;
#[cfg(test)]
mod reference;
pub(crate) mod replication;
pub(crate) mod sasl;
pub(crate) mod transactions;
mod units;
pub(crate) mod values;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use cluster::access::Authorizer;
use cluster::controller;
use cluster::groups::GroupSettings;
use cluster::metadata::{Image, Overrides, ResourceKind};
use cluster::transactions::TransactionSettings;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::{CorePlan, Kind, Pin, Plan, Shares};

pub(crate) use listeners::{HttpListener, Listener};
use values::{Origin, Problem, Values, Wrong};

/// Everything the broker was started with.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) node_id: i32,
    pub(crate) rack: Option<String>,
    /// The id to give to a new cluster, or to insist on.
    pub(crate) cluster_id: Option<String>,
    pub(crate) log_dirs: Vec<PathBuf>,
    /// Where the metadata log is; in the first of the others, if not said.
    pub(crate) metadata_log_dir: Option<PathBuf>,
    pub(crate) metadata_log: metadata_log::MetadataLog,
    pub(crate) listeners: Vec<Listener>,
    /// How clients log in, by the name of each listener that asks them to.
    pub(crate) sasl: BTreeMap<String, sasl::Sasl>,
    pub(crate) delegation_tokens: Option<sasl::DelegationTokens>,
    /// Of a message before the login is done.
    pub(crate) sasl_receive_max_bytes: usize,
    pub(crate) login_failed_delay: Duration,
    /// None: this process is its own controller, and alone.
    pub(crate) membership: Option<membership::Membership>,
    pub(crate) replication: replication::Replication,
    pub(crate) quotas: quotas::Windows,
    pub(crate) http: Option<HttpListener>,
    pub(crate) http_tls: bool,
    pub(crate) http_login: bool,
    pub(crate) cores: Vec<Core>,
    /// Clients of cores' own listeners are told of cores.
    pub(crate) core_nodes: bool,
    pub(crate) reactor: Kind,
    pub(crate) pinning: Pin,
    pub(crate) durability: Durability,
    /// Room kept free on each data directory's filesystem.
    pub(crate) reserve_bytes: u64,
    pub(crate) shutdown_timeout_ms: u64,
    pub(crate) socket_request_max_bytes: usize,
    pub(crate) socket_listen_backlog: i32,
    pub(crate) connections_max_idle_ms: i64,
    pub(crate) queued_max_request_bytes: usize,
    pub(crate) fetch_max_bytes: i32,
    /// Of metrics that a client pushes, as they come.
    pub(crate) telemetry_max_bytes: usize,
    pub(crate) max_incremental_fetch_session_cache_slots: usize,
    pub(crate) max_request_partition_size_limit: i32,
    pub(crate) auto_create_topics_enable: bool,
    pub(crate) delete_topic_enable: bool,
    pub(crate) num_partitions: i32,
    pub(crate) log_initial_task_delay_ms: u64,
    pub(crate) log_retention_check_interval_ms: u64,
    pub(crate) groups: GroupSettings,
    /// The topic that keeps groups, as it is created.
    pub(crate) offsets_topic: CreatableTopic,
    pub(crate) transactions: TransactionSettings,
    /// The topic that keeps transactions, as it is created.
    pub(crate) transactions_topic: CreatableTopic,
    /// transaction.partition.verification.enable
    pub(crate) verifies_transactions: bool,
    /// At the start; see [`Config::live_now`].
    pub(crate) live: Live,
    pub(crate) connection_limits: connections::ConnectionLimits,
    /// What was said of Kafka's settings, by name: the defaults of topics' settings come from here.
    pub(crate) statics: Overrides,
    /// All that was said, and where.
    pub(crate) values: Values,
    /// None: everybody may do everything.
    pub(crate) authorizer: Option<Authorizer>,
    pub(crate) audit_log: access::AuditLog,
    /// For the person who starts the broker: what may be missed, and what has no effect and needs none.
    pub(crate) warnings: Vec<String>,
    pub(crate) notes: Vec<String>,
}

/// What can change while the broker runs, beyond the defaults of topics and groups.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Live {
    pub(crate) log_cleaner: LogCleaner,
    pub(crate) producer_id_expiration_ms: i64,
}

/// `log.cleaner.*`, for all cores together.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LogCleaner {
    pub(crate) enable: bool,
    pub(crate) backoff_ms: u64,
    pub(crate) dedupe_buffer_size: usize,
    pub(crate) io_buffer_load_factor: f64,
    pub(crate) io_max_bytes_per_second: f64,
}

/// One core's settings.
#[derive(Clone, Debug)]
pub(crate) struct Core {
    pub(crate) plan: CorePlan,
    pub(crate) tail_cache_bytes: usize,
    pub(crate) commit_log_bytes: u64,
}

/// When a record counts as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// On stable storage.
    Synced,
    /// Handed to the device: a power cut may undo it.
    Written,
}

/// What the command line says over file and environment.
#[derive(Clone, Debug, Default)]
pub(crate) struct CommandLine {
    pub(crate) dev: bool,
    pub(crate) data_dir: Option<PathBuf>,
    /// host:port
    pub(crate) listen: Option<String>,
    /// host:port
    pub(crate) http: Option<String>,
    pub(crate) shards: Option<usize>,
    /// `key=value`, in the order given.
    pub(crate) settings: Vec<String>,
}

/// All that a configuration is made of.
#[derive(Clone, Debug)]
pub(crate) struct Sources<'a> {
    /// The file's path, which may tell its format, and its content.
    pub(crate) file: Option<(&'a str, &'a [u8])>,
    /// All variables; those that begin with `MILLSTREAM_` count.
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) command_line: &'a CommandLine,
    /// How many CPUs this process may use.
    pub(crate) cpus: usize,
    /// What this machine calls itself: told to clients where no listener says better.
    pub(crate) host_name: &'a str,
    /// For `config.providers`.
    pub(crate) read: providers::ReadFile,
}

/// Why a configuration is refused, for the person who wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigError(pub(crate) Vec<Problem>);

const VARIABLES: &str = "MILLSTREAM_";
/// Variables that are read elsewhere.
const OTHER_VARIABLES: &[&str] = &["MILLSTREAM_LOG", "MILLSTREAM_CONFIG", "MILLSTREAM_BOOTSTRAP"];

/// Of a topic, where its creator does not say: this node is alone.
const REPLICAS: i16 = 1;
/// More cores than this are a mistake.
const CORES_MAX: usize = 1024;
/// Where cores are nodes, the ids of a broker's begin at its own times this.
pub(crate) const IDS_PER_BROKER: i32 = 10_000;
/// Where `queued.max.request.bytes` leaves the limit to us.
const QUEUED_REQUEST_BYTES: usize = 512 << 20;
/// What the decoded form of a request may weigh, for each of its bytes and at most: 100,000 topics weigh less. Some
/// answers weigh ten times as much as what they answer.
const REQUEST_WEIGHT: usize = 16;
const REQUEST_WEIGHT_BASE: usize = 64 << 10;
const REQUEST_WEIGHT_MAX: usize = 16 << 20;

impl Config {
    pub(crate) fn load(sources: &Sources<'_>) -> Result<Self, ConfigError> {
        let mut layers = Layers::default();
        if sources.command_line.dev {
            layers.dev();
        }
        layers.file(sources);
        layers.environment(&sources.environment);
        layers.command_line(sources.command_line);
        layers.problems.extend(layers.kafkas.refusals(&layers.values));
        if !layers.problems.is_empty() {
            return Err(ConfigError(layers.problems));
        }
        layers.number();
        match layers.is_member() {
            true => layers.number_of_old(),
            false => layers.single_node(),
        }
        build(layers, sources)
    }

    pub(crate) fn machine_plan(&self) -> Plan {
        Plan {
            kind: self.reactor,
            cores: self.cores.iter().map(|core| core.plan.clone()).collect(),
            data_dirs: self.log_dirs.clone(),
            pin: self.pinning,
        }
    }

    /// What the controller's decisions depend on.
    pub(crate) fn controller_settings(&self) -> controller::Settings {
        controller::Settings {
            node_id: self.node_id,
            num_partitions: self.num_partitions,
            default_replication_factor: REPLICAS,
            delete_topic_enable: self.delete_topic_enable,
            statics: self.statics.clone(),
        }
    }

    /// As far as they were changed since the start.
    pub(crate) fn live_now(&self, image: &Image) -> Live {
        live(&self.values_now(image))
    }

    /// As [`Config::live_now`].
    pub(crate) fn connection_limits_now(&self, image: &Image) -> connections::ConnectionLimits {
        connections::ConnectionLimits::of(&self.values_now(image), &self.listeners)
    }

    /// With what was set for this broker while it runs, or for all.
    pub(crate) fn values_now(&self, image: &Image) -> Values {
        let node_id = self.node_id.to_string();
        // The later one wins.
        let set = ["", node_id.as_str()]
            .into_iter()
            .filter_map(|name| image.configs.of(ResourceKind::Broker, name));
        self.values.with_live(set)
    }

    pub(crate) fn tail_cache_bytes(&self, core: usize) -> usize {
        self.cores[core].tail_cache_bytes
    }

    /// Zero for no commit log.
    pub(crate) fn commit_log_bytes(&self, core: usize) -> u64 {
        self.cores[core].commit_log_bytes
    }

    pub(crate) fn shutdown_timeout(&self) -> Duration {
        Duration::from_millis(self.shutdown_timeout_ms)
    }

    /// How much memory a decoded request of so many bytes may take.
    pub(crate) fn request_weight_max(&self, body_bytes: usize) -> usize {
        REQUEST_WEIGHT_BASE + body_bytes.saturating_mul(REQUEST_WEIGHT).min(REQUEST_WEIGHT_MAX)
    }
}

/// The layers, one after the other.
#[derive(Default)]
struct Layers {
    values: Values,
    /// What each `[[core]]` says.
    cores: Vec<Values>,
    /// In Apache Kafka's own file.
    kafkas: kafka_file::Findings,
    problems: Vec<Problem>,
    warnings: Vec<String>,
}

impl Layers {
    fn give(&mut self, name: &str, text: &str, at: Origin) {
        if let Err(wrong) = self.values.give(name, text, at.clone()) {
            self.problems.push(Problem { origin: at, message: wrong.message() });
        }
    }

    /// A broker to try things on.
    fn dev(&mut self) {
        let preset =
            [("log.dir", "millstream-data"), ("listeners", "PLAINTEXT://127.0.0.1:9092"), ("pinning", "off")];
        for (name, text) in preset {
            self.give(name, text, Origin::Dev);
        }
    }

    fn file(&mut self, sources: &Sources<'_>) {
        let Some((path, bytes)) = sources.file else { return };
        let mut file = match file::read(path, bytes) {
            Ok(file) => file,
            Err(problems) => return self.problems.extend(problems),
        };
        let elsewhere = providers::Elsewhere { environment: &sources.environment, read: sources.read };
        self.problems.extend(providers::fill_in(&mut file.entries, &elsewhere));
        if file.is_kafkas {
            self.warn_of_folders(&file.entries, bytes);
            let (findings, problems) = kafka_file::Findings::of(path, file.entries, &mut self.values);
            self.kafkas = findings;
            return self.problems.extend(problems);
        }
        for entry in file.entries {
            self.file_entry(entry, Values::give, None);
        }
        for entries in file.cores {
            let core = self.cores.len();
            self.cores.push(Values::default());
            for entry in entries {
                self.file_entry(entry, Values::give_core, Some(core));
            }
        }
    }

    /// Data could lie where nobody looks for them.
    fn warn_of_folders(&mut self, entries: &[file::Entry], bytes: &[u8]) {
        let folders = ["log.dirs", "log.dir", "metadata.log.dir"];
        for entry in entries.iter().filter(|entry| folders.contains(&&*entry.name)) {
            if let Some(theirs) = file::misread_by_kafka(entry, bytes) {
                self.warnings.push(format!(
                    "{}: `{}` is {}, but Apache Kafka reads {theirs}: if it wrote there, name that folder",
                    entry.value_at, entry.name, entry.text
                ));
            }
        }
    }

    /// An unknown name is told where the name is, a bad value where the value is.
    fn file_entry(
        &mut self,
        entry: file::Entry,
        give: fn(&mut Values, &str, &str, Origin) -> Result<(), Wrong>,
        core: Option<usize>,
    ) {
        let into = match core {
            Some(core) => &mut self.cores[core],
            None => &mut self.values,
        };
        let given = give(into, &entry.name, &entry.text, entry.value_at.clone());
        self.problems.extend(given.err().map(|wrong| match wrong {
            Wrong::Name(message) | Wrong::NotYet(message) => Problem { origin: entry.name_at, message },
            Wrong::Value(message) => Problem { origin: entry.value_at, message },
        }));
    }

    fn environment(&mut self, environment: &[(String, String)]) {
        let ours = environment.iter().filter(|(variable, _)| variable.starts_with(VARIABLES));
        for (variable, text) in ours.filter(|(variable, _)| !OTHER_VARIABLES.contains(&variable.as_str())) {
            match values::setting_of_variable(variable) {
                Some(name) => self.give(name, text, Origin::Environment(variable.clone())),
                // Not an error: Kubernetes puts variables there that begin with a service's name.
                None => self.warnings.push(format!("{variable} is not a setting's variable")),
            }
        }
    }

    fn command_line(&mut self, command_line: &CommandLine) {
        let argument = |text: &str| Origin::CommandLine(text.to_owned());
        if let Some(dir) = &command_line.data_dir {
            self.give("log.dirs", &dir.to_string_lossy(), argument("--data-dir"));
        }
        if let Some(address) = &command_line.listen {
            self.give("listeners", &listeners::from_address(address), argument("--listen"));
        }
        if let Some(address) = &command_line.http {
            self.give("http_listen", address, argument("--http"));
        }
        if let Some(shards) = command_line.shards {
            self.give("cores", &shards.to_string(), argument("--shards"));
        }
        for setting in &command_line.settings {
            let origin = argument(&format!("--set {}", values::without_secret(setting)));
            match setting.split_once('=') {
                Some((name, text)) => self.give(name.trim(), text, origin),
                None => self.problems.push(Problem { origin, message: "not KEY=VALUE".to_owned() }),
            }
        }
    }

    /// The controllers are other nodes.
    fn is_member(&self) -> bool {
        self.values.given("process.roles").is_some()
            && self.values.list("process.roles").is_some_and(|roles| roles == ["broker"])
    }

    /// The old name of the node's number counts where the new one is not said.
    fn number(&mut self) {
        let broker_id = self.values.int("broker.id");
        if broker_id >= 0 {
            self.values.give_unless_given("node.id", &broker_id.to_string());
        }
    }

    /// What Kafka demands or sets too high for a cluster of one.
    fn single_node(&mut self) {
        for (name, text) in broker_settings::SINGLE_NODE {
            self.values.give_unless_given(name, text);
        }
        for name in broker_settings::REPLICATION_FACTORS {
            let factor = self.values.int(name);
            if factor > i32::from(REPLICAS) {
                self.warnings
                    .push(format!("`{name}` is {factor}, but this node is alone: topics get one replica"));
            }
        }
        self.number_of_old();
    }

    fn number_of_old(&mut self) {
        let node_id = self.values.given("node.id").map(|given| given.text.clone());
        if let Some(node_id) = node_id {
            self.values.give_unless_given("broker.id", &node_id);
        }
    }
}

fn build(layers: Layers, sources: &Sources<'_>) -> Result<Config, ConfigError> {
    let Layers { values, cores, kafkas, mut problems, mut warnings } = layers;
    warnings.extend(kafkas.warnings());
    warnings.extend(log_dirs(&values).iter().filter_map(|dir| warning_of(&dir.to_string_lossy())));
    problems.extend(check_roles(&values));
    problems.extend(groups::check(&values));
    problems.extend(replication::check(&values));
    let listeners = listeners::read(&values, &cores, sources.host_name);
    let (mut listeners, unopened) = or_all_told(listeners, &mut problems);
    warnings.extend(unopened);
    let sasl = or_all_told(sasl::read(&values, &mut listeners, &mut warnings), &mut problems);
    let cores = planned_cores(&values, &cores, sources.cpus, &listeners, &mut problems);
    let membership = or_told(membership::read(&values, &listeners), &mut problems);
    let http = or_told(http(&values), &mut problems);
    let authorizer = or_told(access::authorizer(&values, &mut warnings), &mut problems);
    if !problems.is_empty() {
        return Err(ConfigError(problems));
    }
    Ok(Config {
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
        login_failed_delay: sasl::failed_delay(&values),
        membership,
        replication: replication::Replication::of(&values),
        quotas: quotas::Windows::of(&values),
        http,
        http_tls: values.boolean("http_tls"),
        http_login: values.boolean("http_login"),
        cores,
        core_nodes: values.boolean("core_nodes"),
        reactor: reactor(&values),
        pinning: pinning(&values),
        durability: durability(&values),
        reserve_bytes: values.size("reserve_bytes") as u64,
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
        offsets_topic: groups::offsets_topic(&values),
        transactions: transactions::settings(&values),
        transactions_topic: transactions::topic(&values),
        verifies_transactions: values.boolean("transaction.partition.verification.enable"),
        live: live(&values),
        statics: values.statics(),
        authorizer,
        audit_log: access::AuditLog::of(&values),
        values,
        warnings,
        notes: kafkas.notes(),
    })
}

/// Kafka: -1 is "no limit", which no broker can keep.
fn queued_max_request_bytes(values: &Values) -> usize {
    usize::try_from(values.long("queued.max.request.bytes")).unwrap_or(QUEUED_REQUEST_BYTES)
}

fn planned_cores(
    values: &Values,
    own: &[Values],
    cpus: usize,
    listeners: &[Listener],
    problems: &mut Vec<Problem>,
) -> Vec<Core> {
    let count = or_told(core_count(values, own.len(), cpus).map(Some), problems);
    let cores = count.map(|count| plan_cores(values, own, count)).unwrap_or_default();
    // Else it would blame what could not be read.
    if problems.is_empty() {
        problems.extend(core_nodes(values, listeners, cores.len()).err());
    }
    cores
}

/// How many replicas an internal topic gets: as many as said where there are other brokers.
fn replicas(values: &Values, setting: &str) -> i16 {
    let is_member = values.list("process.roles").is_some_and(|roles| roles == ["broker"]);
    if is_member { i16::try_from(values.int(setting)).unwrap_or(REPLICAS) } else { REPLICAS }
}

/// As [`or_told`], where much may be wrong.
fn or_all_told<T: Default>(read: Result<T, Vec<Problem>>, problems: &mut Vec<Problem>) -> T {
    read.unwrap_or_else(|found| {
        problems.extend(found);
        T::default()
    })
}

/// What was read, or nothing and why.
fn or_told<T>(read: Result<Option<T>, Problem>, problems: &mut Vec<Problem>) -> Option<T> {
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

fn live(values: &Values) -> Live {
    Live {
        log_cleaner: log_cleaner(values),
        producer_id_expiration_ms: values.long("producer.id.expiration.ms"),
    }
}

fn log_cleaner(values: &Values) -> LogCleaner {
    LogCleaner {
        enable: values.boolean("log.cleaner.enable"),
        backoff_ms: values.size("log.cleaner.backoff.ms") as u64,
        // With less than it takes a pass still gets on.
        dedupe_buffer_size: usize::try_from(values.long("log.cleaner.dedupe.buffer.size")).unwrap_or(0),
        io_buffer_load_factor: values.double("log.cleaner.io.buffer.load.factor"),
        io_max_bytes_per_second: values.double("log.cleaner.io.max.bytes.per.second").max(1.0),
    }
}

/// A process is broker and controller in one, and alone; or a broker whose controllers are other nodes.
fn check_roles(values: &Values) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut roles = values.list("process.roles").unwrap_or_default();
    roles.sort();
    if values.given("node.id").is_none() {
        problems.push(values.problem("process.roles", "a member of a cluster needs a `node.id` of its own"));
        return problems;
    }
    let node_id = values.int("node.id");
    let broker_id = values.int("broker.id");
    if broker_id != node_id && broker_id != -1 {
        problems.push(
            values.problem("broker.id", format!("`broker.id` is {broker_id}, but `node.id` is {node_id}")),
        );
    }
    if roles == ["broker"] {
        return problems;
    }
    if roles != ["broker", "controller"] {
        let message = "a process that is a controller alone is not supported yet";
        problems.push(values.problem("process.roles", message));
    }
    for name in ["controller.quorum.voters", "controller.quorum.bootstrap.servers"] {
        if values.list(name).is_some_and(|list| list.len() > 1) {
            problems.push(values.problem(name, "a quorum of several controllers is not supported yet"));
        }
    }
    let voters = values.list("controller.quorum.voters").unwrap_or_default();
    if let Some(voter) = voters.first()
        && voter.split('@').next() != Some(node_id.to_string().as_str())
    {
        let message = format!("the voter `{voter}` is not this node, whose `node.id` is {node_id}");
        problems.push(values.problem("controller.quorum.voters", message));
    }
    problems
}

fn log_dirs(values: &Values) -> Vec<PathBuf> {
    let dirs = values.list("log.dirs").or_else(|| values.list("log.dir")).unwrap_or_default();
    dirs.into_iter().map(PathBuf::from).collect()
}

/// Of a folder that a shell would read otherwise, as perhaps did whoever wrote it. Apache Kafka takes it as it is, too.
fn warning_of(dir: &str) -> Option<String> {
    let is_odd = dir.starts_with('~') || dir.contains('$') || dir.contains(" #");
    is_odd
        .then(|| format!("`{dir}` is the data directory's whole name: `~`, `$` and `#` stand for themselves"))
}

fn http(values: &Values) -> Result<Option<HttpListener>, Problem> {
    let text = values.text("http_listen").filter(|text| !text.is_empty());
    let listener = text.map(|text| HttpListener::parse(&text)).transpose();
    listener.map_err(|message| values.problem("http_listen", message))
}

fn core_count(values: &Values, described: usize, cpus: usize) -> Result<usize, Problem> {
    let wanted = values.text("cores").filter(|text| text != "auto");
    let count = match wanted {
        None if described > 0 => described,
        None => cpus.max(1),
        Some(text) => match text.parse::<usize>() {
            Ok(count) if described > 0 && count != described => {
                let message = format!("{count} cores, but {described} `[[core]]` tables");
                return Err(values.problem("cores", message));
            }
            Ok(count) => count,
            Err(_) => return Err(values.problem("cores", format!("`{text}` is neither `auto` nor a number"))),
        },
    };
    if (1..=CORES_MAX).contains(&count) {
        return Ok(count);
    }
    Err(values.problem("cores", format!("{count} is not a number of cores from 1 to {CORES_MAX}")))
}

/// Whether each core can be a node.
fn core_nodes(values: &Values, listeners: &[Listener], cores: usize) -> Result<(), Problem> {
    let own = listeners.iter().filter(|listener| listener.core.is_some()).count();
    let fits =
        values.int("node.id").checked_mul(IDS_PER_BROKER).and_then(|id| id.checked_add(IDS_PER_BROKER));
    let message = match fits {
        _ if !values.boolean("core_nodes") => return Ok(()),
        _ if own < cores => format!("{own} of {cores} cores have a `listener`, and every one needs it"),
        None => "`node.id` is too large for it".to_owned(),
        Some(_) => return Ok(()),
    };
    Err(values.problem("core_nodes", message))
}

/// What each core says, or else what holds for all of them.
fn plan_cores(values: &Values, cores: &[Values], count: usize) -> Vec<Core> {
    let nothing = Values::default();
    (0..count)
        .map(|at| {
            let own = cores.get(at).unwrap_or(&nothing);
            let size =
                |name: &str| if own.given(name).is_some() { own.size(name) } else { values.size(name) };
            let shares = Shares {
                append: size("append_shares"),
                read: size("read_shares"),
                background: size("background_shares"),
            };
            let plan = CorePlan {
                cpu: own.given("cpu").map(|_| own.size("cpu")),
                registered_bytes: size("registered_buffer_bytes"),
                spin: Duration::from_micros(size("spin_us") as u64),
                shares,
            };
            let commit_log_bytes = size("commit_log_bytes") as u64;
            Core { plan, tail_cache_bytes: size("tail_cache_bytes"), commit_log_bytes }
        })
        .collect()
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
