//! Reports the unclean leader elections among the records of a decision, whichever command made it.

use cluster::metadata::topics::LeaderRecovery;
use cluster::metadata::{Image, MetadataRecord};

use crate::metrics::controller::ControllerMetrics;

pub(super) struct UncleanElections {
    count: usize,
    /// The names of the first partitions.
    examples: Vec<String>,
}

const EXAMPLES_MAX: usize = 20;

impl UncleanElections {
    /// Only an unclean election marks a leader as recovering.
    pub(super) fn among(records: &[MetadataRecord], image: &Image) -> Self {
        let mut elections = Self { count: 0, examples: Vec::new() };
        for record in records {
            let MetadataRecord::PartitionChange(change) = record else { continue };
            if change.leader_recovery_state == LeaderRecovery::Recovering.code() {
                elections.count += 1;
                let topic = image.topics.by_id(change.topic_id).filter(|_| elections.count <= EXAMPLES_MAX);
                elections.examples.extend(topic.map(|it| format!("{}-{}", it.name, change.partition_id)));
            }
        }
        elections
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
