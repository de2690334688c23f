//! DeleteAcls (31), versions 1-3.
//!
//! Deletes the ACL bindings that match the filters. Decided by the controller; the response is sent once
//! every core has dropped them. v1: prefixed patterns (KIP-290). v2: flexible encoding. v3: the User resource
//! type (KIP-373).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use protocol::primitives::DecodeError;

use crate::auth::authorization::{NO_AUTHORIZER, denial_message};
use crate::connections::Caller;
use crate::request::{CloseReason, Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DeleteAclsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let mut codes = body
        .filters
        .iter()
        .flat_map(|it| [it.resource_type_filter, it.pattern_type_filter, it.operation, it.permission_type]);
    // Kafka: code 0 (UNKNOWN) in any field closes the connection.
    if codes.any(|code| code == 0) {
        return Reply::Close(CloseReason::Undecodable(DecodeError::Null));
    }
    let count = body.filters.len();
    let error_response = move |error: ErrorCode, message: Option<String>| {
        let result =
            DeleteAclsFilterResult { error_code: error.0, error_message: message, matching_acls: Vec::new() };
        DeleteAclsResponse { filter_results: vec![result; count], ..DeleteAclsResponse::default() }
    };
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&error_response(error, denial_message(error)));
    }
    if shard.context.config.authorizer.is_none() {
        return header.reply(&error_response(ErrorCode::SECURITY_DISABLED, Some(NO_AUTHORIZER.to_owned())));
    }
    let decision = shard.controller.send_local(body);
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(response) => header.reply(&response),
            Err(error) => header.reply(&error_response(error.code(), Some(error.to_string()))),
        }
    }))
}
