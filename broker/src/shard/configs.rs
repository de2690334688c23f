//! Dynamic configuration: sends config changes to the controller, and applies committed changes on this core.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster::access::Operation;
use cluster::controller::{AlterConfigs, ApiError, Command, Outcomes, Reply};
use cluster::metadata::{MetadataRecord, ResourceKind};
use protocol::error_code::ErrorCode;
use storage::disk::LocalFuture;

use super::access::{Permissions, denial_message};
use super::connections::Caller;
use super::{PartitionId, Shard};
use crate::loggers;

mod broker_changes;

/// The result of altering one resource's configs.
pub(crate) struct AlterConfigResult {
    pub(crate) resource_type: i8,
    pub(crate) resource_name: String,
    pub(crate) error: ErrorCode,
    pub(crate) message: Option<String>,
}

/// Which configs and quotas a set of metadata records changed.
#[derive(Default)]
pub(super) struct ConfigChanges {
    topics: BTreeSet<String>,
    /// Broker configs changed; they are also the defaults of topic configs.
    brokers: bool,
    /// The changed broker configs, as resource name and config name.
    broker_keys: BTreeSet<(String, String)>,
    client_metrics: bool,
    quotas: bool,
}

impl ConfigChanges {
    pub(super) fn track(&mut self, record: &MetadataRecord) {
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

impl Shard {
    /// Alters the configs that the caller is authorized to alter. Resolves when every core has applied the
    /// changes; rejected resources come last in the result.
    pub(crate) fn alter_configs(
        self: &Rc<Self>,
        caller: &Caller,
        permissions: Permissions<'_>,
        mut command: AlterConfigs,
    ) -> LocalFuture<'static, Vec<AlterConfigResult>> {
        let denied = remove_unauthorized(permissions, &mut command);
        let checks = broker_changes::checks(&self.config, &self.image.borrow(), &command);
        let altering: LocalFuture<'static, Vec<AlterConfigResult>> = if checks.is_empty() {
            self.alter_allowed_configs(caller, command)
        } else {
            let (shard, caller) = (self.clone(), caller.clone());
            Box::pin(async move {
                let mut rejected = Vec::new();
                for (index, check) in checks.into_iter().rev() {
                    if let Err(ApiError { code, message }) = check.run(shard.config.clone()).await {
                        let resource = command.resources.remove(index);
                        rejected.push(AlterConfigResult::new((resource.kind, resource.name), code, message));
                    }
                }
                let mut altered = shard.alter_allowed_configs(&caller, command).await;
                altered.extend(rejected);
                altered
            })
        };
        Box::pin(async move {
            let mut altered = altering.await;
            altered.extend(denied);
            altered
        })
    }

