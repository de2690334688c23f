//! Local retention: every replica deletes the segments that are past `local.retention.*`, as far as the
//! metadata lists copies of its own records, and it has confirmed them. A closed log is opened only if it has
//! something to do.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::metadata::ResourceKind;
use reactor::host;
use settings::tiering_settings::is_tiered;
use storage::Error;
use storage::disk::Class;
use storage::retention::deletable_segments;
use storage::wait::Lock;
use tiering::segment::RemoteSegment;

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
use crate::promise::{Assured, promise};

mod replica_log;

use replica_log::ReplicaLog;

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
    /// Held while a task opens or changes its log, or uses the file of its confirmations.
    disk_access: Lock,
}

/// What one round may delete of a replica.
struct Deletion {
    /// From before the catch-up with the metadata, which does not cover a later disabling.
    settings: Rc<TopicSettings>,
    copies: Vec<Arc<RemoteSegment>>,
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
            disk_access: Lock::default(),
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
            let (replicas, mut without_epochs) = (self.tiered_replicas(), Vec::new());
            self.copy_check.retain_replicas(&replicas);
            for id in replicas.into_iter().take_while(|_| !self.context.is_closing()) {
                let Ok(partition) = self.partitions.get(id) else { continue };
                if self.has_work(id, &partition) && self.in_progress.borrow_mut().insert(id) {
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

    fn tiered_replicas(&self) -> BTreeSet<PartitionId> {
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

    fn has_work(&self, id: PartitionId, partition: &Partition) -> bool {
        self.prune_confirmations(id, partition).is_some_and(|log| {
            log.is_overdue(host().wall_ms())
                || log.copies().any(|it| !self.copy_check.is_confirmed(id, it))
                || !self.copy_check.is_saved(id)
        })
    }

    /// Returns the log by which they were pruned.
    fn prune_confirmations(&self, id: PartitionId, partition: &Partition) -> Option<ReplicaLog> {
        let log = self.peek(id, partition)?;
        if let Some(listed) = self.metadata.get(id) {
            self.copy_check.prune(id, &listed, log.local_start_offset());
        }
        Some(log)
    }

    fn peek(&self, id: PartitionId, partition: &Partition) -> Option<ReplicaLog> {
        ReplicaLog::peek(partition, self.metadata.get(id).unwrap_or_default())
    }

    async fn enforce(self: Rc<Self>, id: PartitionId, partition: Rc<Partition>) {
        self.with_disk(id, &partition, self.copy_check.load(&partition)).await;
        let deletion =
            self.plan_deletion(id, &partition).await.filter(|_| !self.copy_check.is_recovering(id));
        self.prune_confirmations(id, &partition);
        let mut checking = self.start_check(&partition, deletion.as_ref());
        let mut are_present = self.copy_check.unless_silent(&mut checking).await;
        self.apply_confirmations(id, &partition, deletion.as_ref()).await;
        // Order: the next rounds wait for neither of the following checks.
        assert!(self.in_progress.borrow_mut().remove(&id), "a partition has one round at a time");
        if are_present.is_none() {
            are_present = Some(checking.await);
            self.apply_confirmations(id, &partition, deletion.as_ref()).await;
        }
        if are_present == Some(true) {
            self.confirm_early(id, &partition).await;
        }
    }

    /// Asks for confirmed copies too, because the store may have lost them since.
    fn start_check(self: &Rc<Self>, partition: &Rc<Partition>, deletion: Option<&Deletion>) -> Assured<bool> {
        let copies = deletion.map(|it| it.copies.clone()).unwrap_or_default();
        let (this, partition, (outcome, promised)) = (self.clone(), partition.clone(), promise());
        let checking = async move { outcome.fulfil(this.copy_check.check_due(&partition, &copies).await) };
        host().spawn(Class::Background, Box::pin(checking));
        Assured(promised)
    }

    async fn plan_deletion(&self, id: PartitionId, partition: &Rc<Partition>) -> Option<Deletion> {
        if !self.peek(id, partition)?.is_overdue(host().wall_ms()) {
            return None;
        }
        let settings = partition.settings.borrow().clone();
        let log = partition.log().filter(|_| settings.tiering.is_enabled);
        let offset = log.map_or(i64::MAX, |log| log.local_start_offset());
        if let Err(error) = self.metadata.cancel_deletions(&partition.remote_id(), offset).await {
            if !self.context.is_closing() {
                self.status.failed(&partition.remote_id(), Operation::Delete, &error);
            }
            return None;
        }
        self.with_disk(id, partition, async { partition.opened().await }).await?.ok()?;
        let log = self.peek(id, partition)?;
        let copies = log.due_copies(host().wall_ms()).take(CHECKED_COPIES_MAX).cloned().collect();
        Some(Deletion { settings, copies })
    }

    /// Confirms the copies that are not due yet, in case the store is down when they are.
    async fn confirm_early(&self, id: PartitionId, partition: &Rc<Partition>) {
        let Some(log) = self.peek(id, partition).filter(|_| self.is_hosted(id, partition)) else { return };
        let unconfirmed = log.copies().filter(|it| !self.copy_check.is_confirmed(id, it));
        let copies: Vec<_> = unconfirmed.take(CHECKED_COPIES_MAX).cloned().collect();
        drop(log);
        self.copy_check.check_early(partition, &copies).await;
        self.apply_confirmations(id, partition, None).await;
    }

    async fn apply_confirmations(
        &self,
        id: PartitionId,
        partition: &Rc<Partition>,
        deletion: Option<&Deletion>,
    ) {
        let applying = async {
            if let Some(deletion) = deletion {
                self.delete_segments(id, partition, deletion).await;
            }
            // Order: a confirmation that the deletion has used up is never written.
            self.prune_confirmations(id, partition);
            if !self.copy_check.is_saved(id) && self.is_hosted(id, partition) {
                self.copy_check.save(partition).await;
            }
        };
        self.with_disk(id, partition, applying).await;
    }

    /// Runs `work` in its turn, unless the replica has left this core by then.
    async fn with_disk<T>(
        &self,
        id: PartitionId,
        partition: &Rc<Partition>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let _access = self.disk_access.lock().await;
        if !self.is_hosted(id, partition) {
            return None;
        }
        let _guard = partition.stay();
        Some(work.await)
    }

    fn is_hosted(&self, id: PartitionId, partition: &Rc<Partition>) -> bool {
        !self.context.is_closing()
            && self.partitions.existing(id).is_some_and(|it| Rc::ptr_eq(&it, partition))
    }

    async fn delete_segments(&self, id: PartitionId, partition: &Rc<Partition>, deletion: &Deletion) {
        let Ok(log) = partition.opened().await else { return };
        let is_unchanged = Rc::ptr_eq(&deletion.settings, &partition.settings.borrow());
        if partition.history.generation().is_none() || !partition.is_tiered() || !is_unchanged {
            return;
        }
        let remote = self.metadata.get(id).unwrap_or_default();
        if remote.pending_deletions(log.local_start_offset()).next().is_some() {
            // The log was closed a moment ago, or the intent is new. The next round cancels it.
            return;
        }
        let Some(replica) = ReplicaLog::peek(partition, remote) else { return };
        let confirmed_end = replica.covered_end(|it| self.copy_check.is_confirmed(id, it));
        let mut result =
            partition.enforce_local_retention(&log, confirmed_end.min(deletion.end_offset())).await;
        if result.is_ok() && self.peek(id, partition).is_some_and(|it| it.has_missed_roll()) {
            result = log.roll_soon(host().wall_ms()).await;
            partition.maintain(&log);
        }
        match result {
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

impl Deletion {
    fn end_offset(&self) -> i64 {
        self.copies.last().map_or(0, |it| it.last_offset + 1)
    }
}
