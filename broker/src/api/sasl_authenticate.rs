//! SaslAuthenticate (36), versions 0-2.
//!
//! Carries one message of a SASL exchange. v1: the session lifetime (KIP-368).

use std::rc::Rc;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use super::{Caller, Header, Reason, Reply, Request, Response, last_word};
use crate::security::login::Login;
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<SaslAuthenticateRequest>) -> Reply {
    let header = request.header;
    let refuse = |header: &Header, error: ErrorCode, message: String| {
        let (error_code, error_message) = (error.0, Some(message));
        header.reply(&SaslAuthenticateResponse { error_code, error_message, ..Default::default() })
    };
    if !matches!(caller.identity.borrow().login, Login::UnderWay(_)) {
        let message = "SaslAuthenticate request received after successful authentication".to_owned();
        return refuse(&header, ErrorCode::ILLEGAL_SASL_STATE, message);
    }
    let (answering, delay) = (shard.log_in(caller, request.body.auth_bytes), shard.config.login_failed_delay);
    Reply::Later(Box::pin(async move {
        match answering.await {
            Ok(answer) => header.reply(&SaslAuthenticateResponse {
                auth_bytes: answer.message.into(),
                session_lifetime_ms: answer.lasts_ms,
                ..Default::default()
            }),
            Err(message) => {
                last_word(delay, refuse(&header, ErrorCode::SASL_AUTHENTICATION_FAILED, message)).await
            }
        }
    }))
}

/// Handles a raw SASL token without a Kafka request header, as sent after SaslHandshake v0. On failure the
/// connection is closed without a response.
pub(super) fn handle_bare(shard: &Rc<Shard>, caller: &Caller, message: Bytes) -> Reply {
    let (answering, delay) = (shard.log_in(caller, message), shard.config.login_failed_delay);
    Reply::Later(Box::pin(async move {
        match answering.await {
            Ok(answer) => {
                let length = i32::try_from(answer.message.len()).expect("a SASL response is at most a few hundred bytes");
                let parts = vec![Bytes::copy_from_slice(&length.to_be_bytes()), answer.message.into()];
                Reply::Now(Response { parts })
            }
            Err(_) => last_word(delay, Reply::Close(Reason::LoginFailed)).await,
        }
    }))
}
