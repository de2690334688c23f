//! The broker as the metadata service's subscriber: it applies committed records to the image, and
//! has every core switch to the result and carry out the records.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::{Rc, Weak};

use cluster::metadata::MetadataRecord;
use futures_util::future::join_all;

use super::Shard;
use super::images::{Images, Update};
use crate::context::CoreContext;
use crate::mailbox;
use crate::maintenance::Maintenance;
use crate::metadata::service::Subscriber;
use crate::metadata::{CommittedRecords, ControllerClient};
use crate::promise::Promised;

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
                // A single node commits no command before the previous one is applied.
                publish(committed).await;
            } else {
                stepwise.publish(committed).await;
            }
        })
    })
}

/// Publishes records whose effects an earlier run has already carried out.
pub(crate) async fn publish_replayed(replayed: CommittedRecords) {
    let (publisher, all) = (mailbox::local::<Publisher>(), 0..replayed.records.len());
    let apply = |shard: &Shard, update: &Update| {
        shard.apply_replayed(update);
        Vec::new()
    };
    publisher.switch(replayed, all, publisher.context.config.has_broker_role(), apply).await;
}

/// Resolves when every core has applied the records and moved the directories of removed partitions away.
async fn publish(committed: CommittedRecords) {
    let (publisher, records) = (mailbox::local::<Publisher>(), &committed.records);
    let is_removal = |at: usize| is_removal(&records[at].1, publisher.context.config.node_id);
    // A removal needs the image just before it, so removals come first in a step.
    let ends = (1..records.len()).filter(|at| is_removal(*at) && !is_removal(at - 1));
    let mut start = 0;
    for end in ends.chain([records.len()]) {
        publisher.switch(committed.clone(), start..end, false, Shard::apply_records).await;
        start = end;
    }
}

/// The component of core 0 that owns the images.
pub(super) struct Publisher {
    context: Rc<CoreContext>,
    images: RefCell<Images>,
}

impl Publisher {
    pub(super) fn new(context: Rc<CoreContext>) -> Self {
        Self { images: RefCell::new(Images::new(&context)), context }
    }

    async fn switch(
        &self,
        committed: CommittedRecords,
        range: Range<usize>,
        reassigns: bool,
        apply: fn(&Shard, &Update) -> Vec<Promised<()>>,
    ) {
        let update = self.images.borrow_mut().advance(&self.context, committed, range, reassigns);
        let applying = self.context.mailbox.on_every_core(move |shard: &Rc<Shard>| {
            let removing = join_all(apply(shard, &update));
            Box::pin(async move { drop(removing.await) })
        });
        applying.await;
        self.images.borrow_mut().catch_up();
    }
}

/// Publishes the records of many commands in steps, each of which ends at an apply barrier.
struct StepwisePublisher {
    context: Rc<CoreContext>,
    controller: Weak<ControllerClient>,
    /// A replica was removed, and the catalogues may still describe it.
    has_removed: Cell<bool>,
}

impl StepwisePublisher {
    async fn publish(&self, CommittedRecords { records, kraft_version }: CommittedRecords) {
        let (context, node_id) = (&self.context, self.context.config.node_id);
        if records.is_empty() && kraft_version != context.kraft_version.get() {
            // Control records may have changed `kraft.version`.
            return publish(CommittedRecords { records, kraft_version }).await;
        }
        // Order: before any core applies them, or this process would lead and fetch in its successor's name.
        if let Some(lifecycle) = self.controller.upgrade().and_then(|it| it.lifecycle())
            && records.iter().any(|(_, record)| lifecycle.is_replaced_by(record))
        {
            lifecycle.exit_as_replaced();
        }
        // Order: a removed partition's directory is moved away before a later record creates another with the
        // same name.
        for records in records.split_inclusive(|(_, record)| is_apply_barrier(record, node_id)) {
            if self.has_removed.get()
                && records.iter().any(|(_, it)| keeps_replica(it, node_id) == Some(true))
            {
                // Order: no catalogue may describe the old replica once a new one can exist.
                mailbox::local::<Maintenance>().checkpoint_all().await;
                self.has_removed.set(false);
            }
            publish(CommittedRecords { records: records.into(), kraft_version }).await;
            if records.last().is_some_and(|(_, it)| keeps_replica(it, node_id) == Some(false)) {
                self.has_removed.set(true);
            }
            if let Some(lifecycle) = self.controller.upgrade().and_then(|it| it.lifecycle()) {
                lifecycle.record_applied(&context.image.borrow());
            }
        }
    }
}

/// Whether something must happen before the next record is applied: removing a replica, or logging a fencing.
fn is_apply_barrier(record: &MetadataRecord, node_id: i32) -> bool {
    matches!(record, MetadataRecord::BrokerRegistrationChange(it) if it.broker_id == node_id)
        || is_removal(record, node_id)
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
