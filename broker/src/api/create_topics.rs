//! CreateTopics (19), versions 2-7.
//!
//! Decided by the controller. The response is sent once every core knows the new topics. v4: -1 selects the
//! broker's defaults (KIP-464). v5: topic configs in the response (KIP-525). v7: topic id in the response
//! (KIP-516).

use std::collections::HashMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::{Command, CreateTopics, Reply as Decided};
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::create_topics_response::CreatableTopicResult;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use reactor::host;

use super::{Caller, Reply, Request, random_ids};
use crate::controller::METADATA_NAME;
use crate::shard::Shard;
use crate::shard::access::Rights;

/// The first version in which a request over the controller mutation quota is rejected (KIP-599).
const STRICT_FROM: i16 = 6;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<CreateTopicsRequest>) -> Reply {
    let mutator = shard.mutator(caller, &request.client_id, request.header.version >= STRICT_FROM);
    let (header, mut asked) = (request.header, request.body);
    let rights = shard.rights(caller, header.key);
    let denied = forbidden(rights, &mut asked);
    let names: Vec<_> = asked.topics.iter().map(|topic| topic.name.clone()).collect();
    let topic_ids = random_ids(names.len());
    let command = CreateTopics { request: asked, topic_ids, random: host().random() };
    let deciding = shard.decide_within(Command::CreateTopics(command), mutator);
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        match deciding.await {
            Ok(Decided::CreateTopics(mut answer)) => {
                hide_settings(shard.rights(&caller, header.key), &mut answer);
                answer.topics.extend(denied);
                header.reply(&answer)
            }
            Ok(other) => unreachable!("unexpected controller reply to CreateTopics: {other:?}"),
            Err(error) => {
                tracing::error!(%error, "failed to create topics");
                header.reply(&failed(names))
            }
        }
    }))
}

/// Removes the topics that the caller may not create and returns their errors. Duplicate names stay; the
/// controller rejects them.
fn forbidden(rights: Rights<'_>, asked: &mut CreateTopicsRequest) -> Vec<CreatableTopicResult> {
    if rights.show(Operation::Create, Resource::CLUSTER) {
        return Vec::new();
    }
    let mut counts: HashMap<String, usize> = HashMap::new();
    asked.topics.iter().for_each(|topic| *counts.entry(topic.name.clone()).or_default() += 1);
    let is_denied = |topic: &mut CreatableTopic| {
        let is_judged = counts[&topic.name] == 1 && topic.name != METADATA_NAME;
        is_judged && !rights.allow(Operation::Create, Resource::topic(&topic.name))
    };
    let denied = asked.topics.extract_if(.., is_denied).map(|topic| CreatableTopicResult {
        name: topic.name,
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        error_message: Some("Authorization failed.".to_owned()),
        ..CreatableTopicResult::default()
    });
    denied.collect()
}

/// Kafka: a new topic's configs are returned only to a caller with DescribeConfigs on the topic.
fn hide_settings(rights: Rights<'_>, answer: &mut CreateTopicsResponse) {
    let is_hidden = |topic: &&mut CreatableTopicResult| {
        topic.error_code == 0 && !rights.show(Operation::DescribeConfigs, Resource::topic(&topic.name))
    };
    for topic in answer.topics.iter_mut().filter(is_hidden) {
        *topic = CreatableTopicResult {
            name: std::mem::take(&mut topic.name),
            topic_id: topic.topic_id,
            error_message: topic.error_message.take(),
            topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
            ..CreatableTopicResult::default()
        };
    }
}

fn failed(names: Vec<String>) -> CreateTopicsResponse {
    let error_code = ErrorCode::KAFKA_STORAGE_ERROR.0;
    let topic = |name| CreatableTopicResult { name, error_code, ..CreatableTopicResult::default() };
    CreateTopicsResponse { topics: names.into_iter().map(topic).collect(), ..CreateTopicsResponse::default() }
}
