//! SaslHandshake (17), versions 0-1.
//!
//! Selects the SASL mechanism. v1: the tokens that follow are wrapped in SaslAuthenticate requests (KIP-152)
//! instead of raw frames.

use std::rc::Rc;

use reactor::host;

use protocol::error_code::ErrorCode;
use protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::connections::Caller;
use crate::request::{CloseReason, Reply, Request, authentication_failed};
use crate::shard::Shard;
use security::sasl::Mechanism;
use security::sasl::auth_state::HandshakeOutcome;
use security::sasl::settings::Sasl;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<SaslHandshakeRequest>) -> Reply {
    let header = &request.header;
    let sasl = shard.auth.sasl(caller);
    let mechanism = Mechanism::from_name(&request.body.mechanism)
        .filter(|mechanism| sasl.is_some_and(|sasl| sasl.mechanisms.contains(mechanism)));
    // Close instead of failing authentication, which clients do not retry.
    if mechanism.is_some_and(|it| it.name().starts_with("SCRAM")) && !caller.is_image_loaded() {
        return Reply::Close(CloseReason::CredentialsNotLoaded);
    }
    let uses_raw_tokens = header.version == 0;
    let outcome =
        caller.identity.borrow_mut().authentication.handshake(mechanism, uses_raw_tokens, host().now_ns());
    let respond = |error: ErrorCode, mechanisms| {
        header.reply(&SaslHandshakeResponse { error_code: error.0, mechanisms })
    };
    let mechanisms = || sasl.map(Sasl::names).unwrap_or_default();
    match outcome {
        HandshakeOutcome::Accepted => respond(ErrorCode::NONE, mechanisms()),
        HandshakeOutcome::IllegalState => respond(ErrorCode::ILLEGAL_SASL_STATE, Vec::new()),
        HandshakeOutcome::Interrupted => {
            authentication_failed(&shard.context.config, respond(ErrorCode::ILLEGAL_SASL_STATE, Vec::new()))
        }
        HandshakeOutcome::Unsupported => {
            let cause = format!("mechanism {} is not in `sasl.enabled.mechanisms`", request.body.mechanism);
            shard.auth.report_authentication_failure(caller, None, &cause);
            authentication_failed(
                &shard.context.config,
                respond(ErrorCode::UNSUPPORTED_SASL_MECHANISM, mechanisms()),
            )
        }
    }
}
