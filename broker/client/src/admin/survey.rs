//! A snapshot of the cluster's brokers, partitions and reassignments.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

use crate::Client;
use crate::admin::Partition;
use crate::admin::cluster::{Node, TopicPartition};
use crate::admin::reassignments::Reassignment;
use crate::error::ClientError;

pub struct Survey {
    pub cluster_id: String,
    /// Sorted by ID.
    pub brokers: Vec<Broker>,
    pub partitions: BTreeMap<TopicPartition, Partition>,
    pub reassignments: BTreeMap<TopicPartition, Reassignment>,
    /// Write rates in bytes per second. Empty unless they were measured.
    pub traffic: BTreeMap<TopicPartition, u64>,
}

pub struct Broker {
    pub node: Node,
    /// The size in bytes of each replica on this broker.
    pub replica_bytes: BTreeMap<TopicPartition, u64>,
    /// The free space in all log directories. `None` if the broker did not report it.
    pub free_bytes: Option<u64>,
    /// Whether none of its log directories accepts new replicas.
    pub is_cordoned: bool,
    /// Why the broker, or one of its log directories, is unusable.
    pub trouble: Option<String>,
}

impl Survey {
    /// Takes a snapshot, including the reassignments in progress.
    pub fn collect_with_reassignments(client: &mut Client) -> Result<Self, ClientError> {
        let reassignments = client.retry(Client::reassignments)?;
        Self::collect(client, reassignments)
    }

    /// Takes a snapshot in which partitions that are being reassigned already have their target replicas.
    pub fn collect_settled(client: &mut Client) -> Result<Self, ClientError> {
        let mut survey = Self::collect_with_reassignments(client)?;
        for (topic_partition, reassignment) in &survey.reassignments {
            if let Some(partition) = survey.partitions.get_mut(topic_partition) {
                partition.replicas.retain(|id| !reassignment.removing.contains(id));
            }
        }
        Ok(survey)
    }

    /// Takes a snapshot with the given reassignments. Listing them requires the controllers, so the caller
    /// decides whether to do that.
    pub fn collect(
        client: &mut Client,
        reassignments: BTreeMap<TopicPartition, Reassignment>,
    ) -> Result<Self, ClientError> {
        let mut survey = Self::collect_metadata(client, reassignments)?;
        survey.brokers.iter_mut().for_each(|broker| broker.query(client));
        Ok(survey)
    }

    /// Like [`Self::collect`], without the brokers' log directories.
    pub fn collect_metadata(
        client: &mut Client,
        reassignments: BTreeMap<TopicPartition, Reassignment>,
    ) -> Result<Self, ClientError> {
        let (cluster_id, nodes) = client.retry(Client::nodes)?;
        let mut partitions = BTreeMap::new();
        for topic in client.retry(Client::topics)? {
            let name = topic.name;
            partitions.extend(topic.partitions.into_iter().map(|it| ((name.clone(), it.index), it)));
        }
        let brokers = nodes.into_iter().map(Broker::new).collect();
        Ok(Self { cluster_id, brokers, partitions, reassignments, traffic: BTreeMap::new() })
    }

    pub fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.node.id == id)
    }

    pub fn traffic_of(&self, topic_partition: &TopicPartition) -> u64 {
        self.traffic.get(topic_partition).copied().unwrap_or(0)
    }

    /// Returns the size of the leader's replica, or of the largest replica if the leader did not report it.
    pub fn bytes(&self, topic_partition: &TopicPartition) -> u64 {
        let leader = self.partitions.get(topic_partition).and_then(|partition| partition.leader);
        let on_leader = leader.and_then(|leader| self.broker(leader)?.replica_bytes.get(topic_partition));
        let largest =
            || self.brokers.iter().filter_map(|broker| broker.replica_bytes.get(topic_partition)).max();
        on_leader.or_else(largest).copied().unwrap_or(0)
    }
}

impl Broker {
    fn new(node: Node) -> Self {
        Self { node, replica_bytes: BTreeMap::new(), free_bytes: None, is_cordoned: false, trouble: None }
    }

    /// Queries the broker's log directories. A failure is recorded in `trouble`, so that the other brokers
    /// can still be shown.
    fn query(&mut self, client: &mut Client) {
        if self.node.is_fenced {
            return;
        }
        match client.log_dirs_of(self.node.id, None) {
            Ok(dirs) => {
                self.is_cordoned = is_cordoned(&dirs);
                self.free_bytes = free_bytes(&dirs);
                dirs.into_iter().for_each(|dir| self.add(dir));
            }
            Err(error) => self.trouble = Some(error.to_string()),
        }
    }

    fn add(&mut self, dir: DescribeLogDirsResult) {
        if dir.error_code != 0 {
            self.trouble = Some(format!("{}: {}", dir.log_dir, ErrorCode(dir.error_code).name()));
            return;
        }
        for topic in dir.topics {
            for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                let bytes = it.partition_size.try_into().unwrap_or(0);
                self.replica_bytes.insert((topic.name.clone(), it.partition_index), bytes);
            }
        }
    }
}

/// Whether none of a broker's log directories accepts new replicas.
pub fn is_cordoned(dirs: &[DescribeLogDirsResult]) -> bool {
    dirs.iter().any(|dir| dir.is_cordoned) && dirs.iter().all(|dir| dir.is_cordoned || dir.error_code != 0)
}

/// Directories that report the same sizes are taken to share a file system, whose free space counts once.
fn free_bytes(dirs: &[DescribeLogDirsResult]) -> Option<u64> {
    let online = dirs.iter().filter(|dir| dir.error_code == 0);
    let sizes: BTreeSet<(i64, i64)> = online.map(|dir| (dir.total_bytes, dir.usable_bytes)).collect();
    sizes.into_iter().filter_map(|(_, usable)| u64::try_from(usable).ok()).reduce(u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_space_of_a_shared_file_system_counts_once() {
        let dir = |total_bytes, usable_bytes| DescribeLogDirsResult {
            total_bytes,
            usable_bytes,
            ..Default::default()
        };
        assert_eq!(free_bytes(&[dir(100, 40), dir(100, 40), dir(100, 7)]), Some(47));
        assert_eq!(free_bytes(&[dir(-1, -1)]), None);
    }
}
