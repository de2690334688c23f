mod tables;

use std::collections::BTreeSet;

use reactor::{Kind, Pin};

use super::broker_settings::SINGLE_NODE;
use super::*;

pub(crate) fn load_all(
    file: &str,
    environment: &[(&str, &str)],
    command_line: &CommandLine,
) -> Result<Config, ConfigError> {
    Config::load(&Sources {
        file: (!file.is_empty()).then_some(("broker.toml", file.as_bytes())),
        environment: environment
            .iter()
            .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()))
            .collect(),
        command_line,
        cpus: 2,
        host_name: "here",
        read: |_| Err("there are no files".to_owned()),
        resolve: |_| None,
    })
}

fn load(file: &str) -> Config {
    load_all(file, &[], &CommandLine::default()).unwrap()
}

fn rejected(file: &str) -> String {
    load_all(file, &[], &CommandLine::default()).unwrap_err().to_string()
}

fn set(settings: &[&str]) -> CommandLine {
    CommandLine { settings: settings.iter().map(|it| (*it).to_owned()).collect(), ..CommandLine::default() }
}

#[test]
fn no_file_yields_kafkas_defaults_for_a_single_node() {
    let config = load("");
    assert_eq!(config.node_id, 1);
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kafka-logs")]);
    assert_eq!(config.listeners[0].to_string(), "PLAINTEXT://:9092");
    assert_eq!(config.listeners[0].advertised_host, "here");
    assert_eq!(config.cores.len(), 2);
    assert_eq!(config.socket_request_max_bytes, 104_857_600);
    assert_eq!(config.memory.produce_bytes, 256 << 20);
    assert_eq!(config.durability, Durability::Synced);
    assert_eq!(config.statics.get("offsets.topic.replication.factor"), Some("1"));
    assert_eq!(config.statics.get("broker.id"), Some("1"));
    assert_eq!(config.warnings, [""; 0]);
}

#[test]
fn a_timeout_that_is_set_turns_off_its_part_of_fast_failover() {
    for (setting, expected) in [
        ("replica_latency_tolerance_ms=50", [true; 4]),
        ("fast_failover=false", [false; 4]),
        ("replica.lag.time.max.ms=30000", [false, true, true, true]),
        ("broker.session.timeout.ms=9000", [true, false, true, true]),
        ("controller.quorum.fetch.timeout.ms=2000", [true, true, false, true]),
        ("disk_timeout_ms=30000", [true, true, true, false]),
    ] {
        let it = load_all("", &[], &set(&[setting])).unwrap().failover;
        assert_eq!(
            [it.removes_replicas, it.judges_nodes, it.elects_early, it.leaves_stalled_disk],
            expected,
            "{setting}"
        );
    }
}

#[test]
fn shell_syntax_in_a_directory_name_causes_a_warning() {
    for (dir, warnings) in [("~/data", 1), ("$HOME/data", 1), ("/data # mine", 1), ("/data/~a", 0)] {
        let flags = CommandLine { data_dir: Some(dir.into()), ..CommandLine::default() };
        let config = load_all("", &[], &flags).unwrap();
        assert_eq!((config.log_dirs, config.warnings.len()), (vec![PathBuf::from(dir)], warnings));
    }
}

