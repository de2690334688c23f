//! The cluster's committed metadata: queries of it, and the check that all nodes agree on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::metadata::topics::LeaderRecovery;
use cluster::metadata::{Image, MetadataRecord, NO_LEADER, Partition, Topic};
use protocol::records::batch::BatchView;
use server::simulated::{with_committed, with_image};
use storage::data_dir::partition_dir_name;
use storage::format::METADATA_LOG;

use crate::node::Node;
use crate::stored_log::StoredLog;
use crate::topology::{CLUSTER_ID, FIRST_CONTROLLER};

/// All that any node has treated as committed.
pub(crate) struct MetadataHistory {
    latest: RefCell<Rc<Metadata>>,
    /// The batches of the metadata log by base offset, each with the node that had it first.
    batches: RefCell<BTreeMap<i64, (i32, Vec<u8>)>>,
}

/// The metadata as of one committed offset.
pub(crate) struct Metadata(Image);

impl MetadataHistory {
    pub(crate) fn new() -> Self {
        Self { latest: RefCell::new(Rc::new(Metadata(Image::new(CLUSTER_ID)))), batches: RefCell::default() }
    }

    /// The newest metadata that one of these controllers has, or had at an earlier call.
    pub(crate) fn latest(&self, controllers: &[Node]) -> Rc<Metadata> {
        let mut latest = self.latest.borrow_mut();
        for node in controllers {
            node.inspect(|| {
                with_committed(|image| {
                    if image.offset > latest.0.offset {
                        *latest = Rc::new(Metadata(image.clone()));
                    }
                })
            });
        }
        latest.clone()
    }

    /// Checks that the part of the node's log that it has applied is what every other node has applied.
    pub(crate) fn check_log(&self, node: &Node) {
        let applied = || with_committed(|image| image.offset).unwrap_or(-1).max(with_image(|it| it.offset));
        let Some(applied) = node.inspect(applied) else { return };
        let log = StoredLog::read(&node.disk, METADATA_LOG);
        // A fetched snapshot is applied before the log that it replaces is removed, which may have diverged.
        let is_replaced = node.snapshots().last().is_some_and(|(end_offset, epoch)| {
            let last = log.batches.range(..end_offset).next_back();
            last.is_some_and(|(_, batch)| BatchView::parse(batch).is_ok_and(|it| it.leader_epoch() != *epoch))
        });
        if !is_replaced {
            self.observe(node.id, log, applied);
        }
    }

    fn observe(&self, node: i32, log: StoredLog, applied: i64) {
        let mut batches = self.batches.borrow_mut();
        for (offset, batch) in log.batches.into_iter().take_while(|(offset, _)| *offset <= applied) {
            let (first, known) = batches.entry(offset).or_insert_with(|| (node, batch.clone()));
            assert!(
                *known == batch,
                "nodes {first} and {node} have committed different metadata at {offset}"
            );
        }
    }
}

impl Metadata {
    pub(crate) fn image(&self) -> &Image {
        &self.0
    }

    /// Describes how the metadata that a node has applied differs from this, if it does.
    pub(crate) fn difference_at(&self, node: &Node) -> Option<String> {
        let differing = |image: &Image, has_partitions: bool| {
            let is_kept = |it: &MetadataRecord| has_partitions || !matches!(it, MetadataRecord::Partition(_));
            let (ours, theirs): (Vec<_>, Vec<_>) =
                (self.0.records().filter(is_kept).collect(), image.records().collect());
            let at = (0..ours.len().max(theirs.len())).find(|at| ours.get(*at) != theirs.get(*at))?;
            Some(format!("node {} has {:?} instead of {:?}", node.id, theirs.get(at), ours.get(at)))
        };
        // The cores of a controller-only node have no use for partitions.
        let on_core = || with_image(|image| differing(image, node.id < FIRST_CONTROLLER));
        let found =
            node.inspect(|| with_committed(|image| differing(image, true)).flatten().or_else(on_core));
        found.unwrap_or_else(|| Some(format!("node {} is not running", node.id)))
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&Topic, &Partition)> {
        self.0.topics.iter().flat_map(|topic| topic.partitions().iter().map(move |it| (topic, it)))
    }

    pub(crate) fn first_partition(&self, topic: &str) -> Option<&Partition> {
        self.0.topics.by_name(topic)?.partition(0)
    }

    /// The leader of the topic's first partition.
    pub(crate) fn leader_of(&self, topic: &str) -> i32 {
        self.first_partition(topic).map_or(NO_LEADER, |partition| partition.leader)
    }

    /// The directory names of all partitions.
    pub(crate) fn partition_names(&self) -> Vec<String> {
        self.partitions().map(|(topic, partition)| partition_dir_name(&topic.name, partition.index)).collect()
    }

    pub(crate) fn is_active(&self, broker: i32) -> bool {
        self.0.brokers.get(&broker).is_some_and(|it| it.is_active())
    }

    #[cfg(test)]
    pub(crate) fn broker_epoch(&self, broker: i32) -> i64 {
        self.0.brokers[&broker].epoch
    }

    /// The replicas in the ISR that can be elected, the preferred leader first.
    pub(crate) fn candidates(&self, partition: &Partition) -> Vec<i32> {
        let may_lead = |id: &i32| self.is_active(*id) && self.0.brokers[id].has_replica(partition);
        partition.replicas.iter().copied().filter(|id| partition.isr.contains(id) && may_lead(id)).collect()
    }

    /// Whether the broker's data can be lost safely: no clean election can choose it, and its last fetches
    /// cannot put it into an ISR.
    pub(crate) fn is_dispensable(&self, broker: i32) -> bool {
        let needs_it = |it: &Partition| [&it.isr, it.elr(), it.last_known_elr()].concat().contains(&broker);
        !self.is_active(broker) && !self.partitions().any(|(_, partition)| needs_it(partition))
    }

    /// Describes a partition that has fewer replicas than there are `brokers`, if there is one.
    pub(crate) fn missing_replica(&self, brokers: usize) -> Option<String> {
        let (topic, it) = self.partitions().find(|(_, it)| it.replicas.len() < brokers)?;
        Some(format!("{}-{} has only the replicas {:?}", topic.name, it.index, &*it.replicas))
    }

    /// Describes a partition that has no leader or has a replica that is not electable, if there is one.
    pub(crate) fn replica_out_of_sync(&self) -> Option<String> {
        self.partitions().find_map(|(topic, it)| {
            let is_fully_replicated =
                it.leader != NO_LEADER && self.candidates(it).len() == it.replicas.len();
            (!is_fully_replicated || it.recovery != LeaderRecovery::Recovered)
                .then(|| format!("not every replica of {}-{} joined the ISR: {it:?}", topic.name, it.index))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two nodes have different batches at offset 3, and the first has applied its own.
    fn observe_divergence(applied: i64) {
        let history = MetadataHistory::new();
        for (node, applied) in [(1, 3), (2, applied)] {
            let batches = [(0, vec![0]), (3, vec![node as u8])].into();
            history.observe(node, StoredLog { batches, end_offset: 4, start_offset: 0 }, applied);
        }
    }

    #[test]
    fn an_uncommitted_tail_may_differ() {
        observe_divergence(2);
    }

    #[test]
    #[should_panic(expected = "nodes 1 and 2 have committed different metadata at 3")]
    fn a_committed_difference_is_detected() {
        observe_divergence(3);
    }
}
