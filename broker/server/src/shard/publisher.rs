//! The broker as the metadata service's subscriber: it publishes committed records to every core. Each core
//! applies the same records in the same order to its own image.

use std::cell::Cell;
use std::rc::{Rc, Weak};

use cluster::metadata::MetadataRecord;

use super::Shard;
use crate::context::CoreContext;
use crate::mailbox::{self, Mailbox};
use crate::maintenance::Maintenance;
use crate::metadata::service::Subscriber;
use crate::metadata::{CommittedRecords, ControllerClient};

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
                publish_replayed(&context.mailbox, committed).await;
            } else if context.is_single_node() {
                // A single node commits no command before the previous one is applied.
                publish(&context.mailbox, committed).await;
            } else {
                stepwise.publish(committed).await;
            }
        })
    })
}

/// Publishes records whose effects an earlier run has already carried out.
pub(crate) async fn publish_replayed(mailbox: &Mailbox, replayed: CommittedRecords) {
    let applying = mailbox.on_every_core(move |shard: &Rc<Shard>| {
        shard.apply_replayed(&replayed);
        Box::pin(std::future::ready(()))
    });
    applying.await;
}

/// Resolves when every core has applied the records and moved the directories of removed partitions away.
async fn publish(mailbox: &Mailbox, committed: CommittedRecords) {
    let applying = mailbox.on_every_core(move |shard: &Rc<Shard>| {
        let removed = shard.apply_records(&committed);
        Box::pin(async move {
            for removed in removed {
                removed.await;
            }
        })
    });
    applying.await;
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
            return publish(&context.mailbox, CommittedRecords { records, kraft_version }).await;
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
            publish(&context.mailbox, CommittedRecords { records: records.into(), kraft_version }).await;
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
    match record {
        MetadataRecord::RemoveTopic(_) => true,
        MetadataRecord::BrokerRegistrationChange(it) => it.broker_id == node_id,
        _ => keeps_replica(record, node_id) == Some(false),
    }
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
