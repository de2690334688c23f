//! Deletes the remote segments of deleted topics. Their partitions have no leaders any more, so that falls to
//! whoever leads the metadata partition that lists them.
//!
//! A topic that is merely absent may be newer than a restored metadata log, so it has a grace period. Every
//! broker therefore remembers the deletions that it has seen, until the store has their tombstones.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ids::Uuid;
use reactor::host;
use settings::tiering_settings::TieringSettings;
use storage::disk::Class;
use tiering::backup::{Subject, mark_deleted};
use tiering::metadata::RemoteLog;
use tiering::segment::RemotePartition;

use super::error::TaskError;
use super::remote_storage::{DELETION_SEGMENTS_MAX, RemoteStorage};
use super::waiting::await_current_image;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;

mod removals;

use removals::{Removals, TieredTopic, Topics};

const HOUR_MS: i64 = 3_600_000;

pub(super) struct TopicDeletion {
    remote: Rc<RemoteStorage>,
    removals: Rc<Removals>,
}

impl TopicDeletion {
    pub(super) fn new(remote: &Rc<RemoteStorage>, partitions: &Rc<Partitions>) -> Self {
        Self { remote: remote.clone(), removals: Removals::new(&remote.context, partitions) }
    }

    pub(super) fn start(&self) {
        self.removals.start();
    }

    /// A tiered topic needs a tombstone even without segments, since a delayed upload may add an object.
    pub(super) fn record_removal(&self, topic_id: Uuid) {
        let (image, config) = (self.remote.context.image.borrow(), &self.remote.context.config);
        let tiered = image.topics.by_id(topic_id).filter(|topic| {
            let settings =
                TieringSettings::resolve(&image.topic_layers(&topic.name, config.node_id, &config.statics));
            settings.is_enabled || settings.deletes_on_disable
        });
        let tiered =
            tiered.map(|it| TieredTopic { name: it.name.clone(), partitions: it.partitions().len() as i32 });
        self.removals.add(topic_id, tiered);
    }

    pub(super) async fn run(&self) -> Result<(), TaskError> {
        if !self.removals.is_loaded() {
            return Err(TaskError::Interrupted);
        }
        let deleted = self.delete_segments().await;
        let mut settled = Vec::new();
        let marked = self.mark_removed(&mut settled).await;
        self.removals.forget(&settled);
        deleted.and(marked)
    }

    async fn delete_segments(&self) -> Result<(), TaskError> {
        let remote = &*self.remote;
        let is_unknown = |topic_id: &Uuid| remote.context.topic_name(*topic_id).is_none();
        let (snapshots, mut unknown) = (remote.metadata.led(), BTreeMap::<_, Vec<_>>::new());
        for snapshot in &snapshots {
            for entry in snapshot.iter().filter(|(partition, _)| is_unknown(&partition.topic_id)) {
                unknown.entry(entry.0.topic_id).or_default().push(entry);
            }
            host().yield_as(Class::Background).await;
        }
        if unknown.is_empty() {
            return Ok(());
        }
        // Order: the topics were created before the snapshots, so a later image does not lack them for being
        // new.
        await_current_image(&remote.context).await?;
        let mut outcome = Ok(());
        for (_, logs) in unknown.into_iter().filter(|(topic_id, _)| is_unknown(topic_id)) {
            outcome = outcome.and(self.delete_topic(&logs).await);
        }
        outcome
    }

    /// `logs` are those of one topic.
    async fn delete_topic(&self, logs: &[(&RemotePartition, &RemoteLog)]) -> Result<(), TaskError> {
        let last =
            logs.iter().map(|(partition, _)| *partition).max().expect("a topic is found by its segments");
        if let wait_ms @ 1.. = self.remaining_grace_ms(last.topic_id).await? {
            return Err(TaskError::UnknownTopic(last.topic.to_string(), (wait_ms + HOUR_MS - 1) / HOUR_MS));
        }
        let (mut is_marked, mut outcome) = (true, Ok(()));
        for (partition, log) in logs {
            self.remote.ownership.confirm().await?;
            if is_marked && mark_deleted(&*self.remote.store, partition).await.is_err() {
                // A full store takes the tombstone once the segments are gone.
                self.removals.add(last.topic_id, Some(topic_up_to(last)));
                is_marked = false;
            }
            outcome = outcome.and(self.delete_log(partition, log, is_marked).await);
        }
        outcome
    }

