use std::collections::BTreeSet;

use security::tls::settings::SslSettings;

use super::broker_settings::{BrokerSetting, SINGLE_NODE, UpdateMode};
use super::own_settings::OWN_SETTINGS;
use super::*;
use cluster::group_settings::{self, GROUP_SETTINGS};
use cluster::live_settings;
use cluster::metadata::MetadataRecord;
use cluster::setting::{Default as SettingDefault, Kind as SettingKind, Setting, SupportLevel};
use cluster::topic_settings::TOPIC_SETTINGS;

fn load_all(
    file: &str,
    environment: &[(&str, &str)],
    command_line: &CommandLine,
) -> Result<Config, ConfigError> {
    Config::load(&Sources {
        file: Some(("broker.toml", file.as_bytes())),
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
fn empty_file_yields_kafkas_defaults_for_a_single_node() {
    let config = load("");
    assert_eq!(config.node_id, 1);
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kafka-logs")]);
    assert_eq!(config.listeners[0].to_string(), "PLAINTEXT://:9092");
    assert_eq!(config.listeners[0].advertised_host, "here");
    assert_eq!(config.cores.len(), 2);
    assert_eq!(config.socket_request_max_bytes, 104_857_600);
    assert_eq!(config.queued_max_request_bytes, 512 << 20);
    assert_eq!(config.durability, Durability::Synced);
    assert_eq!(config.statics.get("offsets.topic.replication.factor"), Some("1"));
    assert_eq!(config.statics.get("broker.id"), Some("1"));
    assert_eq!(config.warnings, [""; 0]);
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
    assert_eq!((first.plan.cpu, first.tail_cache_bytes, first.plan.shares.read), (Some(4), 2 << 20, 10));
    assert_eq!((second.plan.cpu, second.tail_cache_bytes, second.plan.shares.append), (None, 3 << 20, 5));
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
    assert_eq!((config.cores[0].plan.spin.as_micros(), config.tail_cache_bytes(0)), (50, 512 << 20));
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

/// Compares the table with the types, defaults and update modes recorded from Kafka.
#[test]
fn table_matches_kafka() {
    let facts = include_str!("broker_settings/kafka_facts.tsv");
    let mut names = BTreeSet::new();
    for fact in facts.lines().skip(1) {
        let [name, kind, default, importance, internal, update] = fact.split('\t').collect::<Vec<_>>()[..]
        else {
            panic!("{fact}")
        };
        let row = broker_settings::find(name).unwrap_or_else(|| panic!("{name} is missing"));
        names.insert(name);
        let shown = match row.setting.default {
            SettingDefault::Text("") => "\"\"",
            SettingDefault::Text(text) => text,
            SettingDefault::Null => "null",
            SettingDefault::Required => "(required)",
        };
        assert_eq!((row.setting.kind.name(), shown), (kind, default), "{name}");
        assert_eq!(format!("{:?}", row.setting.importance).to_lowercase(), importance, "{name}");
        assert_eq!((row.is_internal.to_string().as_str(), row.update.name()), (internal, update), "{name}");
    }
    assert_eq!(names.len(), broker_settings::all().count());
}

#[test]
fn tables_are_consistent() {
    let mut spellings = BTreeSet::new();
    let own = own_settings::all().map(|own| &own.setting);
    for setting in broker_settings::all().map(|row| &row.setting).chain(own) {
        let Setting { name, doc, .. } = setting;
        assert!(
            spellings.insert(variables::to_variable_form(name)),
            "{name} has the same environment variable as another setting"
        );
        assert!(
            doc.ends_with('.') && doc.starts_with(|c: char| c.is_uppercase() || c.is_lowercase()),
            "{name}"
        );
        if let SettingDefault::Text(text) = setting.default {
            assert_eq!(setting.parse(text).unwrap().to_string(), text, "{name}");
        }
    }
    for topic in TOPIC_SETTINGS {
        for synonym in topic.synonyms {
            let row =
                broker_settings::find(synonym.name).unwrap_or_else(|| panic!("{} is missing", synonym.name));
            assert_eq!(row.setting.default_text(), synonym.default, "{}", synonym.name);
            assert_eq!(row.topic_setting(), Some(topic.setting.name));
            assert_eq!(row.setting.standing, topic.setting.standing, "{}", synonym.name);
        }
    }
    assert!(
        broker_settings::all()
            .all(|row| row.update != UpdateMode::PerBroker || row.topic_setting().is_none())
    );
}

#[test]
fn kafkas_dynamic_settings_are_dynamic_unless_restrictive() {
    let mut rejected = Vec::new();
    for BrokerSetting { setting: row, update, .. } in broker_settings::all() {
        let name = row.name;
        let Some(live) = live_settings::find(name) else {
            if *update != UpdateMode::ReadOnly
                && live_settings::find(&format!("listener.name.a.{name}")).is_none()
            {
                rejected.push(name);
            }
            continue;
        };
        let expected =
            live_settings::per_broker_only(name).map_or(UpdateMode::ClusterWide, |_| UpdateMode::PerBroker);
        assert_eq!((*update, row.kind), (expected, live.kind), "{name}");
        assert_eq!(
            live_settings::without_effect(name).is_none(),
            row.standing == SupportLevel::Honoured,
            "{name}"
        );
        if broker_settings::find(name).unwrap().topic_setting().is_none() {
            assert_eq!((live.default, live.valid), (row.default, row.valid), "{name}");
        }
    }
    rejected.sort_unstable();
    assert_eq!(
        rejected.join(" "),
        "config.providers listener.security.protocol.map listeners principal.builder.class \
         sasl.enabled.mechanisms sasl.jaas.config sasl.kerberos.principal.to.local.rules \
         sasl.kerberos.service.name sasl.mechanism.inter.broker.protocol ssl.cipher.suites ssl.client.auth \
         ssl.enabled.protocols ssl.endpoint.identification.algorithm ssl.engine.factory.class \
         ssl.trustmanager.algorithm"
    );
}

#[test]
fn cleaner_prefers_per_broker_over_cluster_wide_overrides() {
    let config =
        load("node.id = 7\nlog.cleaner.backoff.ms = '20 s'\nlog.cleaner.dedupe.buffer.size = '8 MiB'");
    let mut image = Image::new("c");
    assert_eq!(config.current_dynamic(&image).log_cleaner, config.dynamic.log_cleaner);
    let mut offset = 0;
    let mut set = |name: &str, key: &str, value: Option<&str>| {
        let record = protocol::messages::ConfigRecord {
            resource_type: ResourceKind::Broker.code(),
            resource_name: name.to_owned(),
            name: key.to_owned(),
            value: value.map(str::to_owned),
        };
        image.apply(&MetadataRecord::Config(record), offset).unwrap();
        offset += 1;
        config.current_dynamic(&image).log_cleaner
    };
    let rate = "log.cleaner.io.max.bytes.per.second";
    set("", "log.cleaner.backoff.ms", Some(" 30 "));
    set("", rate, Some("2e6"));
    set("8", rate, Some("1"));
    let now = set("7", rate, Some("1000"));
    let expected =
        LogCleaner { backoff_ms: 30, io_max_bytes_per_second: 1000.0, ..config.dynamic.log_cleaner };
    assert_eq!(now, expected);
    // This setting is read only at startup.
    assert_eq!(set("7", "log.cleaner.enable", Some("false")), expected);
    let now = set("7", rate, None);
    assert_eq!(now, LogCleaner { io_max_bytes_per_second: 2e6, ..expected });
    set("", rate, None);
    assert_eq!(set("", "log.cleaner.backoff.ms", None), config.dynamic.log_cleaner);
}

#[test]
fn group_defaults_and_bounds_refer_to_existing_settings() {
    let synonyms = GROUP_SETTINGS
        .iter()
        .flat_map(|group| group.synonyms.iter().filter(|synonym| synonym.name != group.setting.name));
    let defaults = synonyms.map(|synonym| (synonym.name, synonym.default.unwrap().to_owned()));
    let bounds = group_settings::bounds().map(|(name, default)| (name, default.to_string()));
    for (name, default) in defaults.chain(bounds) {
        let row = broker_settings::find(name).unwrap_or_else(|| panic!("{name} is missing"));
        assert_eq!(row.setting.default_text(), Some(default.as_str()), "{name}");
    }
}

/// Formats the resulting configuration, without the raw values that it was built from.
fn shown(text: &str) -> String {
    let config = load(text);
    let bare = Config { statics: Overrides::default(), values: Values::default(), ..config };
    format!("{bare:?}")
}

/// Formats the TLS settings of a listener that has a non-default value for `setting`.
fn tls(setting: &str) -> String {
    let value = match setting {
        "ssl.client.auth" => "required",
        "ssl.endpoint.identification.algorithm" => "",
        "ssl.principal.mapping.rules" => "RULE:^CN=(.*)$/$1/L",
        _ => "other",
    };
    let given =
        if setting.is_empty() { String::new() } else { format!("listener.name.a.{setting} = '{value}'") };
    let own = load(&given).values.narrowed_to("A");
    let settings = SslSettings::from_settings(|name| own.value(name).map(|value| value.to_string()));
    format!("{:?}", settings.unwrap())
}

/// Returns a value that is not the default.
fn another(name: &str, kind: SettingKind) -> &'static str {
    match (name, kind) {
        ("authorizer.class.name", _) => "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
        ("audit_log", _) => "'all'",
        ("reactor", _) => "'portable'",
        ("pinning", _) => "'on'",
        ("durability", _) => "'written'",
        ("cores", _) => "9",
        ("group.coordinator.rebalance.protocols", _) => "'classic'",
        ("group.consumer.migration.policy", _) => "'disabled'",
        ("group.consumer.assignors", _) => "'range'",
        ("group.consumer.assignment.interval.ms", _) => "15000",
        ("group.consumer.min.assignment.interval.ms", _) => "1",
        ("group.consumer.heartbeat.interval.ms", _) => "6000",
        ("group.consumer.min.heartbeat.interval.ms", _) => "4000",
        ("group.consumer.session.timeout.ms", _) => "50000",
        ("group.consumer.min.session.timeout.ms", _) => "44000",
        ("group.share.max.size" | "share.coordinator.state.topic.min.isr", _) => "7",
        ("share.coordinator.snapshot.update.records.per.snapshot", _) => "7",
        ("group.share.min.delivery.count.limit", _) => "3",
        ("group.share.min.partition.max.record.locks", _) => "200",
        ("group.share.min.record.lock.duration.ms", _) => "2000",
        _ if name.ends_with("delivery.count.limit") => "7",
        _ if name.ends_with("record.locks") => "3000",
        _ if name.ends_with("lock.duration.ms") => "40000",
        ("auto_balance" | "http_tls" | "http_login", _) => "true",
        ("remote.log.storage.system.enable" | "follower.fetch.last.tiered.offset.enable", _) => "true",
        ("console" | "console_writes", _) => "true",
        ("max.connections.per.ip.overrides", _) => "'127.0.0.1:1'",
        ("http_listen" | "schema_registry_listen" | "rest_listen", _) => "'127.0.0.1:1'",
        ("replica.selector.class", _) => "'org.apache.kafka.common.replica.RackAwareReplicaSelector'",
        (_, SettingKind::Boolean) => "false",
        (_, SettingKind::Int | SettingKind::Long | SettingKind::Short) => "12345678",
        (_, SettingKind::Double) => "0.25",
        (_, SettingKind::String | SettingKind::List) => "'other'",
        (_, kind) => panic!("{name}: {kind:?}"),
    }
}

/// The settings that apply only to a member of a cluster.
const OF_MEMBERS: &[&str] = &[
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "controller.listener.names",
    "controlled.shutdown.enable",
    "broker.heartbeat.interval.ms",
    "broker.session.timeout.ms",
    "initial.broker.registration.timeout.ms",
    "inter.broker.listener.name",
    "security.inter.broker.protocol",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
];

/// A setting marked as honored must reach the code: changing its value must change the configuration.
#[test]
fn honoured_settings_change_what_the_broker_starts_with() {
    let before = shown("");
    let mut of_members = Vec::new();
    let own = OWN_SETTINGS.iter().filter(|own| !own.only_per_core).map(|own| &own.setting);
    let kafka_settings =
        broker_settings::all().filter(|row| row.topic_setting().is_none()).map(|row| &row.setting);
    for setting in own.chain(kafka_settings).filter(|setting| setting.standing == SupportLevel::Honoured) {
        let name = setting.name;
        let other = match (name, setting.kind) {
            ("process.roles", _) => {
                assert_ne!(shown(MEMBER), before);
                continue;
            }
            (name, _) if OF_MEMBERS.contains(&name) => {
                of_members.push(name);
                continue;
            }
            ("listeners", _) => "'PLAINTEXT://:1'",
            ("advertised.listeners", _) => "'PLAINTEXT://h:1'",
            ("segment_write_bytes", _) => "0",
            ("controller.quorum.auto.join.enable", _) => "true",
            ("open_controller_listener", _) => {
                let both = "listeners = 'PLAINTEXT://:1,CONTROLLER://:2'";
                assert_ne!(shown(&format!("{both}\n{name} = 'off'")), shown(both));
                continue;
            }
            ("listener.security.protocol.map", _) => {
                let with_map = "listeners = 'A://:1'\nlistener.security.protocol.map = 'A:PLAINTEXT'";
                assert_ne!(shown(with_map), before);
                continue;
            }
            ("balance_cores" | "schema_registry", _) => "true",
            ("balance_cores_load_percent", _) => {
                assert_ne!(
                    shown(&format!("balance_cores = true\n{name} = 7")),
                    shown("balance_cores = true")
                );
                continue;
            }
            ("core_nodes", _) => {
                let with_listener = "listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,A:PLAINTEXT'\n\
                                     [[core]]\nlistener = 'A://:1'";
                assert_ne!(shown(&format!("core_nodes = true\n{with_listener}")), shown(with_listener));
                continue;
            }
            ("super.users" | "allow.everyone.if.no.acl.found", kind) => {
                let other = if kind == SettingKind::Boolean { "true" } else { "'User:a'" };
                let class =
                    "authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
                assert_ne!(shown(&format!("{class}\n{name} = {other}")), shown(class));
                continue;
            }
            (name, _) if name.starts_with("ssl.") => {
                assert_ne!(tls(name), tls(""), "{name}");
                continue;
            }
            // This applies only to a SASL listener.
            ("connections.max.reauth.ms", _) => {
                let sasl_listener =
                    "listeners = 'SASL_PLAINTEXT://:1'\nsasl.enabled.mechanisms = 'SCRAM-SHA-256'";
                assert_ne!(shown(&format!("{sasl_listener}\n{name} = 7")), shown(sasl_listener));
                continue;
            }
            // These have their own tests.
            ("config.providers" | "cordoned.log.dirs" | "default.replication.factor", _) => continue,
            (name, _) if name.starts_with("sasl.") || name.starts_with("delegation.token.") => continue,
            (name, _) if name.starts_with("errors.deadletterqueue.") || needs_tiering(name) => continue,
            (name, _) if name.starts_with("gateway_") || name == "console_allow_anonymous" => continue,
            (_, kind) => another(name, kind),
        };
        assert_ne!(shown(&format!("{name} = {other}")), before, "{name}");
    }
    assert_eq!(of_members.len(), 12, "{of_members:?}: see the next test");
}

fn needs_tiering(name: &str) -> bool {
    name.starts_with("tier_") || (name.starts_with("remote.log.") && name.contains(".manager."))
}

#[test]
fn tiering_settings_change_the_configuration() {
    let enabled = "remote.log.storage.system.enable = true";
    let all =
        OWN_SETTINGS.iter().map(|own| &own.setting).chain(broker_settings::all().map(|row| &row.setting));
    let numbers = all.filter(|it| it.standing == SupportLevel::Honoured && it.kind != SettingKind::String);
    for Setting { name, .. } in numbers.filter(|it| needs_tiering(it.name)) {
        assert_ne!(shown(&format!("{enabled}\n{name} = 7")), shown(enabled), "{name}");
    }
}

#[test]
fn cluster_settings_change_the_configuration() {
    let text = MEMBER.replace("'c:9093'", "'other:9093'");
    assert_ne!(shown(&text), shown(MEMBER));
    let voters = "process.roles = 'broker'\nnode.id = 2\ncontroller.quorum.voters = '1@other:9093'";
    assert_eq!(load(voters).membership, load(&text).membership, "both settings specify the controllers");
    for line in [
        "controlled.shutdown.enable = false",
        "controller.listener.names = 'QUORUM'",
        "broker.heartbeat.interval.ms = 77",
        "broker.session.timeout.ms = 7777",
        "initial.broker.registration.timeout.ms = 77",
        "offsets.topic.replication.factor = 2",
        "transaction.state.log.replication.factor = 2",
        "share.coordinator.state.topic.replication.factor = 2",
        "listeners = 'A://:1'\nlistener.security.protocol.map = 'A:PLAINTEXT'\ninter.broker.listener.name = 'A'",
    ] {
        assert_ne!(shown(&format!("{MEMBER}\n{line}")), shown(MEMBER), "{line}");
    }
}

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
    assert_eq!(load(three).share_state.topic.replication_factor, 1, "on a single node");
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
