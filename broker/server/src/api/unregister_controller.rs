//! UnregisterController (94), version 0.
//!
//! Removes the registration of a decommissioned controller. A node rejects a request to unregister itself.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::metadata::command::UnregisterController;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<UnregisterControllerRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&UnregisterControllerResponse {
            error_code: error.0,
            error_message: denial_message(error),
            ..Default::default()
        });
    }
    let decision = shard.controller.send_local(UnregisterController { controller_id: body.controller_id });
    Reply::Later(Box::pin(async move {
        let (error, error_message) = match decision.await {
            Ok(Ok(())) => (ErrorCode::NONE, None),
            Ok(Err(rejection)) => (rejection.code, rejection.message),
            Err(error) => (error.code(), Some(error.to_string())),
        };
        header.reply(&UnregisterControllerResponse {
            error_code: error.0,
            error_message,
            ..Default::default()
        })
    }))
}
