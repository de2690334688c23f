//! Keeps the broker's registration in line with `cordoned.log.dirs` (KIP-1066), so that the controller places
//! no new replicas in those directories.

use std::path::Path;

use cluster::controller::CordonDirs;
use cluster::metadata::metadata_version::CORDONED_SINCE;
use settings::live_settings::{self, ALL_LOG_DIRS};

use super::Replication;

impl Replication {
    /// Called periodically on core 0, so a lost report or a new registration needs no special case.
    pub(crate) async fn report_cordoned_dirs(&self) {
        if let Some(command) = self.unreported_cordons()
            && let Err(error) = self.controller.send(command).await
        {
            tracing::debug!(%error, "failed to report the cordoned log directories; retrying");
        }
    }

    fn unreported_cordons(&self) -> Option<CordonDirs> {
        let (image, config) = (self.context.image.borrow(), &self.context.config);
        let broker =
            image.brokers.get(&config.node_id).filter(|_| image.metadata_version() >= CORDONED_SINCE)?;
        let value =
            image.topic_layers("", config.node_id, &config.statics).of_broker(&live_settings::CORDONED)?;
        let entries = value.as_list()?;
        let is_named = |path: &Path| entries.iter().any(|it| it == ALL_LOG_DIRS || Path::new(it) == path);
        let named = self.partitions.log_dirs.iter().filter(|it| is_named(&it.location.path));
        let log_dirs: Vec<_> = named.map(|it| it.id()).filter(|it| broker.log_dirs.contains(it)).collect();
        let recorded = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
        let is_reported = broker.log_dirs.iter().all(|it| log_dirs.contains(it) == recorded.contains(it));
        (!is_reported).then_some(CordonDirs { broker_id: broker.id, broker_epoch: broker.epoch, log_dirs })
    }
}
