//! AssignReplicasToDirs: a broker reports the log directory of each replica. This can change the leader,
//! because a replica in an unregistered directory is offline.

use std::collections::HashSet;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, PartitionChangeRecord};

use super::election::Elector;
use super::proposal::{Election, Proposal};
use super::{Controller, empty_change};
use crate::machine::Decision;
use crate::metadata::topics::directory;
use crate::metadata::{DIRECTORIES_SINCE, MetadataRecord, NO_LEADER};

impl Controller {
    pub(crate) fn assign_replicas_to_dirs(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Decision<MetadataRecord, AssignReplicasToDirsResponse> {
        let rejected = |error: ErrorCode| {
            Decision::reply_only(AssignReplicasToDirsResponse { error_code: error.0, ..Default::default() })
        };
        if self.image.metadata_version() < DIRECTORIES_SINCE {
            return rejected(ErrorCode::UNSUPPORTED_VERSION);
        }
        if let Err(stale) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            return rejected(stale.code);
        }
        let (defaults, mut records, mut seen) = (self.elector(), Vec::new(), HashSet::new());
        let mut assign = |directory: Uuid, topic_id: Uuid, partition_index: i32| {
            let assigned = self.relocate(defaults, request.broker_id, directory, topic_id, partition_index);
            let error_code = assigned.as_ref().err().copied().unwrap_or(ErrorCode::NONE).0;
            if let Some(record) = assigned.ok().flatten()
                && seen.insert((topic_id, partition_index))
            {
                records.push(MetadataRecord::PartitionChange(record));
            }
            PartitionData { partition_index, error_code }
        };
        let directories = request.directories.iter().map(|directory| {
            let topics = directory.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter();
                let partitions =
                    partitions.map(|it| assign(directory.id, topic.topic_id, it.partition_index));
                TopicData { topic_id: topic.topic_id, partitions: partitions.collect() }
            });
            DirectoryData { id: directory.id, topics: topics.collect() }
        });
        let directories = directories.collect();
        Decision { records, reply: AssignReplicasToDirsResponse { directories, ..Default::default() } }
    }

    /// The change that records the assignment, or `None` if nothing changes.
    fn relocate(
        &self,
        defaults: Elector<'_>,
        broker: i32,
        directory: Uuid,
        topic: Uuid,
        index: i32,
    ) -> Result<Option<PartitionChangeRecord>, ErrorCode> {
        let topic = self.image.topics.by_id(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let at = partition.replicas.iter().position(|replica| *replica == broker);
        let at = at.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let is_moved = partition.directory_of(broker) != Some(directory);
        let is_lost = !self.image.brokers[&broker].has_online_dir(directory);
        let mut proposal = if is_lost {
            // Kafka: a replica that has rejoined the ISR from an offline directory leaves it again.
            Proposal::without(partition, broker)
        } else if (partition.elr().contains(&broker)
            || partition.leader != NO_LEADER && partition.last_known_elr().contains(&broker))
            && !self.image.brokers[&broker].has_replica(partition)
            && !self.is_single_node()
        {
            // The broker has replaced a lost replica with an empty one, which must not be elected cleanly.
            Proposal { crashed: Some(broker), ..Proposal::new(partition, Election::AsConfigured) }
        } else if partition.leader == NO_LEADER {
            Proposal::new(partition, Election::AsConfigured)
        } else {
            // No election: a single node keeps its leaderships while it is fenced during startup.
            let mut directories = partition.directories.to_vec();
            directories.resize(partition.replicas.len(), directory::MIGRATING);
            directories[at] = directory;
            let directories = Some(directories);
            return Ok(
                is_moved.then(|| PartitionChangeRecord { directories, ..empty_change(topic, partition) })
            );
        };
        proposal.placed.extend(is_moved.then_some((broker, directory)));
        Ok(defaults.for_topic(topic).decide(topic, proposal))
    }
}
