//! The tables agree with Kafka and with each other, and every supported setting has an effect.

use std::collections::BTreeSet;

use cluster::group_settings::{self, GROUP_SETTINGS};
use cluster::metadata::{Image, MetadataRecord, ResourceKind};
use security::tls::settings::SslSettings;
use settings::live_settings;
use settings::setting::{Default as SettingDefault, Kind as SettingKind, Setting, SupportLevel};
use settings::topic_settings::TOPIC_SETTINGS;

use super::*;
use crate::broker_settings::{BrokerSetting, UpdateMode};
use crate::own_settings::OWN_SETTINGS;

#[test]
fn table_matches_kafka() {
    let facts = include_str!("kafka_facts.tsv");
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
        ("oauth_groups_claim", _) => "'groups'",
        ("reactor", _) => "'portable'",
        ("pinning", _) => "'on'",
        ("durability", _) => "'written'",
        ("commit_policy", _) => "'serial'",
        ("cores" | "napi_busy_poll_us", _) => "9",
        ("helper_cpus", _) => "'2-3'",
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
        ("auto_balance" | "auto_balance_load" | "http_tls" | "http_login" | "http_public_names", _) => "true",
        ("remote.log.storage.system.enable" | "follower.fetch.last.tiered.offset.enable", _) => "true",
        ("console" | "console_writes", _) => "true",
        ("schema_registry_threads", _) => "7",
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

/// The settings that apply only to a gateway, with another value.
const OF_GATEWAYS: &[(&str, &str)] = &[
    ("gateway_origins", "'https://app.example'"),
    ("gateway_workers_max", "7"),
    ("gateway_memory_bytes", "12345678"),
    ("rest_converters_max", "7"),
    ("rest_consumers_max", "7"),
    ("rest_reads_max", "7"),
];

fn needs_service(name: &str) -> bool {
    needs_tiering(name) || name.starts_with("console_oidc_") || OF_GATEWAYS.iter().any(|it| it.0 == name)
}

#[test]
fn the_settings_of_gateways_change_them() {
    let port = "rest_listen = '127.0.0.1:1'";
    for (name, other) in OF_GATEWAYS {
        assert_ne!(shown(&format!("{port}\n{name} = {other}")), shown(port), "{name}");
    }
}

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
            ("memory_bytes", _) => "123456789",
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
            ("balance_cores" | "schema_registry" | "controller.quorum.auto.join.enable", _) => "true",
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
            (name, _) if name.starts_with("errors.deadletterqueue.") || needs_service(name) => continue,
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
    let is_text = |it: &Setting| matches!(it.kind, SettingKind::String | SettingKind::Password);
    let numbers = all.filter(|it| it.standing == SupportLevel::Honoured && !is_text(it));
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
