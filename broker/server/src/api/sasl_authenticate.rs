//! SaslAuthenticate (36), versions 0-2.
//!
//! Carries one message of a SASL exchange. v1: the session lifetime (KIP-368).

use std::rc::Rc;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use security::sasl::auth_state::AuthState;

use crate::connections::Caller;
use crate::request::response::Response;
use crate::request::{CloseReason, Header, Reply, Request, delay_final_reply};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<SaslAuthenticateRequest>) -> Reply {
    let header = request.header;
    let reject = |header: &Header, error: ErrorCode, message: String| {
        let (error_code, error_message) = (error.0, Some(message));
        header.reply(&SaslAuthenticateResponse { error_code, error_message, ..Default::default() })
    };
    if !matches!(caller.identity.borrow().authentication, AuthState::InProgress(_)) {
        let message = "SaslAuthenticate request received after successful authentication".to_owned();
        return reject(&header, ErrorCode::ILLEGAL_SASL_STATE, message);
    }
    let (pending, delay) = (
        shard.auth.authenticate(caller, request.body.auth_bytes),
        shard.context.config.failed_authentication_delay,
    );
    Reply::Later(Box::pin(async move {
        match pending.await {
            Ok(response) => header.reply(&SaslAuthenticateResponse {
                auth_bytes: response.message.into(),
                session_lifetime_ms: response.session_lifetime_ms,
                ..Default::default()
            }),
            Err(message) => {
                delay_final_reply(delay, reject(&header, ErrorCode::SASL_AUTHENTICATION_FAILED, message))
                    .await
            }
        }
    }))
}

/// Handles a raw SASL token without a Kafka request header, as sent after SaslHandshake v0. On failure the
/// connection is closed without a response.
pub(super) fn handle_raw_token(shard: &Rc<Shard>, caller: &Caller, message: Bytes) -> Reply {
    let (pending, delay) =
        (shard.auth.authenticate(caller, message), shard.context.config.failed_authentication_delay);
    Reply::Later(Box::pin(async move {
        match pending.await {
            Ok(response) => {
                let length = i32::try_from(response.message.len())
                    .expect("a SASL response is at most a few hundred bytes");
                let parts = vec![Bytes::copy_from_slice(&length.to_be_bytes()), response.message.into()];
                Reply::Now(Response::from_parts(parts))
            }
            Err(_) => delay_final_reply(delay, Reply::Close(CloseReason::AuthenticationFailed)).await,
        }
    }))
}
