//! Handles a log directory that fails while the broker runs. Its partitions are offline until the next
//! startup; all others continue.

use std::future::ready;
use std::rc::Rc;

use cluster::controller::{Command, TakeDirsOffline};
use reactor::host;

use super::Shard;

/// The exit code of a failed process.
const FAILED: i32 = 1;

impl Shard {
    /// Reports the failed log directories that this core has noticed to core 0.
    pub(super) async fn tell_of_failures(self: &Rc<Self>) {
        for (at, home) in self.homes.iter().enumerate() {
            if home.has_failed.get() && !home.is_offline.get() {
                self.on(0, move |shard| {
                    let shard = shard.clone();
                    Box::pin(async move { shard.lose(at).await })
                })
                .await;
            }
        }
    }

    /// Core 0 only: takes a log directory offline on every core and reports it to the controller, once.
    async fn lose(self: &Rc<Self>, at: usize) {
        // An unregistered broker cannot report to the controller; the core will report the failure again.
        if !self.is_in_office.get() || self.homes[at].is_offline.replace(true) {
            return;
        }
        let directory = self.homes[at].place.path.display();
        tracing::error!(%directory, "data directory has failed: its partitions are offline until the next start");
        self.on_every_core(move |shard| {
            shard.homes[at].is_offline.set(true);
            shard.partitions.borrow().values().for_each(|partition| partition.notify_all());
            shard.groups.forget(|id| shard.home(id).is_none());
            shard.transactions.forget(|id| shard.home(id).is_none());
            Box::pin(ready(()))
        })
        .await;
        if !self.homes.iter().any(|home| home.place.is_log_dir && !home.is_offline.get()) {
            // Kafka: the broker halts when all log directories have failed.
            tracing::error!("no data directory is left: the broker exits");
            host().exit(FAILED);
        }
        let lost = TakeDirsOffline {
            broker_id: self.config.node_id,
            broker_epoch: self.broker_epoch(),
            log_dirs: vec![self.homes[at].directory_id.get()],
        };
        if let Err(error) = self.decide(Command::TakeDirsOffline(lost)).await {
            tracing::warn!(%error, "failed to report the offline data directory to the controller; clients are still sent \
                 to its partitions");
        }
    }
}
