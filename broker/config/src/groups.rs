//! The group coordinator's settings and the definition of the offsets topic.

use cluster::group_settings::{self, GROUP_SETTINGS, GroupDefaults};
use cluster::groups::{Bounds, GroupSettings};
use cluster::metadata::Image;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::keys::*;
use super::replication_factor;
use super::values::{Problem, Values};

/// The topic that stores groups and their committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub(crate) fn settings(values: &Values) -> GroupSettings {
    let between = |low, high| (values.get(low), values.get(high));
    GroupSettings {
        node_id: values.get(NODE_ID),
        serves_consumer_protocol: serves_protocol(values, "consumer"),
        initial_rebalance_delay_ms: values.get(GROUP_INITIAL_REBALANCE_DELAY_MS),
        min_session_timeout_ms: values.get(GROUP_MIN_SESSION_TIMEOUT_MS),
        max_session_timeout_ms: values.get(GROUP_MAX_SESSION_TIMEOUT_MS),
        max_size: values.get(GROUP_MAX_SIZE),
        consumer_assignors: values.get(GROUP_CONSUMER_ASSIGNORS),
        consumer_assignment_interval_ms: values.get(GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS),
        consumer_heartbeat_interval_ms: values.get(GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS),
        consumer_session_timeout_ms: values.get(GROUP_CONSUMER_SESSION_TIMEOUT_MS),
        consumer_max_size: values.get(GROUP_CONSUMER_MAX_SIZE),
        consumer_migration_policy: values.get(GROUP_CONSUMER_MIGRATION_POLICY),
        consumer_regex_refresh_interval_ms: values.get(GROUP_CONSUMER_REGEX_REFRESH_INTERVAL_MS),
        offsets_retention_ms: i64::from(values.get(OFFSETS_RETENTION_MINUTES)) * 60_000,
        offsets_retention_check_interval_ms: values.get(OFFSETS_RETENTION_CHECK_INTERVAL_MS),
        offset_metadata_max: values.get(OFFSET_METADATA_MAX_BYTES),
        consumer_bounds: Bounds {
            assignment_interval_ms: between(
                GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
                GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
            ),
            heartbeat_interval_ms: between(
                GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
                GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
            ),
            session_timeout_ms: between(
                GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
                GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
            ),
        },
        authorizer: None,
    }
}

/// Returns the settings of share groups and streams groups.
pub(crate) fn defaults(values: &Values) -> GroupDefaults {
    let mut defaults = GroupDefaults::new(values.get(NODE_ID), &values.statics());
    defaults.share_max_size = values.get(GROUP_SHARE_MAX_SIZE);
    defaults.share_max_sessions = values.get(GROUP_SHARE_MAX_SHARE_SESSIONS);
    defaults.share_initialize_retry_interval_ms = values.get(GROUP_SHARE_INITIALIZE_RETRY_INTERVAL_MS);
    defaults.streams_max_size = values.get(GROUP_STREAMS_MAX_SIZE);
    defaults.serves_streams_protocol = serves_protocol(values, "streams");
    defaults
}

fn serves_protocol(values: &Values, protocol: &str) -> bool {
    values.get(GROUP_COORDINATOR_REBALANCE_PROTOCOLS).iter().any(|it| it == protocol)
}

/// Checks that the consumer group settings are consistent with each other, as Kafka does at startup.
pub(crate) fn check(values: &Values) -> Vec<Problem> {
    let mut problems = Vec::new();
    for [name, min, max] in [
        [
            GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
            GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
            GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
        ],
        [
            GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
            GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
            GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
        ],
        [
            GROUP_CONSUMER_SESSION_TIMEOUT_MS,
            GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
            GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
        ],
    ] {
        let (low, high, chosen) = (values.get(min), values.get(max), values.get(name));
        if low > high {
            problems.push(values.problem(max, format!("`{max}` is {high}, less than `{min}` ({low})")));
        } else if !(low..=high).contains(&chosen) {
            let message =
                format!("`{name}` is {chosen}, but must be between `{min}` ({low}) and `{max}` ({high})");
            problems.push(values.problem(name, message));
        }
    }
    let (heartbeat, session) = (GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS, GROUP_CONSUMER_SESSION_TIMEOUT_MS);
    let (interval_ms, timeout_ms) = (values.get(heartbeat), values.get(session));
    if interval_ms >= timeout_ms {
        let message =
            format!("`{heartbeat}` is {interval_ms}, but must be less than `{session}` ({timeout_ms})");
        problems.push(values.problem(heartbeat, message));
    }
    let assignors = GROUP_CONSUMER_ASSIGNORS;
    for name in values.get(assignors) {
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
pub(crate) fn warnings(values: &Values) -> Vec<String> {
    let (image, statics) = (Image::new(""), values.statics());
    let layers = image.group_layers("", 0, &statics);
    let mut warnings = Vec::new();
    for (prefix, heartbeat, session) in [
        ("group.share.", GROUP_SHARE_HEARTBEAT_INTERVAL_MS, GROUP_SHARE_SESSION_TIMEOUT_MS),
        ("group.streams.", GROUP_STREAMS_HEARTBEAT_INTERVAL_MS, GROUP_STREAMS_SESSION_TIMEOUT_MS),
    ] {
        let defaults =
            GROUP_SETTINGS.iter().flat_map(|it| it.synonyms).filter(|it| it.name.starts_with(prefix));
        let invalid = defaults.filter_map(|it| group_settings::check_default(it.name, &layers).err());
        warnings.extend(invalid.map(|why| format!("{why}; that bound is used instead")));
        if values.get(heartbeat) >= values.get(session) {
            warnings.push(format!("{heartbeat} must be less than {session}; a shorter interval is used"));
        }
    }
    warnings
}

/// The built-in assignors.
const ASSIGNORS: [&str; 2] = ["uniform", "range"];

/// Returns the offsets topic as Kafka creates it on the first FindCoordinator request.
pub(crate) fn offsets_topic(values: &Values) -> CreatableTopic {
    let config =
        |name: &str, value: String| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    CreatableTopic {
        name: OFFSETS_TOPIC.to_owned(),
        num_partitions: values.get(OFFSETS_TOPIC_NUM_PARTITIONS),
        replication_factor: replication_factor(values, OFFSETS_TOPIC_REPLICATION_FACTOR),
        configs: vec![
            config("cleanup.policy", "compact".to_owned()),
            config("compression.type", "producer".to_owned()),
            config("segment.bytes", values.get(OFFSETS_TOPIC_SEGMENT_BYTES).to_string()),
        ],
        ..CreatableTopic::default()
    }
}
