//! The broker as the metadata service's subscriber: it applies committed records to the image, and
//! has every core switch to the result and carry out the records.

use std::cell::Cell;
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, MutexGuard};

use cluster::metadata::MetadataRecord;
use reactor::budget;
use storage::disk::LocalFuture;

use super::Shard;
use super::images::{Images, Update};
use crate::context::CoreContext;
use crate::mailbox;
use crate::maintenance::{METADATA_WAIT_MAX, Maintenance};
use crate::metadata::service::Subscriber;
use crate::metadata::{CommittedRecords, ControllerClient, cost};

/// Returns the subscriber for any kind of node. It follows a single node's change into a cluster member.
pub(crate) fn subscriber(shard: &Shard) -> Subscriber {
    let (context, controller) = (shard.context.clone(), Rc::downgrade(&shard.controller));
    let stepwise = Rc::new(StepwisePublisher { context, controller, has_removed: Cell::new(false) });
    Box::new(move |committed| {
        let stepwise = stepwise.clone();
        Box::pin(async move {
            let context = &stepwise.context;
            if !context.config.has_broker_role() {
                // A node without replicas has nothing to carry out.
                publish_replayed(committed).await;
            } else if context.is_single_node() {
                publish_on_single_node(&committed).await;
            } else {
                stepwise.publish(committed).await;
            }
        })
    })
}

/// Publishes records whose effects an earlier run has already carried out.
pub(crate) async fn publish_replayed(replayed: CommittedRecords) {
    let (publisher, all) = (mailbox::local::<Publisher>(), 0..replayed.records.len());
    let apply = |shard: &Rc<Shard>, update: &Update| -> LocalFuture<'static, ()> {
        shard.apply_replayed(update);
        Box::pin(std::future::ready(()))
    };
    publisher.switch(replayed, all, publisher.context.config.has_broker_role(), apply).await;
}

/// A single node commits no command before the previous one is applied, and has no session to lose. So its
/// reply to a deletion waits for the directories, unless the disk is already behind.
async fn publish_on_single_node(committed: &CommittedRecords) {
    let maintenance = mailbox::local::<Maintenance>();
    let is_behind = maintenance.has_pending_deletions();
    publish(committed, 0..committed.records.len(), &|| {}).await;
    if !is_behind {
        maintenance.finish_deletions(METADATA_WAIT_MAX).await;
    }
}

/// Resolves when every core has applied the records, and has started to delete the removed partitions.
async fn publish(committed: &CommittedRecords, range: Range<usize>, after_step: &dyn Fn()) {
    let publisher = mailbox::local::<Publisher>();
    // The records of a transaction are carried out on the image that has its end.
    let is_divisible = !committed.records[range.clone()]
        .iter()
        .any(|(_, it)| matches!(it, MetadataRecord::EndTransaction(_)));
    let mut start = range.start;
    loop {
        let end = start + publisher.step_len(&committed.records[start..range.end], is_divisible);
        publisher.prepare_removals(&committed.records[start..end]).await;
        publisher.switch(committed.clone(), start..end, false, Shard::apply_records).await;
        after_step();
        if end == range.end {
            return;
        }
        start = end;
        budget::yield_if_spent().await;
    }
}

/// A core changes or removes about this many partitions with one switch of its image.
const STEP_PARTITIONS_PER_CORE: usize = 128;

/// The component of core 0 that owns the images.
pub(super) struct Publisher {
    context: Rc<CoreContext>,
    /// Lent to a helper thread for a large update. Updates do not overlap, so nobody waits for the lock.
    images: Arc<Mutex<Images>>,
}

impl Publisher {
    pub(super) fn new(context: Rc<CoreContext>) -> Self {
        Self { images: Arc::new(Mutex::new(Images::new(&context))), context }
    }

    /// How many of the records the next switch applies.
    fn step_len(&self, records: &[(i64, MetadataRecord)], is_divisible: bool) -> usize {
        let (image, node_id, mut partitions) = (self.context.image.borrow(), self.context.config.node_id, 0);
        let ends_step = |pair: &[(i64, MetadataRecord)]| {
            if is_divisible && are_independent(&pair[0], &pair[1]) {
                partitions += cost::of_applying(&pair[..1], &image);
            }
            // A removal needs the image just before it, so removals come first in a step.
            partitions >= STEP_PARTITIONS_PER_CORE * self.context.cores
                || (is_removal(&pair[1].1, node_id) && !is_removal(&pair[0].1, node_id))
        };
        records.windows(2).position(ends_step).map_or(records.len(), |at| at + 1)
    }

