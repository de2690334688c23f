//! The share coordinator's settings and the definition of its topic.

use std::time::Duration;

use cluster::share_state::{SHARE_STATE_TOPIC, ShareStateSettings};
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::keys::*;
use super::replication_factor;
use super::values::Values;

#[derive(Clone, Debug)]
pub struct ShareStateConfig {
    pub settings: ShareStateSettings,
    /// The definition from which `__share_group_state` is created.
    pub topic: CreatableTopic,
    pub write_timeout: Duration,
    pub prune_interval: Duration,
}

impl ShareStateConfig {
    pub(crate) fn of(values: &Values) -> Self {
        let updates_per_snapshot = values.get(SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT);
        Self {
            settings: ShareStateSettings { updates_per_snapshot },
            topic: topic(
                values,
                replication_factor(values, SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR),
                values.get(SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR),
            ),
            write_timeout: values.get(SHARE_COORDINATOR_WRITE_TIMEOUT_MS),
            prune_interval: values.get(SHARE_COORDINATOR_STATE_TOPIC_PRUNE_INTERVAL_MS),
        }
    }
}

pub(crate) fn topic(values: &Values, replication_factor: i16, min_isr: usize) -> CreatableTopic {
    let config =
        |name: &str, value: String| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    let configs = vec![
        config("cleanup.policy", "delete".to_owned()),
        config("compression.type", "producer".to_owned()),
        config("min.insync.replicas", min_isr.to_string()),
        config("retention.ms", "-1".to_owned()),
        config("segment.bytes", values.get(SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES).to_string()),
    ];
    CreatableTopic {
        name: SHARE_STATE_TOPIC.to_owned(),
        num_partitions: values.get(SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS),
        replication_factor,
        configs,
        ..CreatableTopic::default()
    }
}