#[test]
fn later_layers_win() {
    let file = "num.partitions = 2\nmessage.max.bytes = 1000\nfetch.max.bytes = 2000\n";
    let environment =
        [("MILLSTREAM_NUM_PARTITIONS", "3"), ("MILLSTREAM_FETCH_MAX_BYTES", "3000"), ("PATH", "/bin")];
    let config = load_all(file, &environment, &set(&["num.partitions=4", "num.partitions=5"])).unwrap();
    assert_eq!((config.num_partitions, config.fetch_max_bytes), (5, 3000));
    assert_eq!(config.statics.get("message.max.bytes"), Some("1000"));
    let dev = CommandLine { dev: true, ..CommandLine::default() };
    let config = load_all("pinning = 'on'", &[], &dev).unwrap();
    assert_eq!(
        (config.pinning, config.listeners[0].to_string()),
        (Pin::On, "PLAINTEXT://127.0.0.1:9092".to_owned())
    );
    let flags = CommandLine {
        dev: true,
        data_dir: Some("d".into()),
        listen: Some("[::1]:9".into()),
        http: Some("localhost:80".into()),
        shards: Some(7),
        ..CommandLine::default()
    };
    let config = load_all("log.dirs = 'e'\n", &[], &flags).unwrap();
    assert_eq!(config.log_dirs, [PathBuf::from("d")]);
    let http = config.http.map(|it| it.to_string());
    assert_eq!((config.cores.len(), http.as_deref()), (7, Some("localhost:80")));
    assert_eq!(config.listeners[0].to_string(), "PLAINTEXT://[::1]:9");
}

#[test]
fn later_layer_overrides_synonyms() {
    let dev = CommandLine { dev: true, ..set(&["log.dir=here", "log.retention.hours=1"]) };
    let config = load_all("log.retention.ms = 5", &[], &dev).unwrap();
    assert_eq!(config.log_dirs, [PathBuf::from("here")]);
    assert_eq!(config.statics.get("log.retention.ms"), None);
    let config = load_all("log.dirs = 'a'", &[("MILLSTREAM_LOG_DIR", "b")], &CommandLine::default()).unwrap();
    assert_eq!(config.log_dirs, [PathBuf::from("b")]);
    assert_eq!(load("log.dir = 'a'\nlog.dirs = 'b'").log_dirs, [PathBuf::from("b")], "as in Kafka");
}

#[test]
fn file_may_group_and_use_units() {
    let config = load(
        "[kafka]\nlog.roll.ms = '7d'\nsocket.request.max.bytes = '1 MiB'\nlog.dirs = ['/a', '/b']\n\
         [node]\nid = 5\nreactor = 'portable'\nreserve_bytes = '1 GiB'\n",
    );
    assert_eq!(config.node_id, 5);
    assert_eq!(config.reactor, Kind::Portable);
    assert_eq!(config.reserve_bytes, 1 << 30);
    assert_eq!(config.socket_request_max_bytes, 1 << 20);
    assert_eq!(config.statics.get("log.roll.ms"), Some("604800000"));
    assert_eq!(config.log_dirs, [PathBuf::from("/a"), PathBuf::from("/b")]);
}

#[test]
fn cores_are_described_one_by_one() {
    let file = "tail_cache_bytes = '2 MiB'\nread_shares = 10\n[[core]]\ncpu = 4\n[[core]]\ntail_cache_bytes = '3 MiB'\n\
                registered_buffer_bytes = '4 MiB'\nappend_shares = 5\n";
    let config = load(file);
    let [first, second] = &config.cores[..] else { panic!("two cores") };
    assert_eq!(
        (first.plan.cpu, first.tail_cache_bytes, first.plan.shares.read),
        (Some(4), Some(2 << 20), 10)
    );
    assert_eq!(
        (second.plan.cpu, second.tail_cache_bytes, second.plan.shares.append),
        (None, Some(3 << 20), 5)
    );
    assert_eq!(second.plan.registered_bytes, 4 << 20);
    assert_eq!(
        rejected("cores = 3\n[[core]]\ncpu = 1\n"),
        "broker.toml:1:9: 3 cores, but 1 `[[core]]` tables"
    );
    assert_eq!(rejected("cores = 0"), "broker.toml:1:9: 0 is not a number of cores from 1 to 1024");
    assert_eq!(rejected("cores = 'all'"), "broker.toml:1:9: `all` is neither `auto` nor a number");
    assert_eq!(rejected("cpu = 1"), "broker.toml:1:1: `cpu` is for one core: put it into a `[[core]]` table");
    assert_eq!(
        rejected("[[core]]\ntail_cache_byte = 1"),
        "broker.toml:2:1: unknown setting `tail_cache_byte` of a core; did you mean `tail_cache_bytes`?"
    );
}

