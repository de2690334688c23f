//! CreateDelegationToken (38), versions 1-3.
//!
//! Creates a token with which a client can authenticate instead of a password (KIP-48). v3: tokens owned by
//! another user (KIP-373).

use std::rc::Rc;

use cluster::access::{Operation, Principal, Resource, ResourceType};
use cluster::controller::{Command, CreateDelegationToken, Reply as Decided};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DelegationTokenRecord,
};
use reactor::host;

use super::{Caller, Reply, Request, random_ids};
use crate::security::token::proof;
use crate::shard::Shard;

/// The first version whose response includes the token's requester.
const NAMES_REQUESTER: i16 = 3;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<CreateDelegationTokenRequest>,
) -> Reply {
    let (header, asked) = (request.header, request.body);
    let requester = caller.principal();
    let owner = match (&asked.owner_principal_type, &asked.owner_principal_name) {
        (Some(kind), Some(name)) if !name.is_empty() => {
            Principal { kind: kind.as_str().into(), name: name.as_str().into() }
        }
        _ => (*requester).clone(),
    };
    let mut unanswered = CreateDelegationTokenResponse {
        principal_type: owner.kind.to_string(),
        principal_name: owner.name.to_string(),
        ..Default::default()
    };
    if header.version >= NAMES_REQUESTER {
        unanswered.token_requester_principal_type = requester.kind.to_string();
        unanswered.token_requester_principal_name = requester.name.to_string();
    }
    let rules = match shard.tokens(caller) {
        Ok(rules) => rules.clone(),
        Err(error) => {
            return header.reply(&CreateDelegationTokenResponse { error_code: error.0, ..unanswered });
        }
    };
    let renewer = |it: &protocol::messages::create_delegation_token_request::CreatableRenewers| Principal {
        kind: it.principal_type.as_str().into(),
        name: it.principal_name.as_str().into(),
    };
    let of = Resource { kind: ResourceType::User, name: &owner.to_string() };
    if owner != *requester && !shard.rights(caller, header.key).allow(Operation::CreateTokens, of) {
        let error_code = ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED.0;
        return header.reply(&CreateDelegationTokenResponse { error_code, ..unanswered });
    }
    // Kafka: a lifetime that is not positive selects the default, which is also the maximum.
    let asked_ms = Some(asked.max_lifetime_ms).filter(|ms| *ms > 0).unwrap_or(i64::MAX);
    let deciding = shard.decide(Command::CreateDelegationToken(CreateDelegationToken {
        owner,
        requester: (*requester).clone(),
        renewers: asked.renewers.iter().map(renewer).collect(),
        id: random_ids(1)[0],
        now_ms: host().wall_ms(),
        max_lifetime_ms: rules.max_lifetime_ms.min(asked_ms),
        lifetime_ms: rules.lifetime_ms,
    }));
    Reply::Later(Box::pin(async move {
        let refused =
            |error: ErrorCode| CreateDelegationTokenResponse { error_code: error.0, ..unanswered.clone() };
        header.reply(&match deciding.await {
            Ok(Decided::CreateDelegationToken(Ok(DelegationTokenRecord {
                issue_timestamp,
                max_timestamp,
                expiration_timestamp,
                token_id,
                ..
            }))) => CreateDelegationTokenResponse {
                issue_timestamp_ms: issue_timestamp,
                expiry_timestamp_ms: expiration_timestamp,
                max_timestamp_ms: max_timestamp,
                hmac: proof(&rules.secret, &token_id),
                token_id,
                ..unanswered
            },
            Ok(Decided::CreateDelegationToken(Err(error))) => refused(error.code),
            Ok(other) => unreachable!("unexpected controller reply to CreateDelegationToken: {other:?}"),
            Err(_) => refused(ErrorCode::KAFKA_STORAGE_ERROR),
        })
    }))
}
