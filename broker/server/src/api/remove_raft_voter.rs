//! RemoveRaftVoter (81), version 0.
//!
//! Removes a controller from the voter set (KIP-853).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<RemoveRaftVoterRequest>) -> Reply {
    let body = quorum::Request::RemoveRaftVoter(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::Alter, body, |outcome| match outcome {
        Ok(quorum::Response::RemoveRaftVoter(response)) => response,
        Ok(other) => unreachable!("unexpected response to RemoveRaftVoter: {other:?}"),
        Err(error) => RemoveRaftVoterResponse {
            error_code: error.code.0,
            error_message: error.message,
            ..Default::default()
        },
    })
}
