//! DescribeDelegationToken (41), versions 1-3.
//!
//! Lists delegation tokens, including the HMAC needed to authenticate with them (KIP-48). v3: each token's
//! requester (KIP-373).

use std::rc::Rc;

use cluster::access::{Operation, Principal, Resource, ResourceType};
use config::sasl::DelegationTokens;
use protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use protocol::messages::{
    DelegationTokenRecord, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use security::sasl::token::token_hmac;

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

/// The first version whose response includes the token's requester.
const REQUESTER_FROM: i16 = 3;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeDelegationTokenRequest>,
) -> Reply {
    let header = &request.header;
    let token_config = match shard.auth.delegation_token_config(caller) {
        Ok(token_config) => token_config,
        Err(error) => {
            let error_code = error.0;
            return header.reply(&DescribeDelegationTokenResponse { error_code, ..Default::default() });
        }
    };
    let owners = request.body.owners.map(|owners| {
        let name =
            |it: &protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner| {
                format!("{}:{}", it.principal_type, it.principal_name)
            };
        owners.iter().map(name).collect::<Vec<_>>()
    });
    let principal = caller.principal().to_string();
    let permissions = shard.auth.permissions(caller, header.key);
    // A token is as sensitive as a password, so other users' tokens need an ACL.
    let may_describe = |it: &DelegationTokenRecord| {
        let (token, owner) = (ResourceType::DelegationToken, ResourceType::User);
        involves(it, &principal)
            || permissions.is_visible(Operation::Describe, Resource { kind: token, name: &it.token_id })
            || permissions.is_visible(Operation::DescribeTokens, Resource { kind: owner, name: &it.owner })
    };
    // A null owner list selects all owners.
    let is_selected = |it: &&DelegationTokenRecord| {
        owners.as_ref().is_none_or(|owners| owners.iter().any(|one| involves(it, one))) && may_describe(it)
    };
    let image = caller.image(&shard.context);
    let tokens = image
        .security
        .tokens
        .values()
        .filter(is_selected)
        .map(|it| describe_token(it, token_config, header.version))
        .collect();
    header.reply(&DescribeDelegationTokenResponse { tokens, ..Default::default() })
}

/// Whether `principal` is the token's owner, its requester or one of its renewers.
fn involves(token: &DelegationTokenRecord, principal: &str) -> bool {
    token.owner == principal
        || token.requester == principal
        || token.renewers.iter().any(|renewer| renewer == principal)
}

fn describe_token(
    token: &DelegationTokenRecord,
    token_config: &DelegationTokens,
    version: i16,
) -> DescribedDelegationToken {
    let parts = |text: &str| match text.parse::<Principal>() {
        Ok(principal) => (principal.kind.into_string(), principal.name.into_string()),
        Err(_) => (String::new(), text.to_owned()),
    };
    let (principal_type, principal_name) = parts(&token.owner);
    let requester = if version >= REQUESTER_FROM { parts(&token.requester) } else { Default::default() };
    let renewer = |text: &String| {
        let (principal_type, principal_name) = parts(text);
        DescribedDelegationTokenRenewer { principal_type, principal_name }
    };
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type: requester.0,
        token_requester_principal_name: requester.1,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: token_hmac(&token_config.secret, &token.token_id),
        renewers: token.renewers.iter().map(renewer).collect(),
    }
}