#[test]
fn a_core_may_have_a_listener_of_its_own() {
    let map = "listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,A:PLAINTEXT,B:PLAINTEXT'\n";
    let config = load(&format!(
        "{map}advertised.listeners = 'PLAINTEXT://h:1,B://there:7'\n[[core]]\n[[core]]\nlistener = 'b://127.0.0.1:0'\n"
    ));
    let shown: Vec<_> = config
        .listeners
        .iter()
        .map(|it| (it.to_string(), it.core, format!("{}:{}", it.advertised_host, it.advertised_port)))
        .collect();
    let expected = [("PLAINTEXT://:9092", None, "h:1"), ("B://127.0.0.1:0", Some(1), "there:7")];
    assert_eq!(shown, expected.map(|(it, core, advertised)| (it.to_owned(), core, advertised.to_owned())));

    let check = |cores: &str, message: &str| assert_eq!(rejected(&format!("{map}{cores}")), message);
    check("[[core]]\nlistener = 'A'", "broker.toml:3:12: `A` is not NAME://host:port");
    check(
        "[[core]]\nlistener = 'C://:1'",
        "broker.toml:3:12: no security protocol is defined for listener C",
    );
    check(
        "[[core]]\nlistener = 'SSL://:1'",
        "broker.toml:3:12: no security protocol is defined for listener SSL",
    );
    check(
        "[[core]]\nlistener = 'A://:9092'",
        "broker.toml:3:12: listeners PLAINTEXT and A have the same port 9092",
    );
    check(
        "[[core]]\nlistener = 'A://:1'\n[[core]]\nlistener = 'A://:2'",
        "broker.toml:5:12: listener A is defined twice",
    );
    check("[[core]]\nlistener = 'PLAINTEXT://:1'", "broker.toml:3:12: listener PLAINTEXT is defined twice");
    assert!(
        rejected(&format!("{map}[[core]]\nlistener = 'A://0.0.0.0:1'"))
            .starts_with("broker.toml:3:12: clients cannot")
    );
    assert_eq!(
        rejected("listener = 'A://:1'"),
        "broker.toml:1:1: `listener` is for one core: put it into a `[[core]]` table"
    );
}

#[test]
fn all_errors_are_reported_with_their_locations() {
    let file = "num.partitons = 3\n\n[log]\nsegment.bytes = 5\nretention.ms = 'soon'\ndirs = true\n";
    assert_eq!(
        rejected(file).lines().collect::<BTreeSet<_>>(),
        BTreeSet::from([
            "broker.toml:1:1: unknown setting `num.partitons`; did you mean `num.partitions`?",
            "broker.toml:4:17: Invalid value 5 for configuration log.segment.bytes: Value must be at least 1048576",
            "broker.toml:5:16: Invalid value soon for configuration log.retention.ms: Not a number of type LONG",
        ])
    );
    let check = |file: &str, message: &str| assert_eq!(rejected(file), message);
    check(
        "retention.ms = 5",
        "broker.toml:1:1: `retention.ms` is a topic setting; its broker-wide default is `log.retention.ms`",
    );
    check(
        "remote.storage.enable = true",
        "broker.toml:1:1: `remote.storage.enable` is a topic setting and has no broker-wide default",
    );
    check(
        "super.users = 'alice'\n'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
        "broker.toml:1:15: `alice` is not KIND:NAME, such as User:alice",
    );
    check("listener.name.in.log.dirs = 'x'", "broker.toml:1:1: `log.dirs` cannot be set per listener");
    check("zzz = 1", "broker.toml:1:1: unknown setting `zzz`");
    check(
        "log.roll.hours = '90min'",
        "broker.toml:1:18: `log.roll.hours`: 90min is not a whole number of hours",
    );
    check("http_listen = 'x'", "broker.toml:1:15: `x` is not host:port");
    let error =
        load_all("", &[("MILLSTREAM_NUM_PARTITIONS", "x")], &set(&["a=1", "b"])).unwrap_err().to_string();
    assert_eq!(
        error.lines().collect::<Vec<_>>(),
        [
            "--set number 2: not KEY=VALUE",
            "MILLSTREAM_NUM_PARTITIONS: Invalid value x for configuration num.partitions: Not a number of type INT",
            "--set a: unknown setting `a`",
        ]
    );
}

