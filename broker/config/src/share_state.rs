//! The share coordinator's settings and the definition of its topic.

use std::time::Duration;

use cluster::share_state::{SHARE_STATE_TOPIC, ShareStateSettings};
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::values::Values;
use super::{Config, replication_factor};

#[derive(Clone, Debug)]
pub struct ShareStateConfig {
    pub settings: ShareStateSettings,
    /// The definition from which `__share_group_state` is created.
    pub topic: CreatableTopic,
    pub write_timeout: Duration,
    pub prune_interval: Duration,
}

const REPLICATION_FACTOR: &str = "share.coordinator.state.topic.replication.factor";
const MIN_ISR: &str = "share.coordinator.state.topic.min.isr";

impl ShareStateConfig {
    pub fn of(values: &Values) -> Self {
        let duration = |name| Duration::from_millis(values.size(name) as u64);
        let mut settings = ShareStateSettings::default();
        settings.updates_per_snapshot = values.size("share.coordinator.snapshot.update.records.per.snapshot");
        Self {
            settings,
            topic: topic(values, replication_factor(values, REPLICATION_FACTOR), values.size(MIN_ISR)),
            write_timeout: duration("share.coordinator.write.timeout.ms"),
            prune_interval: duration("share.coordinator.state.topic.prune.interval.ms"),
        }
    }
}

impl Config {
    /// Returns `__share_group_state` as it is created in a cluster of `brokers`.
    pub fn share_state_topic_in_cluster(&self, brokers: usize) -> CreatableTopic {
        let (factor, min_isr) = self.replication_in_cluster(REPLICATION_FACTOR, MIN_ISR, brokers);
        topic(&self.values, factor, min_isr)
    }
}

fn topic(values: &Values, replication_factor: i16, min_isr: usize) -> CreatableTopic {
    let config =
        |name: &str, value: String| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    let configs = vec![
        config("cleanup.policy", "delete".to_owned()),
        config("compression.type", "producer".to_owned()),
        config("min.insync.replicas", min_isr.to_string()),
        config("retention.ms", "-1".to_owned()),
        config("segment.bytes", values.int("share.coordinator.state.topic.segment.bytes").to_string()),
    ];
    CreatableTopic {
        name: SHARE_STATE_TOPIC.to_owned(),
        num_partitions: values.int("share.coordinator.state.topic.num.partitions"),
        replication_factor,
        configs,
        ..CreatableTopic::default()
    }
}
