//! CreateDelegationToken (38), versions 1-3.
//!
//! Creates a token with which a client can authenticate instead of a password (KIP-48). v3: tokens owned by
//! another user (KIP-373).

use std::rc::Rc;

use reactor::host;

use cluster::access::{Operation, Principal, Resource, ResourceType};
use cluster::controller::CreateDelegationToken;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DelegationTokenRecord,
};

use crate::connections::Caller;
use crate::request::{Reply, Request, random_ids};
use crate::shard::Shard;
use security::sasl::token::token_hmac;

/// The first version whose response includes the token's requester.
const REQUESTER_FROM: i16 = 3;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<CreateDelegationTokenRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let requester = caller.principal();
    let owner = match (&body.owner_principal_type, &body.owner_principal_name) {
        (Some(kind), Some(name)) if !name.is_empty() => {
            Principal { kind: kind.as_str().into(), name: name.as_str().into() }
        }
        _ => (*requester).clone(),
    };
    let mut base_response = CreateDelegationTokenResponse {
        principal_type: owner.kind.to_string(),
        principal_name: owner.name.to_string(),
        ..Default::default()
    };
    if header.version >= REQUESTER_FROM {
        base_response.token_requester_principal_type = requester.kind.to_string();
        base_response.token_requester_principal_name = requester.name.to_string();
    }
    let token_config = match shard.auth.delegation_token_config(caller) {
        Ok(token_config) => token_config.clone(),
        Err(error) => {
            return header.reply(&CreateDelegationTokenResponse { error_code: error.0, ..base_response });
        }
    };
    let renewer = |it: &protocol::messages::create_delegation_token_request::CreatableRenewers| Principal {
        kind: it.principal_type.as_str().into(),
        name: it.principal_name.as_str().into(),
    };
    let owner_resource = Resource { kind: ResourceType::User, name: &owner.to_string() };
    if owner != *requester
        && !shard.auth.permissions(caller, header.key).allow(Operation::CreateTokens, owner_resource)
    {
        let error_code = ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED.0;
        return header.reply(&CreateDelegationTokenResponse { error_code, ..base_response });
    }
    // Kafka: a lifetime that is not positive selects the default, which is also the maximum.
    let requested_ms = Some(body.max_lifetime_ms).filter(|ms| *ms > 0).unwrap_or(i64::MAX);
    let decision = shard.controller.send_local(CreateDelegationToken {
        owner,
        requester: (*requester).clone(),
        renewers: body.renewers.iter().map(renewer).collect(),
        id: random_ids(1)[0],
        now_ms: host().wall_ms(),
        max_lifetime_ms: token_config.max_lifetime_ms.min(requested_ms),
        lifetime_ms: token_config.lifetime_ms,
    });
    Reply::Later(Box::pin(async move {
        let error_response =
            |error: ErrorCode| CreateDelegationTokenResponse { error_code: error.0, ..base_response.clone() };
        header.reply(&match decision.await {
            Ok(Ok(DelegationTokenRecord {
                issue_timestamp,
                max_timestamp,
                expiration_timestamp,
                token_id,
                ..
            })) => CreateDelegationTokenResponse {
                issue_timestamp_ms: issue_timestamp,
                expiry_timestamp_ms: expiration_timestamp,
                max_timestamp_ms: max_timestamp,
                hmac: token_hmac(&token_config.secret, &token_id),
                token_id,
                ..base_response
            },
            Ok(Err(error)) => error_response(error.code),
            Err(error) => error_response(error.code()),
        })
    }))
}
