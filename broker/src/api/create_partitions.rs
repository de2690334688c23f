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
use crate::shard::access::Permissions;

/// The first version in which a request over the controller mutation quota is rejected (KIP-599).
const STRICT_QUOTA_FROM: i16 = 3;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<CreatePartitionsRequest>) -> Reply {
    let mutator =
        shard.mutation_quota(caller, &request.client_id, request.header.version >= STRICT_QUOTA_FROM);
    let (header, mut body) = (request.header, request.body);
    let denied = remove_unauthorized(shard.permissions(caller, header.key), &mut body);
    let names: Vec<_> = body.topics.iter().map(|topic| topic.name.clone()).collect();
    let command = CreatePartitions { request: body, random: host().random() };
    let decision = shard.decide_with_quota(Command::CreatePartitions(command), mutator);
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(Decided::CreatePartitions(mut response)) => {
                response.results.extend(denied);
                header.reply(&response)
            }
            Ok(other) => unreachable!("unexpected controller reply to CreatePartitions: {other:?}"),
            Err(error) => {
                tracing::error!(%error, "failed to create partitions");
                header.reply(&storage_error_response(names))
            }
        }
    }))
}

/// Removes the topics that the caller may not alter and returns their errors. Duplicate names stay; the
/// controller rejects them.
fn remove_unauthorized(
    permissions: Permissions<'_>,
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    let mut counts: HashMap<String, usize> = HashMap::new();
    request.topics.iter().for_each(|topic| *counts.entry(topic.name.clone()).or_default() += 1);
    let is_denied = |topic: &mut CreatePartitionsTopic| {
        counts[&topic.name] == 1 && !permissions.allow(Operation::Alter, Resource::topic(&topic.name))
    };
    let denied = request.topics.extract_if(.., is_denied).map(|topic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        ..CreatePartitionsTopicResult::default()
    });
    denied.collect()
}

fn storage_error_response(names: Vec<String>) -> CreatePartitionsResponse {
    let error_code = ErrorCode::KAFKA_STORAGE_ERROR.0;
    let topic = |name| CreatePartitionsTopicResult { name, error_code, ..Default::default() };
    CreatePartitionsResponse { results: names.into_iter().map(topic).collect(), ..Default::default() }
}
