//! CreatePartitions (37), versions 0-3.
//!
//! Decided by the controller. The response is sent once every core knows the new partitions.

use std::collections::HashMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::CreatePartitions;
use protocol::error_code::ErrorCode;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use reactor::host;

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

/// The first version in which a request over the controller mutation quota is rejected (KIP-599).
const STRICT_QUOTA_FROM: i16 = 3;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<CreatePartitionsRequest>) -> Reply {
    let mutation_quota = shard.quotas.mutation_quota(
        &caller.quota_client(&request.client_id),
        request.header.version >= STRICT_QUOTA_FROM,
    );
    let (header, mut body) = (request.header, request.body);
    let mut denied =
        shard.auth.permissions(caller, header.key).topic_protection().refuse_partitions(&mut body);
    denied.extend(remove_unauthorized(shard.auth.permissions(caller, header.key), &mut body));
    let names: Vec<_> = body.topics.iter().map(|topic| topic.name.clone()).collect();
    let command = CreatePartitions { request: body, random: host().random() };
    let decision = shard.controller.send_with_quota(command, mutation_quota);
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(mut response) => {
                response.results.extend(denied);
                header.reply(&response)
            }
            Err(error) => {
                if error.code() != ErrorCode::NOT_CONTROLLER {
                    tracing::error!(%error, "failed to create partitions");
                }
                let failed = names.into_iter().map(|name| CreatePartitionsTopicResult {
                    name,
                    error_code: error.code().0,
                    error_message: Some(error.to_string()),
                });
                header.reply(&CreatePartitionsResponse {
                    results: failed.chain(denied).collect(),
                    ..Default::default()
                })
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
