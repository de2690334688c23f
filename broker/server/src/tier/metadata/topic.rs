//! What one core knows of the metadata topic.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use cluster::controller::ApiError;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use tiering::metadata::{METADATA_TOPIC, Snapshot};

use crate::context::CoreContext;
use crate::placement::PartitionId;

pub(super) struct MetadataTopic {
    context: Rc<CoreContext>,
    partitions: i32,
    /// By partition index, with the id that the topic had.
    snapshots: RefCell<BTreeMap<i32, (Uuid, Arc<Snapshot>)>>,
}

impl MetadataTopic {
    pub(super) fn new(context: Rc<CoreContext>) -> Self {
        let partitions = context.config.remote_metadata_topic(1).num_partitions;
        Self { context, partitions, snapshots: RefCell::default() }
    }

    pub(super) fn partitions(&self) -> i32 {
        self.partitions
    }

    /// Kafka: a topic with another partition count is refused, since records would be sought in the wrong
    /// partitions.
    pub(super) fn id(&self) -> Result<Option<Uuid>, ApiError> {
        let image = self.context.image.borrow();
        let Some(topic) = image.topics.by_name(METADATA_TOPIC) else { return Ok(None) };
        let (actual, configured) = (topic.partitions().len(), self.partitions());
        if actual != configured as usize {
            let message = format!(
                "the topic {METADATA_TOPIC} has {actual} partitions, but \
                 rlmm.config.remote.log.metadata.topic.num.partitions is {configured}"
            );
            return Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
        }
        Ok(Some(topic.id))
    }

    pub(super) fn existing_id(&self) -> Result<Uuid, ApiError> {
        let message = || format!("the topic {METADATA_TOPIC} does not exist");
        self.id()?.ok_or_else(|| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message()))
    }

    pub(super) fn snapshot(&self, id: PartitionId) -> Option<Arc<Snapshot>> {
        self.snapshots
            .borrow()
            .get(&id.index)
            .filter(|(topic, _)| *topic == id.topic)
            .map(|(_, it)| it.clone())
    }

    /// Replaces or withdraws a partition's snapshot on every core.
    pub(super) async fn publish(&self, id: PartitionId, snapshot: Option<Arc<Snapshot>>) {
        let publishing = self.context.mailbox.on_every_core(move |topic: &Rc<Self>| {
            match snapshot.clone() {
                Some(snapshot) => topic.snapshots.borrow_mut().insert(id.index, (id.topic, snapshot)),
                None => topic.snapshots.borrow_mut().remove(&id.index),
            };
            Box::pin(ready(()))
        });
        publishing.await;
    }
}
