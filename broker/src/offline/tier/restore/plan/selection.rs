//! Which topics existed when the cluster was lost. The backup lacks the newest ones, and segments may be left
//! over from deleted ones: Apache Kafka writes no tombstones.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::controller::{invalid_topic_name, is_internal_topic};
use protocol::ids::Uuid;
use tiering::metadata::METADATA_TOPIC;

use crate::offline::tier::restore::bucket::Bucket;

/// How far the metadata or the clock of the backup's writer may have been from those of other brokers.
const BACKUP_LAG_MAX_MS: i64 = 600_000;
/// Keeps a stray key from exhausting the memory.
const PARTITIONS_MAX: i32 = 1_000_000;

#[derive(Default)]
pub(crate) struct Selection {
    /// By name, without the metadata topic.
    pub(crate) topics: BTreeMap<Arc<str>, Candidate>,
    /// Each with the reason.
    pub(crate) skipped: Vec<(Candidate, &'static str)>,
}

#[derive(Default)]
pub(crate) struct Candidate {
    pub(crate) name: Arc<str>,
    pub(crate) id: Uuid,
    pub(crate) partitions: i32,
    pub(crate) is_in_backup: bool,
    /// The times at which its first and its last segment were copied.
    pub(crate) copied_ms: Option<(i64, i64)>,
}

impl Selection {
    pub(super) fn of(bucket: &Bucket) -> Result<Self, String> {
        let backup_ms = bucket.backup.as_ref().map(|it| it.header.created_ms);
        let mut candidates: Vec<_> = candidates(bucket)?.into_values().collect();
        // By the last time at which each is known to have existed.
        candidates
            .sort_by_key(|it| backup_ms.filter(|_| it.is_in_backup).max(it.copied_ms.map(|(_, last)| last)));
        let mut selection = Self::default();
        for topic in candidates.into_iter().rev() {
            let is_reserved = is_internal_topic(&topic.name) || *topic.name == *METADATA_TOPIC;
            let reason = match topic.copied_ms {
                _ if bucket.inventory.is_deleted(topic.id) => Some("it was deleted"),
                _ if selection.topics.contains_key(&topic.name) => Some("a later topic has its name"),
                _ if invalid_topic_name(&topic.name).is_some() => Some("its name is invalid"),
                _ if topic.is_in_backup => None,
                _ if is_reserved => Some("its name is reserved"),
                None => Some("it has no usable segment"),
                Some((first, _)) => (Some(first.saturating_add(BACKUP_LAG_MAX_MS)) < backup_ms)
                    .then_some("it was deleted before the backup"),
            };
            match reason {
                Some(reason) => selection.skipped.push((topic, reason)),
                None => _ = selection.topics.insert(topic.name.clone(), topic),
            }
        }
        Ok(selection)
    }
}

fn candidates(bucket: &Bucket) -> Result<BTreeMap<Uuid, Candidate>, String> {
    let mut candidates = BTreeMap::new();
    for topic in
        bucket.backup.iter().flat_map(|it| it.image.topics.iter()).filter(|it| *it.name != *METADATA_TOPIC)
    {
        let (name, id, partitions) = (topic.name.clone(), topic.id, topic.partitions().len() as i32);
        candidates.insert(id, Candidate { name, id, partitions, is_in_backup: true, copied_ms: None });
    }
    for restored in &bucket.partitions {
        let (name, id, index) =
            (&restored.partition.topic, restored.partition.topic_id, restored.partition.index);
        let topic = candidates.entry(id).or_insert_with(|| Candidate {
            name: name.clone(),
            id,
            ..Candidate::default()
        });
        if topic.name != *name || index >= PARTITIONS_MAX {
            return Err(format!(
                "the objects under {name}-{id}/{index}/ cannot belong to the topic {}; move them away",
                topic.name
            ));
        }
        topic.partitions = topic.partitions.max(index + 1);
        for ms in restored.segments.iter().map(|segment| segment.event_ms) {
            topic.copied_ms =
                Some(topic.copied_ms.map_or((ms, ms), |(first, last)| (first.min(ms), last.max(ms))));
        }
    }
    Ok(candidates)
}
