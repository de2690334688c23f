//! What this broker itself asks the cluster's controller for. What clients ask for is forwarded whole.

use cluster::controller::{AllocateProducerIds, Command, CreateTopics, Refused, Reply};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AssignReplicasToDirsResponse,
    CreateTopicsResponse, Message,
};
use reactor::host;

use super::{Member, PATIENCE, RETRY};
use crate::controller::ControllerError;

/// How often a request is sent that the active controller has not answered.
const ATTEMPTS: usize = 50;

impl Member {
    /// As the controller of a single node decides.
    pub(in crate::shard) async fn decide(&self, command: Command) -> Result<Reply, ControllerError> {
        match command {
            Command::CreateTopics(CreateTopics { request, .. }) => {
                let is_heard = |answer: &CreateTopicsResponse| {
                    answer.topics.iter().all(|topic| topic.error_code != ErrorCode::NOT_CONTROLLER.0)
                };
                Ok(Reply::CreateTopics(self.ask(&request, is_heard).await?))
            }
            Command::AllocateProducerIds(AllocateProducerIds { broker_id, .. }) => {
                let request = AllocateProducerIdsRequest { broker_id, broker_epoch: self.broker_epoch.get() };
                let is_heard = |answer: &AllocateProducerIdsResponse| is_heard(answer.error_code);
                let answer = self.ask(&request, is_heard).await?;
                let (first, count) = (answer.producer_id_start, i64::from(answer.producer_id_len));
                Ok(Reply::AllocateProducerIds(match ErrorCode(answer.error_code) {
                    ErrorCode::NONE => Ok(first..first + count),
                    code => Err(Refused { code, message: None }),
                }))
            }
            Command::AssignReplicasToDirs(request) => {
                let is_heard = |answer: &AssignReplicasToDirsResponse| is_heard(answer.error_code);
                Ok(Reply::AssignReplicasToDirs(self.ask(&request, is_heard).await?))
            }
            Command::TakeDirsOffline(lost) => {
                self.lose_dirs(&lost.log_dirs);
                Ok(Reply::TakeDirsOffline(Ok(())))
            }
            // Kafka's controller begins one when it elects, and at no broker's wish.
            Command::StartLeaderEpoch(_) => Ok(Reply::StartLeaderEpoch(Ok(()))),
            other => Err(ControllerError::Forwarded(format!("{other:?}").chars().take(40).collect())),
        }
    }

    /// Asks until whoever is the active controller has answered.
    async fn ask<Q: Message, A: Message>(
        &self,
        request: &Q,
        is_heard: impl Fn(&A) -> bool,
    ) -> Result<A, ControllerError> {
        let mut last = None;
        for _ in 0..ATTEMPTS {
            match self.asking.lock().await.ask::<Q, A>(request, PATIENCE).await {
                Ok(answer) if is_heard(&answer) => return Ok(answer),
                Ok(_) => {}
                Err(error) => last = Some(error),
            }
            host().sleep(RETRY).await;
        }
        Err(last.map_or(ControllerError::Closed, ControllerError::Unheard))
    }
}

fn is_heard(error_code: i16) -> bool {
    error_code != ErrorCode::NOT_CONTROLLER.0
}
