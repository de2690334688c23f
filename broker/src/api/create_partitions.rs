//! CreatePartitions (37), versions 0-3.
//!
//! Decided by the controller. The response is sent once every core knows the new partitions.

use std::collections::HashMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::{Command, CreatePartitions, Reply as Decided};
use protocol::error_code::ErrorCode;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use reactor::host;

use super::{Caller, Reply, Request};
use crate::shard::Shard;
use crate::shard::access::Rights;

/// The first version in which a request over the controller mutation quota is rejected (KIP-599).
const STRICT_FROM: i16 = 3;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<CreatePartitionsRequest>) -> Reply {
    let mutator = shard.mutator(caller, &request.client_id, request.header.version >= STRICT_FROM);
    let (header, mut asked) = (request.header, request.body);
    let denied = forbidden(shard.rights(caller, header.key), &mut asked);
    let names: Vec<_> = asked.topics.iter().map(|topic| topic.name.clone()).collect();
    let command = CreatePartitions { request: asked, random: host().random() };
    let deciding = shard.decide_within(Command::CreatePartitions(command), mutator);
    Reply::Later(Box::pin(async move {
        match deciding.await {
            Ok(Decided::CreatePartitions(mut answer)) => {
                answer.results.extend(denied);
                header.reply(&answer)
            }
            Ok(other) => unreachable!("unexpected controller reply to CreatePartitions: {other:?}"),
            Err(error) => {
                tracing::error!(%error, "failed to create partitions");
                header.reply(&failed(names))
            }
        }
    }))
}

/// Removes the topics that the caller may not alter and returns their errors. Duplicate names stay; the
/// controller rejects them.
fn forbidden(rights: Rights<'_>, asked: &mut CreatePartitionsRequest) -> Vec<CreatePartitionsTopicResult> {
    let mut counts: HashMap<String, usize> = HashMap::new();
    asked.topics.iter().for_each(|topic| *counts.entry(topic.name.clone()).or_default() += 1);
    let is_denied = |topic: &mut CreatePartitionsTopic| {
        counts[&topic.name] == 1 && !rights.allow(Operation::Alter, Resource::topic(&topic.name))
    };
    let denied = asked.topics.extract_if(.., is_denied).map(|topic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        ..CreatePartitionsTopicResult::default()
    });
    denied.collect()
}

fn failed(names: Vec<String>) -> CreatePartitionsResponse {
    let error_code = ErrorCode::KAFKA_STORAGE_ERROR.0;
    let topic = |name| CreatePartitionsTopicResult { name, error_code, ..Default::default() };
    CreatePartitionsResponse { results: names.into_iter().map(topic).collect(), ..Default::default() }
}
