//! Dynamic broker settings, per broker or cluster-wide: defaults of topic configs, some of the broker's own
//! settings, and settings that have no effect in Millstream.

mod inert;

use crate::group_settings;
use crate::layers::Layers;
use crate::setting::Default::{Null, Text};
use crate::setting::Importance::{Low, Medium};
use crate::setting::Kind::{self, Boolean, Double, Int, Long, Password};
use crate::setting::SupportLevel::Honoured;
use crate::setting::Validator::{self, AddressLimits, Any, AtLeast, Elements};
use crate::setting::{InvalidValue, Setting};
use crate::tiering_settings;
use crate::topic_settings::dynamic_default;

const fn live(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    valid: Validator,
    doc: &'static str,
) -> Setting {
    Setting { name, kind, default: Text(default), valid, importance: Medium, standing: Honoured, doc }
}

pub(crate) const DEDUPE_BUFFER_SIZE: &str = "log.cleaner.dedupe.buffer.size";
pub const ASSIGNMENT_INTERVAL_MS: &str = "group.consumer.assignment.interval.ms";
const SHARE_ASSIGNMENT_INTERVAL_MS: &str = "group.share.assignment.interval.ms";
const STREAMS_ASSIGNMENT_INTERVAL_MS: &str = "group.streams.assignment.interval.ms";
pub const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
pub const DEAD_LETTER_AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// The broker's own dynamic settings.
#[rustfmt::skip]
pub(crate) const LIVE_SETTINGS: &[Setting] = &[
    live("log.cleaner.backoff.ms", Long, "15000", AtLeast(0),
        "How long the log cleaner sleeps when there is nothing to compact."),
    live(DEDUPE_BUFFER_SIZE, Long, "134217728", Any,
        "The memory for the key map of a log that is being compacted."),
    live("log.cleaner.io.buffer.load.factor", Double, "0.9", Any,
        "The maximum load factor of the log cleaner's key map."),
    live("log.cleaner.io.max.bytes.per.second", Double, "1.7976931348623157E308", Any,
        "The maximum bytes per second that compaction reads and writes."),
    live(ASSIGNMENT_INTERVAL_MS, Int, "1000", AtLeast(0),
        "The minimum time between two assignments of a consumer group."),
    live(SHARE_ASSIGNMENT_INTERVAL_MS, Int, "1000", AtLeast(0),
        "The minimum time between two assignments of a share group."),
    live(STREAMS_ASSIGNMENT_INTERVAL_MS, Int, "1000", AtLeast(0),
        "The minimum time between two assignments of a streams group."),
    live(DEAD_LETTER_PREFIX, Kind::String, "dlq.", Any,
        "The prefix that the name of a share group's dead-letter topic must have."),
    live(DEAD_LETTER_AUTO_CREATE, Boolean, "false", Any,
        "Whether dead-letter topics are created automatically."),
    live("max.connections", Int, "2147483647", AtLeast(0),
        "The maximum number of connections. Further connections wait."),
    live("max.connections.per.ip", Int, "2147483647", AtLeast(0),
        "The maximum number of connections from one address. Further connections are closed."),
    live("max.connections.per.ip.overrides", Kind::String, "", AddressLimits,
        "Per-address overrides of max.connections.per.ip, as address:limit."),
    live("max.connection.creation.rate", Int, "2147483647", AtLeast(0),
        "The maximum number of new connections per second. Further connections wait."),
    Setting { importance: Low, ..live("producer.id.expiration.ms", Int, "86400000", AtLeast(1),
        "How long an idle producer's sequence numbers are remembered.") },
    Setting { importance: Low, ..live("transaction.partition.verification.enable", Boolean, "true", Any,
        "Whether to verify that an older client's transactional produce belongs to an open transaction.") },
    live("follower.fetch.last.tiered.offset.enable", Boolean, "false", Any,
        "Whether a new follower of a tiered topic starts where the object store ends."),
    live("remote.fetch.max.wait.ms", Int, "500", AtLeast(1),
        "How long a fetch waits for the object store. The download continues afterwards."),
    live("remote.list.offsets.request.timeout.ms", Long, "30000", AtLeast(1),
        "How long a ListOffsets request without a timeout of its own waits for the object store."),
    live("remote.log.manager.copy.max.bytes.per.second", Long, "9223372036854775807", AtLeast(1),
        "The maximum bytes per second that a broker copies to the object store."),
    live("remote.log.manager.fetch.max.bytes.per.second", Long, "9223372036854775807", AtLeast(1),
        "The maximum bytes per second that a broker reads from the object store."),
];

pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// The value of [`CORDONED_LOG_DIRS`] that keeps new replicas off a broker.
pub const ALL_LOG_DIRS: &str = "*";

