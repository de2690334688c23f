//! After the quorum was rebuilt from an outdated log: skips the numbers that lost records may have issued.
//!
//! The partitions still hold them. A follower rejects batches of a leader epoch that it has not reached, and
//! a leader would take the first batches of a reused producer id for duplicates.

use protocol::messages::{PartitionRecord, ProducerIdsRecord};

use super::Controller;
use crate::metadata::MetadataRecord;

const LEADER_EPOCH_GAP_MIN: i32 = 1000;
const PRODUCER_IDS_PER_EPOCH: i64 = 1_000_000;

impl Controller {
    /// `epoch` is the rebuilt quorum's. It counts seconds, so it also exceeds what was issued after an
    /// earlier restore of the same backup.
    pub fn skip_issued(&self, epoch: i32) -> Vec<MetadataRecord> {
        let skipped = i64::from(epoch) * PRODUCER_IDS_PER_EPOCH;
        let next_producer_id = self.image.next_producer_id.saturating_add(skipped);
        let producer_ids = ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id };
        let mut records = vec![MetadataRecord::ProducerIds(producer_ids)];
        for topic in self.image.topics.iter() {
            // A change record can raise the leader epoch only by one.
            records.extend(topic.partitions().iter().map(|it| {
                MetadataRecord::Partition(PartitionRecord {
                    leader_epoch: it.leader_epoch.saturating_add(LEADER_EPOCH_GAP_MIN).max(epoch),
                    partition_epoch: it.partition_epoch + 1,
                    ..it.to_record(topic.id)
                })
            }));
        }
        records
    }
}
