//! AlterShareGroupOffsets (91), version 0.
//!
//! Sets the start offsets of an empty share group, and discards its delivery counts (KIP-932). A missing
//! group is created.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};

use crate::connections::Caller;
use crate::request::group::{Requester, check_share_group, error_text, with_share_state_timeout};
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterShareGroupOffsetsRequest>,
) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, AlterShareGroupOffsetsRequest { group_id, topics }) = (request.header, request.body);
    if let Some(rejection) = check_partition_count(topics.iter().map(|topic| topic.partitions.len().max(1))) {
        return rejection;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    if let Err(error) = check_share_group(&shard.context, permissions, Operation::Read, &group_id) {
        return header.reply(&error_response(error));
    }
    let (topics, denied): (Vec<_>, Vec<_>) = topics
        .into_iter()
        .partition(|it| permissions.allow(Operation::Read, Resource::topic(&it.topic_name)));
    let allowed = AlterShareGroupOffsetsRequest { group_id: group_id.clone(), topics };
    let pending = with_share_state_timeout(requester.send(&shard.coordinators, &group_id, allowed));
    let share = shard.share.clone();
    Reply::Later(Box::pin(async move {
        let mut response = pending.await.unwrap_or_else(error_response);
        if response.error_code == ErrorCode::NONE.0 {
            share.invalidate([group_id]);
            response.responses.extend(denied.into_iter().map(unauthorized));
        }
        header.reply(&response)
    }))
}

fn unauthorized(topic: AlterShareGroupOffsetsRequestTopic) -> AlterShareGroupOffsetsResponseTopic {
    let error = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    let partitions = topic.partitions.iter().map(|it| AlterShareGroupOffsetsResponsePartition {
        partition_index: it.partition_index,
        error_code: error.0,
        error_message: Some(error_text(error).to_owned()),
    });
    AlterShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name,
        partitions: partitions.collect(),
        ..Default::default()
    }
}

fn error_response(error: ErrorCode) -> AlterShareGroupOffsetsResponse {
    let error_message = Some(error_text(error).to_owned());
    AlterShareGroupOffsetsResponse { error_code: error.0, error_message, ..Default::default() }
}
