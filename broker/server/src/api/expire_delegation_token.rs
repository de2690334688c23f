//! ExpireDelegationToken (40), versions 1-2.
//!
//! Changes a delegation token's expiry time; a negative period expires it immediately (KIP-48).

use std::rc::Rc;

use cluster::controller::RenewDelegationToken;
use protocol::error_code::ErrorCode;
use protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use reactor::host;

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ExpireDelegationTokenRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let error_response =
        |error: ErrorCode| ExpireDelegationTokenResponse { error_code: error.0, ..Default::default() };
    let token_config = match shard.auth.delegation_token_config(caller) {
        Ok(token_config) => token_config,
        Err(error) => return header.reply(&error_response(error)),
    };
    let Some(id) = shard.auth.find_token_by_hmac(caller, token_config, &body.hmac) else {
        return header.reply(&error_response(ErrorCode::DELEGATION_TOKEN_NOT_FOUND));
    };
    let lifetime_ms = body.expiry_time_period_ms;
    let by = (*caller.principal()).clone();
    let command = RenewDelegationToken { id, by, now_ms: host().wall_ms(), lifetime_ms };
    let decision = shard.controller.send_local(command);
    Reply::Later(Box::pin(async move {
        header.reply(&match decision.await {
            Ok(Ok(expiry_timestamp_ms)) => {
                ExpireDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() }
            }
            Ok(Err(error)) => error_response(error.code),
            Err(error) => error_response(error.code()),
        })
    }))
}
