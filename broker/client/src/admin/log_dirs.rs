//! The DescribeLogDirs and AlterReplicaLogDirs requests.

use std::collections::BTreeMap;

use protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

use super::Target;
use super::cluster::TopicPartition;
use crate::Client;
use crate::error::ClientError;

/// A partition's name, and whether its move was started.
type MoveResult = (String, Result<(), ClientError>);

impl Client {
    /// Describes the log directories of one broker, with all partitions or only the given ones.
    pub fn log_dirs_of(
        &mut self,
        node: i32,
        topic_partitions: Option<&[TopicPartition]>,
    ) -> Result<Vec<DescribeLogDirsResult>, ClientError> {
        let named = topic_partitions.map(|topic_partitions| {
            let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
            for (topic, index) in topic_partitions {
                topics.entry(topic).or_default().push(*index);
            }
            let topic = |(topic, partitions): (&str, _)| DescribableLogDirTopic {
                topic: topic.to_owned(),
                partitions,
            };
            topics.into_iter().map(topic).collect()
        });
        let request = DescribeLogDirsRequest { topics: named };
        let response: DescribeLogDirsResponse = self.request(Target::Node(node), &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || format!("data directories of node {node}"))?;
        Ok(response.results)
    }

    /// Starts moving partitions to the log directory `to` on `node`.
    pub fn move_logs(
        &mut self,
        node: i32,
        to: &str,
        topics: BTreeMap<String, Vec<i32>>,
    ) -> Result<Vec<MoveResult>, ClientError> {
        let topics =
            topics.into_iter().map(|(name, partitions)| AlterReplicaLogDirTopic { name, partitions });
        let dir = AlterReplicaLogDir { path: to.to_owned(), topics: topics.collect() };
        let request = AlterReplicaLogDirsRequest { dirs: vec![dir] };
        let response: AlterReplicaLogDirsResponse = self.request(Target::Node(node), &request, i16::MAX)?;
        let mut results = Vec::new();
        for topic in response.results {
            for partition in topic.partitions {
                let name = format!("{}-{}", topic.topic_name, partition.partition_index);
                let checked =
                    ClientError::check(partition.error_code, None, || format!("cannot move {name} to {to}"));
                results.push((name, checked));
            }
        }
        Ok(results)
    }
}
