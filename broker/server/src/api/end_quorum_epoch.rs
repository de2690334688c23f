//! EndQuorumEpoch (54), versions 0-1.
//!
//! A leader resigns and names its preferred successors (KIP-595). v1: directory ids and endpoints (KIP-853).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{EndQuorumEpochRequest, EndQuorumEpochResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<EndQuorumEpochRequest>) -> Reply {
    let body = quorum::Request::EndQuorumEpoch(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::ClusterAction, body, |outcome| match outcome {
        Ok(quorum::Response::EndQuorumEpoch(response)) => response,
        Ok(other) => unreachable!("unexpected response to EndQuorumEpoch: {other:?}"),
        Err(error) => EndQuorumEpochResponse { error_code: error.code.0, ..Default::default() },
    })
}
