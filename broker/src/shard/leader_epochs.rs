//! Leader epochs that begin while the broker runs: a log has fewer records than somebody may have read.

use std::rc::Rc;

use cluster::controller::{Command, Reply, StartLeaderEpoch};
use storage::Error;
use storage::disk::LocalFuture;

use super::here;
use crate::partition::Partition;

/// Has the controller begin a new epoch of a partition of this core whose log is being opened. When this returns well, the
/// epoch is durable, and the partition has it.
pub(crate) fn start(partition: Rc<Partition>) -> LocalFuture<'static, Result<(), Error>> {
    let shard = here();
    Box::pin(async move {
        let command = Command::StartLeaderEpoch(StartLeaderEpoch {
            broker_id: shard.config.node_id,
            broker_epoch: shard.broker_epoch(),
            topic_id: partition.dir().topic_id,
            partition: partition.index,
        });
        let Reply::StartLeaderEpoch(started) = shard.decide_for(&partition, command).await? else {
            unreachable!("a new epoch answers who asks for one")
        };
        started.map_err(|refused| Error::Fenced(format!("it gets no new leader epoch: {}", refused.code)))
    })
}