/// Can be set only per broker. It is documented in the broker's settings table.
pub const CORDONED: Setting = live(CORDONED_LOG_DIRS, Kind::List, "", Elements { may_be_empty: true }, "");

/// These exist only as dynamic settings.
#[rustfmt::skip]
const REPLICATION_RATES: &[Setting] = &[
    live("leader.replication.throttled.rate", Long, "9223372036854775807", AtLeast(0),
        "The maximum bytes per second that a leader sends to throttled replicas."),
    live("follower.replication.throttled.rate", Long, "9223372036854775807", AtLeast(0),
        "The maximum bytes per second that throttled replicas fetch."),
];

/// Kafka's minimum key map size per cleaner thread.
const DEDUPE_BUFFER_SIZE_MIN: i64 = 1 << 20;

const fn tls_setting(name: &'static str, kind: Kind) -> Setting {
    Setting { name, kind, default: Null, valid: Any, importance: Medium, standing: Honoured, doc: "" }
}

/// Per-listener TLS key settings, prefixed with [`LISTENER_PREFIX`] and the listener name. They are
/// documented in the broker's settings table.
const KEY_SETTINGS: &[Setting] = &[
    tls_setting("ssl.keystore.location", Kind::String),
    tls_setting("ssl.keystore.password", Password),
    tls_setting("ssl.keystore.key", Password),
    tls_setting("ssl.keystore.certificate.chain", Password),
    tls_setting("ssl.keystore.type", Kind::String),
    tls_setting("ssl.key.password", Password),
    tls_setting("ssl.truststore.location", Kind::String),
    tls_setting("ssl.truststore.password", Password),
    tls_setting("ssl.truststore.certificates", Password),
    tls_setting("ssl.truststore.type", Kind::String),
];

/// The prefix of per-listener settings.
pub const LISTENER_PREFIX: &str = "listener.name.";

/// Finds a dynamic setting by name.
pub fn find(name: &str) -> Option<Setting> {
    let rate = || REPLICATION_RATES.iter().copied().find(|setting| setting.name == name);
    let acting = own(name).or_else(|| dynamic_default(name)).or_else(rate);
    let per_broker = || key_setting(name).or_else(|| per_broker_only(name));
    acting.or_else(per_broker).or_else(|| listener_limit(name)).or_else(|| without_effect(name))
}

/// Splits a per-listener setting into the listener name and the setting name.
pub fn split_listener(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(LISTENER_PREFIX)?.split_once('.')
}

/// As [`find`], for a listener's connection limits only.
pub fn listener_limit(name: &str) -> Option<Setting> {
    let (_, limit) = split_listener(name)?;
    own(limit).filter(|_| ["max.connections", "max.connection.creation.rate"].contains(&limit))
}

/// As [`find`], for settings that are stored but have no effect.
pub fn without_effect(name: &str) -> Option<Setting> {
    let cluster_wide = match split_listener(name) {
        Some((_, own)) => inert::cluster_wide(own).filter(|_| own == "num.network.threads"),
        None => inert::cluster_wide(name),
    };
    cluster_wide.or_else(|| per_broker_only(name).filter(|_| name != CORDONED_LOG_DIRS))
}

/// As [`find`], for settings that cannot be set cluster-wide.
pub fn per_broker_only(name: &str) -> Option<Setting> {
    if name == CORDONED_LOG_DIRS {
        return Some(CORDONED);
    }
    inert::per_broker(split_listener(name).map_or(name, |(_, own)| own))
}

/// As [`find`], for a listener's keystore and truststore settings only.
pub fn key_setting(name: &str) -> Option<Setting> {
    let (_, own) = split_listener(name)?;
    KEY_SETTINGS.iter().copied().find(|setting| setting.name == own)
}

/// As [`find`], for [`LIVE_SETTINGS`] only.
pub fn own(name: &str) -> Option<Setting> {
    LIVE_SETTINGS.iter().copied().find(|setting| setting.name == name)
}

