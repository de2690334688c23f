//! PollHandovers (32009), version 0. Private to Millstream.
//!
//! A broker waits until the controller is about to give some of its leaderships to other brokers.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{PollHandoversRequest, PollHandoversResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<PollHandoversRequest>) -> Reply {
    let header = request.header;
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let waiting = shard.controller.await_handovers(request.body);
    Reply::Later(Box::pin(async move { header.reply(&waiting.await.unwrap_or_else(error_response)) }))
}

fn error_response(error: ErrorCode) -> PollHandoversResponse {
    PollHandoversResponse { error_code: error.0, ..Default::default() }
}
