//! The metadata image: what every broker knows about the cluster. Its cores share one.

pub mod bootstrap;
pub mod brokers;
pub mod configs;
pub mod control;
mod difference;
pub mod features;
pub mod metadata_version;
pub mod record;
pub mod security;
pub mod topic_config;
pub mod topics;

use std::collections::BTreeMap;
use std::fmt;

use protocol::messages::{
    ConfigRecord, FeatureLevelRecord, ProducerIdsRecord, RegisterBrokerRecord, RegisterControllerRecord,
};

pub use brokers::{Broker, Endpoint, SecurityProtocol};
pub use configs::{Configs, DescribedConfig, Layers, Overrides, ResourceKind, Source};
pub(crate) use metadata_version::{DIRECTORIES_SINCE, NETWORKS_SINCE};
pub use metadata_version::{METADATA_VERSION_MAX, METADATA_VERSION_MIN};
pub use record::{MetadataRecord, RecordError};
pub use security::Security;
pub use settings::topic_settings::{CompressionType, TimestampType, TopicConfig};
pub use topics::{Brokers, NO_LEADER, Partition, Topic, Topics};

/// The cluster as of one offset of the metadata log.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    pub cluster_id: String,
    /// The offset of the last record applied; -1 at first.
    pub offset: i64,
    /// Finalized feature levels. An absent feature is at level 0.
    pub features: BTreeMap<String, i16>,
    pub brokers: BTreeMap<i32, Broker>,
    pub controllers: BTreeMap<i32, RegisterControllerRecord>,
    pub topics: Topics,
    pub configs: Configs,
    /// The first producer id that has not been allocated.
    pub next_producer_id: i64,
    pub security: Security,
    /// The records of the open metadata transaction.
    pending: Option<Vec<(MetadataRecord, i64)>>,
}

/// A record that contradicts the image: the log is corrupt, or was written by something that this version
/// does not understand. The image must not be used afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyError {
    pub offset: i64,
    pub reason: String,
}

