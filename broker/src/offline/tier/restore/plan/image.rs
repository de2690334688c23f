//! Builds the metadata of the restored cluster.

use cluster::metadata::features::{FEATURES, level_record};
use cluster::metadata::{ApplyError, Image, MetadataRecord, Overrides, ResourceKind, bootstrap};
use protocol::ids::Uuid;
use protocol::messages::{
    ConfigRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, TopicRecord,
};
use server::tier::cluster_backup::ClusterBackup;
use settings::tiering_settings::{TOPIC_ENABLE, is_tiered};

use super::Target;
use super::selection::{Candidate, Selection};
use crate::offline::tier::restore::bucket::Bucket;

/// The epoch counts seconds, so this also exceeds what an earlier restore of the same bucket has issued.
const PRODUCER_IDS_PER_EPOCH: i64 = 1_000_000;

struct ImageBuilder<'a> {
    image: Image,
    target: &'a Target<'a>,
    leader_epoch: i32,
}

pub(super) fn build(
    bucket: &Bucket,
    selection: &Selection,
    target: &Target<'_>,
    leader_epoch: i32,
) -> Result<Image, ApplyError> {
    let mut builder = ImageBuilder { image: Image::new(&target.cluster_id), target, leader_epoch };
    builder.add_node()?;
    bucket.backup.iter().try_for_each(|backup| builder.add_all_but_topics(&backup.image))?;
    target.new_users.iter().try_for_each(|user| builder.add(&user.record()))?;
    builder.skip_producer_ids(bucket)?;
    for topic in selection.topics.values() {
        let settings = builder.settings(topic, bucket.backup.as_ref().filter(|_| topic.is_in_backup));
        builder.add_topic(&topic.name, topic.id, topic.partitions, &settings)?;
    }
    // The settings suit the old replication factor. `min.insync.replicas` is capped until that is back.
    let definition = target.config.remote_metadata_topic(1);
    let old =
        bucket.backup.as_ref().and_then(|it| it.image.configs.of(ResourceKind::Topic, &definition.name));
    let configured =
        definition.configs.iter().filter_map(|it| Some((it.name.as_str(), it.value.as_deref()?)));
    let settings = configured.chain(old.into_iter().flat_map(Overrides::iter)).collect();
    builder.add_topic(&definition.name, target.metadata_topic_id, definition.num_partitions, &settings)?;
    Ok(builder.image)
}

impl ImageBuilder<'_> {
    fn add(&mut self, record: &MetadataRecord) -> Result<(), ApplyError> {
        self.image.apply(record, self.image.offset + 1)
    }

    /// Registers the broker as if it had run, because startup rejects partitions that no broker has written.
    fn add_node(&mut self) -> Result<(), ApplyError> {
        let mut records = bootstrap::records(FEATURES);
        bootstrap::set_min_insync_replicas(&mut records, &self.target.config.statics);
        records.push(MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: self.target.config.node_id,
            fenced: true,
            log_dirs: self.target.log_dirs.clone(),
            ..RegisterBrokerRecord::default()
        }));
        records.iter().try_for_each(|record| self.add(record))
    }

    fn add_all_but_topics(&mut self, old: &Image) -> Result<(), ApplyError> {
        for feature in FEATURES.iter().filter(|it| old.feature(it.name) > it.initial) {
            self.add(&level_record(feature.name, old.feature(feature.name).min(feature.max)))?;
        }
        old.records().try_for_each(|record| match &record {
            MetadataRecord::FeatureLevel(_) | MetadataRecord::Topic(_) | MetadataRecord::Partition(_) => {
                Ok(())
            }
            MetadataRecord::Config(config) if config.resource_type == ResourceKind::Topic.code() => Ok(()),
            _ => self.add(&record),
        })
    }

    /// A leader would take the first batches of a reused producer id for duplicates.
    fn skip_producer_ids(&mut self, bucket: &Bucket) -> Result<(), ApplyError> {
        let producers = bucket.partitions.iter().flat_map(|it| &it.prefix.producers);
        // A client can make up an id, which must not use up the range.
        let seen = producers.map(|it| it.producer_id).filter(|id| *id < i64::MAX / 2).max().unwrap_or(0);
        let skipped = i64::from(self.leader_epoch) * PRODUCER_IDS_PER_EPOCH;
        let next_producer_id = self.image.next_producer_id.max(seen).saturating_add(skipped);
        self.add(&MetadataRecord::ProducerIds(ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id,
        }))
    }

    /// The new node's defaults must not expire what the old cluster would have kept.
    fn settings(&self, topic: &Candidate, backup: Option<&ClusterBackup>) -> Overrides {
        let own = backup.and_then(|it| it.image.configs.of(ResourceKind::Topic, &topic.name));
        let (mut settings, was_tiered) = (own.cloned().unwrap_or_default(), is_tiered(own));
        if !was_tiered && topic.copied_ms.is_none() {
            return settings;
        }
        settings.set(TOPIC_ENABLE, "true");
        let config = self.target.config;
        let defaults = self.image.topic_config("", config.node_id, &config.statics);
        if settings.get("cleanup.policy").map_or(defaults.cleanup_compact, |it| it.contains("compact")) {
            settings.set("cleanup.policy", "delete");
        }
        let header =
            backup.filter(|_| was_tiered && !self.target.has_unlimited_retention).map(|it| &it.header);
        for (name, old_default, new_default) in [
            ("retention.ms", header.map(|it| it.retention_ms), defaults.retention_ms),
            ("retention.bytes", header.map(|it| it.retention_bytes), defaults.retention_bytes),
        ] {
            match old_default {
                None => settings.set(name, "-1"),
                Some(old) if old != new_default && settings.get(name).is_none() => {
                    settings.set(name, &old.to_string())
                }
                Some(_) => {}
            }
        }
        settings
    }

    fn add_topic(
        &mut self,
        name: &str,
        topic_id: Uuid,
        partitions: i32,
        settings: &Overrides,
    ) -> Result<(), ApplyError> {
        let (node_id, log_dirs) = (self.target.config.node_id, &self.target.log_dirs);
        self.add(&MetadataRecord::Topic(TopicRecord { name: name.to_owned(), topic_id }))?;
        for partition_id in 0..partitions {
            self.add(&MetadataRecord::Partition(PartitionRecord {
                partition_id,
                topic_id,
                replicas: vec![node_id],
                isr: vec![node_id],
                leader: node_id,
                leader_epoch: self.leader_epoch,
                partition_epoch: 0,
                directories: vec![log_dirs[self.image.topics.partition_count() % log_dirs.len()]],
                ..PartitionRecord::default()
            }))?;
        }
        settings.iter().try_for_each(|(setting, value)| {
            self.add(&MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceKind::Topic.code(),
                resource_name: name.to_owned(),
                name: setting.to_owned(),
                value: Some(value.to_owned()),
            }))
        })
    }
}