#[test]
fn unsupported_setting_is_rejected_unless_it_is_disabled() {
    let message =
        "broker.toml:1:1: `ssl.engine.factory.class` is not supported yet: leave it out (default: unset)";
    assert_eq!(rejected("ssl.engine.factory.class = 'x'"), message);
    load("ssl.engine.factory.class = ''\nsasl.enabled.mechanisms = ['GSSAPI']\n");
    // The single-node defaults are also accepted when they are set explicitly.
    for (name, text) in SINGLE_NODE {
        load(&format!("{name} = '{text}'"));
    }
    assert_eq!(
        rejected("controller.quorum.voters = '2@a:1'"),
        "broker.toml:1:28: the voter `2@a:1` is not this node, whose `node.id` is 1"
    );
    assert_eq!(
        rejected("broker.id = 3\nnode.id = 1"),
        "broker.toml:1:13: `broker.id` is 3, but `node.id` is 1"
    );
}

/// The configuration that Kafka's own quick start uses for a single node.
#[test]
fn kafkas_single_node_configuration_is_accepted() {
    let config = load(
        "process.roles = 'broker,controller'\nnode.id = 1\ncontroller.quorum.bootstrap.servers = 'localhost:9093'\n\
         listeners = 'PLAINTEXT://:9092,CONTROLLER://:9093'\ninter.broker.listener.name = 'PLAINTEXT'\n\
         advertised.listeners = 'PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093'\n\
         controller.listener.names = 'CONTROLLER'\nnum.network.threads = 3\nnum.io.threads = 8\n\
         listener.security.protocol.map = 'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL'\n\
         socket.send.buffer.bytes = 102400\nsocket.receive.buffer.bytes = 102400\nsocket.request.max.bytes = 104857600\n\
         log.dirs = '/tmp/kraft-combined-logs'\nnum.partitions = 1\nnum.recovery.threads.per.data.dir = 1\n\
         offsets.topic.replication.factor = 1\nshare.coordinator.state.topic.replication.factor = 1\n\
         share.coordinator.state.topic.min.isr = 1\ntransaction.state.log.replication.factor = 1\n\
         transaction.state.log.min.isr = 1\nlog.retention.hours = 168\nlog.segment.bytes = 1073741824\n\
         log.retention.check.interval.ms = 300000\n",
    );
    let listeners: Vec<_> =
        config.listeners.iter().map(|it| (&*it.advertised_host, it.is_controller)).collect();
    assert_eq!(listeners, [("localhost", false), ("localhost", true)]);
    assert_eq!(config.warnings, [""; 0]);
}

#[test]
fn mistakes_in_core_tables_are_explained() {
    assert_eq!(
        rejected("[[core]]\ncpu = 1\nnum.partitions = 3"),
        "broker.toml:3:1: `num.partitions` is a setting of the whole broker, but is in a `[[core]]` table: \
         move it above the first one"
    );
    assert_eq!(
        load("pinning = 'off'\ncore = [{ cpu = 3 }, { cpu = 4 }, { cpu = 3, spin_us = '0.05ms' }]").warnings,
        [
            "cores [0, 2] have the same CPU 3 and would compete for it: give each its own `cpu`",
            "`cpu` has no effect, because `pinning` is off"
        ]
    );
}

#[test]
fn units_apply_in_every_layer() {
    let flags =
        CommandLine { overrides: vec!["fetch.max.bytes=1.5 MiB".to_owned()], ..set(&["spin_us=50us"]) };
    let environment = [("MILLSTREAM_TAIL_CACHE_BYTES", "512Mi")];
    let config = load_all("log.retention.hours = '7 days'", &environment, &flags).unwrap();
    assert_eq!((config.fetch_max_bytes, config.statics.get("log.retention.hours")), (3 << 19, Some("168")));
    assert_eq!((config.cores[0].plan.spin.as_micros(), config.tail_cache_bytes(0)), (50, Some(512 << 20)));
}

