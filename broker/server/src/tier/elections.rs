//! The unclean elections in the metadata log, which explain why a leader knows less than the store.
//!
//! A snapshot has only those whose leaders are still recovering. That is rarely too little, because the first
//! comparison after an election records its result in the metadata topic.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;

use cluster::metadata::MetadataRecord;
use cluster::metadata::topics::{LeaderRecovery, NO_LEADER_CHANGE};
use tiering::comparison::UncleanElections;
use tiering::metadata::METADATA_TOPIC;

use crate::context::CoreContext;
use crate::placement::PartitionId;

/// Only core 0 keeps the history, so that a partition can move between cores.
pub(super) struct ElectionHistory {
    context: Rc<CoreContext>,
    /// How many leader epochs have followed each partition's last unclean election. A change record does not
    /// name its epoch.
    epochs_since: RefCell<BTreeMap<PartitionId, i32>>,
}

impl ElectionHistory {
    pub(super) fn new(context: &Rc<CoreContext>) -> Rc<Self> {
        Rc::new(Self { context: context.clone(), epochs_since: RefCell::default() })
    }

    pub(super) fn on_metadata_record(&self, record: &MetadataRecord) {
        if self.context.core != 0 {
            return;
        }
        let (mut epochs_since, recovering) =
            (self.epochs_since.borrow_mut(), LeaderRecovery::Recovering.code());
        match record {
            MetadataRecord::PartitionChange(it) if it.leader != NO_LEADER_CHANGE => {
                let id = PartitionId { topic: it.topic_id, index: it.partition_id };
                if it.leader_recovery_state == recovering {
                    epochs_since.insert(id, 0);
                } else if let Some(epochs) = epochs_since.get_mut(&id) {
                    *epochs += 1;
                }
            }
            MetadataRecord::Partition(it) => {
                let id = PartitionId { topic: it.topic_id, index: it.partition_id };
                if it.leader_recovery_state == recovering {
                    epochs_since.insert(id, 0);
                } else {
                    epochs_since.remove(&id);
                }
            }
            MetadataRecord::RemoveTopic(it) => {
                let first = PartitionId { topic: it.topic_id, index: 0 };
                let ids = epochs_since.range(first..=PartitionId { index: i32::MAX, ..first });
                for id in Vec::from_iter(ids.map(|(id, _)| *id)) {
                    epochs_since.remove(&id);
                }
            }
            _ => {}
        }
    }

    /// Those that affect a partition.
    pub(super) async fn query(context: &CoreContext, id: PartitionId) -> UncleanElections {
        context.mailbox.on(0, move |it: &Rc<Self>| Box::pin(ready(it.find(id)))).await
    }

    fn find(&self, id: PartitionId) -> UncleanElections {
        let epochs_since = self.epochs_since.borrow();
        // An only replica counts as unclean after every crash, although nobody has accepted a loss.
        let replicated = self.context.partition_state(id).filter(|it| it.replicas.len() > 1);
        let has_any = |first: PartitionId| {
            epochs_since.range(first..).next().is_some_and(|(found, _)| found.topic == first.topic)
        };
        UncleanElections {
            last_epoch: replicated.zip(epochs_since.get(&id)).map(|(it, since)| it.leader_epoch - since),
            has_shortened_metadata: self.context.partition_id(METADATA_TOPIC, 0).is_ok_and(has_any),
        }
    }
}