    fn alter_allowed_configs(
        self: &Rc<Self>,
        caller: &Caller,
        command: AlterConfigs,
    ) -> LocalFuture<'static, Vec<AlterConfigResult>> {
        let requested: Vec<(i8, String)> =
            command.resources.iter().map(|resource| (resource.kind, resource.name.clone())).collect();
        let validate_only = command.validate_only;
        let is_logger = |kind| ResourceKind::from_code(kind) == Some(ResourceKind::BrokerLogger);
        let levels = command.resources.iter().map(|it| is_logger(it.kind).then(|| it.changes.clone()));
        let levels: Vec<_> = levels.collect();
        let deciding: LocalFuture<'static, _> = if self.config.membership.is_some() {
            let forwarding = self.validate_and_forward_configs(caller, command);
            Box::pin(async move { Ok(Reply::AlterConfigs(forwarding.await)) })
        } else {
            self.decide(Command::AlterConfigs(command))
        };
        Box::pin(async move {
            let outcomes = match deciding.await {
                Ok(Reply::AlterConfigs(outcomes)) => outcomes,
                Ok(other) => unreachable!("unexpected reply to AlterConfigs: {other:?}"),
                Err(error) => {
                    tracing::error!(%error, "failed to alter configs");
                    let altered = requested.into_iter().map(|requested| {
                        AlterConfigResult::new(
                            requested,
                            ErrorCode::KAFKA_STORAGE_ERROR,
                            Some(error.to_string()),
                        )
                    });
                    return altered.collect();
                }
            };
            // For loggers, the controller has only validated the request; the levels are changed here.
            let outcomes = outcomes.into_iter().zip(levels).map(|(outcome, levels)| match levels {
                Some(levels) => outcome.and_then(|()| loggers::alter(&levels, validate_only)),
                None => outcome,
            });
            let altered = requested.into_iter().zip(outcomes).map(|(requested, outcome)| match outcome {
                Ok(()) => AlterConfigResult::new(requested, ErrorCode::NONE, None),
                Err(rejected) => AlterConfigResult::new(requested, rejected.code, rejected.message),
            });
            altered.collect()
        })
    }

    /// Validates the changes and forwards them to the controller. Kafka: its controllers accept any broker
    /// config and do not handle loggers, so the broker checks those first.
    fn validate_and_forward_configs(
        self: &Rc<Self>,
        caller: &Caller,
        mut command: AlterConfigs,
    ) -> LocalFuture<'static, Outcomes> {
        let mut outcomes =
            command.prevalidate(&self.image.borrow(), self.config.node_id, &self.config.statics);
        for (outcome, resource) in outcomes.iter_mut().zip(&command.resources).filter(|(it, _)| it.is_ok()) {
            *outcome = broker_changes::reject_static(resource);
        }
        let resources = std::mem::take(&mut command.resources).into_iter().enumerate();
        let (indexes, resources): (Vec<usize>, _) = resources
            .filter(|(index, it)| outcomes[*index].is_ok() && it.kind != ResourceKind::BrokerLogger.code())
            .unzip();
        let forwarding = self.forward_configs(AlterConfigs { resources, ..command }, caller);
        Box::pin(async move {
            for (index, outcome) in indexes.into_iter().zip(forwarding.await) {
                outcomes[index] = outcome;
            }
            outcomes
        })
    }

    /// Applies changed configs on this core. Group coordinators read their configs from the image.
    pub(super) fn apply_config_changes(&self, changed: &ConfigChanges) {
        if changed.quotas {
            self.reload_quotas();
        }
        let image = self.image.borrow();
        if changed.client_metrics {
            self.reload_subscriptions(&image);
        }
        if changed.brokers {
            if self.core == 0 {
                broker_changes::log_ignored(&image, self.config.node_id, &changed.broker_keys);
            }
            self.live.set(self.config.current_dynamic(&image));
            *self.connection_limits.borrow_mut() = self.config.current_connection_limits(&image);
            self.apply_live_settings();
            self.topic_settings.borrow_mut().clear();
            for (id, partition) in self.partitions.borrow().iter() {
                partition.apply_settings(self.settings_of(&image, id.topic, &partition.topic));
            }
            super::periodic::expire_producers(self);
            return;
        }
        let partitions = self.partitions.borrow();
        for topic in changed.topics.iter().filter_map(|name| image.topics.by_name(name)) {
            self.topic_settings.borrow_mut().remove(&topic.id);
            for partition_state in topic.partitions() {
                if let Some(partition) =
                    partitions.get(&PartitionId { topic: topic.id, index: partition_state.index })
                {
                    partition.apply_settings(self.settings_of(&image, topic.id, &topic.name));
                }
            }
        }
    }
}

impl Shard {
    fn apply_live_settings(&self) {
        let live = self.live.get();
        self.log_cleaner.apply_settings(live.log_cleaner);
        for log_dir in &self.log_dirs {
            log_dir.producer_expiry_ms.set(live.producer_id_expiration_ms);
        }
        // Connection limits may have risen. Only core 0 has waiting connections.
        self.admit_waiting();
    }
}

/// Removes the resources that the caller may not alter, and returns their results. Duplicates stay for the
/// controller to reject.
fn remove_unauthorized(permissions: Permissions<'_>, command: &mut AlterConfigs) -> Vec<AlterConfigResult> {
    let mut counts: BTreeMap<(i8, String), usize> = BTreeMap::new();
    command.resources.iter().for_each(|it| *counts.entry((it.kind, it.name.clone())).or_default() += 1);
    let mut denied = Vec::new();
    command.resources.retain(|it| {
        let requested = (it.kind, it.name.clone());
        let rejected = match counts[&requested] {
            1 => permissions.allow_configs(Operation::AlterConfigs, it.kind, &it.name).err(),
            _ => None,
        };
        denied.extend(rejected.map(|error| AlterConfigResult::new(requested, error, denial_message(error))));
        rejected.is_none()
    });
    denied
}

impl AlterConfigResult {
    fn new(requested: (i8, String), error: ErrorCode, message: Option<String>) -> Self {
        let (resource_type, resource_name) = requested;
        Self { resource_type, resource_name, error, message }
    }
}
