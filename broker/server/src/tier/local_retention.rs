//! Local retention: every replica deletes the segments that are past `local.retention.*`, as far as the
//! metadata lists copies of its own records, and the store has them. A closed log is opened only if it has
//! something to do.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::metadata::ResourceKind;
use cluster::tiering_settings::is_tiered;
use reactor::host;
use storage::Error;
use storage::disk::Class;
use storage::leader_epochs::LeaderEpochs;
use storage::log::{Log, SegmentInfo};
use storage::retention::{DeletableSegments, deletable_segments};
use tiering::segment::RemoteSegment;
use tokio::sync::Mutex;

use super::copy_check::CopyCheck;
use super::error::TaskError;
use super::gaps::GapChecker;
use super::metadata::TierMetadata;
use super::remote_prefix::{PrefixError, PrefixLoader, restart_segments};
use super::status::{Operation, TierStatus};
use crate::context::CoreContext;
use crate::partition::Partition;
use crate::partition::partitions::Partitions;
use crate::partition::settings::TopicSettings;
use crate::placement::PartitionId;

/// For one partition in one round.
const CHECKED_COPIES_MAX: usize = 1000;

pub(super) struct LocalRetention {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    metadata: Rc<TierMetadata>,
    prefixes: Rc<PrefixLoader>,
    copy_check: CopyCheck,
    gaps: Rc<GapChecker>,
    status: Rc<TierStatus>,
    is_restoring_epochs: Cell<bool>,
    /// The partitions that have a task, so that an unavailable metadata partition delays no other.
    in_progress: RefCell<BTreeSet<PartitionId>>,
    /// Held while a task opens or changes its log.
    disk_access: Mutex<()>,
}

impl LocalRetention {
    pub(super) fn new(
        context: &Rc<CoreContext>,
        partitions: &Rc<Partitions>,
        metadata: &Rc<TierMetadata>,
        prefixes: &Rc<PrefixLoader>,
        copy_check: CopyCheck,
        gaps: Rc<GapChecker>,
        status: &Rc<TierStatus>,
    ) -> Rc<Self> {
        Rc::new(Self {
            context: context.clone(),
            partitions: partitions.clone(),
            metadata: metadata.clone(),
            prefixes: prefixes.clone(),
            copy_check,
            gaps,
            status: status.clone(),
            is_restoring_epochs: Cell::new(false),
            in_progress: RefCell::default(),
            disk_access: Mutex::default(),
        })
    }

    pub(super) fn start(self: &Rc<Self>) {
        host().spawn(Class::Background, Box::pin(self.clone().run()));
    }

    async fn run(self: Rc<Self>) {
        // Kafka waits for the next retention check, by default five minutes in which a small disk can fill.
        let config = &self.context.config;
        let interval = Duration::from_millis(config.log_retention_check_interval_ms);
        let interval = config.tiering.as_ref().map_or(interval, |it| it.task_interval.min(interval));
        while !self.context.is_closing() {
            let mut without_epochs = Vec::new();
            for id in self.tiered_replicas().into_iter().take_while(|_| !self.context.is_closing()) {
                let Ok(partition) = self.partitions.get(id) else { continue };
                if self.is_overdue(id, &partition) && self.in_progress.borrow_mut().insert(id) {
                    host().spawn(Class::Background, Box::pin(self.clone().enforce(id, partition.clone())));
                }
                if !self.context.leads(id) {
                    self.gaps.check_follower(id, &partition);
                    self.report_if_stalled(id, &partition);
                }
                if partition.log().is_some_and(|log| log.lost_epochs_end().is_some()) {
                    without_epochs.push((id, partition));
                }
                host().yield_as(Class::Background).await;
            }
            if !without_epochs.is_empty() && !self.is_restoring_epochs.replace(true) {
                // In a task of its own, so that local retention never waits for the store.
                host().spawn(Class::Background, Box::pin(self.clone().restore_all_epochs(without_epochs)));
            }
            host().sleep(interval).await;
        }
    }

    fn tiered_replicas(&self) -> Vec<PartitionId> {
        let (image, node_id) = (self.context.image.borrow(), self.context.config.node_id);
        let tiered = image
            .configs
            .iter()
            .filter(|(kind, _, own)| *kind == ResourceKind::Topic && is_tiered(Some(own)));
        let replicas = tiered.filter_map(|(_, name, _)| image.topics.by_name(name)).flat_map(|topic| {
            let hosted = topic.partitions().iter().filter(|it| it.replicas.contains(&node_id));
            hosted.map(|it| PartitionId { topic: topic.id, index: it.index })
        });
        replicas.filter(|id| self.context.owner(*id) == self.context.core).collect()
    }

