//! Applies committed metadata records to a core's image and components, in a fixed order.

use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::metadata::{Image, MetadataRecord, ResourceKind};

use super::Shard;
use crate::dynamic_config::broker_changes::log_ignored;
use crate::metadata::CommittedRecords;
use crate::partition::Partition;
use crate::placement::PartitionId;
use crate::promise::Promised;

impl Shard {
    /// Applies records to this core's image and partitions. Returns futures that resolve when the directories
    /// of removed partitions are moved away.
    pub(super) fn apply_records(&self, committed: &CommittedRecords) -> Vec<Promised<()>> {
        self.context.kraft_version.set(committed.kraft_version);
        let (mut detached, mut changed) = (Vec::new(), ConfigChanges::default());
        for (offset, record) in committed.records.iter() {
            detached.extend(self.replication.detach_reassigned(record));
            detached.extend(self.apply_record(record, *offset));
            self.replication.on_metadata_record(record);
            changed.track(record);
        }
        self.apply_config_changes(&changed);
        detached.into_iter().map(|partition| self.maintenance.delete_partition(partition)).collect()
    }

    /// Applies one record to the image. Returns the partitions that it removes.
    fn apply_record(&self, record: &MetadataRecord, offset: i64) -> Vec<Rc<Partition>> {
        self.fetch.on_metadata_record(record);
        self.schemas.on_metadata_record(record);
        // Detach the partitions while the image still has them.
        let detached = match record {
            MetadataRecord::RemoveTopic(removed) => {
                let name = self.context.topic_name(removed.topic_id);
                if let Some(name) = name {
                    self.coordinators.notify_groups_of_deleted_topic(&name, removed.topic_id);
                    self.coordinators.notify_transactions_of_deleted_topic(&name);
                    self.coordinators.notify_shares_of_deleted_topic(&name, removed.topic_id);
                }
                self.replication.detach_topic(removed.topic_id)
            }
            _ => Vec::new(),
        };
        if let Err(error) = self.context.image.borrow_mut().apply(record, offset) {
            if self.context.is_cluster_member() {
                // Kafka: log the fault and continue with the rest of the metadata.
                tracing::error!(%error, "failed to apply a metadata record that this version does not understand; skipping it");
                return detached;
            }
            // The controller applied the same record to an identical image, so the two have diverged.
            panic!("failed to apply the metadata record at offset {}: {}", error.offset, error.reason);
        }
        if let MetadataRecord::Partition(added) = record {
            // Order: with the image's change, so that this core never knows a partition without its pin.
            self.context.apply_pin(PartitionId { topic: added.topic_id, index: added.partition_id });
        }
        detached
    }

    /// Like [`Self::apply_records`], for records whose effects an earlier run has already carried out.
    pub(super) fn apply_replayed(&self, replayed: &CommittedRecords) {
        self.context.kraft_version.set(replayed.kraft_version);
        let mut changed = ConfigChanges::default();
        for (offset, record) in replayed.records.iter() {
            self.apply_record(record, *offset);
            changed.track(record);
        }
        self.apply_config_changes(&changed);
    }

    /// Applies changed configs on this core. Group coordinators read their configs from the image.
    fn apply_config_changes(&self, changed: &ConfigChanges) {
        if changed.quotas {
            self.quotas.reload();
        }
        let image = self.context.image.borrow();
        if changed.client_metrics {
            self.monitoring.telemetry.reload_subscriptions(&image);
        }
        if changed.brokers {
            return self.apply_broker_configs(&image, changed);
        }
        for topic in &changed.topics {
            self.partitions.reload_topic_settings(&image, topic);
        }
    }

    fn apply_broker_configs(&self, image: &Image, changed: &ConfigChanges) {
        let config = &self.context.config;
        if self.context.core == 0 {
            log_ignored(image, config.node_id, &changed.broker_keys);
        }
        let live = config.current_dynamic(image);
        self.context.live.set(live);
        self.connections.set_limits(config.current_connection_limits(image));
        self.maintenance.log_cleaner.apply_settings(live.log_cleaner);
        for log_dir in &self.partitions.log_dirs {
            log_dir.set_producer_expiry_ms(live.producer_id_expiration_ms);
        }
        // Connection limits may have risen. Only core 0 has waiting connections.
        self.connections.admit_waiting();
        self.partitions.reload_all_settings(image);
        self.partitions.expire_producers();
    }
}

/// Which configs and quotas a set of metadata records changed.
#[derive(Default)]
struct ConfigChanges {
    topics: BTreeSet<String>,
    /// Broker configs changed; they are also the defaults of topic configs.
    brokers: bool,
    /// The changed broker configs, as resource name and config name.
    broker_keys: BTreeSet<(String, String)>,
    client_metrics: bool,
    quotas: bool,
}

impl ConfigChanges {
    fn track(&mut self, record: &MetadataRecord) {
        self.quotas |= matches!(record, MetadataRecord::ClientQuota(_));
        let MetadataRecord::Config(record) = record else { return };
        match ResourceKind::from_code(record.resource_type) {
            Some(ResourceKind::Topic) => _ = self.topics.insert(record.resource_name.clone()),
            Some(ResourceKind::Broker) => {
                self.brokers = true;
                self.broker_keys.insert((record.resource_name.clone(), record.name.clone()));
            }
            Some(ResourceKind::ClientMetrics) => self.client_metrics = true,
            _ => {}
        }
    }
}
