//! After a crash or a run of Apache Kafka, the catalogue does not have the size of every log. The first
//! scrape of the metrics has those logs opened, one at a time. Without scrapes they are opened on first use.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::data_dir::list_partitions;
use storage::disk::Class;

use super::Maintenance;
use crate::partition::log_dir::LogDir;
use crate::placement::PartitionId;

/// How long the first scrape waits for the logs to be opened.
const WAIT_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LogSizes {
    #[default]
    Unknown,
    Opening,
    Known,
}

impl Maintenance {
    /// Returns whether every log is open, empty or described by its catalogue entry.
    pub(crate) async fn find_log_sizes(self: &Rc<Self>) -> bool {
        if self.log_sizes.get() == LogSizes::Unknown {
            self.log_sizes.set(LogSizes::Opening);
            host().spawn(Class::Read, Box::pin(self.clone().open_logs_of_unknown_size()));
            let deadline_ns = host().now_ns() + WAIT_MAX.as_nanos() as u64;
            while self.log_sizes.get() == LogSizes::Opening && host().now_ns() < deadline_ns {
                host().sleep(POLL_INTERVAL).await;
            }
        }
        self.log_sizes.get() == LogSizes::Known
    }

    async fn open_logs_of_unknown_size(self: Rc<Self>) {
        let mut is_complete = true;
        for log_dir in &self.partitions.log_dirs {
            if log_dir.catalogue.is_complete() || log_dir.health.is_offline() {
                continue;
            }
            let ids = self.logs_of_unknown_size(log_dir).await;
            is_complete &= ids.is_some();
            for id in ids.into_iter().flatten() {
                if self.context.is_closing() {
                    return;
                }
                if let Ok(partition) = self.partitions.get(id) {
                    // A failure to open has already been logged.
                    is_complete &= !partition.opened().await.is_err_and(|error| error.is_transient());
                }
                host().yield_as(Class::Background).await;
            }
        }
        // After a transient failure, the next scrape tries again.
        self.log_sizes.set(if is_complete { LogSizes::Known } else { LogSizes::Unknown });
    }

    /// This core's logs that have a directory or records in a commit log, and no entry of a clean shutdown.
    async fn logs_of_unknown_size(&self, log_dir: &LogDir) -> Option<Vec<PartitionId>> {
        let directories = list_partitions(&*log_dir.disk).await.ok()?.partitions;
        let entries = log_dir.catalogue.entries();
        let unknown =
            directories.into_iter().filter(|(name, _)| entries.get(name).is_none_or(|it| !it.is_clean));
        let listed = unknown.filter_map(|(_, it)| self.context.partition_id(&it.topic, it.partition).ok());
        let replayed = self.partitions.leftovers().unreplayed();
        Some(listed.chain(replayed).filter(|id| self.context.owner(*id) == self.context.core).collect())
    }
}
