//! AlterUserScramCredentials (51), version 0.
//!
//! Creates, changes and deletes users' SCRAM credentials (KIP-554). Decided by the controller.

use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterUserScramCredentialsRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let deleted = body.deletions.iter().map(|it| &it.name);
    let users: Vec<_> = deleted.chain(body.upsertions.iter().map(|it| &it.name)).cloned().collect();
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let users: BTreeSet<_> = users.into_iter().collect();
        return header.reply(&error_response(
            users,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            "Cluster authorization failed.",
        ));
    }
    let decision = shard.controller.send_local(body);
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(response) => header.reply(&response),
            Err(error) => header.reply(&error_response(users, error.code(), &error.to_string())),
        }
    }))
}

fn error_response(
    users: impl IntoIterator<Item = String>,
    error: ErrorCode,
    message: &str,
) -> AlterUserScramCredentialsResponse {
    let error_response = |user| AlterUserScramCredentialsResult {
        user,
        error_code: error.0,
        error_message: Some(message.to_owned()),
    };
    let results = users.into_iter().map(error_response).collect();
    AlterUserScramCredentialsResponse { results, ..AlterUserScramCredentialsResponse::default() }
}
