//! DeleteTopics (20), versions 1-6.
//!
//! Decided by the controller. v6: topics by id (KIP-516).

use std::collections::HashMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::DeleteTopics;
use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::delete_topics_response::DeletableTopicResult;
use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};

use crate::auth::authorization::{Permissions, denial_message};
use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

/// The first version in which a request over the controller mutation quota is rejected (KIP-599).
const STRICT_QUOTA_FROM: i16 = 5;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DeleteTopicsRequest>) -> Reply {
    let mutation_quota = shard.quotas.mutation_quota(
        &caller.quota_client(&request.client_id),
        request.header.version >= STRICT_QUOTA_FROM,
    );
    let (header, mut body) = (request.header, request.body);
    // Kafka: if topic deletion is disabled, every caller gets that error and authorization is skipped.
    let mut denied = Vec::new();
    if shard.context.config.delete_topic_enable {
        denied
            .extend(shard.auth.permissions(caller, header.key).topic_protection().refuse_deletion(&mut body));
        let permissions = shard.auth.permissions(caller, header.key);
        denied.extend(remove_unauthorized(&caller.image(&shard.context), permissions, &mut body));
    }
    let mut failed = requested_topics(&body, header.version);
    let command = DeleteTopics { request: body, version: header.version };
    let decision = shard.controller.send_with_quota(command, mutation_quota);
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(mut response) => {
                response.responses.extend(denied);
                header.reply(&response)
            }
            Err(error) => {
                if error.code() != ErrorCode::NOT_CONTROLLER {
                    tracing::error!(%error, "failed to delete topics");
                }
                failed.iter_mut().for_each(|topic| topic.error_code = error.code().0);
                failed.extend(denied);
                header.reply(&DeleteTopicsResponse { responses: failed, ..Default::default() })
            }
        }
    }))
}

/// Removes the topics that the caller may not delete or that cannot be authorized, and returns their errors.
/// The controller's image may be newer than this core's, so a topic is never passed on merely because it
/// seems absent here.
fn remove_unauthorized(
    image: &Image,
    permissions: Permissions<'_>,
    request: &mut DeleteTopicsRequest,
) -> Vec<DeletableTopicResult> {
    if permissions.is_visible(Operation::Delete, Resource::CLUSTER) {
        return Vec::new();
    }
    let mut counts: HashMap<(Option<String>, Uuid), usize> = HashMap::new();
    let mut count = |name, id| *counts.entry((name, id)).or_default() += 1;
    request.topic_names.iter().for_each(|name| count(Some(name.clone()), Uuid::ZERO));
    request.topics.iter().for_each(|topic| count(topic.name.clone(), topic.topic_id));
    let mut denied = Vec::new();
    let mut is_passed_on = |name: &Option<String>, id: Uuid| {
        // The controller rejects these regardless of its image: duplicates, and entries with both or neither
        // of name and id.
        if counts[&(name.clone(), id)] > 1 || name.is_some() != id.is_zero() {
            return true;
        }
        let error_response = authorize(image, permissions, name.as_deref(), id).err();
        let is_allowed = error_response.is_none();
        denied.extend(error_response);
        is_allowed
    };
    request.topic_names.retain(|name| is_passed_on(&Some(name.clone()), Uuid::ZERO));
    request.topics.retain(|topic| is_passed_on(&topic.name, topic.topic_id));
    denied
}

/// Authorizes deleting a topic, identified by name or else by id. An id never changes its name, so the check
/// holds for any later image.
fn authorize(
    image: &Image,
    permissions: Permissions<'_>,
    name: Option<&str>,
    topic_id: Uuid,
) -> Result<(), DeletableTopicResult> {
    let error_response = |name: Option<&str>, error: ErrorCode, error_message| DeletableTopicResult {
        name: name.map(str::to_owned),
        topic_id,
        error_code: error.0,
        error_message,
    };
    let Some(topic) = name.or_else(|| image.topics.by_id(topic_id).map(|it| &*it.name)) else {
        let message = "This server does not host this topic ID.";
        return Err(error_response(None, ErrorCode::UNKNOWN_TOPIC_ID, Some(message.to_owned())));
    };
    let may_describe = permissions.is_visible(Operation::Describe, Resource::topic(topic));
    if permissions.allow(Operation::Delete, Resource::topic(topic)) && may_describe {
        return Ok(());
    }
    if may_describe && image.topics.by_name(topic).is_none() {
        let message = "This server does not host this topic-partition.";
        return Err(error_response(name, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(message.to_owned())));
    }
    let error = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    // Kafka: a topic id is not secret, but its name is revealed only to callers that may describe the topic.
    Err(error_response(may_describe.then_some(topic).or(name), error, denial_message(error)))
}

/// An empty result for each requested topic, in case the controller cannot decide.
fn requested_topics(request: &DeleteTopicsRequest, version: i16) -> Vec<DeletableTopicResult> {
    let by_name = request.topic_names.iter().map(|name| (Some(name.clone()), Default::default()));
    let by_id = request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
    let all: Vec<_> = if version >= 6 { by_id.collect() } else { by_name.collect() };
    let topic = |(name, topic_id)| DeletableTopicResult { name, topic_id, ..Default::default() };
    all.into_iter().map(topic).collect()
}
