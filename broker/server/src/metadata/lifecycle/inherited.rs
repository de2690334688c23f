//! Resigns leaderships that a broker still holds from before its restart.
//!
//! Followers may have records that their leader lost in a crash, and truncate them only if the leader's next
//! records have a later leader epoch. Kafka: a 3.x controller accepts a new registration as soon as the old
//! session has expired, and if it has not fenced the broker by then, leaves it as leader in the same epoch.
//! No request raises the epoch, but fencing does, and only an unfenced broker can be fenced.

use super::{BrokerLifecycle, TargetState};
use crate::context::CoreContext;
use crate::metadata::ControllerError;

impl BrokerLifecycle {
    /// Call at startup, once the metadata shows this run's registration and before anything is appended.
    pub(crate) async fn resign_inherited_leaderships(
        &self,
        context: &CoreContext,
    ) -> Result<(), ControllerError> {
        let partitions = context.count_leaderships();
        if partitions == 0 {
            return Ok(());
        }
        tracing::info!(partitions, "resigning leaderships of the previous run, to get new leader epochs");
        self.request_state(TargetState::Resigning, || !self.last_response.borrow().is_fenced).await?;
        let has_resigned = || {
            let is_fenced = context.image.borrow().brokers.get(&self.node_id).is_none_or(|it| it.is_fenced);
            self.last_response.borrow().is_fenced && is_fenced && context.count_leaderships() == 0
        };
        self.request_state(TargetState::Fenced, has_resigned).await
    }
}
