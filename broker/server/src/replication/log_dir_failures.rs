//! Handles a log directory that fails while the broker runs. Its partitions are offline until the next
//! startup; all others continue.

use std::future::ready;
use std::rc::Rc;

use cluster::controller::TakeDirsOffline;
use reactor::host;

use super::Replication;

/// The exit code of a failed process.
const EXIT_FAILURE: i32 = 1;

impl Replication {
    /// Reports the failed log directories that this core has noticed to core 0.
    pub(crate) async fn report_log_dir_failures(self: &Rc<Self>) {
        for (dir_index, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            if log_dir.health.has_unreported_failure() {
                self.context
                    .mailbox
                    .on(0, move |replication: &Rc<Self>| {
                        let replication = replication.clone();
                        Box::pin(async move { replication.take_log_dir_offline(dir_index).await })
                    })
                    .await;
            }
        }
    }

    /// Core 0 only: takes a log directory offline on every core and reports it to the controller, once.
    async fn take_log_dir_offline(self: &Rc<Self>, dir_index: usize) {
        // An unregistered broker cannot report to the controller; the core will report the failure again.
        if !self.controller.is_registered() || !self.partitions.log_dirs[dir_index].health.take_offline() {
            return;
        }
        let directory = self.partitions.log_dirs[dir_index].location.path.display();
        tracing::error!(%directory, "data directory has failed: its partitions are offline until the next start");
        self.context
            .mailbox
            .on_every_core(move |replication: &Rc<Self>| {
                replication.partitions.log_dirs[dir_index].health.take_offline();
                replication.partitions.created().values().for_each(|partition| partition.notify_all());
                replication.coordinators.groups.unload(|id| replication.partitions.log_dir(id).is_none());
                replication
                    .coordinators
                    .transactions
                    .unload(|id| replication.partitions.log_dir(id).is_none());
                Box::pin(ready(()))
            })
            .await;
        if !self
            .partitions
            .log_dirs
            .iter()
            .any(|log_dir| log_dir.location.is_log_dir && !log_dir.health.is_offline())
        {
            // Kafka: the broker halts when all log directories have failed.
            tracing::error!("no data directory is left: the broker exits");
            host().exit(EXIT_FAILURE);
        }
        let command = TakeDirsOffline {
            broker_id: self.context.config.node_id,
            broker_epoch: self.context.broker_epoch(),
            log_dirs: vec![self.partitions.log_dirs[dir_index].id()],
        };
        if let Err(error) = self.controller.send(command).await {
            tracing::warn!(%error, "failed to report the offline data directory to the controller; clients are still sent \
                 to its partitions");
        }
    }
}
