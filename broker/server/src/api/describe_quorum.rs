//! DescribeQuorum (55), versions 0-2.
//!
//! Describes the metadata quorum's leader, voters, observers and their offsets (KIP-595). v1: each replica's
//! last fetch time (KIP-836). v2: directory ids and voter endpoints (KIP-853).

use std::rc::Rc;

use cluster::access::Operation;
use cluster::metadata::Endpoint;
use cluster::quorum;
use protocol::messages::describe_quorum_response::{Listener, Node};
use protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

use crate::connections::Caller;
use crate::request::quorum::pass_to_quorum;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeQuorumRequest>) -> Reply {
    let body = quorum::Request::DescribeQuorum(request.body);
    let single_node = caller.controller.is_none().then(|| broker_node(shard));
    pass_to_quorum(shard, caller, request.header, Operation::Describe, body, move |outcome| match outcome {
        Ok(quorum::Response::DescribeQuorum(response)) => match single_node {
            Some(node) if response.nodes.len() == 1 => {
                DescribeQuorumResponse { nodes: vec![node], ..response }
            }
            _ => response,
        },
        Ok(other) => unreachable!("unexpected response to DescribeQuorum: {other:?}"),
        Err(error) => DescribeQuorumResponse {
            error_code: error.code.0,
            error_message: error.message,
            ..Default::default()
        },
    })
}

/// How a single node describes itself to its clients: by its broker listeners, because its controller
/// listener may be closed.
fn broker_node(shard: &Shard) -> Node {
    let (image, node_id) = (shard.context.image.borrow(), shard.context.config.node_id);
    let endpoints = image.brokers.get(&node_id).into_iter().flat_map(|broker| &broker.endpoints);
    let listener =
        |it: &Endpoint| Listener { name: it.listener.clone(), host: it.host.clone(), port: it.port };
    Node { node_id, listeners: endpoints.map(listener).collect() }
}
