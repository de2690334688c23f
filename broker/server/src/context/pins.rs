//! Applies the configured pins to the partitions of the metadata image.

use super::CoreContext;
use crate::placement::{PartitionId, PlacementReason};

impl CoreContext {
    /// Every core calls this when it learns of a replica, so all agree without a message.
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
}
