//! Queries of the metadata image from the point of view of this broker and core.

use std::sync::Arc;

use cluster::metadata::{Image, NO_LEADER, Partition as PartitionState, Topic};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::leader_hint::CurrentLeader;
use protocol::node::Address;
use protocol::topic_key::TopicKey;
use reactor::budget;
use storage::log::LogIdentity;

use super::CoreContext;
use crate::placement::PartitionId;

/// Looks up a topic as Produce and Fetch identify it.
pub(crate) fn find_topic<'a>(image: &'a Image, key: TopicKey<'_>) -> Result<&'a Topic, ErrorCode> {
    match key {
        TopicKey::Name(name) => image.topics.by_raw_name(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        TopicKey::Id(id) => image.topics.by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
    }
}

impl CoreContext {
    /// Returns the core that owns a partition.
    pub(crate) fn owner(&self, id: PartitionId) -> usize {
        self.placement.owner(id)
    }

    /// Looks up a partition's id by topic name, whichever core owns it.
    pub(crate) fn partition_id(&self, topic: &str, index: i32) -> Result<PartitionId, ErrorCode> {
        let image = self.image.borrow();
        let found = image.topics.by_name(topic).filter(|topic| topic.partition(index).is_some());
        found.map_or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), |topic| {
            Ok(PartitionId { topic: topic.id, index })
        })
    }

    pub(crate) fn topic_name(&self, id: Uuid) -> Option<Arc<str>> {
        self.image.borrow().topics.by_id(id).map(|topic| topic.name.clone())
    }

    /// Returns a partition's state in the metadata image.
    pub(crate) fn partition_state(&self, id: PartitionId) -> Option<PartitionState> {
        self.image.borrow().topics.by_id(id.topic)?.partition(id.index).cloned()
    }

    /// Returns the identity of a partition's log, if the image has its topic.
    pub(crate) fn log_identity(&self, id: PartitionId) -> Option<LogIdentity> {
        let topic = self.image.borrow().topics.by_id(id.topic)?.name.to_string();
        Some(LogIdentity { topic, partition: id.index, topic_id: id.topic })
    }

    /// Looks up a partition as Produce and Fetch identify it, by topic name or id.
    pub(crate) fn find_partition(&self, topic: TopicKey<'_>, index: i32) -> Result<PartitionId, ErrorCode> {
        let image = self.image.borrow();
        let topic = find_topic(&image, topic)?;
        topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        Ok(PartitionId { topic: topic.id, index })
    }

    /// Returns a partition's current leader, for a client that sent its request to the wrong broker.
    pub(crate) fn current_leader(&self, topic: TopicKey<'_>, index: i32) -> Option<CurrentLeader> {
        let id = self.find_partition(topic, index).ok()?;
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic)?.partition(id.index)?;
        self.successor(id)
            .or(Some(CurrentLeader { leader_id: partition.leader, leader_epoch: partition.leader_epoch }))
    }

    /// Counts this core's partitions that have no leader.
    pub(crate) async fn offline_partitions(&self) -> usize {
        if self.image.borrow().topics.led_by(NO_LEADER) == 0 {
            return 0;
        }
        let mut count = 0;
        let mut add = |topic: &Topic| {
            let leaderless = topic.partitions().iter().filter(|partition| partition.leader == NO_LEADER);
            let ids = leaderless.map(|partition| PartitionId { topic: topic.id, index: partition.index });
            count += ids.filter(|id| self.owner(*id) == self.core).count();
        };
        self.scan_topics(&mut add).await;
        count
    }

    /// Visits the topics by name, and yields whenever the budget is spent. It continues in the latest image.
    pub(crate) async fn scan_topics(&self, visit: &mut dyn FnMut(&Topic)) {
        let mut visit_from = |name: &str| {
            let image = self.image.borrow();
            let mut topics = image.topics.from(name);
            topics.by_ref().inspect(|topic| visit(topic)).find(|_| budget::is_spent())?;
            topics.next().map(|topic| topic.name.clone())
        };
        let mut next = visit_from("");
        while let Some(name) = next {
            budget::yield_if_spent().await;
            next = visit_from(&name);
        }
    }

    /// Returns this broker's replicas that this core owns.
    pub(crate) fn own_replicas(&self) -> Vec<PartitionId> {
        let mut ids = Vec::new();
        self.visit_own_replicas(|topic, it| ids.push(PartitionId { topic: topic.id, index: it.index }));
        ids
    }

    /// Visits this broker's replicas that this core owns, and no others.
    fn visit_own_replicas(&self, mut visit: impl FnMut(&Topic, &PartitionState)) {
        self.placement.owned().for_each(|(topic, indexes)| self.visit_replicas(topic, &indexes, &mut visit));
    }

    /// Like [`Self::visit_own_replicas`], but yields whenever the budget is spent.
    pub(crate) async fn scan_own_replicas(&self, visit: &mut dyn FnMut(&Topic, &PartitionState)) {
        for (topic, indexes) in self.placement.owned() {
            self.visit_replicas(topic, &indexes, visit);
            budget::yield_if_spent().await;
        }
    }

    fn visit_replicas(&self, topic: Uuid, indexes: &[i32], visit: &mut dyn FnMut(&Topic, &PartitionState)) {
        let image = self.image.borrow();
        let Some(topic) = image.topics.by_id(topic) else { return };
        let states = indexes.iter().filter_map(|index| topic.partition(*index));
        states.filter(|it| it.replicas.contains(&self.config.node_id)).for_each(|it| visit(topic, it));
    }

    pub(crate) fn has_replica(&self, id: PartitionId) -> bool {
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic).and_then(|topic| topic.partition(id.index));
        partition.is_some_and(|it| it.replicas.contains(&self.config.node_id))
    }

    /// Whether the metadata makes this broker the partition's leader.
    pub(crate) fn leads(&self, id: PartitionId) -> bool {
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic).and_then(|topic| topic.partition(id.index));
        partition.is_some_and(|it| it.leader == self.config.node_id)
    }

    /// The controller id to report to clients. Kafka: with dedicated controllers this is any broker, which
    /// forwards requests to them.
    pub(crate) fn advertised_controller_id(&self) -> i32 {
        let node_id = self.config.node_id;
        if self.is_single_node() {
            return node_id;
        }
        let image = self.image.borrow();
        let is_unfenced = |id: &i32| image.brokers.get(id).is_some_and(|broker| !broker.is_fenced);
        Some(node_id)
            .filter(is_unfenced)
            .or_else(|| image.brokers.keys().copied().find(is_unfenced))
            .unwrap_or(NO_LEADER)
    }

    /// Returns the preferred read replica for a consumer in `rack`: another broker of the ISR in that rack.
    /// `None` if this broker is in the rack itself or is not the leader.
    pub(crate) fn preferred_read_replica(&self, id: PartitionId, rack: &str) -> Option<i32> {
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic)?.partition(id.index)?;
        let is_in_rack = |id: &i32| {
            image
                .brokers
                .get(id)
                .is_some_and(|broker| !broker.is_fenced && broker.rack.as_deref() == Some(rack))
        };
        if partition.leader != self.config.node_id || is_in_rack(&partition.leader) {
            return None;
        }
        partition.isr.iter().copied().find(is_in_rack)
    }

    pub(crate) fn count_leaderships(&self) -> usize {
        self.image.borrow().topics.led_by(self.config.node_id)
    }

    /// Returns the leader of a partition if that is another broker.
    pub(crate) fn remote_leader(&self, id: PartitionId) -> Option<i32> {
        if self.is_single_node() {
            return None;
        }
        let image = self.image.borrow();
        let leader = image.topics.by_id(id.topic)?.partition(id.index)?.leader;
        let leader = self.successor(id).map_or(leader, |it| it.leader_id);
        (leader != self.config.node_id && leader != NO_LEADER).then_some(leader)
    }

    /// Returns a broker's address on the inter-broker listener.
    pub(crate) fn broker_address(&self, broker: i32) -> Option<Address> {
        let image = self.image.borrow();
        let listener = &self.config.membership.as_ref()?.inter_broker_listener;
        let endpoint = image.brokers.get(&broker)?.endpoint(listener)?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    /// The epoch of this broker's registration; -1 before it has registered.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.image.borrow().brokers.get(&self.config.node_id).map_or(-1, |broker| broker.epoch)
    }
}
