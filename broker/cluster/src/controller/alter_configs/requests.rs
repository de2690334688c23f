//! Conversions between the command and the two requests that carry it.

use protocol::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs_request as whole,
    incremental_alter_configs_request as single,
};

use super::{AlterConfigs, Change, ResourceChanges, operation};

impl From<IncrementalAlterConfigsRequest> for AlterConfigs {
    fn from(request: IncrementalAlterConfigsRequest) -> Self {
        let resources = request.resources.into_iter().map(|resource| ResourceChanges {
            kind: resource.resource_type,
            name: resource.resource_name,
            changes: resource
                .configs
                .into_iter()
                .map(|it| Change { name: it.name, operation: it.config_operation, value: it.value })
                .collect(),
            replaces_all: false,
        });
        Self { resources: resources.collect(), validate_only: request.validate_only }
    }
}

impl From<AlterConfigsRequest> for AlterConfigs {
    fn from(request: AlterConfigsRequest) -> Self {
        let resources = request.resources.into_iter().map(|resource| ResourceChanges {
            kind: resource.resource_type,
            name: resource.resource_name,
            changes: resource
                .configs
                .into_iter()
                .map(|it| Change { name: it.name, operation: operation::SET, value: it.value })
                .collect(),
            replaces_all: true,
        });
        Self { resources: resources.collect(), validate_only: request.validate_only }
    }
}

impl From<AlterConfigs> for IncrementalAlterConfigsRequest {
    fn from(command: AlterConfigs) -> Self {
        let config = |it: Change| single::AlterableConfig {
            name: it.name,
            config_operation: it.operation,
            value: it.value,
        };
        let resources = command.resources.into_iter().map(|it| single::AlterConfigsResource {
            resource_type: it.kind,
            resource_name: it.name,
            configs: it.changes.into_iter().map(config).collect(),
        });
        Self { resources: resources.collect(), validate_only: command.validate_only }
    }
}

impl From<AlterConfigs> for AlterConfigsRequest {
    fn from(command: AlterConfigs) -> Self {
        let config = |it: Change| whole::AlterableConfig { name: it.name, value: it.value };
        let resources = command.resources.into_iter().map(|it| whole::AlterConfigsResource {
            resource_type: it.kind,
            resource_name: it.name,
            configs: it.changes.into_iter().map(config).collect(),
        });
        Self { resources: resources.collect(), validate_only: command.validate_only }
    }
}
