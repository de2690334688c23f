//! ExpireDelegationToken (40), versions 1-2.
//!
//! Changes a delegation token's expiry time; a negative period expires it immediately (KIP-48).

use std::rc::Rc;

use cluster::controller::{Command, RenewDelegationToken, Reply as Decided};
use protocol::error_code::ErrorCode;
use protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use reactor::host;

use super::{Caller, Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ExpireDelegationTokenRequest>,
) -> Reply {
    let (header, asked) = (request.header, request.body);
    let refused =
        |error: ErrorCode| ExpireDelegationTokenResponse { error_code: error.0, ..Default::default() };
    let rules = match shard.tokens(caller) {
        Ok(rules) => rules,
        Err(error) => return header.reply(&refused(error)),
    };
    let Some(id) = shard.proved_token(rules, &asked.hmac) else {
        return header.reply(&refused(ErrorCode::DELEGATION_TOKEN_NOT_FOUND));
    };
    let lifetime_ms = asked.expiry_time_period_ms;
    let by = (*caller.principal()).clone();
    let command = RenewDelegationToken { id, by, now_ms: host().wall_ms(), lifetime_ms };
    let deciding = shard.decide(Command::RenewDelegationToken(command));
    Reply::Later(Box::pin(async move {
        header.reply(&match deciding.await {
            Ok(Decided::RenewDelegationToken(Ok(expiry_timestamp_ms))) => {
                ExpireDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() }
            }
            Ok(Decided::RenewDelegationToken(Err(error))) => refused(error.code),
            Ok(other) => unreachable!("unexpected controller reply to ExpireDelegationToken: {other:?}"),
            Err(_) => refused(ErrorCode::KAFKA_STORAGE_ERROR),
        })
    }))
}
