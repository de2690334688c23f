//! Handles a log directory that fails while the broker runs. Its partitions are offline until the next
//! startup; all others continue.

use std::future::ready;
use std::rc::Rc;

use cluster::controller::{Command, TakeDirsOffline};
use reactor::host;

use super::Shard;

/// The exit code of a failed process.
const EXIT_FAILURE: i32 = 1;

impl Shard {
    /// Reports the failed log directories that this core has noticed to core 0.
    pub(super) async fn report_log_dir_failures(self: &Rc<Self>) {
        for (dir_index, log_dir) in self.log_dirs.iter().enumerate() {
            if log_dir.has_failed.get() && !log_dir.is_offline.get() {
                self.on(0, move |shard| {
                    let shard = shard.clone();
                    Box::pin(async move { shard.take_log_dir_offline(dir_index).await })
                })
                .await;
            }
        }
    }

    /// Core 0 only: takes a log directory offline on every core and reports it to the controller, once.
    async fn take_log_dir_offline(self: &Rc<Self>, dir_index: usize) {
        // An unregistered broker cannot report to the controller; the core will report the failure again.
        if !self.is_registered.get() || self.log_dirs[dir_index].is_offline.replace(true) {
            return;
        }
        let directory = self.log_dirs[dir_index].location.path.display();
        tracing::error!(%directory, "data directory has failed: its partitions are offline until the next start");
        self.on_every_core(move |shard| {
            shard.log_dirs[dir_index].is_offline.set(true);
            shard.partitions.borrow().values().for_each(|partition| partition.notify_all());
            shard.groups.unload(|id| shard.log_dir(id).is_none());
            shard.transactions.unload(|id| shard.log_dir(id).is_none());
            Box::pin(ready(()))
        })
        .await;
        if !self.log_dirs.iter().any(|log_dir| log_dir.location.is_log_dir && !log_dir.is_offline.get()) {
            // Kafka: the broker halts when all log directories have failed.
            tracing::error!("no data directory is left: the broker exits");
            host().exit(EXIT_FAILURE);
        }
        let command = TakeDirsOffline {
            broker_id: self.config.node_id,
            broker_epoch: self.broker_epoch(),
            log_dirs: vec![self.log_dirs[dir_index].directory_id.get()],
        };
        if let Err(error) = self.decide(Command::TakeDirsOffline(command)).await {
            tracing::warn!(%error, "failed to report the offline data directory to the controller; clients are still sent \
                 to its partitions");
        }
    }
}
