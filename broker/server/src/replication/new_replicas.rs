//! Creates the directories of new replicas. Kafka: a replica has a directory as soon as it is assigned, and
//! operators look for it. So a cluster member creates it without waiting for the first append, in the
//! background and a few at a time. If that fails, the first append creates it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::MetadataRecord;
use futures_util::future::join_all;
use reactor::host;
use storage::disk::Class;

use super::Replication;
use crate::placement::PartitionId;

/// The fsyncs of directories delay those of appends. So a longer backlog than this is worked off with pauses.
const UNPACED_MAX: usize = 500;
/// A pause, as a multiple of the time that the last directories took.
const PAUSE_FACTOR: u32 = 9;

/// This core's replicas whose directory is yet to be created.
#[derive(Default)]
pub(super) struct NewReplicas {
    pending: RefCell<BTreeSet<PartitionId>>,
    is_creating: Cell<bool>,
}

impl NewReplicas {
    /// Queues the replica if the record that was just applied assigns one to this core.
    pub(super) fn on_record(&self, replication: &Rc<Replication>, record: &MetadataRecord) {
        let (topic, index) = match record {
            MetadataRecord::Partition(it) => (it.topic_id, it.partition_id),
            MetadataRecord::PartitionChange(it) if it.replicas.is_some() => (it.topic_id, it.partition_id),
            _ => return,
        };
        let id = PartitionId { topic, index };
        let is_serving_member = replication.context.is_cluster_member() && replication.is_started.get();
        if !is_serving_member
            || replication.context.owner(id) != replication.context.core
            || !replication.context.has_replica(id)
        {
            return;
        }
        self.pending.borrow_mut().insert(id);
        if !self.is_creating.replace(true) {
            host().spawn(Class::Background, Box::pin(create_directories(replication.clone())));
        }
    }

    fn take(&self, count: usize) -> Vec<PartitionId> {
        std::iter::from_fn(|| self.pending.borrow_mut().pop_first()).take(count).collect()
    }
}

async fn create_directories(replication: Rc<Replication>) {
    // It is the same for all directories.
    let count = replication.partitions.log_dirs[0].bulk_queue().background_logs_max();
    while !replication.new_replicas.pending.borrow().is_empty() && !replication.context.is_closing() {
        let ids = replication.new_replicas.take(count);
        let durations = join_all(ids.into_iter().map(|id| create_directory(&replication, id))).await;
        if replication.new_replicas.pending.borrow().len() > UNPACED_MAX {
            host().sleep(durations.into_iter().flatten().max().unwrap_or_default() * PAUSE_FACTOR).await;
        } else {
            host().yield_as(Class::Background).await;
        }
    }
    replication.new_replicas.is_creating.set(false);
}

/// Returns how long it took, without opening the log.
async fn create_directory(replication: &Replication, id: PartitionId) -> Option<Duration> {
    // The partition may have been deleted, reassigned or moved meanwhile.
    let partition = replication.partitions.get(id).ok().filter(|it| !it.log_dir().health.is_full())?;
    let _guard = partition.stay();
    let log = partition.opened().await.ok()?;
    let started_ns = host().now_ns();
    if let Err(error) = log.create_directory().await {
        tracing::debug!(partition = %partition.dir(), %error, "failed to create a new replica's directory");
    }
    // An append may have left maintenance work while the log was busy.
    partition.maintain(&log);
    Some(Duration::from_nanos(host().now_ns() - started_ns))
}
