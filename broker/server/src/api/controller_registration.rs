//! ControllerRegistration (70), version 0.
//!
//! A starting controller registers its endpoints and supported features (KIP-919).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{ControllerRegistrationRequest, ControllerRegistrationResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ControllerRegistrationRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, None));
    }
    let decision = shard.controller.send_local(body);
    Reply::Later(Box::pin(async move {
        header.reply(&match decision.await {
            Ok(Ok(())) => ControllerRegistrationResponse::default(),
            Ok(Err(rejection)) => error_response(rejection.code, rejection.message),
            Err(error) => error_response(error.code(), Some(error.to_string())),
        })
    }))
}

fn error_response(error: ErrorCode, error_message: Option<String>) -> ControllerRegistrationResponse {
    ControllerRegistrationResponse { error_code: error.0, error_message, ..Default::default() }
}
