//! StreamsGroupTopologyDescriptionUpdate (93), version 0.
//!
//! A member uploads its processor graph if a heartbeat response requests it. Kafka passes the graph to a Java
//! plugin. Millstream behaves like Kafka without one: it never requests a description, and rejects uploads.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<StreamsGroupTopologyDescriptionUpdateRequest>,
) -> Reply {
    let permissions = shard.auth.permissions(caller, request.header.key);
    let (error, message) = match permissions.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        true => (ErrorCode::UNSUPPORTED_VERSION, Some("This broker does not store topology descriptions.")),
        false => (ErrorCode::GROUP_AUTHORIZATION_FAILED, None),
    };
    request.header.reply(&StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: error.0,
        error_message: message.map(str::to_owned),
        ..Default::default()
    })
}
