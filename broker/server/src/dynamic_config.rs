//! Dynamic configuration: validates config changes and sends them to the controller.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::{AlterConfigs, ApiError, Outcomes, ResourceChanges};
use cluster::metadata::{Image, ResourceKind};
use protocol::error_code::ErrorCode;
use settings::live_settings::CORDONED_LOG_DIRS;
use storage::disk::LocalFuture;

use crate::auth::authorization::{Permissions, denial_message};
use crate::connections::Caller;
use crate::context::CoreContext;
use crate::loggers;
use crate::metadata::{ControllerClient, ControllerError};

pub(crate) mod broker_changes;

/// The result of altering one resource's configs.
pub(crate) struct AlterConfigResult {
    pub(crate) resource_type: i8,
    pub(crate) resource_name: String,
    pub(crate) error: ErrorCode,
    pub(crate) message: Option<String>,
}

/// Handles AlterConfigs and IncrementalAlterConfigs.
#[derive(Clone)]
pub(crate) struct ConfigEditor {
    context: Rc<CoreContext>,
    controller: Rc<ControllerClient>,
}

impl ConfigEditor {
    pub(crate) fn new(context: &Rc<CoreContext>, controller: &Rc<ControllerClient>) -> Self {
        Self { context: context.clone(), controller: controller.clone() }
    }