#[test]
fn overrides_are_read_like_kafkas_file() {
    let overrides = ["num.partitions=3", "my.reporter.url=x"].map(str::to_owned).into();
    let config = load_all("num.partitions = 2", &[], &CommandLine { overrides, ..set(&[]) }).unwrap();
    assert_eq!(config.num_partitions, 3);
    assert_eq!(config.warnings, ["--override: unknown settings, ignored: --override my.reporter.url"]);
}

#[test]
fn unknown_variables_only_cause_a_warning() {
    let environment = [("MILLSTREAM_SERVICE_HOST", "10.0.0.1"), ("MILLSTREAM_LOG", "debug")];
    let config = load_all("", &environment, &CommandLine::default()).unwrap();
    assert_eq!(config.warnings, ["MILLSTREAM_SERVICE_HOST does not match any setting and is ignored"]);
}

#[test]
fn a_typo_does_not_leave_records_to_the_defaults() {
    let variable = load_all("", &[("MILLSTREAM_LOG_RETENTION_HOUR", "-1")], &CommandLine::default());
    assert!(variable.unwrap_err().to_string().contains("looks like `log.retention.hours`"));
    let load = |settings: &str| {
        let overrides = settings.split(' ').map(str::to_owned).collect();
        load_all("", &[], &CommandLine { overrides, ..CommandLine::default() })
    };
    assert!(load("min.insync.replica=2").unwrap_err().to_string().contains("like `min.insync.replicas`"));
    for typo in ["retention.ms=-1", "cleanup.policy=compact", "log.retention.days=365", "logs.dirs=/data"] {
        assert!(load(typo).is_err(), "{typo}");
    }
    let image = CommandLine { defaults: vec!["log.dirs=/own".to_owned()], ..CommandLine::default() };
    assert!(load_all("", &[("MILLSTREAM_LOGS_DIRS", "/data")], &image).is_err());
    load_all("", &[("MILLSTREAM_NODE_IP", "10.0.0.1"), ("MILLSTREAM_TMP_DIR", "/tmp")], &image).unwrap();
    load("logs.dir=/logs log.dirs=/data").unwrap();
    assert!(load("min.insync.replica=2 min.insync.replicas=2").is_ok() && load("num.partitons=2").is_ok());
}

/// Compares the table with the types, defaults and update modes recorded from Kafka.
const MEMBER: &str = "process.roles = 'broker'\nnode.id = 2\ncontroller.quorum.bootstrap.servers = 'c:9093'";

#[test]
fn broker_only_node_needs_a_node_id_and_controllers() {
    let config = load(MEMBER);
    let membership = config.membership.unwrap();
    assert_eq!(membership.controllers[0].to_string(), "c:9093");
    assert_eq!(membership.inter_broker_listener, "PLAINTEXT");
    assert_eq!(config.offsets_topic.replication_factor, 3, "Kafka's default applies in a cluster");
    for (file, message) in [
        ("process.roles = 'broker'\nnode.id = 2", "needs the addresses of its controllers"),
        (
            "process.roles = 'broker'\ncontroller.quorum.bootstrap.servers = 'c:1'",
            "needs an explicit `node.id`",
        ),
        (&MEMBER.replace("c:9093", "c"), "`c` is not the address of a controller: host:port"),
        (
            &format!("{MEMBER}\ninter.broker.listener.name = 'B'"),
            "the inter-broker listener B is not defined",
        ),
    ] {
        let rejected = rejected(file);
        assert!(rejected.contains(message) && rejected.lines().count() == 1, "{rejected}");
    }
}

#[test]
fn groups_use_kafkas_defaults() {
    assert_eq!(load("").groups, GroupSettings::default());
    assert_eq!(load("").group_defaults, GroupDefaults::default());
    assert_eq!(load("").share_state.settings, Default::default());
}

