//! Fetch (1) on a controller listener, versions 13-18.
//!
//! Replicates the metadata log (KIP-595). Older versions lack the topic id, and get INVALID_REQUEST as in
//! Kafka. v15: the replica id moves into `ReplicaState`. v16: the leader's endpoint. v17: the directory id
//! (KIP-853). v18: the fetcher's high watermark (KIP-1166).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::quorum;
use protocol::messages::{FetchRequest, FetchResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<FetchRequest>) -> Reply {
    let body = quorum::Request::Fetch(request.body);
    pass_to_quorum(shard, caller, request.header, Operation::ClusterAction, body, |outcome| match outcome {
        Ok(quorum::Response::Fetch(response)) => response,
        Ok(other) => unreachable!("unexpected response to Fetch: {other:?}"),
        Err(error) => FetchResponse { error_code: error.code.0, ..Default::default() },
    })
}
