//! RenewDelegationToken (39), versions 1-2.
//!
//! Extends the lifetime of a delegation token (KIP-48).

use std::rc::Rc;

use cluster::controller::{Command, RenewDelegationToken, Reply as Decided};
use protocol::error_code::ErrorCode;
use protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use reactor::host;

use super::{Caller, Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<RenewDelegationTokenRequest>,
) -> Reply {
    let (header, asked) = (request.header, request.body);
    let refused =
        |error: ErrorCode| RenewDelegationTokenResponse { error_code: error.0, ..Default::default() };
    let rules = match shard.tokens(caller) {
        Ok(rules) => rules,
        Err(error) => return header.reply(&refused(error)),
    };
    let Some(id) = shard.proved_token(rules, &asked.hmac) else {
        return header.reply(&refused(ErrorCode::DELEGATION_TOKEN_NOT_FOUND));
    };
    // Kafka: a period that is not positive selects the default, which is also the maximum.
    let asked_ms = Some(asked.renew_period_ms).filter(|ms| *ms > 0).unwrap_or(i64::MAX);
    let lifetime_ms = rules.lifetime_ms.min(asked_ms);
    let by = (*caller.principal()).clone();
    let command = RenewDelegationToken { id, by, now_ms: host().wall_ms(), lifetime_ms };
    let deciding = shard.decide(Command::RenewDelegationToken(command));
    Reply::Later(Box::pin(async move {
        header.reply(&match deciding.await {
            Ok(Decided::RenewDelegationToken(Ok(expiry_timestamp_ms))) => {
                RenewDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() }
            }
            Ok(Decided::RenewDelegationToken(Err(error))) => refused(error.code),
            Ok(other) => unreachable!("unexpected controller reply to RenewDelegationToken: {other:?}"),
            Err(_) => refused(ErrorCode::KAFKA_STORAGE_ERROR),
        })
    }))
}
