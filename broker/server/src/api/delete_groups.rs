//! DeleteGroups (42), versions 0-3.
//!
//! Deletes empty groups and their offsets or share state (KIP-229). v2: flexible encoding.
//! v3: error messages.

use std::collections::HashSet;
use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use reactor::host;
use reactor::timeout::with_deadline;

use crate::connections::Caller;
use crate::coordinator::command::DeleteGroup;
use crate::request::group::{Requester, SHARE_STATE_TIMEOUT, error_text};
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
    let coordinators = shard.coordinators.clone();
    let deadline_ns = host().now_ns() + SHARE_STATE_TIMEOUT.as_nanos() as u64;
    let share = shard.share.clone();
    Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(pending.len());
        for (group_id, mut deleted) in pending {
            let (Ok(error) | Err(error)) = match with_deadline(deadline_ns, &mut deleted).await {
                Some(result) => result,
                None if coordinators.is_share_group(group_id.clone()).await => {
                    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
                }
                // Other groups wait only for their own log, as long as an offset commit would.
                None => deleted.await,
            };
            let error_message = error.is_err().then(|| error_text(error).to_owned());
            results.push(DeletableGroupResult { group_id, error_code: error.0, error_message });
        }
        let deleted = results.iter().filter(|it| it.error_code == ErrorCode::NONE.0);
        share.invalidate(deleted.map(|it| it.group_id.clone()));
        header.reply(&DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() })
    }))
}
