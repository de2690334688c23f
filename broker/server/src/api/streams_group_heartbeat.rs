//! StreamsGroupHeartbeat (88), versions 0-1.
//!
//! The only membership request of the streams protocol (KIP-1071). It also starts the creation of the
//! application's missing internal topics, with the caller's permissions. v1: a 64-bit recovery lag,
//! and a status for missing client tags. As in Kafka, source topic patterns and topology updates are
//! unsupported.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::RECORDS_MAX;
use cluster::group_settings::StreamsGroupConfig;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use crate::auto_creation::Creator;
use crate::connections::Caller;
use crate::coordinator::command::StreamsHeartbeat;
use crate::request::group::Requester;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<StreamsGroupHeartbeatRequest>,
) -> Reply {
    if let Err(error) = admit(shard, caller, &request.body) {
        return request.header.reply(&error_response(error));
    }
    let (requester, group) = (Requester::new(caller, &request), request.body.group_id.clone());
    let pending = requester.send(&shard.coordinators, &group, StreamsHeartbeat(Box::new(request.body)));
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut reply = pending.await.unwrap_or_else(|error| error_response(error).into());
        let missing = std::mem::take(&mut reply.missing_topics);
        if !missing.is_empty() {
            reply.explain_missing_topics(&create_topics(&shard, &caller, &request.client_id, missing));
        }
        request.header.reply(&reply.response)
    }))
}

fn admit(shard: &Shard, caller: &Caller, request: &StreamsGroupHeartbeatRequest) -> Result<(), ErrorCode> {
    if !StreamsGroupConfig::is_enabled(&shard.context.config.group_defaults, &shard.context.image.borrow()) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let permissions = shard.auth.permissions(caller, ApiKey::StreamsGroupHeartbeat);
    if !permissions.allow(Operation::Read, Resource::group(&request.group_id)) {
        return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    let mut topics = request.topology.iter().flat_map(|topology| &topology.subtopologies).flat_map(|it| {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
        it.source_topics.iter().chain(&it.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
    });
    match topics.all(|topic| permissions.allow(Operation::Describe, Resource::topic(topic))) {
        true => Ok(()),
        false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    }
}

/// Starts creating topics. Returns those that are denied or whose last creation failed, with the reasons.
fn create_topics(
    shard: &Shard,
    caller: &Caller,
    client_id: &[u8],
    mut topics: Vec<CreatableTopic>,
) -> Vec<(String, String)> {
    let permissions = shard.auth.permissions(caller, ApiKey::StreamsGroupHeartbeat);
    // Kafka: no topic is created unless all of them may be.
    if !permissions.is_visible(Operation::Create, Resource::CLUSTER) {
        let denied =
            topics.iter().filter(|it| !permissions.allow(Operation::Create, Resource::topic(&it.name)));
        let denied: Vec<_> = denied.map(|it| (it.name.clone(), "CREATE is not allowed".to_owned())).collect();
        if !denied.is_empty() {
            return denied;
        }
    }
    let failure = |it: &CreatableTopic| Some((it.name.clone(), shard.auto_creation.last_failure(&it.name)?));
    let failures = topics.iter().filter_map(failure).collect();
    topics.truncate(batch_size(&topics));
    let mutation_quota = shard.quotas.mutation_quota(&caller.quota_client(client_id), true);
    let creator = Creator { client: caller.forwarded_client(), client_id, mutation_quota };
    shard.auto_creation.create_topics(topics, creator);
    failures
}

/// How many of the topics the controller accepts in one request. Later heartbeats create the others.
fn batch_size(topics: &[CreatableTopic]) -> usize {
    let mut records = 0;
    let fitting = topics.iter().take_while(|topic| {
        // Besides the topic's own record, there may be one that clears its eligible leader replicas.
        records += 2 + topic.num_partitions.unsigned_abs() as usize + topic.configs.len();
        records <= RECORDS_MAX
    });
    fitting.count().max(1)
}

fn error_response(error: ErrorCode) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse { error_code: error.0, ..StreamsGroupHeartbeatResponse::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_topologies_are_created_in_parts() {
        let topics =
            |count, num_partitions| vec![CreatableTopic { num_partitions, ..Default::default() }; count];
        assert_eq!(batch_size(&topics(3, 98)), 3);
        assert_eq!(batch_size(&topics(300, 98)), 100);
        assert_eq!(batch_size(&topics(2, 50_000)), 1);
    }
}
