//! DeleteGroups (42), versions 0-3.
//!
//! Deletes empty groups and their offsets (KIP-229). v2: flexible encoding. v3: error messages.

use std::collections::HashSet;
use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use crate::connections::Caller;
use crate::coordinator::command::DeleteGroup;
use crate::request::group::Requester;
use crate::request::{Reply, Request, check_group_count};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DeleteGroupsRequest>) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, body) = (request.header, request.body);
    if let Some(rejection) = check_group_count(body.groups_names.len()) {
        return rejection;
    }
    let mut seen = HashSet::new();
    let unique = body.groups_names.into_iter().filter(|group| seen.insert(group.clone()));
    let permissions = shard.auth.permissions(caller, header.key);
    let pending = unique.map(|group| {
        let pending = match permissions.allow(Operation::Delete, Resource::group(&group)) {
            true => requester.clone().send(&shard.coordinators, &group, DeleteGroup(group.clone())),
            false => Box::pin(ready(Err(ErrorCode::GROUP_AUTHORIZATION_FAILED))),
        };
        (group, pending)
    });
    let pending: Vec<_> = pending.collect();
    Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(pending.len());
        for (group_id, deleted) in pending {
            let error = deleted.await.unwrap_or_else(|error| error);
            let error_message = error.is_err().then(|| error_text(error).to_owned());
            results.push(DeletableGroupResult { group_id, error_code: error.0, error_message });
        }
        header.reply(&DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() })
    }))
}

fn error_text(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::NON_EMPTY_GROUP => "The group is not empty.",
        ErrorCode::GROUP_ID_NOT_FOUND => "The group id does not exist.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        other => other.name(),
    }
}
