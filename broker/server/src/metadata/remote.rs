//! A cluster member's requests to the remote active controller. Runs on core 0.

use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{AllocateProducerIds, ApiError, Command, CreateTopics, Reply};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, CreateTopicsResponse, Message,
};
use reactor::host;

use super::ControllerError;
use super::lifecycle::BrokerLifecycle;
use crate::context::CoreContext;

mod alter_partition;
mod forwarder;
mod requests;

use alter_partition::IsrProposals;
use forwarder::Forwarder;
use requests::RequestQueue;

/// The request queues to the active controller, each with a connection of its own.
pub(super) struct RemoteController {
    context: Rc<CoreContext>,
    pub(super) lifecycle: Rc<BrokerLifecycle>,
    /// The requests that this broker sends under its own principal.
    requests: RequestQueue,
    pub(super) forwarder: Forwarder,
    proposals: IsrProposals,
}

/// The timeout for requests whose callers retry.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Long enough for an election, because a startup or a move between log directories fails if this request
/// does.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(30);

impl RemoteController {
    pub(super) fn new(context: Rc<CoreContext>, lifecycle: Rc<BrokerLifecycle>) -> Self {
        let queue = || RequestQueue::new(lifecycle.new_channel(), context.metrics.clone());
        let (requests, forwarder) = (queue(), Forwarder::new(queue()));
        Self { context, lifecycle, requests, forwarder, proposals: IsrProposals::default() }
    }

    /// Executes a command on the remote controller, with the same reply as the local controller of a single
    /// node.
    pub(super) async fn decide(&self, command: Command) -> Result<Reply, ControllerError> {
        match command {
            Command::CreateTopics(CreateTopics { request, .. }) => {
                let is_not_controller = |response: &CreateTopicsResponse| {
                    response.topics.iter().any(|topic| topic.error_code == ErrorCode::NOT_CONTROLLER.0)
                };
                Ok(Reply::CreateTopics(self.send_own(&request, SHORT_TIMEOUT, is_not_controller).await?))
            }
            Command::AllocateProducerIds(AllocateProducerIds { broker_id, .. }) => {
                self.allocate_producer_ids(broker_id).await
            }
            Command::AssignReplicasToDirs(request) => self.assign_replicas_to_dirs(&request).await,
            Command::TakeDirsOffline(offline) => {
                self.lifecycle.report_offline_dirs(&offline.log_dirs);
                Ok(Reply::TakeDirsOffline(Ok(())))
            }
            Command::CordonDirs(cordon) => {
                self.lifecycle.report_cordoned_dirs(cordon.log_dirs);
                Ok(Reply::CordonDirs(Ok(())))
            }
            // Kafka's controller starts a leader epoch when it elects a leader, never at a broker's request.
            Command::StartLeaderEpoch(_) => Ok(Reply::StartLeaderEpoch(Ok(()))),
            other => Err(ControllerError::Forwarded(format!("{other:?}").chars().take(40).collect())),
        }
    }

    async fn allocate_producer_ids(&self, broker_id: i32) -> Result<Reply, ControllerError> {
        let request = AllocateProducerIdsRequest { broker_id, broker_epoch: self.lifecycle.broker_epoch() };
        let is_not_controller =
            |it: &AllocateProducerIdsResponse| it.error_code == ErrorCode::NOT_CONTROLLER.0;
        let response = self.send_own(&request, SHORT_TIMEOUT, is_not_controller).await?;
        let (first, count) = (response.producer_id_start, i64::from(response.producer_id_len));
        Ok(Reply::AllocateProducerIds(match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(first..first + count),
            code => {
                self.requests.report(ApiKey::AllocateProducerIds, &code);
                Err(ApiError { code, message: None })
            }
        }))
    }

    async fn assign_replicas_to_dirs(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Result<Reply, ControllerError> {
        let is_not_controller =
            |it: &AssignReplicasToDirsResponse| it.error_code == ErrorCode::NOT_CONTROLLER.0;
        let response = self.send_own(request, ASSIGNMENT_TIMEOUT, is_not_controller).await?;
        let code = ErrorCode(response.error_code);
        // UNSUPPORTED_VERSION only means that the metadata version has no directory assignments.
        if code.is_err() && code != ErrorCode::UNSUPPORTED_VERSION {
            self.requests.report(ApiKey::AssignReplicasToDirs, &code);
        }
        Ok(Reply::AssignReplicasToDirs(response))
    }

    async fn send_own<Q: Message, A: Message>(
        &self,
        request: &Q,
        timeout: Duration,
        is_not_controller: impl Fn(&A) -> bool,
    ) -> Result<A, ApiError> {
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        let api = Q::KEY.and_then(ApiKey::from_i16).expect("only requests are sent");
        let response = self.requests.send(api, request, deadline_ns, is_not_controller).await;
        response
            .map_err(|code| ApiError { code, message: Some("no controller responded in time".to_owned()) })
    }
}
