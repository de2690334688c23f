//! Finds the stored configs and the defaults that behave differently than under the Kafka that wrote them.

use std::collections::BTreeMap;

use cluster::metadata::{Image, Overrides, ResourceKind};
use cluster::{client_metrics, group_settings};
use settings::broker_settings;
use settings::setting::{Setting, SupportLevel, Validator, has_reference};
use settings::{live_settings, topic_settings};

/// `file` has the settings of the node's `server.properties`, if it was given.
pub(super) fn notes(image: &Image, node_id: i32, file: Option<&Overrides>) -> Vec<String> {
    let mut notes = stored_configs(image);
    let limit = file.and_then(|file| timestamp_limit(BROKER_PREFIX, file));
    notes.extend(limit.map(|note| format!("the configuration file: {note}")));
    if image.metadata_version() < KAFKA_4_METADATA_VERSION {
        notes.push(format!(
            "metadata.version is that of Kafka 3, but Millstream behaves like Kafka 4, and disconnects clients \
             that use the oldest API versions (KIP-896); Kafka names them in its metric DeprecatedRequestsPerSec{}",
            if file.is_some() { "" } else { ". Add --config to take server.properties into account" }
        ));
        // A dedicated controller applies none of these defaults.
        if image.brokers.contains_key(&node_id) {
            notes.extend(changed_defaults(image, node_id, file));
        }
    }
    notes
}

/// The stored configs of this node that require client certificates, where its `file` does not.
pub(super) fn problems(image: &Image, node_id: i32, file: &Overrides) -> Vec<String> {
    let stored = image.configs.of(ResourceKind::Broker, &node_id.to_string());
    stored.map_or_else(Vec::new, |stored| lost_client_auth(stored, file))
}

fn lost_client_auth(stored: &Overrides, file: &Overrides) -> Vec<String> {
    let is_required = |text: &str| text.trim().eq_ignore_ascii_case("required");
    let lost = stored.iter().filter(|(name, text)| {
        name.ends_with("ssl.client.auth") && is_required(text) && !file.get(name).is_some_and(is_required)
    });
    lost.map(|(name, _)| {
        format!(
            "`{name}=required` is not applied as a dynamic config, so clients may get in without a \
             certificate; {USE_THE_FILE}"
        )
    })
    .collect()
}

/// Resources with the same finding share a note, which names them all, because each needs a change.
fn stored_configs(image: &Image) -> Vec<String> {
    let mut found = BTreeMap::<_, Vec<String>>::new();
    for (kind, resource, configs) in image.configs.iter() {
        for finding in configs.iter().filter_map(|(name, text)| check(kind, name, text, configs)) {
            let resource = if resource.is_empty() { "all" } else { resource };
            found.entry((kind, finding)).or_default().push(resource.to_owned());
        }
    }
    let notes = found.into_iter().map(|((kind, finding), resources)| {
        // As `millstream config set` names them.
        let kind = match kind {
            ResourceKind::Topic => "topic",
            ResourceKind::Broker => "broker",
            ResourceKind::BrokerLogger => "broker-loggers",
            ResourceKind::ClientMetrics => "client-metrics",
            ResourceKind::Group => "group",
        };
        format!("{kind} {}: {finding}", resources.join(", "))
    });
    notes.collect()
}

fn check(kind: ResourceKind, name: &str, text: &str, configs: &Overrides) -> Option<String> {
    let setting = match kind {
        ResourceKind::Topic => topic_settings::find(name).map(|row| row.setting),
        ResourceKind::Broker => live_settings::find(name),
        ResourceKind::Group => group_settings::find(name).map(|row| row.setting),
        ResourceKind::ClientMetrics => client_metrics::find(name),
        ResourceKind::BrokerLogger => return None,
    };
    match setting {
        Some(setting) => check_value(&setting, name, text),
        None => check_unknown(kind, name, configs),
    }
}

fn check_value(setting: &Setting, name: &str, text: &str) -> Option<String> {
    if setting.kind.is_sensitive() {
        return has_reference(text)
            .then(|| format!("the reference in `{name}` is not resolved; {USE_THE_FILE}"));
    }
    if let Some(invalid) =
        setting.parse(text).err().or_else(|| group_settings::unsupported_value_error(name, text))
    {
        let remedy = match setting.valid {
            Validator::AtLeast(min) => format!("the nearest valid setting is `{name}={min}`"),
            _ => "set a valid value".to_owned(),
        };
        return Some(format!("`{name}` falls back to its default ({invalid}); {remedy}"));
    }
    let is_default = setting.parse(text).ok() == setting.default_value();
    (setting.standing != SupportLevel::Honoured && !is_default).then(|| format!("`{name}` has no effect"))
}

/// The value of an unknown config may be a secret, and is not shown.
fn check_unknown(kind: ResourceKind, name: &str, configs: &Overrides) -> Option<String> {
    let is_broker = kind == ResourceKind::Broker;
    let prefix = if is_broker { BROKER_PREFIX } else { "" };
    let is_static = broker_settings::find(name).is_some() || live_settings::split_listener(name).is_some();
    match name.strip_prefix(prefix) {
        Some(TIMESTAMP_DIFFERENCE) => timestamp_limit(prefix, configs),
        Some("message.format.version" | "message.downconversion.enable") => Some(format!(
            "`{name}` was removed in Kafka 4, which never converts messages; remove it from tools that set it"
        )),
        _ if is_broker && is_static => {
            Some(format!("`{name}` is not applied as a dynamic config; {USE_THE_FILE}"))
        }
        _ => Some(format!("`{name}` is unknown, and is ignored")),
    }
}

