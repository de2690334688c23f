//! Reports the unclean leader elections among the records of a decision, whichever command made it.

use cluster::metadata::topics::LeaderRecovery;
use cluster::metadata::{Image, MetadataRecord};

use crate::metrics::controller::ControllerMetrics;

#[derive(Default)]
pub(super) struct UncleanElections {
    count: usize,
    /// The names of the first partitions.
    examples: Vec<String>,
}

const EXAMPLES_MAX: usize = 20;

impl UncleanElections {
    /// Only an unclean election marks a leader as recovering.
    pub(super) fn add(&mut self, record: &MetadataRecord, image: &Image) {
        let MetadataRecord::PartitionChange(change) = record else { return };
        if change.leader_recovery_state == LeaderRecovery::Recovering.code() {
            self.count += 1;
            let topic = image.topics.by_id(change.topic_id).filter(|_| self.count <= EXAMPLES_MAX);
            self.examples.extend(topic.map(|it| format!("{}-{}", it.name, change.partition_id)));
        }
    }

    /// Call once the records are committed.
    pub(super) fn report(&self, metrics: &ControllerMetrics) {
        if self.count > 0 {
            metrics.unclean_elections.add(self.count as u64);
            tracing::warn!(
                count = self.count,
                partitions = self.examples.join(","),
                "elected leaders that are not known to have all acknowledged records"
            );
        }
    }
}
