//! DescribeCluster (60), versions 0-2.
//!
//! v1: the request selects brokers or controllers (KIP-919); a broker listener serves only brokers. v2:
//! optionally includes fenced brokers.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::describe_cluster_response::DescribeClusterBroker;
use protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeClusterRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if body.endpoint_type != BROKERS {
        return header.reply(&wrong_endpoint(body.endpoint_type));
    }
    let image = shard.context.image.borrow();
    let listed = image.brokers.values().filter(|broker| body.include_fenced_brokers || !broker.is_fenced);
    let brokers = listed.filter_map(|broker| {
        let endpoint = broker.endpoint(&caller.listener)?;
        Some(DescribeClusterBroker {
            broker_id: broker.id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
            is_fenced: broker.is_fenced,
        })
    });
    let mut response = DescribeClusterResponse {
        cluster_id: image.cluster_id.clone(),
        controller_id: shard.context.advertised_controller_id(),
        brokers: brokers.collect(),
        error_message: None,
        ..DescribeClusterResponse::default()
    };
    if let Some(cores) = shard.context.core_nodes(&caller.listener) {
        let this_broker =
            response.brokers.iter().position(|broker| broker.broker_id == shard.context.config.node_id);
        let this_broker = this_broker.map(|at| response.brokers.remove(at)).unwrap_or_default();
        response.brokers.extend(cores.endpoints(&image).map(|(broker_id, endpoint)| DescribeClusterBroker {
            broker_id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            ..this_broker.clone()
        }));
        response.controller_id = cores.id(0);
    }
    if body.include_cluster_authorized_operations {
        response.cluster_authorized_operations =
            shard.auth.permissions(caller, header.key).cluster_operations();
    }
    header.reply(&response)
}

fn wrong_endpoint(endpoint_type: i8) -> DescribeClusterResponse {
    let (error, message) = match endpoint_type {
        CONTROLLERS => (
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER".to_owned(),
        ),
        _ => (ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, format!("Unsupported endpoint type {endpoint_type}")),
    };
    DescribeClusterResponse { error_code: error.0, error_message: Some(message), ..Default::default() }
}
