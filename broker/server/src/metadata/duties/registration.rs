//! ControllerRegistration: publishes this controller's endpoints and the features that it supports.

use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{Command, Reply};
use cluster::metadata::{Endpoint, features};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::controller_registration_request::{Feature, Listener};
use protocol::messages::{ControllerRegistrationRequest, ControllerRegistrationResponse};
use reactor::host;
use reactor::log_limit::FailureStreak;
use reactor::timeout::with_timeout;

use crate::metadata::active::ControllerChannel;
use crate::metadata::lifecycle::{REQUEST_TIMEOUT, RETRY_BACKOFF};
use crate::metadata::monitor::decide;
use crate::metadata::{Node, Voter};

/// The first `metadata.version` that has controller registrations, 3.7-IV0.
const SUPPORTED_SINCE: i16 = 15;
const SLOW_RETRY_BACKOFF: Duration = Duration::from_secs(2);

/// Registers whenever the metadata lacks this run's registration.
pub(super) async fn keep_registered(voter: Rc<Voter>, node: Node) {
    let (request, failures) = (request(&node), FailureStreak::default());
    while !voter.is_stopped() {
        if !is_due(&voter, &request) {
            voter.changed().await;
            continue;
        }
        match send(&voter, &request).await {
            Ok(()) => {
                failures.succeeded(host().now_ns());
                let applying = async {
                    while is_due(&voter, &request) {
                        voter.changed().await;
                    }
                };
                with_timeout(REQUEST_TIMEOUT, applying).await;
                // If another process has this node id, the two replace each other's registration.
                host().sleep(SLOW_RETRY_BACKOFF).await;
            }
            Err(cause) => {
                if let Some(failing_for) = failures.failed(host().now_ns()) {
                    tracing::warn!(cause, ?failing_for, "failed to register this controller; retrying");
                }
                host().sleep(if failures.is_lasting() { SLOW_RETRY_BACKOFF } else { RETRY_BACKOFF }).await;
            }
        }
    }
}

fn request(node: &Node) -> ControllerRegistrationRequest {
    let listener = |endpoint: &Endpoint| Listener {
        name: endpoint.listener.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.protocol.code(),
    };
    let feature = |feature: &features::Feature| Feature {
        name: feature.name.to_owned(),
        min_supported_version: feature.min,
        max_supported_version: feature.max,
    };
    ControllerRegistrationRequest {
        controller_id: node.settings.node_id,
        incarnation_id: Uuid::from_u64_pair(host().random(), host().random()),
        zk_migration_ready: false,
        listeners: node.controller_endpoints.iter().map(listener).collect(),
        features: features::supported().map(feature).collect(),
    }
}

fn is_due(voter: &Voter, request: &ControllerRegistrationRequest) -> bool {
    let state = voter.state();
    let registered = state.image().controllers.get(&request.controller_id);
    registered.is_none_or(|it| it.incarnation_id != request.incarnation_id)
        && state.image().feature(features::METADATA_VERSION) >= SUPPORTED_SINCE
        && voter.feed().active().leader_id().is_some()
}

async fn send(voter: &Rc<Voter>, request: &ControllerRegistrationRequest) -> Result<(), String> {
    if voter.active_epoch().is_some() {
        let command = Command::RegisterController(request.clone());
        return match voter.decide_with(|controller, _| decide(controller, command)).await {
            Ok(Reply::RegisterController(Err(rejection))) => Err(rejection.code.to_string()),
            decided => decided.map(drop).map_err(|error| error.to_string()),
        };
    }
    let mut channel =
        ControllerChannel::new(voter.feed().active().clone(), request.controller_id.to_string());
    let response: ControllerRegistrationResponse =
        channel.send(request, REQUEST_TIMEOUT).await.map_err(|error| error.to_string())?;
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => Ok(()),
        code => Err(format!("the active controller responded with {}", code.name())),
    }
}
