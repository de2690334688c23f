//! Vote (52), versions 0-2.
//!
//! A candidate requests a vote (KIP-595). v1: directory ids and the leader's endpoint (KIP-853). v2:
//! pre-votes (KIP-996).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{VoteRequest, VoteResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<VoteRequest>) -> Reply {
    let body = quorum::Request::Vote(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::ClusterAction, body, |outcome| match outcome {
        Ok(quorum::Response::Vote(response)) => response,
        Ok(other) => unreachable!("unexpected response to Vote: {other:?}"),
        Err(error) => VoteResponse { error_code: error.code.0, ..Default::default() },
    })
}