    /// Alters the configs that the caller is authorized to alter. Resolves when every core has applied the
    /// changes; rejected resources come last in the result.
    pub(crate) fn alter_configs(
        &self,
        caller: &Caller,
        permissions: Permissions<'_>,
        mut command: AlterConfigs,
    ) -> LocalFuture<'static, Vec<AlterConfigResult>> {
        let refused = permissions.topic_protection().refuse_configs(&mut command);
        let mut denied = remove_unauthorized(permissions, caller.controller.is_some(), &mut command);
        denied.extend(
            refused
                .into_iter()
                .map(|(it, why)| AlterConfigResult::new((it.kind, it.name), why.code, why.message)),
        );
        if caller.controller.as_ref().is_some_and(|it| !it.is_forwarded) {
            denied.extend(remove_new_cordons(&caller.image(&self.context), &mut command));
        }
        let checks = broker_changes::checks(&self.context, &caller.image(&self.context), &command);
        let altering: LocalFuture<'static, Vec<AlterConfigResult>> = if checks.is_empty() {
            self.alter_allowed_configs(caller, command)
        } else {
            let (editor, caller) = (self.clone(), caller.clone());
            Box::pin(async move {
                let mut rejected = Vec::new();
                for (index, check) in checks.into_iter().rev() {
                    if let Err(ApiError { code, message }) = check.run(editor.context.config.clone()).await {
                        let resource = command.resources.remove(index);
                        rejected.push(AlterConfigResult::new((resource.kind, resource.name), code, message));
                    }
                }
                let mut altered = editor.alter_allowed_configs(&caller, command).await;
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
        &self,
        caller: &Caller,
        command: AlterConfigs,
    ) -> LocalFuture<'static, Vec<AlterConfigResult>> {
        let requested: Vec<(i8, String)> =
            command.resources.iter().map(|resource| (resource.kind, resource.name.clone())).collect();
        let validate_only = command.validate_only;
        let is_logger = |kind| ResourceKind::from_code(kind) == Some(ResourceKind::BrokerLogger);
        let levels = command.resources.iter().map(|it| is_logger(it.kind).then(|| it.changes.clone()));
        let levels: Vec<_> = levels.collect();
        let deciding: LocalFuture<'static, _> = if caller.controller.is_some() {
            let deciding = self.decide_on_controller(caller, command);
            Box::pin(async move { Ok(deciding.await) })
        } else if self.context.is_cluster_member() {
            let forwarding = self.validate_and_forward_configs(caller, command);
            Box::pin(async move { Ok(forwarding.await) })
        } else {
            Box::pin(self.controller.send_local(command))
        };
        Box::pin(async move {
            let outcomes = match deciding.await {
                Ok(outcomes) => outcomes,
                Err(error) => {
                    tracing::error!(%error, "failed to alter configs");
                    let altered = requested.into_iter().map(|requested| {
                        AlterConfigResult::new(requested, error.code(), Some(error.to_string()))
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

    /// Has this node's controller decide the changes. Logger levels need no decision, so they can also be
    /// changed on a controller that is not active.
    fn decide_on_controller(&self, caller: &Caller, command: AlterConfigs) -> LocalFuture<'static, Outcomes> {
        let AlterConfigs { resources, validate_only } = command;
        let is_logger = |it: &ResourceChanges| it.kind == ResourceKind::BrokerLogger.code();
        let order: Vec<bool> = resources.iter().map(is_logger).collect();
        let (loggers, stored): (Vec<_>, Vec<_>) = resources.into_iter().partition(is_logger);
        let (config, image) = (&self.context.config, caller.image(&self.context));
        let loggers = AlterConfigs { resources: loggers, validate_only };
        let mut loggers = loggers.prevalidate(&image, config.node_id, &config.statics).into_iter();
        drop(image);
        let count = stored.len();
        let deciding = (count > 0)
            .then(|| self.controller.send_local(AlterConfigs { resources: stored, validate_only }));
        Box::pin(async move {
            let failed =
                |error: ControllerError| vec![Err(ApiError::new(error.code(), error.to_string())); count];
            let stored = match deciding {
                Some(deciding) => deciding.await.unwrap_or_else(failed),
                None => Vec::new(),
            };
            let mut stored = stored.into_iter();
            let outcome = |is_logger| if is_logger { loggers.next() } else { stored.next() };
            order.into_iter().filter_map(outcome).collect()
        })
    }

    /// Validates the changes and forwards them to the controller. Kafka: its controllers accept any broker
    /// config and do not handle loggers, so the broker checks those first.
    fn validate_and_forward_configs(
        &self,
        caller: &Caller,
        mut command: AlterConfigs,
    ) -> LocalFuture<'static, Outcomes> {
        let mut outcomes = command.prevalidate(
            &self.context.image.borrow(),
            self.context.config.node_id,
            &self.context.config.statics,
        );
        for (outcome, resource) in outcomes.iter_mut().zip(&command.resources).filter(|(it, _)| it.is_ok()) {
            *outcome = broker_changes::reject_static(resource);
        }
        let resources = std::mem::take(&mut command.resources).into_iter().enumerate();
        let (indexes, resources): (Vec<usize>, _) = resources
            .filter(|(index, it)| outcomes[*index].is_ok() && it.kind != ResourceKind::BrokerLogger.code())
            .unzip();
        let forwarding = self.controller.forward_configs(
            AlterConfigs { resources, ..command },
            &caller.forwarded_client(),
            caller.disconnect_check(),
        );
        Box::pin(async move {
            for (index, outcome) in indexes.into_iter().zip(forwarding.await) {
                outcomes[index] = outcome;
            }
            outcomes
        })
    }
}

/// Kafka: only a broker can validate its paths, so a request that bypasses it can only uncordon directories.
fn remove_new_cordons(image: &Image, command: &mut AlterConfigs) -> Vec<AlterConfigResult> {
    let message = format!(
        "When updating {CORDONED_LOG_DIRS} via controllers, the new value must be a subset of the current \
         configuration value."
    );
    let rejected = command.resources.extract_if(.., |it| it.adds_cordons(image));
    rejected
        .map(|it| {
            AlterConfigResult::new((it.kind, it.name), ErrorCode::INVALID_CONFIG, Some(message.clone()))
        })
        .collect()
}

/// Removes the resources that the caller may not alter, and returns their results. Duplicates stay for the
/// controller to reject.
fn remove_unauthorized(
    permissions: Permissions<'_>,
    is_controller: bool,
    command: &mut AlterConfigs,
) -> Vec<AlterConfigResult> {
    let mut counts: BTreeMap<(i8, String), usize> = BTreeMap::new();
    command.resources.iter().for_each(|it| *counts.entry((it.kind, it.name.clone())).or_default() += 1);
    let mut denied = Vec::new();
    command.resources.retain(|it| {
        let requested = (it.kind, it.name.clone());
        let rejected = match counts[&requested] {
            // Kafka: a controller requires CLUSTER_ACTION for its loggers.
            1 if is_controller && it.kind == ResourceKind::BrokerLogger.code() && !it.replaces_all => {
                let is_allowed = permissions.allow(Operation::ClusterAction, Resource::CLUSTER);
                (!is_allowed).then_some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
            }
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
