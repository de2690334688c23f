//! CreateAcls (30), versions 1-3.
//!
//! Creates ACL bindings. Decided by the controller; the response is sent once every core enforces them. v1:
//! prefixed patterns (KIP-290). v2: flexible encoding. v3: the User resource type (KIP-373).

use std::rc::Rc;

use cluster::access::{ANY, MATCH, Operation, Resource};
use cluster::controller::CreateAcls;
use protocol::error_code::ErrorCode;
use protocol::messages::create_acls_response::AclCreationResult;
use protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use protocol::primitives::DecodeError;

use crate::auth::authorization::{NO_AUTHORIZER, denial_message};
use crate::connections::Caller;
use crate::request::{CloseReason, Reply, Request, random_ids};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<CreateAclsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let mut codes = body
        .creations
        .iter()
        .flat_map(|it| [it.resource_type, it.resource_pattern_type, it.operation, it.permission_type]);
    // Kafka: code 0 (UNKNOWN) in any field closes the connection.
    if codes.any(|code| code == 0) {
        return Reply::Close(CloseReason::Undecodable(DecodeError::Null));
    }
    let count = body.creations.len();
    let error_response = move |error: ErrorCode, message: Option<String>| {
        let result = AclCreationResult { error_code: error.0, error_message: message };
        CreateAclsResponse { results: vec![result; count], ..CreateAclsResponse::default() }
    };
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&error_response(error, denial_message(error)));
    }
    if shard.context.config.authorizer.is_none() {
        return header.reply(&error_response(ErrorCode::SECURITY_DISABLED, Some(NO_AUTHORIZER.to_owned())));
    }
    // Kafka: ANY and MATCH are valid only in filters.
    let has_filter = body.creations.iter().any(|it| {
        [it.resource_type, it.operation, it.permission_type].contains(&ANY)
            || [ANY, MATCH].contains(&it.resource_pattern_type)
    });
    if has_filter {
        return header.reply(&error_response(ErrorCode::UNKNOWN_SERVER_ERROR, None));
    }
    let ids = random_ids(count);
    let decision = shard.controller.send_local(CreateAcls { request: body, ids });
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(response) => header.reply(&response),
            Err(error) => header.reply(&error_response(error.code(), Some(error.to_string()))),
        }
    }))
}
