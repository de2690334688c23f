//! ListGroups (16), versions 0-5.
//!
//! Lists the groups of all cores. v4: state filter (KIP-518). v5: type filter (KIP-848).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Asked, Command, Groups, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::{ListGroupsRequest, ListGroupsResponse};

use super::{Asker, Caller, Reply, Request};
use crate::coordinator::{Answered, Question};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ListGroupsRequest>) -> Reply {
    let Asker { version, client } = Asker::of(caller, &request);
    let (header, request) = (request.header, request.body);
    let question = move || -> Question<Groups> {
        let (client, request) = (client.clone(), request.clone());
        Box::new(move |ticket| {
            Command::ListGroups(Asked { ticket, version, client, fresh_id: Uuid::ZERO, request })
        })
    };
    let asking = shard.ask_all::<Groups>(question);
    let sees_all = shard.rights(caller, header.key).show(Operation::Describe, Resource::CLUSTER);
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut answer = answer(asking.await);
        if !sees_all {
            let rights = shard.rights(&caller, header.key);
            answer.groups.retain(|it| rights.show(Operation::Describe, Resource::group(&it.group_id)));
        }
        header.reply(&answer)
    }))
}

/// Kafka: returns the groups of the coordinator partitions that responded, and the first error of the others.
fn answer(asked: Vec<Answered<Groups>>) -> ListGroupsResponse {
    let mut answer = ListGroupsResponse::default();
    for listed in asked {
        match listed {
            Ok(GroupReply::ListGroups(groups)) => answer.groups.extend::<Vec<ListedGroup>>(groups),
            Ok(other) => unreachable!("unexpected coordinator reply to ListGroups: {other:?}"),
            Err(error) if answer.error_code == ErrorCode::NONE.0 => answer.error_code = error.0,
            Err(_) => {}
        }
    }
    answer
}