    async fn enforce(self: Rc<Self>, id: PartitionId, partition: Rc<Partition>) {
        let settings = partition.settings.borrow().clone();
        let log = partition.log().filter(|_| settings.tiering.is_enabled);
        let offset = log.map_or(i64::MAX, |log| log.local_start_offset());
        match self.metadata.cancel_deletions(&partition.remote_id(), offset).await {
            Ok(_) => {
                let due = self.due_copies(id, &partition).await;
                let present_end = self.copy_check.present_end(&partition, &due).await;
                self.delete_segments(id, &partition, &settings, present_end).await;
            }
            Err(_) if self.context.is_closing() => {}
            Err(error) => self.status.failed(&partition.remote_id(), Operation::Delete, &error),
        }
        self.in_progress.borrow_mut().remove(&id);
    }

    /// The copies on whose strength segments are about to be deleted.
    async fn due_copies(&self, id: PartitionId, partition: &Rc<Partition>) -> Vec<Arc<RemoteSegment>> {
        let _access = self.disk_access.lock().await;
        if !self.is_hosted(id, partition) {
            return Vec::new();
        }
        let _guard = partition.stay();
        let Ok(log) = partition.opened().await else { return Vec::new() };
        let due_end =
            due_segments(partition, log.segments(), self.copied_offset(id, partition, &log)).start_offset;
        let (remote, epochs) = (self.metadata.get(id).unwrap_or_default(), log.leader_epochs());
        let mut offset = log.local_start_offset();
        let copies = restart_segments(&remote, offset, &epochs);
        let needed = copies.take_while(|it| std::mem::replace(&mut offset, it.last_offset + 1) < due_end);
        needed.take(CHECKED_COPIES_MAX).cloned().collect()
    }

    fn is_hosted(&self, id: PartitionId, partition: &Rc<Partition>) -> bool {
        !self.context.is_closing()
            && self.partitions.existing(id).is_some_and(|it| Rc::ptr_eq(&it, partition))
    }

    /// `settings` are those from before the catch-up, which does not cover a later disabling.
    async fn delete_segments(
        &self,
        id: PartitionId,
        partition: &Rc<Partition>,
        settings: &Rc<TopicSettings>,
        present_end: i64,
    ) {
        let _access = self.disk_access.lock().await;
        if !self.is_hosted(id, partition) {
            return;
        }
        let _guard = partition.stay();
        let Ok(log) = partition.opened().await else { return };
        let is_unchanged = Rc::ptr_eq(settings, &partition.settings.borrow());
        if partition.history.generation().is_none() || !partition.is_tiered() || !is_unchanged {
            return;
        }
        let remote = self.metadata.get(id).unwrap_or_default();
        if remote.pending_deletions(log.local_start_offset()).next().is_some() {
            // The log was closed a moment ago, or the intent is new. The next round cancels it.
            return;
        }
        let copied_offset = self.copied_offset(id, partition, &log).min(present_end);
        match partition.enforce_local_retention(&log, copied_offset).await {
            // On a leader, the expiry task reports for the same operation.
            Ok(()) if !self.context.leads(id) => self.status.succeeded(id, Operation::Delete),
            // The log is closing, or its failure has been logged.
            Ok(()) | Err(Error::Fenced(_)) => {}
            Err(error) => self.status.failed(&partition.remote_id(), Operation::Delete, &error),
        }
    }

    /// A leader copies what the tier lacks of its log, but a follower would keep its segments in silence. One
    /// that fetched a compacted log may start a leader epoch later than the copies do.
    fn report_if_stalled(&self, id: PartitionId, partition: &Partition) {
        let (Some(log), Some(remote)) = (partition.log(), self.metadata.get(id)) else { return };
        let (start_offset, epochs) = (log.local_start_offset(), log.leader_epochs());
        let copied = restart_segments(&remote, start_offset, &epochs).last();
        let offset = copied.map_or(start_offset, |it| it.last_offset + 1);
        let limits = partition.settings.borrow().local_retention_limits();
        let is_due = || {
            deletable_segments(&log.segments(), 0, i64::MAX, &limits, host().wall_ms()).start_offset > offset
        };
        if partition.has_caught_up() && remote.readable(offset, &epochs).any(|it| it.is_whole()) && is_due() {
            self.status.failed(&partition.remote_id(), Operation::Delete, &TaskError::Uncopied(offset));
        }
    }

