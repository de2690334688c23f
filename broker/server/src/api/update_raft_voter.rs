//! UpdateRaftVoter (82), version 0.
//!
//! A voter reports its endpoints and its supported range of `kraft.version` (KIP-853).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{UpdateRaftVoterRequest, UpdateRaftVoterResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<UpdateRaftVoterRequest>) -> Reply {
    let body = quorum::Request::UpdateRaftVoter(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::ClusterAction, body, |outcome| match outcome {
        Ok(quorum::Response::UpdateRaftVoter(response)) => response,
        Ok(other) => unreachable!("unexpected response to UpdateRaftVoter: {other:?}"),
        Err(error) => UpdateRaftVoterResponse { error_code: error.code.0, ..Default::default() },
    })
}
