//! Applies committed metadata records to a core's image and components, in a fixed order.

use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::metadata::{Image, MetadataRecord, ResourceKind};
use reactor::{budget, host};
use storage::disk::{Class, LocalFuture};

use super::Shard;
use super::images::Update;
use crate::dynamic_config::broker_changes::log_ignored;
use crate::mailbox;
use crate::metadata::Succession;
use crate::partition::Partition;
use crate::workload::ENTRIES_PER_CHECK;

/// How many deletions start in one round of the event loop. Each is a task that calls a helper thread.
const DELETIONS_PER_ROUND: usize = 16;

impl Shard {
    /// Switches this core to a new image, and updates its partitions. The future does what need not be atomic
    /// with that, and resolves when the deletions of removed partitions have started.
    pub(super) fn apply_records(self: &Rc<Self>, update: &Update) -> LocalFuture<'static, ()> {
        // Order: detach the partitions while the image still has them.
        let detached: Vec<_> = update.records().iter().flat_map(|(_, record)| self.detach(record)).collect();
        let changed = self.switch_image(update);
        if self.context.core == 0 && self.context.is_cluster_member() {
            mailbox::local::<Succession>().record_applied(update.records());
        }
        let mut new_partitions = Vec::new();
        for (at, (_, record)) in update.range.clone().zip(update.records()) {
            match record {
                // A request that comes first creates the partition in its role, and only needs its directory.
                MetadataRecord::Partition(it) if it.partition_epoch == 0 => {
                    self.replication.place_new_partition(it);
                    new_partitions.push(at);
                }
                record => self.replication.on_metadata_record(record),
            }
        }
        self.apply_config_changes(&changed);
        let (shard, records) = (self.clone(), update.committed.records.clone());
        Box::pin(async move {
            for chunk in new_partitions.chunks(ENTRIES_PER_CHECK) {
                budget::yield_if_spent().await;
                chunk.iter().for_each(|at| shard.replication.on_metadata_record(&records[*at].1));
            }
            shard.delete_partitions(detached).await;
            if changed.brokers {
                shard.partitions.expire_producers().await;
            }
        })
    }

    async fn delete_partitions(&self, detached: Vec<Rc<Partition>>) {
        let mut deletions = Vec::with_capacity(detached.len());
        for partition in detached {
            deletions.push(self.maintenance.delete_partition(partition));
            if deletions.len().is_multiple_of(DELETIONS_PER_ROUND) {
                host().yield_as(Class::Append).await;
            }
        }
        for deletion in deletions {
            deletion.await;
            budget::yield_if_spent().await;
        }
    }

    /// Like [`Self::apply_records`], for records whose effects an earlier run has already carried out.
    pub(super) fn apply_replayed(&self, update: &Update) {
        self.apply_config_changes(&self.switch_image(update));
        self.tier.iter().for_each(|tier| tier.on_replayed_metadata());
    }

    /// Returns the partitions that a record removes.
    fn detach(&self, record: &MetadataRecord) -> Vec<Rc<Partition>> {
        let MetadataRecord::RemoveTopic(removed) = record else {
            return self.replication.detach_reassigned(record).into_iter().collect();
        };
        if let Some(name) = self.context.topic_name(removed.topic_id) {
            self.coordinators.notify_groups_of_deleted_topic(&name, removed.topic_id);
            self.coordinators.notify_transactions_of_deleted_topic(&name);
            self.coordinators.notify_shares_of_deleted_topic(&name, removed.topic_id);
        }
        self.replication.detach_topic(removed.topic_id)
    }

    fn switch_image(&self, update: &Update) -> ConfigChanges {
        let (context, mut changed) = (&self.context, ConfigChanges::default());
        if let Some(tier) = &self.tier {
            update.records().iter().for_each(|(_, record)| tier.on_metadata_record(record));
        }
        context.kraft_version.set(update.committed.kraft_version);
        context.image.replace(update.version.image.clone());
        if update.is_reassigned {
            context.placement.clear_assigned();
        }
        // Order: with the image's change, so that this core never knows a replica without its owner.
        context.placement.assign(update.version.assignments.clone(), &update.added);
        update.added.iter().for_each(|(id, _)| context.apply_pin(*id));
        for (_, record) in update.records() {
            self.fetch.on_metadata_record(record);
            self.schemas.on_metadata_record(record);
            changed.track(record);
        }
        changed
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
