//! Resolves a topic's effective configuration from the layers in which it may be set.

use super::configs::Layers;
pub use crate::topic_settings::{CompressionType, TimestampType, TopicConfig};

impl TopicConfig {
    pub fn resolve(layers: &Layers<'_>) -> Self {
        Self::from_values(|topic| layers.of_topic(topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::configs::{Overrides, Source};

    #[test]
    fn nearest_layer_wins_and_units_are_converted() {
        let topic = Overrides::from_iter([("retention.ms", "1000"), ("cleanup.policy", "compact, delete")]);
        let all = Overrides::from_iter([("log.segment.bytes", "2097152"), ("min.insync.replicas", "2")]);
        let statics = Overrides::from_iter([("log.segment.bytes", "4194304"), ("log.roll.hours", "2")]);
        let layers = Layers {
            own: Some(&topic),
            own_source: Source::Topic,
            broker: None,
            all_brokers: Some(&all),
            statics: &statics,
        };
        let config = TopicConfig::resolve(&layers);
        assert_eq!(config.retention_ms, 1000);
        assert!(config.cleanup_compact && config.cleanup_delete);
        assert_eq!(config.segment_bytes, 2_097_152);
        assert_eq!(config.min_insync_replicas, 2);
        assert_eq!(config.segment_ms, 2 * 3_600_000);
        assert_eq!(config.flush_ms, i64::MAX);
        assert_eq!(config.compression_type, CompressionType::Producer);
        assert_eq!(config.message_timestamp_type, TimestampType::CreateTime);
    }

    #[test]
    fn unlimited_hours_mean_no_limit_and_small_internal_segments_win() {
        let topic = Overrides::from_iter([("internal.segment.bytes", "100")]);
        let statics = Overrides::from_iter([("log.retention.hours", "-1")]);
        let layers = Layers {
            own: Some(&topic),
            own_source: Source::Topic,
            broker: None,
            all_brokers: None,
            statics: &statics,
        };
        let config = TopicConfig::resolve(&layers);
        assert_eq!((config.retention_ms, config.segment_bytes), (-1, 100));
    }

    #[test]
    fn described_as_kafka_describes_it() {
        let topic =
            Overrides::from_iter([("retention.ms", " 1000000"), ("min.cleanable.dirty.ratio", "1e-1")]);
        let all = Overrides::from_iter([("log.retention.ms", "2000000"), ("min.insync.replicas", "1")]);
        let statics = Overrides::default();
        let layers = Layers {
            own: Some(&topic),
            own_source: Source::Topic,
            broker: None,
            all_brokers: Some(&all),
            statics: &statics,
        };
        let lines = layers.describe_topic();
        assert_eq!(lines.len(), 37);
        let shown = |name: &str| {
            let line = lines.iter().find(|line| line.name == name).unwrap();
            let synonyms: Vec<String> = line
                .synonyms
                .iter()
                .map(|one| {
                    format!("{}:{}={}", one.source.code(), one.name, one.value.as_deref().unwrap_or("null"))
                })
                .collect();
            (line.value.clone().unwrap(), line.source, synonyms.join(" "))
        };
        let is = |value: &str, source, synonyms: &str| (value.to_owned(), source, synonyms.to_owned());
        let retention = "1:retention.ms=1000000 3:log.retention.ms=2000000 5:log.retention.hours=168";
        assert_eq!(shown("retention.ms"), is("1000000", Source::Topic, retention));
        let insync = "3:min.insync.replicas=1 5:min.insync.replicas=1";
        assert_eq!(shown("min.insync.replicas"), is("1", Source::DynamicDefault, insync));
        assert_eq!(shown("segment.ms"), is("604800000", Source::Default, ""));
        let ratio = "1:min.cleanable.dirty.ratio=0.1 5:log.cleaner.min.cleanable.ratio=0.5";
        assert_eq!(shown("min.cleanable.dirty.ratio"), is("0.1", Source::Topic, ratio));
    }
}