#[test]
fn inconsistent_share_and_streams_settings_only_warn() {
    for (line, warning) in [
        ("group.share.record.lock.duration.ms = 2000", "group.share.min.record.lock.duration.ms"),
        ("group.streams.num.standby.replicas = 3", "group.streams.max.standby.replicas"),
        ("group.share.session.timeout.ms = 100", "a shorter interval is used"),
    ] {
        assert!(load(line).warnings.iter().any(|it| it.contains(warning)), "{line}");
    }
}

#[test]
fn the_share_state_topic_fits_the_cluster() {
    let three = "share.coordinator.state.topic.replication.factor = 3";
    assert_eq!(load(three).share_state.topic.replication_factor, 3, "also on a single node");
    let small = format!("{MEMBER}\noffsets.topic.replication.factor = 1");
    for (file, brokers, factor, min_isr) in [
        ("", 2, 2, "1"),
        ("", 5, 3, "2"),
        (MEMBER, 1, 3, "2"),
        (&small, 1, 1, "1"),
        (&small, 3, 3, "2"),
        (&format!("{small}\n{three}"), 1, 3, "2"),
        ("share.coordinator.state.topic.min.isr = 3", 3, 3, "3"),
    ] {
        let topic = load(file).share_state_topic_in_cluster(brokers);
        let config = topic.configs.iter().find(|it| it.name == "min.insync.replicas").unwrap();
        assert_eq!((topic.replication_factor, config.value.as_deref()), (factor, Some(min_isr)), "{file}");
    }
}

#[test]
fn consumer_group_timeouts_must_be_within_bounds() {
    for (file, message) in [
        (
            "group.consumer.session.timeout.ms = 44999",
            "must be between `group.consumer.min.session.timeout.ms` (45000) and",
        ),
        ("group.consumer.max.heartbeat.interval.ms = 4000", "is 4000, less than"),
        (
            "group.consumer.min.session.timeout.ms = 1\ngroup.consumer.session.timeout.ms = 5000",
            "`group.consumer.heartbeat.interval.ms` is 5000, but must be less than",
        ),
        ("group.consumer.assignors = ['range', 'mine']", "there is no assignor `mine`"),
    ] {
        let rejected = rejected(file);
        assert!(rejected.contains(message) && rejected.lines().count() == 1, "{rejected}");
    }
}

#[test]
fn listeners_and_addresses_may_have_limits_of_their_own() {
    let config = load(
        "listeners = 'IN://:1,OUT://:2'\nlistener.security.protocol.map = 'IN:PLAINTEXT,OUT:PLAINTEXT'\n\
         inter.broker.listener.name = 'IN'\n'max.connections' = 50\n'max.connections.per.ip' = 5\n\
         max.connections.per.ip.overrides = '10.0.0.1:7, ::1:9'\nlistener.name.out.max.connections = 20\n\
         listener.name.out.max.connection.creation.rate = 3\n",
    );
    let limits = config.connection_limits;
    let of = |name: &str| (limits.by_listener[name].connections, limits.by_listener[name].creation_rate);
    assert_eq!((of("IN"), of("OUT")), ((50, i32::MAX), (20, 3)));
    let addresses = ["10.0.0.1", "::ffff:10.0.0.1", "::1", "10.0.0.2"];
    assert_eq!(addresses.map(|it| limits.of_address(it.parse().unwrap())), [7, 7, 9, 5]);
    assert!(rejected("max.connections.per.ip.overrides = 'host:7'").contains("address:limit"));
}

#[test]
fn negative_number_is_accepted_or_rejected_for_every_setting() {
    for row in broker_settings::all() {
        // A value that does not fit the setting's Rust type would panic here.
        let _ = load_all("", &[], &set(&[&format!("{}=-1", row.setting.name)]));
    }
    assert!(rejected("replica.socket.timeout.ms = -1").contains("replica.socket.timeout.ms"));
}
