//! Settings that are not in Kafka's broker table. Most are specific to Millstream, and some belong to Kafka's
//! plug-ins.

use crate::setting::Default::{Null, Text};
use crate::setting::Importance::{High, Low, Medium};
use crate::setting::Kind::{Boolean, Int, List, Long, Password, String};
use crate::setting::SupportLevel::Honoured;
use crate::setting::Validator::{Any, AtLeast, Between, Elements, OneOf};
use crate::setting::{Default, Importance, Kind, Setting, SupportLevel, Validator};
use crate::table::table;

pub(crate) mod plugins;

pub use plugins::PLUGIN_SETTINGS;

/// One Millstream setting.
#[derive(Clone, Copy, Debug)]
pub struct OwnSetting {
    pub setting: Setting,
    /// Whether the setting may appear in a `[[core]]` table. At the top level it applies to all cores.
    pub per_core: bool,
    /// Whether the setting may appear only in a `[[core]]` table.
    pub only_per_core: bool,
    /// The end of [`crate::plausible::range`].
    pub(crate) plausible_max: i64,
}

impl OwnSetting {
    const fn plausible_up_to(self, plausible_max: i64) -> Self {
        Self { plausible_max, ..self }
    }
}

table! {
    OWN_SETTINGS: OwnSetting;
    node("cluster_id", String, Null, Any, Medium, Honoured,
        "Cluster ID; if not set, it is generated when the first data directory is created.")
        => CLUSTER_ID: Option<String>, cluster_id;
    node("reactor", String, Text("auto"), OneOf(&["auto", "ring", "portable"]), High, Honoured,
        "I/O backend of the cores: `ring` is io_uring, `portable` is epoll and slower, `auto` uses \
         io_uring where it is available.") => REACTOR: String;
    node("pinning", String, Text("auto"), OneOf(&["auto", "on", "off"]), High, Honoured,
        "Whether each core's thread is pinned to one CPU; `auto` pins if this process has exclusive use \
         of its CPUs.") => PINNING: String;
    node("cores", String, Text("auto"), Any, High, Honoured,
        "Number of cores if there is no `[[core]]` table; `auto` uses all CPUs available to this process, \
         up to one per 8 MiB of `memory_bytes`.") => CORES: String;
    node("memory_bytes", Long, Null, AtLeast(32 << 20), High, Honoured,
        "The memory limit of the process. What other work does not use caches recent records. The default is a \
         quarter of the machine's or cgroup's memory, and more on small machines or if other sizes are set.") => MEMORY_BYTES: Option<usize>;
    node("helper_cpus", List, Null, Elements { may_be_empty: false }, Medium, Honoured,
        "The CPUs for all threads other than pinned cores and their io_uring workers, such as `0-1,16-17`. By default, those of the \
         affinity mask that have no core, preferably neither isolated nor SMT siblings of a core.") => HELPER_CPUS: Vec<String>;
    node("core_nodes", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether each core is advertised as a cluster node to clients that connect to a per-core \
         `listener`, so that they send each request to the core that owns its partition. Every core then \
         needs a listener.") => CORE_NODES: bool, core_nodes;
    node("balance_cores", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether the broker moves partitions from its busiest cores to the least busy one, by measured load.")
        => BALANCE_CORES: bool;
    node("balance_cores_load_percent", Int, Text("50"), Between(1, 100), Low, Honoured,
        "The load from which `balance_cores` moves partitions away from a core.") => BALANCE_CORES_LOAD_PERCENT: i32;
    node("durability", String, Text("synced"), OneOf(&["synced", "written"]), High, Honoured,
        "When a record counts as written: `synced` once it is on stable storage, `written` once the \
         device has accepted it, which a power loss may undo.") => DURABILITY: Durability, durability;
    node("reserve_bytes", Long, Text("268435456"), AtLeast(0), Medium, Honoured,
        "Free space to keep on each data directory's disk; below it, writes are rejected while reads and \
         deletions continue. The default is at most a tenth of the smallest of these disks.") => RESERVE_BYTES: u64, reserve_bytes;
    node("disk_timeout_ms", Long, Text("30000"), AtLeast(1000), Medium, Honoured,
        "How long an operation on a data directory may take. Beyond that its disk counts as hung: the broker \
         is not ready, and leaves that disk's partitions to other replicas.") => DISK_TIMEOUT_MS: u64, disk_timeout_ms;
    node("stall_warning_us", Long, Text("10000"), AtLeast(500), Low, Honoured,
        "A task that holds a core for this much CPU time is logged, at most every 30 s for the same work. \
         Shorter stalls are only counted and recorded.") => STALL_WARNING_US: u64, stall_warning_us;
    node("grace_period_ms", Long, Text("604800000"), AtLeast(0), Medium, Honoured,
        "How long data is kept that only looks obsolete: truncated records that may have been acknowledged, \
         remote segments that are abandoned, orphaned or of an unknown topic, and older backups.") => GRACE_PERIOD_MS: i64, grace_period_ms;
    node("scrub_period_ms", Long, Text("1209600000"), AtLeast(0), Medium, Honoured,
        "How often all stored records are read and checked in the background. With 0, they are checked only \
         when they are read, and by `millstream log scrub`.") => SCRUB_PERIOD_MS: i64, scrub_period_ms;
    node("scrub_byte_rate", Long, Text("16777216"), AtLeast(1 << 16), Medium, Honoured,
        "Maximum bytes per second that the scrubber reads from each data directory. It reads more slowly \
         if that meets its period, or while the disk is busy.") => SCRUB_BYTE_RATE: u64, scrub_byte_rate;
    node("auto_balance", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether this node, while it is the active controller, reassigns partitions so that all brokers have \
         their share of replicas and leaders.") => AUTO_BALANCE: bool;
    node("auto_balance_byte_rate", Long, Text("52428800"), AtLeast(1), Low, Honoured,
        "Maximum bytes per second that a broker sends or receives for automatic balancing. Balancing by load \
         adds the write rate of the moving partitions.") => AUTO_BALANCE_BYTE_RATE: u64;
    node("auto_balance_load", Boolean, Text("false"), Any, Medium, Honoured,
        "Turns on automatic balancing that also relieves hot and nearly full brokers. Set it on all brokers \
         and controllers.") => AUTO_BALANCE_LOAD: bool;
    node("auto_balance_load_window_ms", Int, Text("300000"), AtLeast(10_000), Low, Honoured,
        "How long a broker must stay hot or nearly full before it is relieved. Brokers report their load ten \
         times in this time, so use the same value on all nodes.") => AUTO_BALANCE_LOAD_WINDOW_MS: u64;
    node("auto_balance_load_excess_rate", Long, Text("10485760"), AtLeast(1), Low, Honoured,
        "A broker is hot only if its traffic exceeds the mean by this many bytes per second, and by a \
         quarter.") => AUTO_BALANCE_LOAD_EXCESS_RATE: u64;
    node("shutdown_timeout_ms", Long, Text("30000"), AtLeast(1), Medium, Honoured,
        "How long a shutdown may take before the remaining work is abandoned.") => SHUTDOWN_TIMEOUT_MS: u64, shutdown_timeout_ms;
    node("open_controller_listener", String, Text("auto"), OneOf(&["auto", "on", "off"]), Medium, Honoured,
        "Whether a single node opens its controller listener, through which other nodes join it. `auto` \
         opens it unless it would admit connections that no client listener admits, and keeps it open once \
         other nodes have joined.") => OPEN_CONTROLLER_LISTENER: String;
    node("fast_failover", Boolean, Text("true"), Any, Medium, Honoured,
        "Whether a node that is dead, silent or much slower than its peers is left behind at once. If false, \
         only the timeouts apply, as in Apache Kafka.") => FAST_FAILOVER: bool;
    node("replica_latency_tolerance_ms", Int, Text("10"), AtLeast(0), Medium, Honoured,
        "Added latency of another node that never counts as slowness. It also extends the time after which \
         `fast_failover` treats a node as stalled.") => REPLICA_LATENCY_TOLERANCE_MS: u64;
    node("pipelined_replication", Boolean, Text("true"), Any, Low, Honoured,
        "Whether followers may have several fetches in flight. If false on the leader or the follower, each \
         fetch waits for the previous one, as in Apache Kafka.") => PIPELINED_REPLICATION: bool, pipelined_replication;
    node("http_listen", String, Null, Any, Medium, Honoured,
        "Address of the HTTP metrics and health endpoints, as host:port; disabled if not set.") => HTTP_LISTEN: Option<String>;
    node("topic_metrics_max", Int, Text("1000"), AtLeast(0), Low, Honoured,
        "Most topics that have metrics of their own; further ones are summed under the topic `(other)`.")
        => TOPIC_METRICS_MAX: usize, topic_metrics_max;
    node("user_metrics_max", Int, Text("0"), AtLeast(0), Low, Honoured,
        "Most users whose traffic has metrics of its own, which reveal their names; further ones are summed \
         under the user `(other)`.") => USER_METRICS_MAX: usize, user_metrics_max;
    node("super.users", String, Text(""), Any, High, Honoured,
        "Principals that may do everything regardless of ACLs, as `User:alice;User:bob`. Kafka's \
         authorizer has the same setting.") => SUPER_USERS: String;
    node("allow.everyone.if.no.acl.found", Boolean, Text("false"), Any, High, Honoured,
        "Whether all operations are allowed on a resource that has no ACL. Kafka's authorizer has the \
         same setting.") => ALLOW_EVERYONE_IF_NO_ACL_FOUND: bool;
    node("oauth_groups_claim", String, Text(""), Any, Medium, Honoured,
        "The claim of an OAUTHBEARER token that lists the user's groups, such as `groups` or \
         `$.realm_access.roles`. If it is empty, ACLs for `Group:` principals match nobody. The prefix \
         `listener.name.NAME.` sets it for one listener.")
        => OAUTH_GROUPS_CLAIM: String, oauth_groups_claim;
    node("audit_log", String, Text("denied"), OneOf(&["off", "denied", "all"]), Medium, Honoured,
        "Which authorization decisions are logged.") => AUDIT_LOG: AuditLog, audit_log;
    node("schema_registry_listen", String, Null, Any, Medium, Honoured,
        "The `host:port` of the schema registry's HTTP API, which also enables the registry. With `--dev` the \
         default is 127.0.0.1:8081, and an empty value turns it off.") => SCHEMA_REGISTRY_LISTEN: Option<String>;
    node("rest_listen", String, Null, Any, Medium, Honoured,
        "The `host:port` of the REST proxy. With `--dev` the default is 127.0.0.1:8082, and an empty value \
         turns it off.") => REST_LISTEN: Option<String>;
    node("gateway_listener", String, Null, Any, Low, Honoured,
        "The listener that the gateways, `schema_registry_listen` and `rest_listen`, connect to with their \
         clients' credentials. The default is the first one with SASL, or else the first.") => GATEWAY_LISTENER: Option<String>;
    node("gateway_hosts", List, Text(""), Any, Low, Honoured,
        "Further host names under which browsers, or a reverse proxy on this machine, reach the gateways.")
        => GATEWAY_HOSTS: Vec<String>;
    node("gateway_allow_anonymous", Boolean, Text("false"), Any, Low, Honoured,
        "Whether a gateway may be served on an address other than loopback although its listener has no \
         authentication. Whoever reaches it can then do what anonymous clients can.") => GATEWAY_ALLOW_ANONYMOUS: bool;
    node("gateway_origins", List, Text(""), Any, Low, Honoured,
        "The origins, such as `https://app.example`, whose pages may call the gateways from a browser (CORS).")
        => GATEWAY_ORIGINS: Vec<String>;
    node("gateway_workers_max", Int, Text("128"), Between(2, 4096), Low, Honoured,
        "Most requests that each gateway executes at once. A user or a topic gets at most half.")
        => GATEWAY_WORKERS_MAX: usize;
    node("gateway_memory_bytes", Long, Text("268435456"), AtLeast(1_048_576), Low, Honoured,
        "Most memory for each gateway's request bodies and their records. One user gets at most half. The \
         REST proxy's parsed schemas may take as much again. If not set, at most a quarter of `memory_bytes`.")
        .plausible_up_to(64 << 30) => GATEWAY_MEMORY_BYTES: usize;
    node("rest_converters_max", Int, Text("8"), Between(2, 1024), Low, Honoured,
        "Most requests that convert many or large records by their schemas at once. One topic gets at most \
         half.") => REST_CONVERTERS_MAX: usize;
    node("rest_consumers_max", Int, Text("1024"), AtLeast(1), Low, Honoured,
        "Most consumer instances of the REST proxy. One user gets at most half.") => REST_CONSUMERS_MAX: usize;
    node("rest_reads_max", Int, Text("1024"), AtLeast(1), Low, Honoured,
        "Most open reads of a partition over HTTP, including event streams. One user gets at most half.")
        => REST_READS_MAX: usize;
    node("schema_registry_threads", Int, Text("4"), Between(2, 8), Low, Honoured,
        "Most requests for which the schema registry parses or compares schemas at once. One subject gets at \
         most half.") => SCHEMA_REGISTRY_THREADS: usize;
    node("http_tls", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether all HTTP ports use TLS, with the keys of a listener named HTTP: \
         `listener.name.http.ssl.keystore.location`, or the general `ssl.keystore.location`.") => HTTP_TLS: bool, http_tls;
    node("http_login", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether metrics require password authentication as a user who may describe the cluster; the \
         health endpoints stay open.") => HTTP_LOGIN: bool, http_login;
    node("http_public_names", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether metrics and health checks name topics, groups, users and clients to every caller, even \
         with an authorizer.") => HTTP_PUBLIC_NAMES: bool, http_public_names;
    node("schema_registry", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether this broker serves the schema registry and protects its topic, `_schemas`. If it is not set, \
         `--dev` and `schema_registry_listen` enable it.") => SCHEMA_REGISTRY: bool;
    node("console", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether the web console and the API under `/v1` are served at `http_listen`, or at 127.0.0.1:9080 if \
         that is not set. `--dev` enables it.") => CONSOLE: bool;
    node("console_writes", Boolean, Text("false"), Any, Medium, Honoured,
        "Whether the console and its API may change anything, as far as the user's ACLs allow. `--dev` \
         enables it on a loopback address.") => CONSOLE_WRITES: bool;
    node("console_listener", String, Null, Any, Low, Honoured,
        "The listener that the console connects to with its users' credentials. The default is the first \
         one with SASL, or else the first.") => CONSOLE_LISTENER: Option<String>;
    node("console_hosts", List, Text(""), Any, Low, Honoured,
        "Host names under which the console is reached, besides `localhost`, the host of `http_listen` and \
         the listener's advertised host. IP addresses are always accepted.") => CONSOLE_HOSTS: Vec<String>;
    node("console_allow_anonymous", Boolean, Text("false"), Any, Low, Honoured,
        "Whether the console may be served on an address other than loopback although its listener has no \
         authentication. Whoever reaches it can then do what anonymous clients can.") => CONSOLE_ALLOW_ANONYMOUS: bool;
    node("console_oidc_client_id", String, Null, Any, Medium, Honoured,
        "The console's client ID at an OpenID Connect provider. It enables single sign-on, which needs a \
         listener with OAUTHBEARER.") => CONSOLE_OIDC_CLIENT_ID: Option<String>;
    node("console_oidc_client_secret", Password, Null, Any, Medium, Honoured,
        "The secret of that client, unless it is a public client.") => CONSOLE_OIDC_CLIENT_SECRET: Option<String>;
    node("console_oidc_redirect_url", String, Null, Any, Medium, Honoured,
        "The URL at which browsers open the console, and to which the provider sends them back. Its host \
         need not be in `console_hosts`.") => CONSOLE_OIDC_REDIRECT_URL: Option<String>;
    node("console_oidc_issuer", String, Null, Any, Low, Honoured,
        "The provider's URL, without `/.well-known/openid-configuration`. The default is the listener's \
         `sasl.oauthbearer.expected.issuer`.") => CONSOLE_OIDC_ISSUER: Option<String>;
    node("console_oidc_scopes", List, Text("openid"), Any, Low, Honoured,
        "The scopes that single sign-on requests.") => CONSOLE_OIDC_SCOPES: Vec<String>;
    node("console_oidc_audience", String, Null, Any, Low, Honoured,
        "The parameter `audience` of single sign-on, for providers that choose a token's audience by it, \
         such as Auth0.") => CONSOLE_OIDC_AUDIENCE: Option<String>;
    node("tier_upload_bytes", Long, Text("67108864"), AtLeast(1), Low, Honoured,
        "Memory for segments that are being copied to the object store, for all cores together. If not set, \
         at most a sixteenth of `memory_bytes`.")
        .plausible_up_to(32 << 30) => TIER_UPLOAD_BYTES: usize;
    node("tier_upload_interval_ms", Long, Text("3600000"), AtLeast(0), Medium, Honoured,
        "How long a tiered partition's active segment may hold a record before it is rolled, so that it can be \
         copied. A lower `segment.ms` applies instead. 0 disables both.") => TIER_UPLOAD_INTERVAL_MS: Duration;
    node("tier_backup_interval_ms", Long, Text("300000"), AtLeast(0), Low, Honoured,
        "How often committed offsets are backed up to the object store. Changes of topics, schemas, users and \
         ACLs follow within `remote.log.manager.task.interval.ms`. 0 disables the backup.") => TIER_BACKUP_INTERVAL_MS: Duration;
    node("tier_backup_key", Password, Null, Any, Medium, Honoured,
        "The key that encrypts SCRAM credentials in the backups: 32 random bytes in Base64. Without it, backups \
         omit them.") => TIER_BACKUP_KEY: Option<String>;
    node("tier_sweep_interval_ms", Long, Text("21600000"), AtLeast(0), Low, Honoured,
        "How often the object store is searched for orphaned objects; 0 disables the sweep.") => TIER_SWEEP_INTERVAL_MS: Duration;
    node("tier_sweep_min_age_ms", Long, Text("86400000"), AtLeast(0), Low, Honoured,
        "The age from which an orphaned object is deleted. A complete segment waits for `grace_period_ms` too.") => TIER_SWEEP_MIN_AGE_MS: Duration;
    core("tail_cache_bytes", Long, Text("33554432"), AtLeast(1 << 20), High, Honoured,
        "Caps a core's cache of recent records, but only if it is set. Otherwise the default has no effect, and \
         the cache takes what is left of `memory_bytes`.")
        => TAIL_CACHE_BYTES: usize;
    core("commit_log_bytes", Long, Text("134217728"), AtLeast(0), High, Honoured,
        "Maximum size of a core's commit log (its write-ahead log) in each data directory; 0 disables \
         it. A larger one fsyncs segments less often, and takes longer to read after a crash. Unless \
         this or `unwritten_bytes` is set, both rise with the number of partitions in use.")
        .plausible_up_to(32 << 30) => COMMIT_LOG_BYTES: usize;
    core("unwritten_bytes", Long, Text("25165824"), AtLeast(0), Medium, Honoured,
        "Memory per core for acknowledged records that are in the commit log but not yet in their \
         segments. With many partitions, a larger value makes segment writes fewer and larger. If not set, \
         all cores together take at most an eighth of `memory_bytes`.")
        .plausible_up_to(16 << 30) => UNWRITTEN_BYTES: usize;
    core("segment_write_bytes", Long, Text("1048576"), Between(0, 2 << 20), Medium, Honoured,
        "How much a partition buffers before it is written to its segment. With 0, records are in their \
         segment and fsynced before they are acknowledged, so Apache Kafka can start after a crash \
         without `millstream recover`; with many partitions that is much slower.") => SEGMENT_WRITE_BYTES: usize;
    core("commit_policy", String, Text("auto"), OneOf(&["auto", "serial", "overlapped", "spaced"]), Low, Honoured,
        "When a core starts its next group commit: `serial` after the previous one; `overlapped` lets a large one \
         start beside it; `spaced` keeps small ones of several batches 1 ms apart, for a volume that limits operations. `auto` \
         chooses by the device's write times.") => COMMIT_POLICY: CommitPolicy;
    core("registered_buffer_bytes", Long, Text("67108864"), AtLeast(1 << 20), Medium, Honoured,
        "Maximum memory per core that is registered with the kernel for direct I/O. If not set, all cores \
         together take at most 1/32 of `memory_bytes`.")
        .plausible_up_to(16 << 30) => REGISTERED_BUFFER_BYTES: usize;
    core("append_shares", Int, Text("1000"), AtLeast(1), Low, Honoured,
        "Relative share of a busy core for appends and other work that clients wait for.") => APPEND_SHARES: usize;
    core("read_shares", Int, Text("400"), AtLeast(1), Low, Honoured,
        "Relative share of a busy core for consumers that are catching up: reading, copying and encrypting.") => READ_SHARES: usize;
    core("background_shares", Int, Text("50"), AtLeast(1), Low, Honoured,
        "Relative share of a busy core for recovery, retention and other maintenance.") => BACKGROUND_SHARES: usize;
    core("spin_us", Int, Text("0"), AtLeast(0), Medium, Honoured,
        "How long an idle core busy-polls before it sleeps. Polling avoids a wakeup, which saves tens of \
         microseconds, but keeps the CPU busy; use it only on dedicated CPUs.") => SPIN_US: usize;
    core("napi_busy_poll_us", Int, Text("0"), Between(0, 10_000), Low, Honoured,
        "How long an idle core polls the network card's receive queues before it sleeps, instead of waiting \
         for an interrupt. Needs io_uring and Linux 6.9; use it only on dedicated CPUs.") => NAPI_BUSY_POLL_US: usize;
    only_core("cpu", Int, Null, AtLeast(0), Medium, Honoured,
        "The CPU that this core is pinned to, if pinning is enabled.") => CPU: Option<usize>;
    only_core("listener", String, Null, Any, Medium, Honoured,
        "A listener for this core only, as NAME://host:port; its connections are served on this core. \
         Like any listener, it needs a security protocol and may be advertised.") => LISTENER: Option<String>;
    only_core("partitions", List, Null, Elements { may_be_empty: true }, Medium, Honoured,
        "The partitions that are pinned to this core: `orders-0` is one partition, and `orders-*` is every \
         partition of the topic `orders`.") => PARTITIONS: Vec<String>;
}

pub fn all() -> impl Iterator<Item = &'static OwnSetting> {
    OWN_SETTINGS.iter().chain(PLUGIN_SETTINGS)
}

pub fn find(name: &str) -> Option<&'static OwnSetting> {
    all().find(|own| own.setting.name == name)
}

const fn node(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    importance: Importance,
    standing: SupportLevel,
    doc: &'static str,
) -> OwnSetting {
    let setting = Setting { name, kind, default, valid, importance, standing, doc };
    OwnSetting { setting, per_core: false, only_per_core: false, plausible_max: i64::MAX }
}

const fn core(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    importance: Importance,
    standing: SupportLevel,
    doc: &'static str,
) -> OwnSetting {
    let own = node(name, kind, default, valid, importance, standing, doc);
    OwnSetting { per_core: true, ..own }
}

const fn only_core(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    importance: Importance,
    standing: SupportLevel,
    doc: &'static str,
) -> OwnSetting {
    let own = core(name, kind, default, valid, importance, standing, doc);
    OwnSetting { only_per_core: true, ..own }
}
