//! Warns about tiered topics that have a replica on a broker without tiered storage.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use cluster::metadata::{Image, ResourceKind};
use protocol::ids::Uuid;
use reactor::log_limit::LogBudget;
use settings::tiering_settings::is_tiered;

#[derive(Default)]
pub(super) struct TieredTopics {
    /// The offset of the metadata image that was last searched.
    offset: Cell<i64>,
    warned: RefCell<BTreeSet<Uuid>>,
    log_budget: LogBudget,
}

impl TieredTopics {
    /// Logs one warning per topic.
    pub(super) fn warn(&self, image: &Image, node_id: i32, now_ns: u64) {
        if self.offset.replace(image.offset) == image.offset {
            return;
        }
        let warned = self.warned.take();
        for (kind, name, overrides) in image.configs.iter() {
            if kind != ResourceKind::Topic || !is_tiered(Some(overrides)) {
                continue;
            }
            let Some(topic) = image.topics.by_name(name) else { continue };
            if !topic.partitions().iter().any(|partition| partition.replicas.contains(&node_id)) {
                continue;
            }
            self.warned.borrow_mut().insert(topic.id);
            if !warned.contains(&topic.id)
                && let Some(suppressed) = self.log_budget.admit(now_ns)
            {
                tracing::warn!(
                    topic = name,
                    suppressed,
                    "the topic has remote.storage.enable=true, but this broker neither writes nor reads tiered \
                     storage, and ignores local.retention.*; set remote.log.storage.system.enable=true"
                );
            }
        }
    }
}
