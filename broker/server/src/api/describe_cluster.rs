//! DescribeCluster (60), versions 0-2.
//!
//! v1: the request selects brokers or controllers (KIP-919); a listener serves only its own kind. v2:
//! optionally includes fenced brokers.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::metadata::metadata_version::REGISTER_CONTROLLER_SINCE;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_cluster_response::DescribeClusterBroker;
use protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::metadata::Voter;
use crate::request::{Reply, Request};
use crate::shard::Shard;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeClusterRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let permissions = shard.auth.permissions(caller, header.key);
    let mut response = match &caller.controller {
        None if body.endpoint_type != BROKERS => wrong_endpoint(BROKERS, body.endpoint_type, header.version),
        None => describe_brokers(shard, caller, body.include_fenced_brokers),
        // Kafka: a controller requires ALTER, where a broker requires nothing.
        Some(_) if !permissions.allow(Operation::Alter, Resource::CLUSTER) => {
            let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
            error_response(error, denial_message(error))
        }
        Some(_) if body.endpoint_type != CONTROLLERS => {
            wrong_endpoint(CONTROLLERS, body.endpoint_type, header.version)
        }
        Some(connection) => describe_controllers(&connection.voter, &caller.listener),
    };
    if body.include_cluster_authorized_operations && response.error_code == 0 {
        response.cluster_authorized_operations = permissions.cluster_operations();
    }
    header.reply(&response)
}

fn describe_brokers(shard: &Shard, caller: &Caller, includes_fenced: bool) -> DescribeClusterResponse {
    let image = shard.context.image.borrow();
    let listed = image.brokers.values().filter(|broker| includes_fenced || !broker.is_fenced);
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
    response
}

fn describe_controllers(voter: &Voter, listener: &str) -> DescribeClusterResponse {
    let (leader_id, state) = (voter.status().leadership.leader_id, voter.state());
    let image = state.image();
    if voter.is_caught_up() && image.metadata_version() < REGISTER_CONTROLLER_SINCE {
        let message = "Direct-to-controller communication is not supported with the current MetadataVersion.";
        return error_response(ErrorCode::UNSUPPORTED_VERSION, Some(message.to_owned()));
    }
    let controllers = image.controllers.values().filter_map(|controller| {
        let endpoint = controller.end_points.iter().find(|endpoint| endpoint.name == listener)?;
        Some(DescribeClusterBroker {
            broker_id: controller.controller_id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            ..Default::default()
        })
    });
    let controllers: Vec<_> = controllers.collect();
    // Kafka: a leader that has not registered yet is not named, because clients could not reach it.
    let leader_id = leader_id.filter(|id| controllers.iter().any(|it| it.broker_id == *id));
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: image.cluster_id.clone(),
        controller_id: leader_id.unwrap_or(-1),
        brokers: controllers,
        ..Default::default()
    }
}

fn wrong_endpoint(served: i8, requested: i8, version: i16) -> DescribeClusterResponse {
    let name = |endpoint_type| if endpoint_type == BROKERS { "BROKER" } else { "CONTROLLER" };
    let (error, message) = match requested {
        BROKERS | CONTROLLERS => (
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            format!(
                "The request was sent to an endpoint of type {}, but we wanted an endpoint of type {}",
                name(served),
                name(requested)
            ),
        ),
        _ => (ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, format!("Unsupported endpoint type {requested}")),
    };
    // Version 0 predates both error codes.
    error_response(if version == 0 { ErrorCode::INVALID_REQUEST } else { error }, Some(message))
}

fn error_response(error: ErrorCode, error_message: Option<String>) -> DescribeClusterResponse {
    DescribeClusterResponse { error_code: error.0, error_message, ..Default::default() }
}
