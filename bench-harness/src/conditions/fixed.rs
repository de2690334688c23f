//! The conditions of the commands that have no workload file. They choose partitions themselves, without keys
//! or a partitioner, and some send no records.

use crate::client::admin::Admin;
use crate::number;
use crate::result::{ClusterFacts, TargetFacts};

/// The replication factor that selects the cluster's default.
pub(crate) const DEFAULT_REPLICATION: i16 = -1;

/// Looks up the number of brokers and a topic's replicas. Failing to is no reason to fail a run.
pub(crate) fn cluster_of(admin: &mut Admin, topic: &str) -> Option<ClusterFacts> {
    let replicas = admin.describe(&[topic.to_owned()]).ok()?.get(topic)?.replicas;
    Some(ClusterFacts { brokers: admin.brokers(), replicas })
}

pub(crate) fn describe(
    records_per_batch: Option<f64>,
    cluster: Option<ClusterFacts>,
    target: &TargetFacts,
) -> String {
    let records = match records_per_batch {
        Some(records) => format!("no keys, {} records per batch", number::plain(records)),
        None => "no records".to_owned(),
    };
    let cluster = match cluster {
        Some(ClusterFacts { brokers, replicas }) => {
            format!("{}, {}", number::with_noun(replicas, "replica"), number::with_noun(brokers, "broker"))
        }
        None => "replicas unknown, brokers unknown".to_owned(),
    };
    format!("{records}, {cluster}, fsync: {}", target.fsync.as_deref().unwrap_or("unknown"))
}
