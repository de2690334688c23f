//! The group coordinator's settings and the definition of the offsets topic.

use cluster::group_settings::{self, GROUP_SETTINGS, GroupDefaults};
use cluster::groups::{Bounds, GroupSettings, MigrationPolicy};
use cluster::metadata::Image;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::replication_factor;
use super::values::{Problem, Values};

/// The topic that stores groups and their committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub fn settings(values: &Values) -> GroupSettings {
    let names = |name| values.list(name).unwrap_or_default();
    let between = |low, high| (values.int(low), values.int(high));
    GroupSettings {
        node_id: values.int("node.id"),
        serves_consumer_protocol: serves_protocol(values, "consumer"),
        initial_rebalance_delay_ms: values.int("group.initial.rebalance.delay.ms"),
        min_session_timeout_ms: values.int("group.min.session.timeout.ms"),
        max_session_timeout_ms: values.int("group.max.session.timeout.ms"),
        max_size: values.int("group.max.size"),
        consumer_assignors: names("group.consumer.assignors"),
        consumer_assignment_interval_ms: values.int("group.consumer.assignment.interval.ms"),
        consumer_heartbeat_interval_ms: values.int("group.consumer.heartbeat.interval.ms"),
        consumer_session_timeout_ms: values.int("group.consumer.session.timeout.ms"),
        consumer_max_size: values.int("group.consumer.max.size"),
        consumer_migration_policy: migration_policy(values.text("group.consumer.migration.policy")),
        consumer_regex_refresh_interval_ms: values.int("group.consumer.regex.refresh.interval.ms"),
        offsets_retention_ms: i64::from(values.int("offsets.retention.minutes")) * 60_000,
        offsets_retention_check_interval_ms: values.long("offsets.retention.check.interval.ms"),
        offset_metadata_max: values.int("offset.metadata.max.bytes"),
        consumer_bounds: Bounds {
            assignment_interval_ms: between(
                "group.consumer.min.assignment.interval.ms",
                "group.consumer.max.assignment.interval.ms",
            ),
            heartbeat_interval_ms: between(
                "group.consumer.min.heartbeat.interval.ms",
                "group.consumer.max.heartbeat.interval.ms",
            ),
            session_timeout_ms: between(
                "group.consumer.min.session.timeout.ms",
                "group.consumer.max.session.timeout.ms",
            ),
        },
        authorizer: None,
    }
}

/// Returns the settings of share groups and streams groups.
pub fn defaults(values: &Values) -> GroupDefaults {
    let mut defaults = GroupDefaults::new(values.int("node.id"), &values.statics());
    defaults.share_max_size = values.int("group.share.max.size");
    defaults.share_max_sessions = values.size("group.share.max.share.sessions");
    defaults.share_initialize_retry_interval_ms = values.int("group.share.initialize.retry.interval.ms");
    defaults.streams_max_size = values.int("group.streams.max.size");
    defaults.serves_streams_protocol = serves_protocol(values, "streams");
    defaults
}

fn serves_protocol(values: &Values, protocol: &str) -> bool {
    values.list("group.coordinator.rebalance.protocols").unwrap_or_default().iter().any(|it| it == protocol)
}

/// Checks that the consumer group settings are consistent with each other, as Kafka does at startup.
pub fn check(values: &Values) -> Vec<Problem> {
    let mut problems = Vec::new();
    for what in ["assignment.interval.ms", "heartbeat.interval.ms", "session.timeout.ms"] {
        let [name, min, max] = ["", "min.", "max."].map(|bound| format!("group.consumer.{bound}{what}"));
        let (low, high, chosen) = (values.int(&min), values.int(&max), values.int(&name));
        if low > high {
            problems.push(values.problem(&max, format!("`{max}` is {high}, less than `{min}` ({low})")));
        } else if !(low..=high).contains(&chosen) {
            let message =
                format!("`{name}` is {chosen}, but must be between `{min}` ({low}) and `{max}` ({high})");
            problems.push(values.problem(&name, message));
        }
    }
    let (heartbeat, session) = ("group.consumer.heartbeat.interval.ms", "group.consumer.session.timeout.ms");
    let (interval_ms, timeout_ms) = (values.int(heartbeat), values.int(session));
    if interval_ms >= timeout_ms {
        let message =
            format!("`{heartbeat}` is {interval_ms}, but must be less than `{session}` ({timeout_ms})");
        problems.push(values.problem(heartbeat, message));
    }
    let assignors = "group.consumer.assignors";
    for name in values.list(assignors).unwrap_or_default() {
        if !ASSIGNORS.contains(&name.as_str()) {
            problems.push(
                values.problem(assignors, format!("there is no assignor `{name}`; use uniform or range")),
            );
        }
    }
    problems
}

/// Reports inconsistent settings of share groups and streams groups. Kafka would not start, but earlier
/// versions of Millstream ignored these settings, and their configurations must keep working.
pub fn warnings(values: &Values) -> Vec<String> {
    let (image, statics) = (Image::new(""), values.statics());
    let layers = image.group_layers("", 0, &statics);
    let mut warnings = Vec::new();
    for prefix in ["group.share.", "group.streams."] {
        let defaults =
            GROUP_SETTINGS.iter().flat_map(|it| it.synonyms).filter(|it| it.name.starts_with(prefix));
        let invalid = defaults.filter_map(|it| group_settings::check_default(it.name, &layers).err());
        warnings.extend(invalid.map(|why| format!("{why}; that bound is used instead")));
        let (heartbeat, session) =
            (format!("{prefix}heartbeat.interval.ms"), format!("{prefix}session.timeout.ms"));
        if values.int(&heartbeat) >= values.int(&session) {
            warnings.push(format!("{heartbeat} must be less than {session}; a shorter interval is used"));
        }
    }
    warnings
}

/// The built-in assignors.
const ASSIGNORS: [&str; 2] = ["uniform", "range"];

/// Returns the offsets topic as Kafka creates it on the first FindCoordinator request.
pub fn offsets_topic(values: &Values) -> CreatableTopic {
    let config =
        |name: &str, value: String| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    CreatableTopic {
        name: OFFSETS_TOPIC.to_owned(),
        num_partitions: values.int("offsets.topic.num.partitions"),
        replication_factor: replication_factor(values, "offsets.topic.replication.factor"),
        configs: vec![
            config("cleanup.policy", "compact".to_owned()),
            config("compression.type", "producer".to_owned()),
            config("segment.bytes", values.int("offsets.topic.segment.bytes").to_string()),
        ],
        ..CreatableTopic::default()
    }
}

fn migration_policy(text: Option<String>) -> MigrationPolicy {
    match text.map(|text| text.to_ascii_uppercase()).as_deref() {
        Some("DISABLED") => MigrationPolicy::Disabled,
        Some("UPGRADE") => MigrationPolicy::Upgrade,
        Some("DOWNGRADE") => MigrationPolicy::Downgrade,
        _ => MigrationPolicy::Bidirectional,
    }
}
