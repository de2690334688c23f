//! DescribeAcls (29), versions 1-3.
//!
//! Lists the ACL bindings that match a filter. v1: prefixed patterns (KIP-290). v2: flexible encoding. v3:
//! the User resource type (KIP-373).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use cluster::access::{AclFilter, Operation, Resource};
use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use protocol::primitives::DecodeError;

use crate::auth::authorization::{NO_AUTHORIZER, denial_message};
use crate::connections::Caller;
use crate::request::{CloseReason, Header, Reply, Request, large};
use crate::shard::Shard;
use crate::workload::Workload;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeAclsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    // Kafka: code 0 (UNKNOWN) in any field closes the connection.
    if [body.resource_type_filter, body.pattern_type_filter, body.operation, body.permission_type]
        .contains(&0)
    {
        return Reply::Close(CloseReason::Undecodable(DecodeError::Null));
    }
    // A controller would have to copy its state for each change while a helper thread reads it.
    let workload = match caller.controller {
        Some(_) => Workload::Small,
        None => Workload::of(shard.context.image.borrow().security.acls.len()),
    };
    let building = respond(shard.clone(), caller.clone(), header, AclFilter::from(body), workload);
    large::build_reply(shard, caller, workload, Box::pin(building))
}

async fn respond(
    shard: Rc<Shard>,
    caller: Caller,
    header: Header,
    filter: AclFilter,
    workload: Workload,
) -> Reply {
    let error_response = |error: ErrorCode, message| DescribeAclsResponse {
        error_code: error.0,
        error_message: message,
        ..DescribeAclsResponse::default()
    };
    if !shard.auth.permissions(&caller, header.key).allow(Operation::Describe, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&error_response(error, denial_message(error)));
    }
    if shard.context.config.authorizer.is_none() {
        return header.reply(&error_response(ErrorCode::SECURITY_DISABLED, Some(NO_AUTHORIZER.to_owned())));
    }
    if caller.controller.is_some() {
        return header.reply(&describe(&caller.image(&shard.context), &filter));
    }
    let image: Arc<Image> = shard.context.image.borrow().clone();
    header.reply_sized(workload, move || describe(&image, &filter)).await
}

fn describe(image: &Image, filter: &AclFilter) -> DescribeAclsResponse {
    let mut resources: BTreeMap<(i8, &str, i8), Vec<AclDescription>> = BTreeMap::new();
    for acl in image.security.acls.iter().filter(|acl| filter.matches(acl)) {
        let pattern = (acl.resource_type, acl.resource_name.as_str(), acl.pattern_type);
        resources.entry(pattern).or_default().push(AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        });
    }
    let resource = |((resource_type, name, pattern_type), acls): ((i8, &str, i8), _)| DescribeAclsResource {
        resource_type,
        resource_name: name.to_owned(),
        pattern_type,
        acls,
    };
    let resources = resources.into_iter().map(resource).collect();
    DescribeAclsResponse { resources, ..DescribeAclsResponse::default() }
}
