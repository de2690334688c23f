//! ListGroups (16), versions 0-5.
//!
//! Lists the groups of all cores. v4: state filter (KIP-518). v5: type filter (KIP-848).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::{ListGroupsRequest, ListGroupsResponse};

use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::{CloseReason, Reply, Request};
use crate::shard::Shard;
use crate::workload::Workload;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ListGroupsRequest>) -> Reply {
    let requester = Requester::new(caller, &request);
    let header = request.header;
    let pending = shard.coordinators.submit_to_all(requester.command(Uuid::ZERO, request.body));
    let sees_all =
        shard.auth.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER);
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut replies = pending.await;
        let workload = Workload::of(replies.iter().flatten().map(Vec::len).sum());
        let permissions = shard.auth.permissions(&caller, header.key);
        for groups in replies.iter_mut().flatten().filter(|_| !sees_all) {
            // Stale ACLs would hide everything, without an error.
            if !shard.auth.can_authorize(&caller) {
                return Reply::Close(CloseReason::AclsStale);
            }
            groups.retain(|it| permissions.is_visible(Operation::Describe, Resource::group(&it.group_id)));
            workload.yield_if_spent().await;
        }
        header.reply_sized(workload, move || response(replies)).await
    }))
}

/// Kafka: returns the groups of the coordinator partitions that responded, and the first error of the others.
fn response(replies: Vec<Result<Vec<ListedGroup>, ErrorCode>>) -> ListGroupsResponse {
    let mut response = ListGroupsResponse::default();
    for listed in replies {
        match listed {
            Ok(groups) => response.groups.extend(groups),
            Err(error) if response.error_code == ErrorCode::NONE.0 => response.error_code = error.0,
            Err(_) => {}
        }
    }
    response
}