/// Validates the effective configuration after a change, beyond the validity of each value.
pub fn check(before: &Layers<'_>, after: &Layers<'_>) -> Result<(), InvalidValue> {
    let number = |layers: &Layers<'_>, name| {
        let setting = own(name).expect("the setting is in LIVE_SETTINGS");
        layers
            .of_broker(&setting)
            .and_then(|value| value.as_i64())
            .expect("the setting is an integer with a default")
    };
    let changed = |name| Some(number(after, name)).filter(|now| *now != number(before, name));
    if let Some(bytes) = changed(DEDUPE_BUFFER_SIZE) {
        let threads =
            after.statics.get("log.cleaner.threads").and_then(|text| text.trim().parse::<i64>().ok());
        if bytes / threads.unwrap_or(1).max(1) <= DEDUPE_BUFFER_SIZE_MIN {
            return Err(InvalidValue(format!(
                "{DEDUPE_BUFFER_SIZE} must be at least 1MB per cleaner thread."
            )));
        }
    }
    // Defaults that were stored while they had no effect must not block other changes.
    if tiering_settings::check_defaults(before).is_ok() {
        tiering_settings::check_defaults(after)?;
    }
    [ASSIGNMENT_INTERVAL_MS, SHARE_ASSIGNMENT_INTERVAL_MS, STREAMS_ASSIGNMENT_INTERVAL_MS]
        .into_iter()
        .filter(|name| changed(*name).is_some())
        .try_for_each(|name| group_settings::check_default(name, after))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layers::{Overrides, Source};

    const NONE: [(&str, &str); 0] = [];

    fn set(pairs: &[(&'static str, &'static str)]) -> Overrides {
        pairs.iter().copied().collect()
    }

    /// Validates a change of one broker's dynamic settings.
    fn changed(
        before: &[(&'static str, &'static str)],
        after: &[(&'static str, &'static str)],
        all_brokers: &[(&'static str, &'static str)],
        statics: &[(&'static str, &'static str)],
    ) -> Result<(), String> {
        let [before, after, all_brokers, statics] = [before, after, all_brokers, statics].map(set);
        let layers = |broker| Layers {
            own: None,
            own_source: Source::Topic,
            broker: Some(broker),
            all_brokers: Some(&all_brokers),
            statics: &statics,
        };
        check(&layers(&before), &layers(&after)).map_err(|invalid| invalid.0)
    }

    #[test]
    fn tables_are_consistent() {
        for (at, setting) in LIVE_SETTINGS.iter().enumerate() {
            assert!(LIVE_SETTINGS[..at].iter().all(|other| other.name != setting.name));
            let default = setting.default_text().unwrap();
            assert_eq!(setting.parse(default).unwrap().to_string(), default);
            assert!(dynamic_default(setting.name).is_none(), "{} is a topic's", setting.name);
            assert_eq!(find(setting.name).map(|found| found.name), Some(setting.name));
        }
        assert!(find("log.retention.ms").is_some());
        assert!(find("num.partitions").is_none());
    }

    #[test]
    fn dedupe_buffer_must_exceed_one_mebibyte_per_thread() {
        let rejected =
            Err("log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.".to_owned());
        assert_eq!(changed(&NONE, &[(DEDUPE_BUFFER_SIZE, "1048576")], &NONE, &NONE), rejected);
        assert_eq!(changed(&NONE, &[(DEDUPE_BUFFER_SIZE, "-5")], &NONE, &NONE), rejected);
        assert_eq!(changed(&NONE, &[(DEDUPE_BUFFER_SIZE, "1048577")], &NONE, &NONE), Ok(()));
        let threads = [("log.cleaner.threads", "2")];
        assert_eq!(changed(&NONE, &[(DEDUPE_BUFFER_SIZE, "2097153")], &NONE, &threads), rejected);
        assert_eq!(changed(&NONE, &[(DEDUPE_BUFFER_SIZE, "2097154")], &NONE, &threads), Ok(()));
        // Static settings are not validated again.
        let small = [(DEDUPE_BUFFER_SIZE, "5")];
        assert_eq!(changed(&NONE, &[("log.cleaner.backoff.ms", "5")], &NONE, &small), Ok(()));
    }

    #[test]
    fn assignment_interval_must_be_within_group_bounds() {
        let interval = |text| [(ASSIGNMENT_INTERVAL_MS, text)];
        let max = "group.consumer.assignment.interval.ms must be less than or equal to \
                   group.consumer.max.assignment.interval.ms";
        assert_eq!(changed(&NONE, &interval("15000"), &NONE, &NONE), Ok(()));
        assert_eq!(changed(&NONE, &interval("15001"), &NONE, &NONE), Err(max.to_owned()));
        let min = "group.consumer.assignment.interval.ms must be greater than or equal to \
                   group.consumer.min.assignment.interval.ms";
        let least = [("group.consumer.min.assignment.interval.ms", "10")];
        assert_eq!(changed(&NONE, &interval("9"), &NONE, &least), Err(min.to_owned()));
        // Removing the broker's own value makes the cluster-wide one effective.
        assert_eq!(changed(&interval("20"), &NONE, &interval("9"), &least), Err(min.to_owned()));
        assert_eq!(changed(&interval("9"), &interval("9"), &NONE, &least), Ok(()));
    }
}