    /// Whether a segment may have to be deleted or rolled.
    fn is_overdue(&self, id: PartitionId, partition: &Partition) -> bool {
        let check = |segments: Vec<SegmentInfo>, copied_offset: &dyn Fn() -> i64| {
            let due = due_segments(partition, segments.clone(), i64::MAX).segments;
            due > 0 && (due == segments.len() || segments[0].next_offset <= copied_offset())
        };
        if let Some(log) = partition.log() {
            return check(log.segments(), &|| self.copied_offset(id, partition, &log));
        }
        let log_dir = partition.log_dir();
        let entries = log_dir.catalogue.entries();
        let Some(entry) = entries.get(&partition.dir().directory()) else { return false };
        let copied_offset = || {
            let start_offset = entry.log_start_offset.max(entry.segments[0].base_offset);
            self.copied_end(id, start_offset, entry.recovery.offset, &LeaderEpochs::new(entry.epochs()))
        };
        // After a crash, the log may have segments that the entry lacks.
        !entry.is_clean || check(entry.segment_infos().collect(), &copied_offset)
    }

    fn copied_offset(&self, id: PartitionId, partition: &Partition, log: &Log) -> i64 {
        self.copied_end(
            id,
            log.local_start_offset(),
            partition.durable_high_watermark(log),
            &log.leader_epochs(),
        )
    }

    /// How far the records from `start_offset` on may be deleted. A copy that reaches beyond the replica's
    /// high watermark does not count: if the replica were elected now, no follower could restart after it.
    fn copied_end(
        &self,
        id: PartitionId,
        start_offset: i64,
        high_watermark: i64,
        epochs: &LeaderEpochs,
    ) -> i64 {
        let remote = self.metadata.get(id).unwrap_or_default();
        restart_segments(&remote, start_offset, epochs)
            .take_while(|it| it.last_offset < high_watermark)
            .last()
            .map_or(start_offset, |it| it.last_offset + 1)
    }

    async fn restore_all_epochs(self: Rc<Self>, partitions: Vec<(PartitionId, Rc<Partition>)>) {
        for (id, partition) in partitions.into_iter().take_while(|_| !self.context.is_closing()) {
            match self.restore_epochs(id, &partition).await {
                Ok(()) => self.status.succeeded(id, Operation::Follow),
                Err(error) => self.status.failed(&partition.remote_id(), Operation::Follow, &error),
            }
        }
        self.is_restoring_epochs.set(false);
    }

    /// Without their epochs, a replica cannot recognize its remote segments.
    async fn restore_epochs(&self, id: PartitionId, partition: &Rc<Partition>) -> Result<(), PrefixError> {
        let current = || Some((partition.history.generation()?, partition.log()?.lost_epochs_end()?));
        let Some(before @ (_, end_offset)) = current() else { return Ok(()) };
        let unchanged_log = || partition.log().filter(|_| current() == Some(before));
        let remote = self.metadata.catch_up(id).await?;
        let Some(log) = unchanged_log() else { return Ok(()) };
        if log.is_remote(end_offset) && remote.segments().map(|it| it.start_offset).min() >= Some(end_offset)
        {
            // Neither the epochs nor the tier reach back further, so it is the log start offset that is out
            // of date.
            log.delete_before(end_offset, host().wall_ms()).expect("a remote offset is durable");
            partition.maintain(&log);
            return Ok(());
        }
        let epochs = self.prefixes.load_epochs(&partition.remote_id(), &remote, end_offset).await?;
        let Some(log) = unchanged_log() else { return Ok(()) };
        log.restore_epochs(&epochs);
        partition.maintain(&log);
        if unchanged_log().is_some() {
            return Err(PrefixError::LostEpochs(end_offset));
        }
        tracing::info!(partition = %partition.dir(), end_offset, "restored lost leader epochs from the object store");
        Ok(())
    }
}

/// The most that local retention may delete below `end_offset`.
fn due_segments(partition: &Partition, mut segments: Vec<SegmentInfo>, end_offset: i64) -> DeletableSegments {
    let (limits, now_ms) = (partition.settings.borrow().local_retention_limits(), host().wall_ms());
    // Only their files show the age of segments with future timestamps.
    segments.iter_mut().filter(|it| it.max_timestamp > now_ms).for_each(|it| it.max_timestamp = -1);
    deletable_segments(&segments, 0, end_offset, &limits, now_ms)
}
