//! Sends the state changes of share groups to the share coordinators, and reports their outcomes to the group
//! coordinator. Each change has its own task, so that a failing one delays only its group.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::groups::{
    CoordinatorReply, GroupCoordinator, ShareCommand, ShareReply, StateChange, StateChangeOutcome,
};
use cluster::share_state::{SHARE_STATE_TOPIC, ShareKey};
use futures_util::future::join_all;
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::log_limit::LogLimit;
use storage::disk::Class;

use crate::coordinator::runtime::Coordinator;
use crate::coordinator::share_state::ShareStateClient;

const BACKOFF: Duration = Duration::from_millis(200);
const CONCURRENT_ACTIONS_MAX: usize = 1024;

/// Sends one change, unless the coordinator drops its state. After reloading, the coordinator finds the
/// unfinished changes in its log.
struct StateChangeSender {
    client: Rc<ShareStateClient>,
    coordinator: Rc<Coordinator<GroupCoordinator>>,
    generation: u64,
    failure_log: Rc<LogLimit>,
}

/// Runs until the coordinator is closed.
pub(super) async fn send_state_changes(
    client: Rc<ShareStateClient>,
    coordinator: Rc<Coordinator<GroupCoordinator>>,
) {
    let failure_log = Rc::new(LogLimit::default());
    while !coordinator.is_closed() {
        let next = Box::new(|ticket| ShareCommand::NextStateChanges(ticket).into());
        let Ok(CoordinatorReply::Share(ShareReply::NextStateChanges(changes))) =
            coordinator.submit_without_deadline(next).await
        else {
            // The coordinator is reloading its log, or closed.
            if !coordinator.is_closed() {
                host().sleep(BACKOFF).await;
            }
            continue;
        };
        for change in changes {
            let sender = StateChangeSender {
                client: client.clone(),
                coordinator: coordinator.clone(),
                generation: coordinator.generation(),
                failure_log: failure_log.clone(),
            };
            host().spawn(Class::Append, Box::pin(sender.run(change)));
        }
    }
}

impl StateChangeSender {
    async fn run(self, change: StateChange) {
        let outcome = self.send(change).await;
        self.log_failure(&outcome);
        while self.is_current() {
            let outcome = outcome.clone();
            let report = Box::new(|ticket| ShareCommand::StateChanged(ticket, outcome).into());
            if self.coordinator.submit_without_deadline(report).await.is_ok() {
                return;
            }
            host().sleep(BACKOFF).await;
        }
    }

    fn is_current(&self) -> bool {
        !self.coordinator.is_closed() && self.coordinator.generation() == self.generation
    }

    async fn send(&self, StateChange { group, actions }: StateChange) -> StateChangeOutcome {
        let (shared_name, mut errors) = (Arc::<str>::from(&*group), BTreeMap::new());
        for part in Vec::from_iter(actions).chunks(CONCURRENT_ACTIONS_MAX) {
            // A failure takes a timeout, which the remaining parts would multiply.
            if !errors.is_empty() {
                errors.extend(part.iter().map(|(id, _)| (*id, ErrorCode::COORDINATOR_NOT_AVAILABLE)));
                continue;
            }
            let sending = part.iter().map(async |&((topic, partition), action)| {
                let key = ShareKey { group: shared_name.clone(), topic, partition };
                let result = self.client.change(&key, action, || self.is_current()).await;
                Some(((topic, partition), result.err()?))
            });
            errors.extend(join_all(sending).await.into_iter().flatten());
        }
        StateChangeOutcome { group, errors }
    }

    fn log_failure(&self, StateChangeOutcome { group, errors }: &StateChangeOutcome) {
        // A topic that was just created or deleted is unknown to some brokers for a moment.
        let error = errors.values().find(|error| **error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        if let Some(error) = error
            && self.is_current()
            && let Some(suppressed) = self.failure_log.admit(host().now_ns())
        {
            tracing::warn!(
                ?group,
                partitions = errors.len(),
                %error,
                suppressed,
                "failed to initialize or delete a share group's state; check that {SHARE_STATE_TOPIC} exists \
                 and has enough in-sync replicas"
            );
        }
    }
}
