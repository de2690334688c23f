//! A damaged copy of a partition that other brokers have, too, is made anew from theirs.
//!
//! A copy that lacks something must never lead, whenever its broker dies. Kafka's controllers elect no replica in a directory that they
//! do not know, so each step is written down there, as the directory in which the copy is said to lie:
//!
//! 1. One that nobody has. The copy leaves the replicas in sync. It is still as it was, and a start finds it.
//! 2. Once another broker leads, [`directory::in_repair`]. The copy is thrown away and fetched anew; a start goes on with that.
//! 3. Once it is in sync, its own.

use std::rc::Rc;
use std::time::Duration;

use cluster::data_dirs::Assignment;
use cluster::metadata::topics::directory;
use cluster::metadata::{NO_LEADER, Partition as Registered};
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::Class;

use super::{PartitionId, Shard, here};
use crate::log_limit::FailureStreak;
use crate::partition::Partition;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A controller is told again what the metadata does not say by then.
const TELL_EVERY: Duration = Duration::from_millis(500);

/// As far as there is somebody to get it from.
pub(crate) fn repair(partition: Rc<Partition>) {
    if !partition.is_given_up.replace(true) {
        let id = PartitionId { topic: partition.dir().topic_id, index: partition.index };
        let repair = Repair { shard: here(), id, partition, failures: FailureStreak::default() };
        repair.shard.metrics.replication.repairs.add(1);
        host().spawn(Class::Background, Box::pin(async move { _ = repair.begin().await }));
    }
}

impl Shard {
    /// If a copy was made anew and is in sync again, it may lead again.
    pub(super) fn end_repair(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        registered: &Registered,
    ) {
        let repair = Repair {
            shard: self.clone(),
            id,
            partition: partition.clone(),
            failures: FailureStreak::default(),
        };
        if repair.is_back_in_sync(registered) {
            host().spawn(Class::Background, Box::pin(repair.end()));
        }
    }
}

struct Repair {
    shard: Rc<Shard>,
    id: PartitionId,
    partition: Rc<Partition>,
    failures: FailureStreak,
}

impl Repair {
    async fn begin(&self) -> Option<()> {
        let (dir, node_id) = (self.partition.dir(), self.shard.config.node_id);
        tracing::warn!(partition = %dir, "a damaged copy is given up; it is kept until another broker leads");
        if self.registered()?.directory_of(node_id) != Some(self.in_repair()) {
            self.assign(Uuid::from_random(Uuid::from_u64_pair(host().random(), host().random()).0)).await?;
        }
        while [node_id, NO_LEADER].contains(&self.registered()?.leader) {
            host().sleep(LOOK_EVERY).await;
        }
        self.assign(self.in_repair()).await?;
        while let Err(error) = self.partition.begin_anew().await {
            if self.failures.failed(host().now_ns()).is_some() {
                tracing::error!(partition = %dir, %error, "failed to remove the damaged replica; retrying");
            }
            host().sleep(TELL_EVERY).await;
            self.registered()?;
        }
        tracing::warn!(partition = %dir, "a damaged copy is made anew from other brokers'");
        self.partition.is_given_up.set(false);
        self.shard.end_repair(self.id, &self.partition, &self.registered()?);
        Some(())
    }

    async fn end(self) {
        while self.registered().is_some_and(|it| self.is_back_in_sync(&it)) {
            // The leader may have gone by a late fetch of the old copy.
            if self.partition.has_caught_up() {
                self.tell(self.partition.home().directory_id.get()).await;
            }
            host().sleep(TELL_EVERY).await;
        }
    }

    fn is_back_in_sync(&self, registered: &Registered) -> bool {
        let node_id = self.shard.config.node_id;
        registered.directory_of(node_id) == Some(self.in_repair())
            && registered.isr.contains(&node_id)
            && !self.partition.is_given_up.get()
    }

    fn in_repair(&self) -> Uuid {
        directory::in_repair(self.partition.home().directory_id.get())
    }

    /// None: the copy is this broker's no more, or the broker stops.
    fn registered(&self) -> Option<Registered> {
        let is_here = Rc::ptr_eq(self.shard.partitions.borrow().get(&self.id)?, &self.partition);
        self.shard.registered(self.id).filter(|_| is_here && !self.shard.is_closing())
    }

    /// Until the metadata says so.
    async fn assign(&self, directory: Uuid) -> Option<()> {
        while self.registered()?.directory_of(self.shard.config.node_id) != Some(directory) {
            self.tell(directory).await;
            host().sleep(TELL_EVERY).await;
        }
        Some(())
    }

    async fn tell(&self, directory: Uuid) {
        let assignment = Assignment { topic_id: self.id.topic, partition: self.id.index, directory };
        if let Err(error) = self.shard.assign_to_dirs(vec![assignment]).await
            && self.failures.failed(host().now_ns()).is_some()
        {
            let partition = self.partition.dir();
            tracing::warn!(%partition, %error, "failed to report the replica's directory to the controller; retrying");
        }
    }
}
