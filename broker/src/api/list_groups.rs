//! ListGroups (16), versions 0-5.
//!
//! Lists the groups of all cores. v4: state filter (KIP-518). v5: type filter (KIP-848).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Groups, IncomingRequest, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::{ListGroupsRequest, ListGroupsResponse};

use super::{Caller, Reply, Request, Requester};
use crate::coordinator::{CommandBuilder, CoordinatorResult};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ListGroupsRequest>) -> Reply {
    let Requester { version, client } = Requester::new(caller, &request);
    let (header, request) = (request.header, request.body);
    let command = move || -> CommandBuilder<Groups> {
        let (client, request) = (client.clone(), request.clone());
        Box::new(move |ticket| {
            Command::ListGroups(IncomingRequest { ticket, version, client, fresh_id: Uuid::ZERO, request })
        })
    };
    let pending = shard.submit_to_all_coordinators::<Groups>(command);
    let sees_all = shard.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER);
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut response = response(pending.await);
        if !sees_all {
            let permissions = shard.permissions(&caller, header.key);
            response
                .groups
                .retain(|it| permissions.is_visible(Operation::Describe, Resource::group(&it.group_id)));
        }
        header.reply(&response)
    }))
}

/// Kafka: returns the groups of the coordinator partitions that responded, and the first error of the others.
fn response(replies: Vec<CoordinatorResult<Groups>>) -> ListGroupsResponse {
    let mut response = ListGroupsResponse::default();
    for listed in replies {
        match listed {
            Ok(GroupReply::ListGroups(groups)) => response.groups.extend::<Vec<ListedGroup>>(groups),
            Ok(other) => unreachable!("unexpected coordinator reply to ListGroups: {other:?}"),
            Err(error) if response.error_code == ErrorCode::NONE.0 => response.error_code = error.0,
            Err(_) => {}
        }
    }
    response
}
