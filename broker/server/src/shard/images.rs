//! Core 0 builds the metadata image and the replicas' core assignments once for all cores.
//!
//! There are two copies. While the cores read one, records are applied to the other, and then the cores
//! switch. So a record is applied twice, and nothing is copied unless a task still holds the older image.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use cluster::metadata::{Image, MetadataRecord};
use protocol::ids::Uuid;

use crate::context::CoreContext;
use crate::metadata::{CommittedRecords, cost};
use crate::placement::PartitionId;
use crate::placement::planner::{Assignments, Planner, TopicAssignments};
use crate::workload::Workload;

/// What the cores switch to, with the records that led there.
#[derive(Clone)]
pub(super) struct Update {
    pub(super) committed: CommittedRecords,
    /// Which of the committed records.
    pub(super) range: Range<usize>,
    pub(super) version: Version,
    /// The replicas that have got a core.
    pub(super) added: Arc<[(PartitionId, usize)]>,
    /// All replicas were assigned again.
    pub(super) is_reassigned: bool,
}

#[derive(Clone)]
pub(super) struct Version {
    pub(super) image: Arc<Image>,
    pub(super) assignments: Arc<Assignments>,
}

pub(super) struct Images {
    node_id: i32,
    cores: usize,
    published: Version,
    /// Equal to `published`, except between [`Self::advance`] and [`Self::catch_up`].
    spare: Version,
    /// The records and the assignments that `spare` lacks.
    last_update: Option<Update>,
    planned: Vec<(Uuid, TopicAssignments)>,
    planner: Planner,
    /// The topics that are named in an open metadata transaction.
    changed: BTreeSet<Uuid>,
}

impl Update {
    pub(super) fn records(&self) -> &[(i64, MetadataRecord)] {
        &self.committed.records[self.range.clone()]
    }
}

impl Images {
    pub(super) fn new(context: &CoreContext) -> Self {
        let published = Version { image: context.image.borrow().clone(), assignments: Arc::default() };
        let planner = Planner::new(context.config.node_id, context.cores);
        Self {
            node_id: context.config.node_id,
            cores: context.cores,
            spare: published.clone(),
            published,
            last_update: None,
            planned: Vec::new(),
            planner,
            changed: BTreeSet::new(),
        }
    }

    /// The workload of applying these records to the spare image.
    pub(super) fn workload(&self, records: &[(i64, MetadataRecord)]) -> Workload {
        let image = &self.spare.image;
        let copying = if Arc::strong_count(image) > 1 { cost::of_copying(image) } else { 0 };
        match Workload::of(records.len()) {
            Workload::Small => Workload::of(copying + cost::of_applying(records, image)),
            Workload::Large => Workload::Large,
        }
    }

    /// Applies records. With `reassigns`, no core has any partition yet, and the assignments start over, so
    /// that they are even whatever the history.
    pub(super) fn advance(
        &mut self,
        is_cluster_member: bool,
        committed: CommittedRecords,
        range: Range<usize>,
        reassigns: bool,
    ) -> Update {
        self.catch_up();
        std::mem::swap(&mut self.published, &mut self.spare);
        let image = Arc::make_mut(&mut self.published.image);
        for (offset, record) in &committed.records[range.clone()] {
            self.changed.extend(topic_to_plan(record, self.node_id, &self.published.assignments));
            match image.apply(record, *offset) {
                Ok(()) => {}
                // Kafka: log the fault and continue with the rest of the metadata.
                Err(error) if is_cluster_member => {
                    tracing::error!(%error, "failed to apply a metadata record that this version does not understand; skipping it");
                }
                // The controller applied the same record to an identical image, so the two have diverged.
                Err(error) => {
                    panic!("failed to apply the metadata record at offset {}: {}", error.offset, error.reason)
                }
            }
        }
        if reassigns {
            self.planner = Planner::new(self.node_id, self.cores);
            (self.published.assignments, self.spare.assignments) = Default::default();
            self.changed.extend(image.topics.iter().map(|topic| topic.id));
        }
        let added = self.plan().into();
        let update =
            Update { committed, range, version: self.published.clone(), added, is_reassigned: reassigns };
        self.last_update.insert(update).clone()
    }

    fn plan(&mut self) -> Vec<(PartitionId, usize)> {
        let (Version { image, assignments }, mut added) = (&mut self.published, Vec::new());
        for topic in &self.changed {
            let planned = self.planner.plan(image, assignments, *topic, &mut added);
            Arc::make_mut(assignments).set(*topic, planned.clone());
            self.planned.push((*topic, planned));
        }
        if !image.is_in_transaction() {
            self.changed.clear();
        }
        added
    }

    /// Call once all cores have switched to the last update.
    pub(super) fn catch_up(&mut self) {
        let Some(update) = self.last_update.take() else { return };
        let image = Arc::make_mut(&mut self.spare.image);
        // Failures were handled the first time.
        update.records().iter().for_each(|(offset, record)| _ = image.apply(record, *offset));
        for (topic, planned) in std::mem::take(&mut self.planned) {
            Arc::make_mut(&mut self.spare.assignments).set(topic, planned);
        }
    }
}

fn topic_to_plan(record: &MetadataRecord, node_id: i32, assignments: &Assignments) -> Option<Uuid> {
    match record {
        MetadataRecord::Partition(it) => Some(it.topic_id),
        MetadataRecord::PartitionChange(it) => {
            let id = PartitionId { topic: it.topic_id, index: it.partition_id };
            (it.replicas.as_ref()?.contains(&node_id) || assignments.core_of(id).is_some())
                .then_some(id.topic)
        }
        MetadataRecord::RemoveTopic(it) => Some(it.topic_id),
        _ => None,
    }
}
