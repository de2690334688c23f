//! Chooses the partition of each record.

use client::admin::Topic;
use client::producer::RoundRobin;
use protocol::partitioner::partition_of_key;

use crate::envelope::ProducerRecord;

pub(super) struct Partitioner {
    hash: KeyHash,
    /// Takes turns by record rather than by batch, so that the shares are even for any amount of input and
    /// however it arrives.
    without_key: RoundRobin,
}

/// The two families of clients disagree about the partition of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyHash {
    /// Java's client.
    Murmur2,
    /// librdkafka's `consistent_random`, which treats an empty key as none.
    Crc32,
}

impl Partitioner {
    pub(super) fn new(hash: KeyHash) -> Self {
        Self { hash, without_key: RoundRobin::at_random() }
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
            (None, Some(key)) if self.hash == KeyHash::Murmur2 => Ok(partition_of_key(key, count)),
            (None, Some(key)) if !key.is_empty() => Ok((crc_fast::crc32_iso_hdlc(key) % count as u32) as i32),
            (None, _) => Ok(self.without_key.next_of(topic)),
        }
    }
}
