//! DeleteShareGroupOffsets (92), version 0.
//!
//! Deletes an empty share group's state for some topics (KIP-932).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};

use crate::connections::Caller;
use crate::request::group::{Requester, check_share_group, error_text, with_share_state_timeout};
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DeleteShareGroupOffsetsRequest>,
) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, DeleteShareGroupOffsetsRequest { group_id, topics }) = (request.header, request.body);
    if let Some(rejection) = check_partition_count(topics.iter().map(|_| 1)) {
        return rejection;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    if let Err(error) = check_share_group(&shard.context, permissions, Operation::Delete, &group_id) {
        return header.reply(&error_response(error));
    }
    let (topics, denied): (Vec<_>, Vec<_>) = topics
        .into_iter()
        .partition(|it| permissions.allow(Operation::Read, Resource::topic(&it.topic_name)));
    let allowed = DeleteShareGroupOffsetsRequest { group_id: group_id.clone(), topics };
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

fn unauthorized(topic: DeleteShareGroupOffsetsRequestTopic) -> DeleteShareGroupOffsetsResponseTopic {
    let error = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    DeleteShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name,
        error_code: error.0,
        error_message: Some(error_text(error).to_owned()),
        ..Default::default()
    }
}

fn error_response(error: ErrorCode) -> DeleteShareGroupOffsetsResponse {
    let error_message = Some(error_text(error).to_owned());
    DeleteShareGroupOffsetsResponse { error_code: error.0, error_message, ..Default::default() }
}
