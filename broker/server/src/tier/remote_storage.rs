//! The object store together with the metadata of its segments, as the tasks that change both use them.

use std::rc::Rc;
use std::sync::Arc;

use config::tiering::TieringConfig;
use futures_util::future::join_all;
use reactor::host;
use storage::disk::Class;
use tiering::layout::{ObjectKind, delete_segment, object_key};
use tiering::metadata::{Event, RemoteLog};
use tiering::segment::{RemotePartition, RemoteSegment, SegmentState};
use tiering::store::{Object, Store};

use super::error::TaskError;
use super::metadata::TierMetadata;
use super::missing_copies::MissingCopies;
use super::ownership::Ownership;
use super::status::TierStatus;
use crate::context::CoreContext;

/// How many segments a task deletes before it checks its preconditions again.
pub(super) const DELETION_SEGMENTS_MAX: usize = 500;
const CONCURRENT_DELETIONS_MAX: usize = 8;
const OBJECTS_PER_STEP: usize = 32;

pub(super) struct RemoteStorage {
    pub(super) context: Rc<CoreContext>,
    pub(super) store: Rc<dyn Store>,
    pub(super) status: Rc<TierStatus>,
    pub(super) metadata: Rc<TierMetadata>,
    pub(super) ownership: Rc<Ownership>,
    pub(super) missing: Rc<MissingCopies>,
}

impl RemoteStorage {
    pub(super) fn new(
        context: &Rc<CoreContext>,
        store: &Rc<dyn Store>,
        status: &Rc<TierStatus>,
        metadata: &Rc<TierMetadata>,
        ownership: &Rc<Ownership>,
    ) -> Self {
        let (context, store, status) = (context.clone(), store.clone(), status.clone());
        Self {
            context,
            store,
            status,
            metadata: metadata.clone(),
            ownership: ownership.clone(),
            missing: Rc::default(),
        }
    }

    pub(super) fn config(&self) -> &TieringConfig {
        self.context.config.tiering.as_ref().expect("only a broker with tiered storage has a tier")
    }

    pub(super) async fn list(&self, prefix: &str, mut visit: impl FnMut(Object)) -> Result<(), TaskError> {
        let mut token = None;
        while !self.context.is_closing() {
            let page = self.store.list(prefix, token).await?;
            for (count, object) in (1..).zip(page.objects) {
                visit(object);
                if count % OBJECTS_PER_STEP == 0 {
                    host().yield_as(Class::Background).await;
                }
            }
            token = page.next;
            if token.is_none() {
                return Ok(());
            }
        }
        Err(TaskError::Interrupted)
    }

    /// Moves segments to `state`, and returns the remote log afterwards.
    pub(super) async fn update(
        &self,
        partition: &RemotePartition,
        segments: &[&RemoteSegment],
        state: SegmentState,
    ) -> Result<RemoteLog, TaskError> {
        let (broker_id, now_ms) = (self.context.config.node_id, host().wall_ms());
        let changed = segments.iter().filter(|it| it.state != state);
        let events = changed.map(|it| Event::update(it, state, broker_id, now_ms)).collect();
        Ok(self.metadata.append(partition, events).await?)
    }

    /// Like [`Self::delete`], while the store lacks the marker that keeps a restore from using the segments.
    /// Their manifests go one by one, so that at any moment the rest is a log without a gap.
    pub(super) async fn delete_in_order(
        &self,
        partition: &RemotePartition,
        segments: &[Arc<RemoteSegment>],
    ) -> Result<(), TaskError> {
        assert!(segments.is_sorted_by_key(|it| it.last_offset), "the oldest segment goes first");
        let segments: Vec<&RemoteSegment> = segments.iter().map(Arc::as_ref).collect();
        let listed = self.update(partition, &segments, SegmentState::DeleteStarted).await?;
        let (mut incomplete, mut outcome) = (Vec::new(), Ok(()));
        for segment in segments.into_iter().take_while(|_| !self.context.is_closing()) {
            outcome = self.store.delete(&object_key(partition, segment, ObjectKind::Manifest)).await;
            if outcome.is_err() {
                break;
            }
            incomplete.extend(listed.get(segment.id).cloned());
        }
        self.delete(partition, &incomplete).await?;
        Ok(outcome?)
    }

    /// Unlists segments, deletes their objects, and then forgets them. Any broker can resume after any step.
    /// The caller has confirmed the ownership.
    pub(super) async fn delete(
        &self,
        partition: &RemotePartition,
        segments: &[Arc<RemoteSegment>],
    ) -> Result<(), TaskError> {
        let segments: Vec<&RemoteSegment> = segments.iter().map(Arc::as_ref).collect();
        self.update(partition, &segments, SegmentState::DeleteStarted).await?;
        let (mut deleted, mut outcome) = (Vec::new(), Ok(()));
        for group in segments.chunks(CONCURRENT_DELETIONS_MAX).take_while(|_| !self.context.is_closing()) {
            let results = join_all(group.iter().map(|it| delete_segment(&*self.store, partition, it))).await;
            // One locked object must not keep the others, and an outage must not time out for each.
            let is_outage = results.iter().all(Result::is_err);
            for (segment, result) in group.iter().zip(results) {
                outcome = outcome.and(result.map(|()| deleted.push(*segment)));
            }
            if is_outage {
                break;
            }
        }
        if !deleted.is_empty() {
            self.update(partition, &deleted, SegmentState::DeleteFinished).await?;
            self.context.metrics.tier.deleted_segments.add(deleted.len() as u64);
            tracing::info!(
                partition = %format_args!("{}-{}", partition.topic, partition.index),
                segments = deleted.len(),
                bytes = deleted.iter().map(|it| it.bytes).sum::<u64>(),
                "deleted remote segments"
            );
        }
        Ok(outcome?)
    }
}
