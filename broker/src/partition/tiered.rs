//! The local side of a tiered replica: enabling and disabling tiering, and local retention.

use std::rc::Rc;

use reactor::host;
use storage::Error;
use storage::log::Log;
use tiering::segment::RemotePartition;

use super::Partition;

impl Partition {
    /// The partition as object keys and metadata records name it.
    pub(crate) fn remote_id(&self) -> RemotePartition {
        RemotePartition { topic_id: self.dir.topic_id, index: self.index, topic: (*self.topic).into() }
    }

    pub(crate) fn is_tiered(&self) -> bool {
        self.settings.borrow().tiering.is_enabled
    }

    /// Brings the log in line with the topic's config. Remote records are given up only with the consent of
    /// `remote.log.delete.on.disable`, because a config that is merely absent may not have been applied yet.
    pub(super) fn apply_tiering(self: &Rc<Self>, log: &Rc<Log>) {
        let tiering = self.settings.borrow().tiering;
        if tiering.is_enabled {
            log.enable_tiering();
            self.maintain(log);
        } else if tiering.deletes_on_disable {
            self.end_tiering(log);
        }
    }

    /// If the topic is no longer tiered, advances the log start offset to the local one.
    pub(super) fn end_tiering(self: &Rc<Self>, log: &Rc<Log>) {
        if log.is_tiered() && !self.is_tiered() && !self.is_truncating.get() {
            log.disable_tiering();
            tracing::info!(partition = %self.dir, log_start_offset = log.start_offset(), "the log is no longer tiered");
            self.notify_offsets();
            self.maintain(log);
        }
    }

    /// Deletes the segments below `copied_offset` that are past the local retention limits.
    pub(crate) async fn enforce_local_retention(
        self: &Rc<Self>,
        log: &Rc<Log>,
        copied_offset: i64,
    ) -> Result<(), Error> {
        // The config may have changed while a move had paused the log.
        self.apply_tiering(log);
        let limits = self.settings.borrow().local_retention_limits();
        let expired = log.expire_local(copied_offset, limits, host().wall_ms()).await;
        self.maintain(log);
        let due = expired?;
        if due.segments > 0 {
            tracing::info!(
                partition = %self.dir,
                segments = due.segments,
                bytes = due.bytes,
                local_log_start_offset = due.start_offset,
                "deleted local segments that are in the object store"
            );
            self.log_dir().metrics.deleted_segments.add(due.segments as u64);
            self.log_dir().metrics.deleted_bytes.add(due.bytes);
        }
        Ok(())
    }
}
