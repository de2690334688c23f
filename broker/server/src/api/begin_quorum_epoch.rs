//! BeginQuorumEpoch (53), versions 0-1.
//!
//! A new leader announces its epoch (KIP-595). v1: directory ids and endpoints (KIP-853).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{BeginQuorumEpochRequest, BeginQuorumEpochResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<BeginQuorumEpochRequest>) -> Reply {
    let body = quorum::Request::BeginQuorumEpoch(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::ClusterAction, body, |outcome| match outcome {
        Ok(quorum::Response::BeginQuorumEpoch(response)) => response,
        Ok(other) => unreachable!("unexpected response to BeginQuorumEpoch: {other:?}"),
        Err(error) => BeginQuorumEpochResponse { error_code: error.code.0, ..Default::default() },
    })
}
