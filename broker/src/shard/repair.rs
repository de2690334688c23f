//! A damaged copy of a partition that other brokers have, too: it is never served, and made anew from theirs.
//!
//! The controller hears first that the copy is lost. It then leaves the replicas in sync, and leads no more: an empty copy must not be taken for one
//! that has everything.

use std::rc::Rc;
use std::time::Duration;

use cluster::data_dirs::Assignment;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::Class;

use super::{PartitionId, Shard, here};
use crate::partition::Partition;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Others may have to come in sync before they can take over.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// As far as there is somebody to get it from.
pub(crate) fn repair(partition: Rc<Partition>) {
    let shard = here();
    let repairing = async move {
        let id = PartitionId { topic: partition.dir().topic_id, index: partition.index };
        let lost = Uuid::from_random(Uuid::from_u64_pair(host().random(), host().random()).0);
        if !shard.assign_one(id, lost).await || !shard.until_replaced(id).await {
            return;
        }
        match partition.begin_anew().await {
            Ok(()) => {
                tracing::warn!(partition = %partition.dir(), "a damaged copy is made anew from other brokers'")
            }
            Err(error) => {
                tracing::error!(partition = %partition.dir(), %error, "a damaged copy cannot be set aside");
                return;
            }
        }
        shard.assign_one(id, partition.home().directory_id.get()).await;
    };
    host().spawn(Class::Background, Box::pin(repairing));
}

impl Shard {
    async fn assign_one(self: &Rc<Self>, id: PartitionId, directory: Uuid) -> bool {
        let assignment = Assignment { topic_id: id.topic, partition: id.index, directory };
        let assigned = self.assign_to_dirs(vec![assignment]).await;
        if let Err(error) = &assigned {
            tracing::error!(%error, "the controller does not hear where a copy lies");
        }
        assigned.is_ok()
    }

    /// Waits until this broker's copy does not count any more. False: there is none any more, or the broker stops.
    async fn until_replaced(&self, id: PartitionId) -> bool {
        let node_id = self.config.node_id;
        let mut told_ns = host().now_ns();
        while !self.is_closing() {
            let counts = {
                let image = self.image.borrow();
                let Some(registered) = image.topics.by_id(id.topic).and_then(|it| it.partition(id.index))
                else {
                    return false;
                };
                registered.isr.contains(&node_id) || registered.leader == node_id
            };
            if !counts {
                return true;
            }
            if host().now_ns() - told_ns > TOLD_EVERY.as_nanos() as u64 {
                tracing::error!(topic = %id.topic, partition = id.index, "only the damaged copy was in sync: others have less than it had");
                told_ns = host().now_ns();
            }
            host().sleep(LOOK_EVERY).await;
        }
        false
    }
}
