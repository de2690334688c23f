//! Releases the leases of idle logs, which corruption of a commit log then no longer concerns.

use std::rc::Rc;

use futures_util::{StreamExt, stream};

use super::Maintenance;
use crate::partition::Partition;
use crate::partition::log_dir::LogDir;

impl Maintenance {
    pub(crate) async fn release_idle_leases(&self, log_dir: &Rc<LogDir>) {
        let mut idle = Vec::new();
        let mut check = |partition: &Rc<Partition>| {
            if partition.is_stored_in(log_dir) && partition.log().is_some_and(|log| log.check_idle_lease()) {
                idle.push(partition.clone());
            }
        };
        self.partitions.scan(&mut check).await;
        let release = async |partition: Rc<Partition>| {
            let is_usable = !self.context.is_closing() && !log_dir.health.is_offline();
            let Some(log) = partition.log().filter(|_| is_usable) else { return };
            // The release is retried, and a failure that fences the log is reported as that.
            if let Err(error) = log.release_idle_lease().await {
                tracing::debug!(partition = %partition.dir(), %error, "failed to release an idle log's lease");
            }
            // An append may have left maintenance work while the log was busy.
            partition.maintain(&log);
        };
        stream::iter(idle).for_each_concurrent(log_dir.bulk_queue().background_logs_max(), release).await;
    }
}
