//! Starts a new leader epoch while the broker runs, when a log has lost records that a client may have read.

use std::rc::Rc;

use cluster::controller::{Command, Reply, StartLeaderEpoch};
use storage::Error;
use storage::disk::LocalFuture;

use super::current_shard;
use crate::partition::Partition;

/// Has the controller start a new leader epoch for a partition of this core whose log is being opened. On
/// success the epoch is durable and the partition uses it.
pub(crate) fn start(partition: Rc<Partition>) -> LocalFuture<'static, Result<(), Error>> {
    let shard = current_shard();
    Box::pin(async move {
        let command = Command::StartLeaderEpoch(StartLeaderEpoch {
            broker_id: shard.config.node_id,
            broker_epoch: shard.broker_epoch(),
            topic_id: partition.dir().topic_id,
            partition: partition.index,
        });
        let Reply::StartLeaderEpoch(started) = shard.decide_for_partition(&partition, command).await? else {
            unreachable!("unexpected reply to StartLeaderEpoch")
        };
        started.map_err(|rejection| {
            Error::Fenced(format!("the controller did not start a new leader epoch: {}", rejection.code))
        })
    })
}
