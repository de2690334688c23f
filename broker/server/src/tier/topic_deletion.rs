//! Deletes the remote segments of deleted topics. Their partitions have no leaders any more, so that falls to
//! whoever leads the metadata partition that lists them.
//!
//! A topic that is merely absent may be newer than a restored metadata log, so it has a grace period.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster::tiering_settings::TieringSettings;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::Class;
use tiering::backup::{Subject, mark_deleted};
use tiering::metadata::RemoteLog;
use tiering::segment::RemotePartition;

use super::error::TaskError;
use super::remote_storage::{DELETION_SEGMENTS_MAX, RemoteStorage};
use super::waiting::await_current_image;
use crate::placement::PartitionId;

/// A deletion that is forgotten before it is carried out only waits for the grace period.
const REMOVALS_MAX: usize = 100_000;
const HOUR_MS: i64 = 3_600_000;

pub(super) struct TopicDeletion {
    remote: Rc<RemoteStorage>,
    /// The topics whose removal this broker has seen in the metadata log.
    removed: RefCell<BTreeSet<Uuid>>,
    /// Their partitions need tombstones even without segments, since a delayed upload may still add an
    /// object.
    unmarked: RefCell<Vec<RemotePartition>>,
}

impl TopicDeletion {
    pub(super) fn new(remote: &Rc<RemoteStorage>) -> Self {
        Self { remote: remote.clone(), removed: RefCell::default(), unmarked: RefCell::default() }
    }

    pub(super) fn record_removal(&self, topic_id: Uuid) {
        let mut removed = self.removed.borrow_mut();
        if removed.len() >= REMOVALS_MAX {
            removed.pop_first();
        }
        removed.insert(topic_id);
        self.schedule_tombstones(topic_id);
    }

    pub(super) async fn run(&self) -> Result<(), TaskError> {
        let deleted = self.delete_segments().await;
        deleted.and(self.mark_removed().await)
    }

    /// One broker marks it, if its image still has the topic.
    fn schedule_tombstones(&self, topic_id: Uuid) {
        let RemoteStorage { context, metadata, .. } = &*self.remote;
        let is_marker =
            metadata.topic_id().is_some_and(|topic| context.leads(PartitionId { topic, index: 0 }));
        let image = context.image.borrow();
        let Some(topic) = image.topics.by_id(topic_id).filter(|_| is_marker) else { return };
        let settings = TieringSettings::resolve(&image.topic_layers(
            &topic.name,
            context.config.node_id,
            &context.config.statics,
        ));
        let mut unmarked = self.unmarked.borrow_mut();
        if (settings.is_enabled || settings.deletes_on_disable) && unmarked.len() < REMOVALS_MAX {
            unmarked.extend(topic.partitions().iter().map(|it| RemotePartition {
                topic_id,
                index: it.index,
                topic: topic.name.clone(),
            }));
        }
    }

    async fn mark_removed(&self) -> Result<(), TaskError> {
        let last = || self.unmarked.borrow().last().cloned();
        while let Some(partition) = last() {
            self.remote.ownership.confirm().await?;
            mark_deleted(&*self.remote.store, &partition).await?;
            let mut unmarked = self.unmarked.borrow_mut();
            unmarked
                .iter()
                .rposition(|it| *it == partition)
                .into_iter()
                .for_each(|at| _ = unmarked.remove(at));
        }
        Ok(())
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
            let (first, _) = logs[0];
            if let wait_ms @ 1.. = self.remaining_grace_ms(first.topic_id).await? {
                let hours = (wait_ms + HOUR_MS - 1) / HOUR_MS;
                outcome = outcome.and(Err(TaskError::UnknownTopic(first.topic.to_string(), hours)));
                continue;
            }
            for (partition, log) in logs {
                remote.ownership.confirm().await?;
                mark_deleted(&*remote.store, partition).await?;
                outcome = outcome.and(delete_log(remote, partition, log).await);
            }
        }
        outcome
    }

    /// The period starts with a marker in the store, so that it outlasts restarts and elections.
    async fn remaining_grace_ms(&self, topic_id: Uuid) -> Result<i64, TaskError> {
        let (store, marker) = (&*self.remote.store, Subject::UnknownTopic(topic_id));
        let is_removed = self.removed.borrow().contains(&topic_id);
        if is_removed || Subject::DeletedTopic(topic_id).newest(store).await?.is_some() {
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
}

async fn delete_log(
    remote: &RemoteStorage,
    partition: &RemotePartition,
    log: &RemoteLog,
) -> Result<(), TaskError> {
    let mut segments = log.segments().cloned();
    while segments.len() > 0 {
        remote.delete(partition, &Vec::from_iter(segments.by_ref().take(DELETION_SEGMENTS_MAX))).await?;
    }
    Ok(())
}
