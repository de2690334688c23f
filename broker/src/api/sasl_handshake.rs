//! SaslHandshake (17), versions 0-1.
//!
//! Selects the SASL mechanism. v1: the tokens that follow are wrapped in SaslAuthenticate requests (KIP-152)
//! instead of raw frames.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use reactor::host;

use super::{Caller, Reply, Request, login_failed};
use crate::config::sasl::{Mechanism, Sasl};
use crate::security::login::Handshake;
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<SaslHandshakeRequest>) -> Reply {
    let header = &request.header;
    let sasl = shard.sasl(caller);
    let wanted = Mechanism::from_name(&request.body.mechanism)
        .filter(|wanted| sasl.is_some_and(|sasl| sasl.mechanisms.contains(wanted)));
    let is_bare = header.version == 0;
    let shaken = caller.identity.borrow_mut().login.shake_hands(wanted, is_bare, host().now_ns());
    let answer = |error: ErrorCode, mechanisms| {
        header.reply(&SaslHandshakeResponse { error_code: error.0, mechanisms })
    };
    let mechanisms = || sasl.map(Sasl::names).unwrap_or_default();
    match shaken {
        Handshake::Agreed => answer(ErrorCode::NONE, mechanisms()),
        Handshake::Untimely => answer(ErrorCode::ILLEGAL_SASL_STATE, Vec::new()),
        Handshake::Interrupts => login_failed(shard, answer(ErrorCode::ILLEGAL_SASL_STATE, Vec::new())),
        Handshake::Unsupported => {
            let cause = format!("mechanism {} is not in `sasl.enabled.mechanisms`", request.body.mechanism);
            shard.report_refused_login(caller, None, &cause);
            login_failed(shard, answer(ErrorCode::UNSUPPORTED_SASL_MECHANISM, mechanisms()))
        }
    }
}
