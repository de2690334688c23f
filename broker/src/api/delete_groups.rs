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

use crate::connections::Caller;
use crate::coordinator::command::DeleteGroup;
use crate::mailbox;
use crate::request::group::{Requester, error_text, with_share_state_timeout};
use crate::request::{Reply, Request, check_group_count};
use crate::shard::Shard;
use crate::share::ShareService;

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
        (group, with_share_state_timeout(pending))
    });
    let pending: Vec<_> = pending.collect();
    Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(pending.len());
        for (group_id, deleted) in pending {
            let error = deleted.await.unwrap_or_else(|error| error);
            let error_message = error.is_err().then(|| error_text(error).to_owned());
            results.push(DeletableGroupResult { group_id, error_code: error.0, error_message });
        }
        let deleted = results.iter().filter(|it| it.error_code == ErrorCode::NONE.0);
        mailbox::local::<ShareService>().invalidate(deleted.map(|it| it.group_id.clone()));
        header.reply(&DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() })
    }))
}
