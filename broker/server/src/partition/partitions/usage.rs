//! Sums up this core's logs for the metrics, from the open logs and the catalogue entries of the others.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use cluster::metadata::Topic;
use foldhash::fast::FixedState;
use protocol::ids::Uuid;
use reactor::host;
use storage::catalogue::Entry;

use super::Partitions;
use crate::metrics::topics::{TopicIdentity, TopicUsage, Traffic};
use crate::partition::Partition;
use crate::partition::transactions::first_open_offset;
use crate::placement::PartitionId;

/// What one pass over a core's logs finds.
#[derive(Default)]
pub(crate) struct LogTotals {
    pub(crate) open_logs: usize,
    pub(crate) transaction_open_ns_max: u64,
    bytes_by_topic: HashMap<Uuid, u64, FixedState>,
}

impl LogTotals {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes_by_topic.values().sum()
    }

    fn add(&mut self, topic: Uuid, bytes: u64, blocked_for_ns: u64) {
        *self.bytes_by_topic.entry(topic).or_default() += bytes;
        self.transaction_open_ns_max = self.transaction_open_ns_max.max(blocked_for_ns);
    }
}

impl Partitions {
    /// Opens no log, so after a crash the result may be outdated.
    pub(crate) async fn log_totals(&self) -> LogTotals {
        let mut totals = LogTotals::default();
        // A log that is opened or closed between the two passes must count once.
        let mut counted = HashSet::with_capacity_and_hasher(self.created().len(), FixedState::default());
        let mut add_open = |partition: &Rc<Partition>| {
            let Some(log) = partition.log().filter(|_| !partition.log_dir().health.is_offline()) else {
                return;
            };
            let blocked_for_ns =
                partition.check_leader().map_or(0, |()| partition.blocked_for_ns(&log, host().now_ns()));
            totals.open_logs += 1;
            totals.add(partition.id().topic, log.size_bytes(), blocked_for_ns);
            counted.insert(partition.id());
        };
        self.scan(&mut add_open).await;
        let is_leader =
            |id| self.context.partition_state(id).is_some_and(|it| it.leader == self.context.config.node_id);
        let mut add_closed = |entry: &Entry| {
            let id = PartitionId::of_entry(entry);
            if !counted.contains(&id) {
                let bytes = entry.segments.iter().map(|segment| u64::from(segment.bytes)).sum();
                let is_blocked = first_open_offset(entry).is_some() && is_leader(id);
                totals.add(id.topic, bytes, if is_blocked { host().now_ns() } else { 0 });
            }
        };
        for log_dir in self.log_dirs.iter().filter(|log_dir| !log_dir.health.is_offline()) {
            log_dir.catalogue.scan(&mut add_closed).await;
        }
        totals
    }

    /// The topics that have a replica on this core or have had traffic on it. Their sizes are unknown
    /// without `totals`.
    pub(crate) async fn topic_usage(&self, totals: Option<&LogTotals>) -> Vec<(TopicIdentity, TopicUsage)> {
        let (context, mut usage) = (&self.context, Vec::new());
        let mut with_replica = HashSet::<Uuid, FixedState>::default();
        context.scan_own_replicas(&mut |topic, _| _ = with_replica.insert(topic.id)).await;
        let mut add = |topic: &Topic| {
            let traffic = context.metrics.topics.traffic(topic.id);
            if with_replica.contains(&topic.id) || traffic != Traffic::default() {
                let log_bytes = totals.map(|it| it.bytes_by_topic.get(&topic.id).copied().unwrap_or(0));
                usage.push(((topic.name.clone(), topic.id), TopicUsage { traffic, log_bytes }));
            }
        };
        context.scan_topics(&mut add).await;
        usage
    }
}
