//! Refuses the admin operations that would destroy the topics of the schema registry and of tiered storage,
//! even to those who are authorized. Each method removes them from a request, and returns their results.

use cluster::access::{Operation, Resource};
use cluster::controller::{AlterConfigs, ApiError, Change, ResourceChanges, operation};
use cluster::metadata::ResourceKind;
use config::schema_registry::SCHEMAS_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use protocol::messages::delete_topics_response::DeletableTopicResult;
use protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest};
use tiering::metadata::METADATA_TOPIC;

use super::{Permissions, denial_message};

pub(crate) struct TopicProtection<'a> {
    permissions: Permissions<'a>,
    topics: Vec<(Uuid, ProtectedTopic)>,
}

struct ProtectedTopic {
    name: &'static str,
    contents: &'static str,
    /// The broker setting that enables the protection.
    switch: &'static str,
    partition_rule: &'static str,
    required_configs: &'static [(&'static str, &'static str)],
}

const SCHEMAS: ProtectedTopic = ProtectedTopic {
    name: SCHEMAS_TOPIC,
    contents: "the schema registry",
    switch: "schema_registry",
    partition_rule: "must have one partition",
    required_configs: &[("cleanup.policy", "compact")],
};

const REMOTE_LOG_METADATA: ProtectedTopic = ProtectedTopic {
    name: METADATA_TOPIC,
    contents: "the metadata of tiered storage",
    switch: "remote.log.storage.system.enable",
    partition_rule: "must keep its partition count",
    required_configs: &[
        ("cleanup.policy", "delete"),
        ("remote.storage.enable", "false"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ],
};

impl<'a> Permissions<'a> {
    pub(crate) fn topic_protection(self) -> TopicProtection<'a> {
        let (image, config) = (self.caller.image(&self.auth.context), &self.auth.context.config);
        let protected = [
            config.schema_registry.protects(&image, SCHEMAS_TOPIC).then_some(SCHEMAS),
            config.tiering.is_some().then_some(REMOTE_LOG_METADATA),
        ];
        let existing =
            protected.into_iter().flatten().filter_map(|it| Some((image.topics.by_name(it.name)?.id, it)));
        TopicProtection { permissions: self, topics: existing.collect() }
    }
}

impl TopicProtection<'_> {
    pub(crate) fn refuse_deletion(&self, request: &mut DeleteTopicsRequest) -> Vec<DeletableTopicResult> {
        let refused = self.topics.iter().filter_map(|(id, topic)| {
            let names = request.topic_names.extract_if(.., |name| name == topic.name);
            let topics = request
                .topics
                .extract_if(.., |it| it.topic_id == *id || it.name.as_deref() == Some(topic.name));
            let removed =
                names.map(|name| (Some(name), Uuid::ZERO)).chain(topics.map(|it| (it.name, it.topic_id)));
            let (name, topic_id) = removed.last()?;
            let is_allowed = self.permissions.is_visible(Operation::Delete, Resource::CLUSTER)
                || self.allow(Operation::Delete, topic);
            let ApiError { code, message } = topic.refusal(is_allowed, "cannot be deleted");
            Some(DeletableTopicResult { name, topic_id, error_code: code.0, error_message: message })
        });
        refused.collect()
    }

    pub(crate) fn refuse_partitions(
        &self,
        request: &mut CreatePartitionsRequest,
    ) -> Vec<CreatePartitionsTopicResult> {
        let refused = self.topics.iter().filter_map(|(_, topic)| {
            let name = request.topics.extract_if(.., |it| it.name == topic.name).last()?.name;
            let ApiError { code, message } =
                topic.refusal(self.allow(Operation::Alter, topic), topic.partition_rule);
            Some(CreatePartitionsTopicResult { name, error_code: code.0, error_message: message })
        });
        refused.collect()
    }

    pub(crate) fn refuse_configs(&self, command: &mut AlterConfigs) -> Vec<(ResourceChanges, ApiError)> {
        let refused = self.topics.iter().filter_map(|(_, topic)| {
            let resource = command.resources.extract_if(.., |it| topic.violated_rule(it).is_some()).last()?;
            let rule = topic.violated_rule(&resource)?;
            Some((resource, topic.refusal(self.allow(Operation::AlterConfigs, topic), &rule)))
        });
        refused.collect()
    }

    fn allow(&self, operation: Operation, topic: &ProtectedTopic) -> bool {
        self.permissions.allow(operation, Resource::topic(topic.name))
    }
}

impl ProtectedTopic {
    fn violated_rule(&self, resource: &ResourceChanges) -> Option<String> {
        if resource.kind != ResourceKind::Topic.code() || resource.name != self.name {
            return None;
        }
        let (name, value) =
            self.required_configs.iter().find(|(name, value)| may_change(resource, name, value))?;
        Some(format!("must have {name}={value}"))
    }

    fn refusal(&self, is_allowed: bool, rule: &str) -> ApiError {
        if !is_allowed {
            let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            return ApiError { code, message: denial_message(code) };
        }
        let Self { name, contents, switch, .. } = self;
        let message = format!(
            "The topic {name} stores {contents} and {rule}. To do this anyway, restart the nodes with \
             {switch}=false."
        );
        ApiError::new(ErrorCode::POLICY_VIOLATION, message)
    }
}

/// Removing the topic's own value counts, because the broker's default then applies.
fn may_change(resource: &ResourceChanges, name: &str, value: &str) -> bool {
    let is_safe = |change: &Change| match change.operation {
        operation::SET | operation::APPEND => change.value.as_deref().map(str::trim) == Some(value),
        other => other == operation::SUBTRACT,
    };
    let mut changes = resource.changes.iter().filter(|change| change.name == name).peekable();
    (resource.replaces_all && changes.peek().is_none()) || !changes.all(is_safe)
}