impl Image {
    pub fn new(cluster_id: impl Into<String>) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            offset: -1,
            features: BTreeMap::new(),
            brokers: BTreeMap::new(),
            controllers: BTreeMap::new(),
            topics: Topics::default(),
            configs: Configs::default(),
            next_producer_id: 0,
            security: Security::default(),
            pending: None,
        }
    }

    /// Applies the record at `offset`. The records of a metadata transaction take effect when it ends.
    pub fn apply(&mut self, record: &MetadataRecord, offset: i64) -> Result<(), ApplyError> {
        let error = |reason| ApplyError { offset, reason };
        match (record, self.pending.take()) {
            (MetadataRecord::BeginTransaction(_), None) => self.pending = Some(Vec::new()),
            (MetadataRecord::BeginTransaction(_), Some(_)) => {
                return Err(error("a metadata transaction begins inside another".to_owned()));
            }
            (MetadataRecord::EndTransaction(_), Some(records)) => {
                for (record, offset) in &records {
                    self.change(record).map_err(|reason| ApplyError { offset: *offset, reason })?;
                }
            }
            (MetadataRecord::AbortTransaction(_), Some(_)) => (),
            (MetadataRecord::EndTransaction(_) | MetadataRecord::AbortTransaction(_), None) => {
                return Err(error("a metadata transaction ends that never began".to_owned()));
            }
            (record, Some(mut records)) => {
                records.push((record.clone(), offset));
                self.pending = Some(records);
            }
            (record, None) => self.change(record).map_err(error)?,
        }
        self.offset = offset;
        Ok(())
    }

    /// A feature's finalized level, or 0 if it was never set.
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// The version in which records are written. It is the newest one until the cluster has finalized a
    /// level.
    pub fn metadata_version(&self) -> i16 {
        match self.feature(features::METADATA_VERSION) {
            0 => METADATA_VERSION_MAX,
            level => level,
        }
    }

    /// Whether the metadata version records the directory of each replica.
    pub fn names_directories(&self) -> bool {
        self.metadata_version() >= DIRECTORIES_SINCE
    }

    /// Whether a replica can be served to clients of a listener.
    pub fn is_online(&self, partition: &Partition, replica: i32, listener: &str) -> bool {
        let serves = |broker: &Broker| !broker.is_fenced && broker.endpoint(listener).is_some();
        self.brokers.get(&replica).is_some_and(|broker| serves(broker) && broker.has_replica(partition))
    }

    /// Whether a metadata transaction is open.
    pub fn is_in_transaction(&self) -> bool {
        self.pending.is_some()
    }

    /// The config layers of a topic, as seen by one broker with its static settings.
    pub fn topic_layers<'a>(&'a self, topic: &str, node_id: i32, statics: &'a Overrides) -> Layers<'a> {
        Layers {
            own: self.configs.of(ResourceKind::Topic, topic),
            own_source: Source::Topic,
            broker: self.configs.of(ResourceKind::Broker, &node_id.to_string()),
            all_brokers: self.configs.of(ResourceKind::Broker, ""),
            statics,
        }
    }

    /// As [`Image::topic_layers`], for a group, which need not exist.
    pub fn group_layers<'a>(&'a self, group: &str, node_id: i32, statics: &'a Overrides) -> Layers<'a> {
        Layers {
            own: self.configs.of(ResourceKind::Group, group),
            own_source: Source::Group,
            ..self.topic_layers("", node_id, statics)
        }
    }

    /// The effective configuration of a topic.
    pub fn topic_config(&self, topic: &str, node_id: i32, statics: &Overrides) -> TopicConfig {
        TopicConfig::resolve(&self.topic_layers(topic, node_id, statics))
    }

    /// The records that rebuild this image, in Kafka's order, as in a snapshot. They are produced lazily.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        // The metadata version comes first, because it determines how the rest is read.
        let version = self.features.get_key_value(features::METADATA_VERSION);
        let others = self.features.iter().filter(|(name, _)| *name != features::METADATA_VERSION);
        let features =
            version.into_iter().chain(others).map(|(name, &level)| features::level_record(name, level));
        let brokers = self.brokers.values().map(|it| MetadataRecord::RegisterBroker(it.to_record()));
        let controllers = self.controllers.values().cloned().map(MetadataRecord::RegisterController);
        let configs = self.configs.iter().flat_map(|(kind, resource, set)| {
            set.iter().map(move |(name, value)| {
                MetadataRecord::Config(ConfigRecord {
                    resource_type: kind.code(),
                    resource_name: resource.to_owned(),
                    name: name.to_owned(),
                    value: Some(value.to_owned()),
                })
            })
        });
        let producer_ids = (self.next_producer_id > 0).then(|| {
            MetadataRecord::ProducerIds(ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id: self.next_producer_id,
            })
        });
        let topics = self.topics.iter().flat_map(Topic::records);
        let cluster = features.chain(brokers).chain(controllers).chain(topics).chain(configs);
        cluster.chain(self.security.quota_records()).chain(producer_ids).chain(self.security.other_records())
    }

    fn change(&mut self, record: &MetadataRecord) -> Result<(), String> {
        use MetadataRecord as R;
        match record {
            R::RegisterBroker(it) => self.register_broker(it),
            R::UnregisterBroker(it) => {
                self.registered(it.broker_id, it.broker_epoch)?;
                self.brokers.remove(&it.broker_id);
                Ok(())
            }
            R::BrokerRegistrationChange(it) => {
                let is_valid = self.registered(it.broker_id, it.broker_epoch)?.change(it);
                ensure(is_valid, || format!("invalid broker registration change: {it:?}"))
            }
            R::FenceBroker(it) => self.registered(it.id, it.epoch).map(|broker| broker.is_fenced = true),
            R::UnfenceBroker(it) => self.registered(it.id, it.epoch).map(|broker| broker.is_fenced = false),
            R::RegisterController(it) => {
                self.controllers.insert(it.controller_id, it.clone());
                Ok(())
            }
            R::UnregisterController(it) => {
                self.controllers.remove(&it.controller_id);
                Ok(())
            }
            R::Topic(it) => ensure(self.topics.add(&it.name, it.topic_id), || {
                format!("a topic with the name {} or the id {} already exists", it.name, it.topic_id)
            }),
            R::Partition(it) => ensure(self.topics.set_partition(it), || {
                format!("partition {} of the unknown topic {}", it.partition_id, it.topic_id)
            }),
            R::PartitionChange(it) => ensure(self.topics.change_partition(it), || {
                format!(
                    "change of partition {} of the topic {}, which is unknown",
                    it.partition_id, it.topic_id
                )
            }),
            R::RemoveTopic(it) => match self.topics.remove(it.topic_id) {
                Some(topic) => {
                    self.configs.forget(ResourceKind::Topic, &topic.name);
                    Ok(())
                }
                None => Err(format!("removal of the unknown topic {}", it.topic_id)),
            },
            R::ClearElr(it) => ensure(self.topics.clear_elr(&it.topic_name), || {
                format!("eligible leaders of the unknown topic {}", it.topic_name)
            }),
            R::Config(it) => self.configure(it),
            R::FeatureLevel(it) => self.finalize(it),
            R::ProducerIds(it) => self.allocate(it),
            R::NoOp(_) | R::ZkMigrationState(_) => Ok(()),
            R::BeginTransaction(_) | R::EndTransaction(_) | R::AbortTransaction(_) => {
                unreachable!("apply() handles transaction records itself")
            }
            R::DelegationToken(_)
            | R::RemoveDelegationToken(_)
            | R::UserScramCredential(_)
            | R::RemoveUserScramCredential(_)
            | R::ClientQuota(_)
            | R::AccessControlEntry(_)
            | R::RemoveAccessControlEntry(_) => self.security.change(record),
        }
    }

    fn register_broker(&mut self, record: &RegisterBrokerRecord) -> Result<(), String> {
        let broker = Broker::from_record(record)
            .ok_or_else(|| format!("broker {} with a listener of unknown kind", record.broker_id))?;
        self.brokers.insert(broker.id, broker);
        Ok(())
    }

    fn registered(&mut self, id: i32, epoch: i64) -> Result<&mut Broker, String> {
        match self.brokers.get_mut(&id) {
            Some(broker) if broker.epoch == epoch => Ok(broker),
            Some(broker) => Err(format!("broker {id} has epoch {}, not {epoch}", broker.epoch)),
            None => Err(format!("broker {id} is not registered")),
        }
    }

    fn configure(&mut self, record: &ConfigRecord) -> Result<(), String> {
        let kind = ResourceKind::from_code(record.resource_type)
            .ok_or_else(|| format!("setting of a resource of unknown kind {}", record.resource_type))?;
        self.configs.set(kind, &record.resource_name, &record.name, record.value.as_deref());
        Ok(())
    }

    fn finalize(&mut self, record: &FeatureLevelRecord) -> Result<(), String> {
        let FeatureLevelRecord { name, feature_level } = record;
        if name == features::METADATA_VERSION && *feature_level > METADATA_VERSION_MAX {
            return Err(format!(
                "metadata.version {feature_level} is of a newer Apache Kafka; this version of Millstream reads up to \
                 {METADATA_VERSION_MAX} (4.4)"
            ));
        }
        match feature_level {
            0 => self.features.remove(name),
            level => self.features.insert(name.clone(), *level),
        };
        Ok(())
    }

    fn allocate(&mut self, record: &ProducerIdsRecord) -> Result<(), String> {
        // Going back would allocate the same id to two producers.
        if record.next_producer_id <= self.next_producer_id {
            let (next, now) = (record.next_producer_id, self.next_producer_id);
            return Err(format!("next producer id {next} is not above {now}"));
        }
        self.next_producer_id = record.next_producer_id;
        Ok(())
    }
}

fn ensure(condition: bool, reason: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(reason()) }
}

impl fmt::Display for ApplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "metadata record at offset {}: {}", self.offset, self.reason)
    }
}

impl std::error::Error for ApplyError {}
