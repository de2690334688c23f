//! The partitions of deleted topics that were detached while the image still has them. Detaching all of a
//! large topic together with the switch of the image would stall the core.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ids::Uuid;

use crate::partition::Partition;
use crate::placement::PartitionId;

#[derive(Default)]
pub(crate) struct DetachedTopics(RefCell<BTreeMap<Uuid, Detached>>);

#[derive(Default)]
pub(crate) struct Detached {
    /// All partitions below this index are detached.
    pub(crate) next_index: i32,
    /// Those of them that this core has to delete.
    pub(crate) partitions: Vec<Rc<Partition>>,
}

impl DetachedTopics {
    /// Call for each of a topic's partitions in order, whichever core owns it.
    pub(crate) fn add(&self, id: PartitionId, partition: Option<Rc<Partition>>) {
        let mut topics = self.0.borrow_mut();
        let detached = topics.entry(id.topic).or_default();
        assert_eq!(id.index, detached.next_index, "partitions are detached in order");
        detached.next_index += 1;
        detached.partitions.extend(partition);
    }

    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        self.0.borrow().get(&id.topic).is_some_and(|it| id.index < it.next_index)
    }

    /// Call just before the topic leaves the image.
    pub(crate) fn take(&self, topic: Uuid) -> Detached {
        self.0.borrow_mut().remove(&topic).unwrap_or_default()
    }
}
