//! Controller commands for which a partition's log waits: a new leader epoch, or a new log directory.

use std::rc::Rc;

use cluster::controller::{ApiError, StartLeaderEpoch};
use reactor::host;
use storage::Error;
use storage::disk::Class;

use super::Replication;
use crate::metadata::command::Command;
use crate::partition::Partition;
use crate::partition::open::{Decision, topic_is_deleted};

impl Replication {
    /// Has the controller start a new leader epoch, because the log has lost records that a client may have
    /// read.
    pub(super) async fn request_leader_epoch(&self, partition: &Rc<Partition>) -> Result<(), Error> {
        let command = StartLeaderEpoch {
            broker_id: self.context.config.node_id,
            broker_epoch: self.context.broker_epoch(),
            topic_id: partition.dir().topic_id,
            partition: partition.dir().partition,
        };
        let check = |started: Result<(), ApiError>| {
            started.map_err(|rejection| {
                Error::Fenced(format!("the controller did not start a new leader epoch: {}", rejection.code))
            })
        };
        self.decide_for_partition(partition, command, check).await
    }

    /// Sends a command for a partition whose log is unusable until this returns, and passes the reply to
    /// `check`. If the topic is being deleted, this does not wait for the controller's lock, whose holder
    /// would be waiting for the log.
    pub(super) async fn decide_for_partition<C: Command + 'static>(
        &self,
        partition: &Rc<Partition>,
        command: C,
        check: fn(C::Reply) -> Decision,
    ) -> Decision {
        if self.context.image.borrow().topics.by_id(partition.dir().topic_id).is_none() {
            return Err(topic_is_deleted());
        }
        let expected = partition.expect_decision();
        let (deciding, partition) = (self.controller.send(command), partition.clone());
        let notifying = async move {
            let reply = deciding.await.map_err(|error| Error::Fenced(format!("metadata: {error}")));
            partition.complete_decision(reply.and_then(check));
        };
        host().spawn(Class::Append, Box::pin(notifying));
        expected.await
    }
}
