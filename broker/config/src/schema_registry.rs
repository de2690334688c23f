//! Whether the schema registry is enabled, and the definition of its topic.

use cluster::metadata::{Image, ResourceKind};
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::keys::*;
use super::replication_factor;
use super::values::{Origin, Values};

pub const SCHEMAS_TOPIC: &str = "_schemas";
const TOPIC_CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    // More than the records of any one change.
    ("max.message.bytes", "8388608"),
    ("segment.bytes", "104857600"),
    ("unclean.leader.election.enable", "false"),
];

#[derive(Clone, Debug)]
pub struct SchemaRegistry {
    pub is_enabled: bool,
    /// Whether a setting enabled it, and not only `--dev`.
    pub is_configured: bool,
    pub topic: CreatableTopic,
    pub threads: usize,
}

impl SchemaRegistry {
    pub(crate) fn of(values: &Values) -> Self {
        let is_set =
            |name| values.given(name).is_some_and(|it| it.origin != Origin::Dev && !it.text.is_empty());
        let is_configured = if is_set(SCHEMA_REGISTRY.name) {
            values.get(SCHEMA_REGISTRY)
        } else {
            is_set(SCHEMA_REGISTRY_LISTEN.name)
        };
        let config = |(name, value): (&str, &str)| CreatableTopicConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let topic = CreatableTopic {
            name: SCHEMAS_TOPIC.to_owned(),
            num_partitions: 1,
            replication_factor: replication_factor(values, OFFSETS_TOPIC_REPLICATION_FACTOR),
            configs: TOPIC_CONFIGS.map(config).into(),
            ..CreatableTopic::default()
        };
        Self {
            is_enabled: is_configured || values.get(SCHEMA_REGISTRY),
            is_configured,
            topic,
            threads: values.get(SCHEMA_REGISTRY_THREADS),
        }
    }

    /// Whether `topic` is the registry's, and so must keep its records. With only `--dev`, another registry
    /// may own `_schemas`: then it must have the configs with which this one creates it.
    pub fn protects(&self, image: &Image, topic: &str) -> bool {
        let has_config = |(name, value): &(&str, &str)| {
            image.configs.of(ResourceKind::Topic, topic).and_then(|configs| configs.get(name)) == Some(value)
        };
        self.is_enabled
            && topic == SCHEMAS_TOPIC
            && image.topics.by_name(topic).is_some_and(|it| it.partitions().len() == 1)
            && (self.is_configured || TOPIC_CONFIGS.iter().all(has_config))
    }
}
