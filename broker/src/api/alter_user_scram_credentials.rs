//! AlterUserScramCredentials (51), version 0.
//!
//! Creates, changes and deletes users' SCRAM credentials (KIP-554). Decided by the controller.

use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::{Command, Reply as Decided};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

use super::{Caller, Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterUserScramCredentialsRequest>,
) -> Reply {
    let (header, asked) = (request.header, request.body);
    let deleted = asked.deletions.iter().map(|it| &it.name);
    let users: Vec<_> = deleted.chain(asked.upsertions.iter().map(|it| &it.name)).cloned().collect();
    if !shard.rights(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let users: BTreeSet<_> = users.into_iter().collect();
        return header.reply(&refused(
            users,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            "Cluster authorization failed.",
        ));
    }
    let deciding = shard.decide(Command::AlterUserScramCredentials(asked));
    Reply::Later(Box::pin(async move {
        match deciding.await {
            Ok(Decided::AlterUserScramCredentials(answer)) => header.reply(&answer),
            Ok(other) => unreachable!("unexpected controller reply to AlterUserScramCredentials: {other:?}"),
            Err(error) => header.reply(&refused(users, ErrorCode::KAFKA_STORAGE_ERROR, &error.to_string())),
        }
    }))
}

fn refused(
    users: impl IntoIterator<Item = String>,
    error: ErrorCode,
    message: &str,
) -> AlterUserScramCredentialsResponse {
    let refused = |user| AlterUserScramCredentialsResult {
        user,
        error_code: error.0,
        error_message: Some(message.to_owned()),
    };
    let results = users.into_iter().map(refused).collect();
    AlterUserScramCredentialsResponse { results, ..AlterUserScramCredentialsResponse::default() }
}
