//! AddRaftVoter (80), versions 0-1.
//!
//! Makes a running controller a voter (KIP-853). v1: the response need not wait for the commit (KIP-1186).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<AddRaftVoterRequest>) -> Reply {
    let body = quorum::Request::AddRaftVoter(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::Alter, body, |outcome| match outcome {
        Ok(quorum::Response::AddRaftVoter(response)) => response,
        Ok(other) => unreachable!("unexpected response to AddRaftVoter: {other:?}"),
        Err(error) => AddRaftVoterResponse {
            error_code: error.code.0,
            error_message: error.message,
            ..Default::default()
        },
    })
}
