//! Refuses the admin operations that would destroy the schema registry's topic, even to those who are
//! authorized. Each method removes them from a request, and returns their results.

use cluster::access::{Operation, Resource};
use cluster::controller::{AlterConfigs, ApiError, Change, ResourceChanges, operation};
use cluster::metadata::ResourceKind;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use protocol::messages::delete_topics_response::DeletableTopicResult;
use protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest};

use super::{Permissions, denial_message};
use crate::config::schema_registry::SCHEMAS_TOPIC;

pub(crate) struct TopicProtection<'a> {
    permissions: Permissions<'a>,
    /// `None` if no topic is protected.
    topic_id: Option<Uuid>,
}

impl<'a> Permissions<'a> {
    pub(crate) fn topic_protection(self) -> TopicProtection<'a> {
        let (image, registry) =
            (self.caller.image(&self.auth.context), &self.auth.context.config.schema_registry);
        let topic = image.topics.by_name(SCHEMAS_TOPIC).filter(|it| registry.protects(&image, &it.name));
        TopicProtection { permissions: self, topic_id: topic.map(|it| it.id) }
    }
}

impl TopicProtection<'_> {
    pub(crate) fn refuse_deletion(&self, request: &mut DeleteTopicsRequest) -> Option<DeletableTopicResult> {
        let id = self.topic_id?;
        let names = request.topic_names.extract_if(.., |name| name == SCHEMAS_TOPIC);
        let topics = request
            .topics
            .extract_if(.., |it| it.topic_id == id || it.name.as_deref() == Some(SCHEMAS_TOPIC));
        let removed =
            names.map(|name| (Some(name), Uuid::ZERO)).chain(topics.map(|it| (it.name, it.topic_id)));
        let (name, topic_id) = removed.last()?;
        let is_allowed = self.permissions.is_visible(Operation::Delete, Resource::CLUSTER)
            || self.allow(Operation::Delete);
        let ApiError { code, message } = refusal(is_allowed, "cannot be deleted");
        Some(DeletableTopicResult { name, topic_id, error_code: code.0, error_message: message })
    }

    pub(crate) fn refuse_partitions(
        &self,
        request: &mut CreatePartitionsRequest,
    ) -> Option<CreatePartitionsTopicResult> {
        self.topic_id?;
        let name = request.topics.extract_if(.., |it| it.name == SCHEMAS_TOPIC).last()?.name;
        let ApiError { code, message } = refusal(self.allow(Operation::Alter), "must have one partition");
        Some(CreatePartitionsTopicResult { name, error_code: code.0, error_message: message })
    }

    pub(crate) fn refuse_retention(&self, command: &mut AlterConfigs) -> Option<(ResourceChanges, ApiError)> {
        self.topic_id?;
        let is_topic =
            |it: &ResourceChanges| it.kind == ResourceKind::Topic.code() && it.name == SCHEMAS_TOPIC;
        let resource =
            command.resources.extract_if(.., |it| is_topic(it) && may_enable_retention(it)).last()?;
        Some((resource, refusal(self.allow(Operation::AlterConfigs), "must have cleanup.policy=compact")))
    }

    fn allow(&self, operation: Operation) -> bool {
        self.permissions.allow(operation, Resource::topic(SCHEMAS_TOPIC))
    }
}

/// Removing the topic's own policy counts, because the broker's default then applies.
fn may_enable_retention(resource: &ResourceChanges) -> bool {
    let is_safe = |change: &Change| match change.operation {
        operation::SET | operation::APPEND => change.value.as_deref().map(str::trim) == Some("compact"),
        other => other == operation::SUBTRACT,
    };
    let mut changes = resource.changes.iter().filter(|change| change.name == "cleanup.policy").peekable();
    (resource.replaces_all && changes.peek().is_none()) || !changes.all(is_safe)
}

fn refusal(is_allowed: bool, rule: &str) -> ApiError {
    if !is_allowed {
        let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return ApiError { code, message: denial_message(code) };
    }
    let message = format!(
        "The topic {SCHEMAS_TOPIC} stores the schema registry and {rule}. To do this anyway, restart the nodes \
         with schema_registry=false."
    );
    ApiError::new(ErrorCode::POLICY_VIOLATION, message)
}
