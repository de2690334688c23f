//! Applies the configured pins to the partitions of the metadata image.

use super::CoreContext;
use crate::placement::{PartitionId, PlacementReason};

impl CoreContext {
    /// Every core calls this when it learns of a partition, so all agree without a message.
    pub(crate) fn apply_pin(&self, id: PartitionId) {
        if self.config.pins.is_empty() {
            return;
        }
        if let Some(core) =
            self.topic_name(id.topic).and_then(|name| self.config.pins.core_of(&name, id.index))
        {
            self.placement.set(id, core, PlacementReason::Pinned);
        }
    }

    /// A misspelled topic cannot be an error, because the topic may be created later.
    pub(crate) fn log_unmatched_pins(&self) {
        let pins =
            self.config.pins.unmatched(|topic, index| self.partition_id(topic, index).is_ok()).join(", ");
        if !pins.is_empty() {
            tracing::info!(
                pins,
                "some pinned partitions do not exist; they are pinned when they are created"
            );
        }
    }
}
