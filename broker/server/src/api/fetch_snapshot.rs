//! FetchSnapshot (59), versions 0-1.
//!
//! Reads a part of a metadata snapshot (KIP-630). v1: the directory id and the leader's endpoint (KIP-853).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{FetchSnapshotRequest, FetchSnapshotResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<FetchSnapshotRequest>) -> Reply {
    let body = quorum::Request::FetchSnapshot(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::ClusterAction, body, |outcome| match outcome {
        Ok(quorum::Response::FetchSnapshot(response)) => response,
        Ok(other) => unreachable!("unexpected response to FetchSnapshot: {other:?}"),
        Err(error) => FetchSnapshotResponse { error_code: error.code.0, ..Default::default() },
    })
}