/// Kafka 3 applied the removed limit in each direction whose own limit was unset or unlimited.
fn timestamp_limit(prefix: &str, configs: &Overrides) -> Option<String> {
    let get = |name: &str| configs.get(&format!("{prefix}{name}")).map(str::trim);
    let limit = get(TIMESTAMP_DIFFERENCE)?;
    let successors = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"].into_iter();
    let missing = successors.filter(|name| get(name).is_none_or(|own| own == UNLIMITED && own != limit));
    let missing: Vec<_> = missing.map(|name| format!("{prefix}{name}={limit}")).collect();
    (!missing.is_empty()).then(|| {
        format!(
            "`{prefix}{TIMESTAMP_DIFFERENCE}` was removed in Kafka 4, and is ignored; to keep its effect, set `{}`",
            missing.join(" ")
        )
    })
}

fn changed_defaults(image: &Image, node_id: i32, file: Option<&Overrides>) -> Vec<String> {
    let dynamic = ["", &node_id.to_string()].map(|name| image.configs.of(ResourceKind::Broker, name));
    let is_set = |name: &str| dynamic.into_iter().chain([file]).flatten().any(|it| it.get(name).is_some());
    let unset = CHANGED_DEFAULTS.iter().filter(|it| !is_set(it.name) && !it.predecessor.is_some_and(is_set));
    let describe = |ChangedDefault { name, old, effect, .. }: &ChangedDefault| {
        format!(
            "a default has changed since Kafka 3: {effect}; to keep the old one, add `{name}={old}` to server.properties"
        )
    };
    unset.map(describe).collect()
}

struct ChangedDefault {
    name: &'static str,
    old: &'static str,
    /// A removed setting that overrode the old default, and gets a note of its own.
    predecessor: Option<&'static str>,
    effect: &'static str,
}

/// From comparing the broker and topic `ConfigDef`s of Kafka 3.7.2, 3.8.1 and 3.9.1 with those of 4.4.0. The
/// other changes concern thread pools, JMX, and group coordinators that Kafka 3 does not run by default.
const CHANGED_DEFAULTS: &[ChangedDefault] = &[
    ChangedDefault {
        name: "log.message.timestamp.after.max.ms",
        old: UNLIMITED,
        predecessor: Some("log.message.timestamp.difference.max.ms"),
        effect: "records dated more than an hour ahead get INVALID_TIMESTAMP",
    },
    ChangedDefault {
        name: "group.coordinator.rebalance.protocols",
        old: "classic",
        predecessor: None,
        effect: "clients may use the consumer group protocol (KIP-848), which Kafka 3 does not serve by default",
    },
    ChangedDefault {
        name: "group.consumer.migration.policy",
        old: "disabled",
        predecessor: None,
        effect: "a running classic group is converted when a member joins with the consumer group protocol",
    },
];

/// 4.0-IV0.
const KAFKA_4_METADATA_VERSION: i16 = 22;
/// Turns the name of a topic's `message.*` config into that of its broker default.
const BROKER_PREFIX: &str = "log.";
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const UNLIMITED: &str = "9223372036854775807";
const USE_THE_FILE: &str = "move it to the configuration file";

#[cfg(test)]
mod tests {
    use ResourceKind::{Broker, Group, Topic};

    use super::*;

    #[test]
    fn each_old_default_is_supported_and_differs_from_ours() {
        for ChangedDefault { name, old, .. } in CHANGED_DEFAULTS {
            let setting = broker_settings::find(name).unwrap().setting;
            assert_eq!(setting.standing, SupportLevel::Honoured, "{name}");
            assert_ne!(setting.parse(old).unwrap(), setting.default_value().unwrap(), "{name}");
        }
    }

    #[test]
    fn a_requirement_for_certificates_must_be_in_the_file() {
        let set = |text| [("listener.name.a.ssl.client.auth", text)].into_iter().collect::<Overrides>();
        assert_eq!(lost_client_auth(&set("required"), &Overrides::default()).len(), 1);
        for (stored, file, count) in
            [("required", "none", 1), ("required", "required", 0), ("none", "none", 0)]
        {
            assert_eq!(lost_client_auth(&set(stored), &set(file)).len(), count, "{stored}, {file}");
        }
    }

    #[test]
    fn findings_disclose_no_secrets() {
        for (kind, name, text, expected) in [
            (Broker, "listener.name.a.plain.sasl.jaas.config", "secret", "is not applied"),
            (Broker, "listener.name.a.ssl.key.password", "${env:secret}", "is not resolved"),
            (Broker, "plugin.token", "secret", "is unknown"),
            (Group, "consumer.session.timeout.ms", "0", "`consumer.session.timeout.ms=1`"),
            (Group, "streams.assignor.name", "custom", "set a valid value"),
        ] {
            let finding = check(kind, name, text, &Overrides::default()).unwrap();
            assert!(finding.contains(expected) && !finding.contains("secret"), "{finding}");
        }
    }

    #[test]
    fn configs_that_keep_their_effect_are_not_named() {
        for (kind, name, text) in [
            (Topic, "preallocate", "false"),
            (Broker, "listener.name.a.ssl.key.password", "secret"),
            (Broker, "leader.replication.throttled.rate", "1000"),
            (Group, "consumer.session.timeout.ms", "50000"),
        ] {
            assert_eq!(check(kind, name, text, &Overrides::default()), None);
        }
    }
}
