//! Applies the metadata fetched from remote controllers, at startup and while the broker runs.

use std::rc::Rc;
use std::time::Duration;

use cluster::data_dirs::reassigned::missed_removals;
use cluster::metadata::MetadataRecord;

use super::ClusterMember;
use crate::controller::CommittedRecords;
use crate::controller::observer::{CatchUpError, MetadataUpdate, Observer};
use crate::shard::Shard;

impl Shard {
    /// At startup, applies on every core all that the controllers have committed, and at least the records
    /// below `offset`. Returns the applied records and the offset after them.
    pub(crate) async fn catch_up(
        self: &Rc<Self>,
        observer: &Observer,
        offset: i64,
        timeout: Duration,
    ) -> Result<(CommittedRecords, i64), CatchUpError> {
        observer.catch_up(offset, timeout).await?;
        let mut all = Vec::new();
        while let Some(update) = observer.try_next() {
            all.extend(self.records_of_update(update).0);
        }
        let (committed, next_offset) = (
            CommittedRecords { records: all.into(), kraft_version: observer.kraft_version() },
            observer.delivered_offset(),
        );
        self.publish_replayed(committed.clone()).await;
        Ok((committed, next_offset))
    }

    /// Applies committed metadata for as long as the broker runs.
    pub(crate) async fn apply_metadata_updates(self: Rc<Self>, member: Rc<ClusterMember>) {
        let (observer, node_id) = (&member.observer, self.config.node_id);
        let mut has_removed = false;
        while !self.is_closing() {
            let (records, next_offset) = self.records_of_update(observer.next().await);
            // Order: a removed partition's directory is moved away before a later record creates another with
            // the same name.
            for records in records.split_inclusive(|(_, record)| is_apply_barrier(record, node_id)) {
                if has_removed
                    && records.iter().any(|(_, record)| keeps_replica(record, node_id) == Some(true))
                {
                    // Order: no catalogue may describe the old replica once a new one can exist.
                    self.checkpoint_all().await;
                    has_removed = false;
                }
                let kraft_version = observer.kraft_version();
                self.publish(CommittedRecords { records: records.into(), kraft_version }).await;
                has_removed |=
                    records.last().is_some_and(|(_, it)| keeps_replica(it, node_id) == Some(false));
                member.record_fenced(self.image.borrow().brokers.get(&node_id).is_none_or(|it| it.is_fenced));
            }
            observer.set_applied(next_offset);
        }
    }

    /// Returns the records that bring this core's image up to the returned offset.
    fn records_of_update(&self, update: MetadataUpdate) -> (Vec<(i64, MetadataRecord)>, i64) {
        let (to, next_offset) = match update {
            MetadataUpdate::Records(records, next_offset) => return (records, next_offset),
            MetadataUpdate::Snapshot(image, next_offset) => (image, next_offset),
        };
        let from = self.image.borrow();
        let records = match from.features.is_empty() {
            true => to.records().collect(),
            false => [missed_removals(&from, &to, self.config.node_id), from.changes_to(&to)].concat(),
        };
        (records.into_iter().map(|record| (next_offset - 1, record)).collect(), next_offset)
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
