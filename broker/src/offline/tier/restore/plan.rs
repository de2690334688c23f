//! Decides what the restored cluster has. Every partition gets one replica, on the node that is restored.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cluster::groups::{GroupRecord, KeyedRecord};
use cluster::metadata::{Image, Topic};
use config::Config;
use config::groups::OFFSETS_TOPIC;
use protocol::ids::Uuid;
use serde_json::{Value, json};
use server::tier::cluster_backup::ClusterBackup;
use tiering::metadata::{Event, METADATA_TOPIC, Record, metadata_partition};
use tiering::owner::Owner;
use tiering::restore::RestoredPartition;

use super::bucket::Bucket;
use crate::offline::format::bootstrap_snapshot::User;
use crate::offline::recover_quorum::recovery_epoch;

mod image;
mod selection;
#[cfg(test)]
mod tests;

pub(super) use selection::Selection;

/// The node to restore to.
pub(super) struct Target<'a> {
    pub(super) config: &'a Config,
    pub(super) cluster_id: String,
    /// A new one, which distinguishes the new owner even if the cluster id is reused.
    pub(super) metadata_topic_id: Uuid,
    pub(super) log_dirs: Vec<Uuid>,
    pub(super) has_unlimited_retention: bool,
    /// Their credentials replace those of the backup.
    pub(super) new_users: Vec<User>,
    pub(super) now_ms: i64,
}

/// The keys and values of a local log.
pub(super) type Records = Vec<(Option<Bytes>, Bytes)>;

pub(super) struct Plan {
    pub(super) owner: Owner,
    /// See [`Bucket::successor`].
    pub(super) successor: Option<String>,
    /// See [`Inventory::contested_backups`](tiering::inventory::Inventory::contested_backups).
    pub(super) contested_backups: Vec<String>,
    pub(super) image: Image,
    pub(super) backup: Option<ClusterBackup>,
    pub(super) selection: Selection,
    /// By topic id and index, like `logs`.
    pub(super) partitions: BTreeMap<(Uuid, i32), RestoredPartition>,
    pub(super) logs: BTreeMap<(Uuid, i32), Records>,
    /// The number of committed offsets that were beyond the restored records.
    pub(super) clamped_offsets: u64,
}

impl Plan {
    pub(super) fn new(bucket: Bucket, target: &Target<'_>) -> Result<Self, String> {
        let (selection, successor) = (Selection::of(&bucket)?, bucket.successor());
        let epoch = recovery_epoch(bucket.highest_epoch(), (target.now_ms / 1000).unsigned_abs());
        let image = image::build(&bucket, &selection, target, epoch).map_err(|error| error.reason)?;
        let keyed = bucket.partitions.into_iter().map(|it| ((it.partition.topic_id, it.partition.index), it));
        let mut plan = Self {
            owner: Owner {
                cluster_id: target.cluster_id.clone(),
                metadata_topic_id: target.metadata_topic_id,
            },
            partitions: keyed.filter(|((id, _), _)| image.topics.by_id(*id).is_some()).collect(),
            successor,
            contested_backups: bucket.inventory.contested_backups().collect(),
            image,
            backup: bucket.backup,
            selection,
            logs: BTreeMap::new(),
            clamped_offsets: 0,
        };
        for (id, entries) in bucket.logs {
            let records = match plan.image.topics.by_id(id.0).map(|topic| &*topic.name) {
                Some(OFFSETS_TOPIC) => plan
                    .committed_offsets(&entries, target.now_ms)
                    .map_err(|why| format!("cannot restore a committed offset: {why}"))?,
                Some(_) => entries.into_iter().map(|(key, value)| (Some(key), value)).collect(),
                None => continue,
            };
            plan.logs.insert(id, records);
        }
        plan.add_remote_metadata()?;
        Ok(plan)
    }

    pub(super) fn partitions_of(&self, topic: &Topic) -> impl Iterator<Item = &RestoredPartition> {
        self.partitions.range((topic.id, 0)..=(topic.id, i32::MAX)).map(|(_, partition)| partition)
    }

    /// The old replicas, in the format of `kafka-reassign-partitions.sh`.
    pub(super) fn assignment(&self) -> Value {
        let entry = |(topic, partition, replicas)| json!({"topic": topic, "partition": partition, "replicas": replicas});
        json!({"version": 1, "partitions": Vec::from_iter(self.old_replicas().map(entry))})
    }

    /// The nodes that [`Self::assignment`] needs besides this one, unless the old cluster had only one.
    pub(super) fn old_brokers(&self) -> Option<Vec<i32>> {
        let ids: BTreeSet<i32> = self.old_replicas().flat_map(|(_, _, replicas)| replicas).collect();
        (ids.len() > 1).then(|| ids.into_iter().filter(|id| !self.image.brokers.contains_key(id)).collect())
    }

    /// A reassignment that was in progress counts as complete.
    fn old_replicas(&self) -> impl Iterator<Item = (&str, i32, Vec<i32>)> {
        let partitions = self
            .image
            .topics
            .iter()
            .flat_map(|topic| topic.partitions().iter().map(|it| (&*topic.name, it.index)));
        partitions.filter_map(|(topic, index)| {
            let old = self.backup.as_ref()?.image.topics.by_name(topic)?.partitions();
            let old = &old[(index as usize).checked_rem(old.len())?];
            let kept = old.replicas.iter().filter(|id| !old.removing_replicas().contains(id));
            Some((topic, index, kept.copied().collect()))
        })
    }

    /// An offset beyond the restored records would make its group skip new ones.
    fn committed_offsets(
        &mut self,
        entries: &[(Bytes, Bytes)],
        now_ms: i64,
    ) -> Result<Records, Box<dyn std::error::Error>> {
        let mut records = Vec::new();
        for (key, value) in entries {
            let record = GroupRecord::from_bytes(key, Some(value))?;
            let GroupRecord::OffsetCommit(KeyedRecord { key, value: Some(mut value) }) = record else {
                continue;
            };
            let topic = self.image.topics.by_name(&key.topic);
            let Some(topic) = topic.filter(|it| [Uuid::ZERO, it.id].contains(&value.topic_id)) else {
                continue;
            };
            let end_offset =
                self.partitions.get(&(topic.id, key.partition)).map_or(0, |it| it.prefix.offsets.end);
            self.clamped_offsets += u64::from(value.offset > end_offset);
            (value.offset, value.leader_epoch) = (value.offset.min(end_offset), -1);
            // The group has no members now, so its offsets expire by their own age.
            (value.commit_timestamp, value.expire_timestamp) = (now_ms, -1);
            let encoded = GroupRecord::from(KeyedRecord::put(key, value)).to_bytes()?;
            records.extend(encoded.value.map(|value| (Some(encoded.key), value)));
        }
        Ok(records)
    }

    fn add_remote_metadata(&mut self) -> Result<(), String> {
        let topic = self.image.topics.by_name(METADATA_TOPIC).expect("the image has the metadata topic");
        for (&(topic_id, index), restored) in &self.partitions {
            let log = self
                .logs
                .entry((topic.id, metadata_partition(topic_id, index, topic.partitions().len() as i32)))
                .or_default();
            for segment in &restored.segments {
                for event in Event::of_finished_copy(segment) {
                    let value = Record { partition: restored.partition.clone(), event }.encode();
                    log.push((None, value.map_err(|why| format!("segment {}: {why}", segment.id))?.into()));
                }
            }
        }
        Ok(())
    }
}
