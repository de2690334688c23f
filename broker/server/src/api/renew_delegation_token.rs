//! RenewDelegationToken (39), versions 1-2.
//!
//! Extends the lifetime of a delegation token (KIP-48).

use std::rc::Rc;

use cluster::controller::RenewDelegationToken;
use protocol::error_code::ErrorCode;
use protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use reactor::host;

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<RenewDelegationTokenRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let error_response =
        |error: ErrorCode| RenewDelegationTokenResponse { error_code: error.0, ..Default::default() };
    let token_config = match shard.auth.delegation_token_config(caller) {
        Ok(token_config) => token_config,
        Err(error) => return header.reply(&error_response(error)),
    };
    let Some(id) = shard.auth.find_token_by_hmac(caller, token_config, &body.hmac) else {
        return header.reply(&error_response(ErrorCode::DELEGATION_TOKEN_NOT_FOUND));
    };
    // Kafka: a period that is not positive selects the default, which is also the maximum.
    let requested_ms = Some(body.renew_period_ms).filter(|ms| *ms > 0).unwrap_or(i64::MAX);
    let lifetime_ms = token_config.lifetime_ms.min(requested_ms);
    let by = (*caller.principal()).clone();
    let command = RenewDelegationToken { id, by, now_ms: host().wall_ms(), lifetime_ms };
    let decision = shard.controller.send_local(command);
    Reply::Later(Box::pin(async move {
        header.reply(&match decision.await {
            Ok(Ok(expiry_timestamp_ms)) => {
                RenewDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() }
            }
            Ok(Err(error)) => error_response(error.code),
            Err(error) => error_response(error.code()),
        })
    }))
}
