//! CreateTopics (19), versions 2-7.
//!
//! Decided by the controller. The response is sent once every core knows the new topics. v4: -1 selects the
//! broker's defaults (KIP-464). v5: topic configs in the response (KIP-525). v7: topic id in the response
//! (KIP-516).

use std::collections::HashMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::CreateTopics;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::create_topics_response::CreatableTopicResult;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use reactor::host;

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::metadata::METADATA_NAME;
use crate::request::{Reply, Request, random_ids};
use crate::shard::Shard;
use crate::workload::Workload;

/// The first version in which a request over the controller mutation quota is rejected (KIP-599).
const STRICT_QUOTA_FROM: i16 = 6;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<CreateTopicsRequest>) -> Reply {
    let mutation_quota = shard.quotas.mutation_quota(
        &caller.quota_client(&request.client_id),
        request.header.version >= STRICT_QUOTA_FROM,
    );
    let (header, mut body) = (request.header, request.body);
    let permissions = shard.auth.permissions(caller, header.key);
    let denied = remove_unauthorized(permissions, &mut body);
    let names: Vec<_> = body.topics.iter().map(|topic| topic.name.clone()).collect();
    let topic_ids = random_ids(names.len());
    let command = CreateTopics { request: body, topic_ids, random: host().random() };
    let decision = shard.controller.send_with_quota(command, mutation_quota);
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(mut response) => {
                redact_configs(shard.auth.permissions(&caller, header.key), &mut response);
                response.topics.extend(denied);
                let configs = response.topics.iter().flat_map(|topic| &topic.configs).map(Vec::len);
                header.reply_sized(Workload::of(configs.sum()), move || response).await
            }
            Err(error) => {
                if error.code() != ErrorCode::NOT_CONTROLLER {
                    tracing::error!(%error, "failed to create topics");
                }
                let failed = names.into_iter().map(|name| CreatableTopicResult {
                    name,
                    error_code: error.code().0,
                    error_message: Some(error.to_string()),
                    ..CreatableTopicResult::default()
                });
                header.reply(&CreateTopicsResponse {
                    topics: failed.chain(denied).collect(),
                    ..Default::default()
                })
            }
        }
    }))
}

/// Removes the topics that the caller may not create and returns their errors. Duplicate names stay; the
/// controller rejects them.
fn remove_unauthorized(
    permissions: Permissions<'_>,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    if permissions.is_visible(Operation::Create, Resource::CLUSTER) {
        return Vec::new();
    }
    let mut counts: HashMap<String, usize> = HashMap::new();
    request.topics.iter().for_each(|topic| *counts.entry(topic.name.clone()).or_default() += 1);
    let is_denied = |topic: &mut CreatableTopic| {
        let needs_check = counts[&topic.name] == 1 && topic.name != METADATA_NAME;
        needs_check && !permissions.allow(Operation::Create, Resource::topic(&topic.name))
    };
    let denied = request.topics.extract_if(.., is_denied).map(|topic| CreatableTopicResult {
        name: topic.name,
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        error_message: Some("Authorization failed.".to_owned()),
        ..CreatableTopicResult::default()
    });
    denied.collect()
}

/// Kafka: a new topic's configs are returned only to a caller with DescribeConfigs on the topic.
fn redact_configs(permissions: Permissions<'_>, response: &mut CreateTopicsResponse) {
    let is_hidden = |topic: &&mut CreatableTopicResult| {
        topic.error_code == 0
            && !permissions.is_visible(Operation::DescribeConfigs, Resource::topic(&topic.name))
    };
    for topic in response.topics.iter_mut().filter(is_hidden) {
        *topic = CreatableTopicResult {
            name: std::mem::take(&mut topic.name),
            topic_id: topic.topic_id,
            error_message: topic.error_message.take(),
            topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
            ..CreatableTopicResult::default()
        };
    }
}
