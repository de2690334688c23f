//! Settings of the node, the controller and the metadata log.

use super::*;

table! {
    SETTINGS: BrokerSetting;
    row("node.id", Int, Required, AtLeast(0), High, ReadOnly, Honoured,
        "ID of this node, unique in the cluster.") => NODE_ID: i32, node_id;
    row("broker.id", Int, Text("-1"), Any, High, ReadOnly, Honoured,
        "Former name of node.id; used if that is not set.") => BROKER_ID: i32;
    row("broker.rack", String, Null, Any, Medium, ReadOnly, Honoured,
        "Rack of this broker; replicas are spread across racks.") => BROKER_RACK: Option<String>, rack;
    row("process.roles", List, Required, ElementsOneOf { of: &["broker", "controller"], may_be_empty: false, may_repeat: false }, High, ReadOnly, Honoured,
        "Roles of this node: `broker`, `controller` or both.") => PROCESS_ROLES: Vec<String>;
    row("controller.listener.names", List, Required, Elements { may_be_empty: false }, High, ReadOnly, Honoured,
        "Listeners that a controller serves to other nodes. Nodes connect to the controllers with the \
         security settings of the first.") => CONTROLLER_LISTENER_NAMES: Vec<String>;
    row("controller.quorum.voters", List, Text(""), Any, High, ReadOnly, Honoured,
        "Voters of a static quorum, as id@host:port. Voters that the metadata log lists take precedence.")
        => CONTROLLER_QUORUM_VOTERS: Vec<String>;
    row("controller.quorum.bootstrap.servers", List, Text(""), Any, High, ReadOnly, Honoured,
        "Addresses from which a node discovers the controllers. List all of them: a controller that lists \
         only itself starts a new cluster if its data directories are empty.")
        => CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: Vec<String>;
    row("controller.quorum.auto.join.enable", Boolean, Text("false"), Any, Low, ReadOnly, Honoured,
        "Whether a new controller adds itself to the voters.") => CONTROLLER_QUORUM_AUTO_JOIN_ENABLE: bool;
    row("controller.quorum.election.timeout.ms", Int, Text("1000"), AtLeast(0), High, ReadOnly, Honoured,
        "How long a candidate waits for votes before it starts a new election.") => CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS: u64;
    row("controller.quorum.election.backoff.max.ms", Int, Text("1000"), AtLeast(0), High, ReadOnly, Honoured,
        "Maximum backoff before a new election after an inconclusive one.") => CONTROLLER_QUORUM_ELECTION_BACKOFF_MAX_MS: u64;
    row("controller.quorum.fetch.timeout.ms", Int, Text("2000"), AtLeast(0), High, ReadOnly, Honoured,
        "How long a voter goes without a fetch from the leader before it starts an election.")
        => CONTROLLER_QUORUM_FETCH_TIMEOUT_MS: u64;
    row("controller.quorum.fetch.max.bytes", Int, Text("1048576"), AtLeast(1), Low, ReadOnly, Honoured,
        "Maximum bytes of the metadata log in one fetch response.") => CONTROLLER_QUORUM_FETCH_MAX_BYTES: i32;
    row("controller.quorum.fetch.snapshot.max.bytes", Int, Text("1048576"), AtLeast(1), Low, ReadOnly, Honoured,
        "Maximum bytes of a metadata snapshot in one response.") => CONTROLLER_QUORUM_FETCH_SNAPSHOT_MAX_BYTES: i32;
    row("controller.quorum.request.timeout.ms", Int, Text("2000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Timeout for requests between controllers.") => CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS: u64;
    row("controller.quorum.retry.backoff.ms", Int, Text("20"), AtLeast(0), Low, ReadOnly, Honoured,
        "Backoff before a request between controllers is retried.") => CONTROLLER_QUORUM_RETRY_BACKOFF_MS: u64;
    row("controller.quorum.append.linger.ms", Int, Text("25"), AtLeast(0), Medium, ReadOnly, Accepted(NO_LINGER),
        "How long the active controller batches records before writing them.");
    row("controller.socket.timeout.ms", Int, Text("30000"), Any, Medium, ReadOnly, Accepted(PER_REQUEST_TIMEOUT),
        "Socket timeout of connections to the controller.");
    row("controller.quota.window.num", Int, Text("11"), AtLeast(1), Low, ReadOnly, Honoured,
        "Number of samples for the controller mutation quota.") => CONTROLLER_QUOTA_WINDOW_NUM: i64;
    row("controller.quota.window.size.seconds", Int, Text("1"), AtLeast(1), Low, ReadOnly, Honoured,
        "Duration of each sample for the controller mutation quota.") => CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS: i64;
    internal("controller.performance.sample.period.ms", Long, Text("60000"), AtLeast(100), Medium, ReadOnly, Accepted(JMX),
        "How often the controller samples its event processing times.");
    internal("controller.performance.always.log.threshold.ms", Long, Text("2000"), AtLeast(0), Medium, ReadOnly, Accepted(JMX),
        "Controller events slower than this are always logged.");
    row("broker.heartbeat.interval.ms", Int, Text("2000"), Any, Medium, ReadOnly, Honoured,
        "How often a broker sends a heartbeat to the controller.") => BROKER_HEARTBEAT_INTERVAL_MS: i64;
    row("broker.session.timeout.ms", Int, Text("9000"), Any, Medium, ReadOnly, Honoured,
        "How long the active controller waits for a heartbeat before it fences a broker, and how long a \
         broker that cannot keep up with the metadata log waits before it requests to be fenced.")
        => BROKER_SESSION_TIMEOUT_MS: i64;
    row("initial.broker.registration.timeout.ms", Int, Text("60000"), Any, Medium, ReadOnly, Honoured,
        "How long a starting broker-only node tries to reach the controllers, and to register, before it \
         exits. A combined node waits for its quorum without a limit.") => INITIAL_BROKER_REGISTRATION_TIMEOUT_MS: i64;
    row("controlled.shutdown.enable", Boolean, Text("true"), Any, Medium, ReadOnly, Honoured,
        "Whether a broker transfers its partition leaderships before it shuts down.") => CONTROLLED_SHUTDOWN_ENABLE: bool;
    row("metadata.log.dir", String, Null, Any, High, ReadOnly, Honoured,
        "Directory of the metadata log; defaults to the one in log.dirs that contains it, or the first \
         one on a new node.") => METADATA_LOG_DIR: Option<PathBuf>, metadata_log_dir;
    row("metadata.log.segment.bytes", Int, Text("1073741824"), AtLeast(8_388_608), High, ReadOnly, Honoured,
        "Size at which a new metadata log segment is rolled.") => METADATA_LOG_SEGMENT_BYTES: i64;
    row("metadata.log.segment.ms", Long, Text("604800000"), Any, High, ReadOnly, Honoured,
        "Age at which a new metadata log segment is rolled.") => METADATA_LOG_SEGMENT_MS: i64;
    row("metadata.log.max.record.bytes.between.snapshots", Long, Text("20971520"), AtLeast(1), High, ReadOnly, Honoured,
        "How much the metadata log grows before a snapshot is taken.") => METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS: u64;
    row("metadata.log.max.snapshot.interval.ms", Long, Text("3600000"), AtLeast(0), High, ReadOnly, Honoured,
        "Maximum time between snapshots if the metadata log has new records.") => METADATA_LOG_MAX_SNAPSHOT_INTERVAL_MS: u64;
    row("metadata.max.retention.bytes", Long, Text("104857600"), Any, High, ReadOnly, Honoured,
        "Maximum total size of the metadata log and its snapshots.") => METADATA_MAX_RETENTION_BYTES: i64;
    row("metadata.max.retention.ms", Long, Text("604800000"), Any, High, ReadOnly, Honoured,
        "How long old metadata log segments and snapshots are retained.") => METADATA_MAX_RETENTION_MS: i64;
    row("metadata.max.idle.interval.ms", Int, Text("500"), AtLeast(0), Low, ReadOnly, Honoured,
        "How often an idle active controller writes a no-op record; 0 for never. A single node writes none.")
        => METADATA_MAX_IDLE_INTERVAL_MS: u64;
    internal("server.max.startup.time.ms", Long, Text("9223372036854775807"), AtLeast(0), Medium, ReadOnly, NotYet,
        "Maximum time that startup may take.");
    internal("unstable.api.versions.enable", Boolean, Text("false"), Any, High, ReadOnly, NotYet,
        "Whether unstable API versions are offered.");
    internal("unstable.feature.versions.enable", Boolean, Text("false"), Any, High, ReadOnly, NotYet,
        "Whether unstable feature levels are offered.");
    internal("internal.metadata.delete.delay.millis", Long, Text("60000"), Any, Low, ReadOnly, NotYet,
        "How long the files of a deleted metadata log segment stay on disk; for tests.");
    internal("internal.metadata.log.segment.bytes", Int, Null, Any, Low, ReadOnly, Honoured,
        "Overrides metadata.log.segment.bytes without its lower bound; for tests.")
        => INTERNAL_METADATA_LOG_SEGMENT_BYTES: Option<i64>;
    internal("internal.metadata.max.batch.size.in.bytes", Int, Text("8388608"), Any, Low, ReadOnly, NotYet,
        "Maximum batch size in the metadata log; for tests.");
}