    /// The period starts with a marker in the store, so that it outlasts restarts and elections.
    async fn remaining_grace_ms(&self, topic_id: Uuid) -> Result<i64, TaskError> {
        let (store, marker) = (&*self.remote.store, Subject::UnknownTopic(topic_id));
        if self.removals.contains(topic_id) || Subject::DeletedTopic(topic_id).newest(store).await?.is_some()
        {
            return Ok(0);
        }
        let grace_ms = self.remote.config().grace_period.as_millis() as i64;
        if let Some(marked) = marker.newest(store).await? {
            return Ok(marked.modified_ms + grace_ms - host().wall_ms());
        }
        self.remote.ownership.confirm().await?;
        marker.mark(store).await?;
        Ok(grace_ms)
    }

    async fn delete_log(
        &self,
        partition: &RemotePartition,
        log: &RemoteLog,
        is_marked: bool,
    ) -> Result<(), TaskError> {
        let mut segments = log.segments().cloned();
        while segments.len() > 0 {
            let oldest = Vec::from_iter(segments.by_ref().take(DELETION_SEGMENTS_MAX));
            if is_marked {
                self.remote.delete(partition, &oldest).await?;
            } else {
                self.remote.delete_in_order(partition, &oldest).await?;
            }
        }
        Ok(())
    }

    /// Adds the topics to `settled` that have their tombstones, or need none.
    async fn mark_removed(&self, settled: &mut Vec<Uuid>) -> Result<(), TaskError> {
        let RemoteStorage { context, metadata, .. } = &*self.remote;
        let mut topics = self.removals.topics();
        if topics.is_empty() {
            return Ok(());
        }
        await_current_image(context).await?;
        let searched = self.find_listed(&mut topics).await;
        for (id, topic) in topics {
            match (topic, metadata.topic_id()) {
                // The metadata log was restored from before the deletion.
                _ if context.topic_name(id).is_some() => {}
                (Some(topic), Some(metadata_topic)) => self.mark(id, &topic, metadata_topic).await?,
                (None, _) if searched.is_ok() => {}
                _ => continue,
            }
            settled.push(id);
        }
        searched
    }

    /// Finds the topics that have segments, although their configs did not show it or were not seen.
    async fn find_listed(&self, topics: &mut Topics) -> Result<(), TaskError> {
        if self.remote.metadata.topic_id().is_none() || topics.values().all(Option::is_some) {
            return Ok(());
        }
        for snapshot in self.remote.metadata.catch_up_all().await? {
            for (partition, _) in snapshot.iter() {
                if let Some(topic @ None) = topics.get_mut(&partition.topic_id) {
                    *topic = Some(topic_up_to(partition));
                }
            }
            host().yield_as(Class::Background).await;
        }
        Ok(())
    }

    /// Any broker may be the only one that knows of the deletion. One also removes all partitions' states.
    async fn mark(&self, topic_id: Uuid, topic: &TieredTopic, metadata_topic: Uuid) -> Result<(), TaskError> {
        let RemoteStorage { context, store, ownership, .. } = &*self.remote;
        let removes_states = context.leads(PartitionId { topic: metadata_topic, index: 0 });
        if !removes_states && Subject::DeletedTopic(topic_id).newest(&**store).await?.is_some() {
            return Ok(());
        }
        for index in 0..if removes_states { topic.partitions } else { 1 } {
            ownership.confirm().await?;
            mark_deleted(&**store, &RemotePartition { topic_id, index, topic: topic.name.clone() }).await?;
        }
        Ok(())
    }
}

/// What one partition shows of its topic.
fn topic_up_to(partition: &RemotePartition) -> TieredTopic {
    TieredTopic { name: partition.topic.clone(), partitions: partition.index.saturating_add(1) }
}
