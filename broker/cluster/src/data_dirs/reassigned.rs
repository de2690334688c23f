//! Replicas that were reassigned off a broker, and perhaps back, while it was not applying metadata. Their
//! stored data is stale: compaction may since have removed the tombstones of keys that it still contains.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Uuid;
use protocol::messages::PartitionChangeRecord;

use super::member::is_eligible;
use crate::metadata::{Image, MetadataRecord, Partition};

/// The partitions, by topic id and index, whose stored replica is stale at startup. `image` is the result of
/// `history`. `has_gap` is set if a snapshot replaces records that this broker never saw.
pub fn stale_replicas<'a>(
    history: impl Iterator<Item = &'a MetadataRecord>,
    has_gap: bool,
    image: &Image,
    node_id: i32,
) -> BTreeSet<(Uuid, i32)> {
    // For each replica that this broker has had: whether it was removed and has not been in the ISR since.
    let mut is_stale: BTreeMap<(Uuid, i32), bool> = BTreeMap::new();
    for record in history {
        let (id, replicas, isr) = match record {
            MetadataRecord::Partition(it) => {
                ((it.topic_id, it.partition_id), Some(&it.replicas), Some(&it.isr))
            }
            MetadataRecord::PartitionChange(it) => {
                ((it.topic_id, it.partition_id), it.replicas.as_ref(), it.isr.as_ref())
            }
            _ => continue,
        };
        match replicas.map(|replicas| replicas.contains(&node_id)) {
            Some(false) => _ = is_stale.entry(id).and_modify(|is_stale| *is_stale = true),
            _ if isr.is_some_and(|isr| isr.contains(&node_id)) => _ = is_stale.insert(id, false),
            Some(true) => _ = is_stale.entry(id).or_insert(false),
            None => {}
        }
    }
    let stale = is_stale.into_iter().filter(|&((topic, index), is_stale)| {
        let Some(partition) = image.topics.by_id(topic).and_then(|it| it.partition(index)) else {
            return false;
        };
        // A reassignment completes only when its new replicas are in the ISR, so one that started in the gap
        // is still visible.
        let may_be_new = has_gap && partition.adding_replicas().contains(&node_id);
        (is_stale || may_be_new) && !is_eligible(partition, node_id)
    });
    stale.map(|(id, _)| id).collect()
}

/// The replica removals that a running broker missed when it skipped from one image to another, for replicas
/// that it has in both. Apply them before [`Image::changes_to`].
pub fn missed_removals(from: &Image, to: &Image, node_id: i32) -> Vec<MetadataRecord> {
    let mut removals = Vec::new();
    for topic in to.topics.iter() {
        let is_added = |it: &&Partition| it.adding_replicas().contains(&node_id) && !is_eligible(it, node_id);
        for now in topic.partitions().iter().filter(is_added) {
            let before = from.topics.by_id(topic.id).and_then(|it| it.partition(now.index));
            let Some(before) = before.filter(|it| it.replicas.contains(&node_id)) else { continue };
            let others: Vec<i32> = before.replicas.iter().copied().filter(|id| *id != node_id).collect();
            if before != now {
                removals.push(MetadataRecord::PartitionChange(PartitionChangeRecord {
                    topic_id: topic.id,
                    partition_id: now.index,
                    directories: others.iter().map(|id| before.directory_of(*id)).collect(),
                    replicas: Some(others),
                    ..PartitionChangeRecord::default()
                }));
            }
        }
    }
    removals
}
