//! DescribeUserScramCredentials (50), version 0.
//!
//! Lists users' SCRAM mechanisms and iteration counts, never the credentials themselves (KIP-554).

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::metadata::Security;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeUserScramCredentialsRequest>,
) -> Reply {
    if !shard.auth.permissions(caller, request.header.key).allow(Operation::Describe, Resource::CLUSTER) {
        return request.header.reply(&unauthorized_response(request.body));
    }
    let image = caller.image(&shard.context);
    // How often each user is listed. An empty list selects all users.
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    for user in request.body.users.iter().flatten() {
        *users.entry(&user.name).or_default() += 1;
    }
    if users.is_empty() {
        users.extend(image.security.scram.keys().map(|(user, _)| (user.as_str(), 1)));
    }
    let results =
        users.into_iter().map(|(user, times)| describe_user(&image.security, user, times)).collect();
    request.header.reply(&DescribeUserScramCredentialsResponse { results, ..Default::default() })
}

/// The response for an unauthorized caller. Kafka: sends no response at all if the request is for all users.
fn unauthorized_response(
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let users = request.users.into_iter().flatten().map(|_| DescribeUserScramCredentialsResult {
        error_code: error.0,
        error_message: denial_message(error),
        ..DescribeUserScramCredentialsResult::default()
    });
    DescribeUserScramCredentialsResponse {
        error_code: error.0,
        error_message: denial_message(error),
        results: users.collect(),
        ..DescribeUserScramCredentialsResponse::default()
    }
}

fn describe_user(security: &Security, user: &str, times: usize) -> DescribeUserScramCredentialsResult {
    let error_response = |error: ErrorCode, message: &str| DescribeUserScramCredentialsResult {
        user: user.to_owned(),
        error_code: error.0,
        error_message: Some(format!("{message}{user}")),
        credential_infos: Vec::new(),
    };
    if times > 1 {
        let message = "Cannot describe SCRAM credentials for the same user twice in a single request: ";
        return error_response(ErrorCode::DUPLICATE_RESOURCE, message);
    }
    let own = security.scram.range((user.to_owned(), i8::MIN)..=(user.to_owned(), i8::MAX));
    let infos: Vec<CredentialInfo> = own
        .map(|((_, mechanism), it)| CredentialInfo { mechanism: *mechanism, iterations: it.iterations })
        .collect();
    if infos.is_empty() {
        let message = "Attempt to describe a user credential that does not exist: ";
        return error_response(ErrorCode::RESOURCE_NOT_FOUND, message);
    }
    DescribeUserScramCredentialsResult {
        user: user.to_owned(),
        credential_infos: infos,
        ..DescribeUserScramCredentialsResult::default()
    }
}