    /// Has the cores detach the partitions of a large topic ahead, in steps.
    async fn prepare_removals(&self, records: &[(i64, MetadataRecord)]) {
        for (_, record) in records.iter().take_while(|(_, it)| is_removal(it, self.context.config.node_id)) {
            let MetadataRecord::RemoveTopic(removed) = record else { continue };
            let topic = removed.topic_id;
            let count = self.context.image.borrow().topics.by_id(topic).map_or(0, |it| it.partitions().len());
            if count > STEP_PARTITIONS_PER_CORE {
                let detach = move |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
                    Box::pin(shard.replication.clone().detach_topic_ahead(topic, count))
                };
                self.context.mailbox.on_every_core(detach).await;
            }
        }
    }

    async fn switch(
        &self,
        committed: CommittedRecords,
        range: Range<usize>,
        reassigns: bool,
        apply: fn(&Rc<Shard>, &Update) -> LocalFuture<'static, ()>,
    ) {
        let (records, step) = (committed.records.clone(), range.clone());
        let workload = || lock(&self.images).workload(&records[step.clone()]);
        let (images, is_member) = (self.images.clone(), self.context.is_cluster_member());
        let update =
            workload().run(move || lock(&images).advance(is_member, committed, range, reassigns)).await;
        self.context.mailbox.on_every_core(move |shard: &Rc<Shard>| apply(shard, &update)).await;
        budget::yield_if_spent().await;
        let images = self.images.clone();
        workload().run(move || lock(&images).catch_up()).await;
    }
}

fn lock(images: &Mutex<Images>) -> MutexGuard<'_, Images> {
    images.lock().expect("the lock is not poisoned")
}

/// Whether clients may see the image between two records. Those of a snapshot all have the same offset.
fn are_independent(before: &(i64, MetadataRecord), after: &(i64, MetadataRecord)) -> bool {
    use MetadataRecord::{PartitionChange, RemoveTopic};
    matches!(
        (&before.1, &after.1),
        (PartitionChange(_), PartitionChange(_)) | (RemoveTopic(_), RemoveTopic(_))
    ) && before.0 != after.0
}

/// Publishes the records of many commands in steps, each of which ends at an apply barrier.
struct StepwisePublisher {
    context: Rc<CoreContext>,
    controller: Weak<ControllerClient>,
    /// A replica was removed, and the catalogues may still describe it.
    has_removed: Cell<bool>,
}

impl StepwisePublisher {
    async fn publish(&self, committed: CommittedRecords) {
        let (records, kraft_version) = (&committed.records, committed.kraft_version);
        let (context, node_id) = (&self.context, self.context.config.node_id);
        if records.is_empty() && kraft_version != context.kraft_version.get() {
            // Control records may have changed `kraft.version`.
            return publish(&committed, 0..0, &|| {}).await;
        }
        // Order: before any core applies them, or this process would lead and fetch in its successor's name.
        if let Some(lifecycle) = self.controller.upgrade().and_then(|it| it.lifecycle())
            && records.iter().any(|(_, record)| lifecycle.is_replaced_by(record))
        {
            lifecycle.exit_as_replaced();
        }
        let mut start = 0;
        // Order: all cores announce their deletions before a later record creates a log with the same name.
        for records in records.chunk_by(|before, after| !is_apply_barrier(before, after, node_id)) {
            if self.has_removed.get()
                && records.iter().any(|(_, it)| keeps_replica(it, node_id) == Some(true))
            {
                // Order: no catalogue may describe the old replica once a new one can exist.
                mailbox::local::<Maintenance>().checkpoint_all().await;
                self.has_removed.set(false);
            }
            publish(&committed, start..start + records.len(), &|| self.record_step()).await;
            start += records.len();
            if records.last().is_some_and(|(_, it)| keeps_replica(it, node_id) == Some(false)) {
                self.has_removed.set(true);
            }
        }
    }

    fn record_step(&self) {
        if let Some(lifecycle) = self.controller.upgrade().and_then(|it| it.lifecycle()) {
            lifecycle.record_applied(&self.context.image.borrow());
        }
    }
}

/// Whether something must happen between two records: removing a replica, or logging a fencing.
fn is_apply_barrier(before: &(i64, MetadataRecord), after: &(i64, MetadataRecord), node_id: i32) -> bool {
    match &before.1 {
        MetadataRecord::BrokerRegistrationChange(it) => it.broker_id == node_id,
        MetadataRecord::RemoveTopic(_) => !are_independent(before, after),
        record => is_removal(record, node_id),
    }
}

fn is_removal(record: &MetadataRecord, node_id: i32) -> bool {
    matches!(record, MetadataRecord::RemoveTopic(_)) || keeps_replica(record, node_id) == Some(false)
}

/// For a record that changes a partition's replicas, returns whether this broker is among them afterwards.
fn keeps_replica(record: &MetadataRecord, node_id: i32) -> Option<bool> {
    match record {
        MetadataRecord::PartitionChange(it) => it.replicas.as_ref().map(|now| now.contains(&node_id)),
        // A Partition record for an existing partition comes from a snapshot.
        MetadataRecord::Partition(it) if it.partition_epoch > 0 => Some(it.replicas.contains(&node_id)),
        _ => None,
    }
}
