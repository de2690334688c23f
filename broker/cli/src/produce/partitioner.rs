//! Chooses the partition of each record.

use std::hash::{BuildHasher, RandomState};

use client::admin::Topic;
use protocol::partitioner::partition_of_key;

use crate::envelope::ProducerRecord;

pub(super) struct Partitioner {
    /// The partition that received the last record without a key.
    last: usize,
}

impl Partitioner {
    /// Starts anywhere, so that many commands with one record each spread them too.
    pub(super) fn at_random() -> Self {
        Self { last: RandomState::new().hash_one(()) as u32 as usize }
    }

    pub(super) fn partition_of(&mut self, topic: &Topic, record: &ProducerRecord) -> Result<i32, String> {
        let (name, count) = (&topic.name, topic.partitions.len() as i32);
        match (record.partition, &record.key) {
            _ if count == 0 => Err(format!("topic {name} has no partitions")),
            (Some(partition), _) if (0..count).contains(&partition) => Ok(partition),
            // A single partition keeps the order of every source partition, and there is nothing to choose.
            (Some(_), _) if count == 1 && record.is_copy => Ok(0),
            (Some(partition), _) if count == 1 => {
                Err(format!("topic {name} has partition 0, not {partition}"))
            }
            (Some(partition), _) => {
                Err(format!("topic {name} has partitions 0 to {}, not {partition}", count - 1))
            }
            (None, Some(key)) => Ok(partition_of_key(key, count)),
            (None, None) => Ok(self.next_in_turn(topic)),
        }
    }

    /// Takes turns by record rather than by batch, so that the shares are even for any amount of input and
    /// however it arrives. Skips partitions without a leader, as Kafka's clients do.
    fn next_in_turn(&mut self, topic: &Topic) -> i32 {
        let count = topic.partitions.len();
        let mut candidates = (1..=count).map(|step| (self.last + step) % count);
        self.last = candidates.find(|at| topic.partitions[*at].leader.is_some()).unwrap_or(0);
        topic.partitions[self.last].index
    }
}
