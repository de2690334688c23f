//! DeleteGroups (42), versions 0-3.
//!
//! Deletes empty groups and their offsets (KIP-229). v2: flexible encoding. v3: error messages.

use std::collections::HashSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use super::{Asker, Caller, GroupQuestion, Reply, Request};
use crate::shard::Shard;

const QUESTION: GroupQuestion<String, ErrorCode> = GroupQuestion {
    command: Command::DeleteGroup,
    answer: |reply| match reply {
        GroupReply::DeleteGroup(error) => Some(error),
        _ => None,
    },
    refused: |error| error,
};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DeleteGroupsRequest>) -> Reply {
    let asker = Asker::of(caller, &request);
    let (header, asked) = (request.header, request.body);
    if let Some(refused) = super::too_many_groups(asked.groups_names.len()) {
        return refused;
    }
    let mut seen = HashSet::new();
    let once = asked.groups_names.into_iter().filter(|group| seen.insert(group.clone()));
    let rights = shard.rights(caller, header.key);
    let asking = once.map(|group| {
        let asking = match rights.allow(Operation::Delete, Resource::group(&group)) {
            true => QUESTION.ask(shard, asker.clone(), &group, group.clone()),
            false => QUESTION.refuse(ErrorCode::GROUP_AUTHORIZATION_FAILED),
        };
        (group, asking)
    });
    let asking: Vec<_> = asking.collect();
    Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(asking.len());
        for (group_id, deleted) in asking {
            let error = deleted.await;
            let error_message = error.is_err().then(|| said(error).to_owned());
            results.push(DeletableGroupResult { group_id, error_code: error.0, error_message });
        }
        header.reply(&DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() })
    }))
}

fn said(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::NON_EMPTY_GROUP => "The group is not empty.",
        ErrorCode::GROUP_ID_NOT_FOUND => "The group id does not exist.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        other => other.name(),
    }
}
