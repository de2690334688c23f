//! Leaders that this broker's metadata does not show yet, because it has stopped advancing.
//!
//! They only decide where clients are sent. Replicas take their roles from the metadata alone.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::metadata::{NO_LEADER, Partition};
use protocol::ids::Uuid;
use protocol::leader_hint::CurrentLeader;
use reactor::timeout::now_ms;

use super::CoreContext;
use crate::placement::PartitionId;

/// Empty on a healthy broker. Core 0 publishes it in `metadata/health/succession.rs`.
#[derive(Clone, Default)]
pub(crate) struct Successors {
    pub(crate) version: u64,
    /// The other brokers that peers have named as leaders.
    pub(crate) leaders: Arc<BTreeMap<PartitionId, CurrentLeader>>,
    /// No other node is in contact with this broker, so it has probably been replaced wherever it can be.
    pub(crate) is_isolated: bool,
}

/// A core's copy of the [`Successors`].
#[derive(Default)]
pub(crate) struct CurrentSuccessors {
    current: RefCell<Successors>,
    follower_fetch_ms: Cell<Option<i64>>,
}

impl Successors {
    /// The leader to name instead of the one in the metadata. An isolated broker names none.
    pub(crate) fn of(&self, topic: Uuid, partition: &Partition, node_id: i32) -> Option<CurrentLeader> {
        let named = self.leaders.get(&PartitionId { topic, index: partition.index }).copied();
        let is_abandoned = self.is_isolated && partition.leader == node_id && partition.isr.len() > 1;
        let nobody = CurrentLeader { leader_id: NO_LEADER, leader_epoch: partition.leader_epoch };
        named.filter(|it| it.leader_epoch > partition.leader_epoch).or(is_abandoned.then_some(nobody))
    }
}

impl CurrentSuccessors {
    pub(crate) fn get(&self) -> Ref<'_, Successors> {
        self.current.borrow()
    }

    pub(crate) fn set(&self, successors: Successors) {
        self.current.replace(successors);
    }

    /// A broker is not isolated while any follower fetches from it.
    pub(crate) fn record_follower_fetch(&self) {
        self.follower_fetch_ms.set(Some(now_ms()));
    }

    pub(crate) fn has_follower_fetched_within(&self, duration_ms: i64) -> bool {
        self.follower_fetch_ms.get().is_some_and(|it| now_ms() - it < duration_ms)
    }
}

impl CoreContext {
    /// See [`Successors::of`]. This broker serves no client of a partition that has a successor.
    #[inline]
    pub(crate) fn successor(&self, id: PartitionId) -> Option<CurrentLeader> {
        let successors = self.successors.get();
        if successors.leaders.is_empty() && !successors.is_isolated {
            return None;
        }
        self.find_successor(&successors, id)
    }

    #[cold]
    fn find_successor(&self, successors: &Successors, id: PartitionId) -> Option<CurrentLeader> {
        let image = self.image.borrow();
        successors.of(id.topic, image.topics.by_id(id.topic)?.partition(id.index)?, self.config.node_id)
    }
}
