//! Resigns leaderships that a broker still holds from before its restart.
//!
//! Followers may have records that their leader lost in a crash, and truncate them only if the leader's next
//! records have a later leader epoch. Kafka: a 3.x controller accepts a new registration as soon as the old
//! session has expired, and if it has not fenced the broker by then, leaves it as leader in the same epoch.
//! No request raises the epoch, but fencing does, and only an unfenced broker can be fenced.

use std::rc::Rc;

use super::{ClusterMember, TargetState};
use crate::controller::ControllerError;
use crate::shard::Shard;

impl Shard {
    /// Call at startup, once the metadata shows this run's registration and before anything is appended.
    pub(crate) async fn resign_inherited_leaderships(
        self: &Rc<Self>,
        member: &ClusterMember,
    ) -> Result<(), ControllerError> {
        let partitions = self.count_leaderships();
        if partitions == 0 {
            return Ok(());
        }
        tracing::info!(partitions, "resigning leaderships of the previous run, to get new leader epochs");
        member.request_state(TargetState::Resigning, || !member.last_response.borrow().is_fenced).await?;
        let has_resigned = || {
            let is_fenced = self.image.borrow().brokers.get(&member.node_id).is_none_or(|it| it.is_fenced);
            member.last_response.borrow().is_fenced && is_fenced && self.count_leaderships() == 0
        };
        member.request_state(TargetState::Fenced, has_resigned).await
    }

    fn count_leaderships(&self) -> usize {
        let image = self.image.borrow();
        let partitions = image.topics.iter().flat_map(|topic| topic.partitions());
        partitions.filter(|partition| partition.leader == self.config.node_id).count()
    }
}
