//! Estimates the cost of work on the metadata, in the entries of a [`Workload`](crate::workload::Workload).

use cluster::controller::Command;
use cluster::metadata::{Image, MetadataRecord};
use protocol::messages::create_topics_request::CreatableTopic;

pub(super) fn of_deciding(command: &Command, image: &Image, default_partitions: i32) -> usize {
    let count = |partitions: i32| usize::try_from(partitions).unwrap_or(0);
    let of_topic = |it: &CreatableTopic| {
        let partitions = if it.num_partitions < 0 { default_partitions } else { it.num_partitions };
        NEW_TOPIC + RECORD * count(partitions).max(it.assignments.len())
    };
    match command {
        Command::CreateTopics(it) => it.request.topics.iter().map(of_topic).sum(),
        Command::CreatePartitions(it) => it.request.topics.iter().map(|it| RECORD * count(it.count)).sum(),
        Command::DeleteTopics(it) => RECORD * (it.request.topic_names.len() + it.request.topics.len()),
        Command::DeleteAcls(it) => it.filters.len() * image.security.acls.len(),
        // These may visit every partition.
        Command::AlterConfigs(_)
        | Command::AlterPartitionReassignments(_)
        | Command::ElectLeaders(_)
        | Command::ElectPreferredLeaders
        | Command::ElectUncleanLeaders
        | Command::TakeDirsOffline(_)
        | Command::UnregisterBroker(_) => image.topics.partition_count(),
        _ => RECORD,
    }
}

pub(crate) fn of_applying(records: &[(i64, MetadataRecord)], image: &Image) -> usize {
    let of_record = |(_, record): &(i64, MetadataRecord)| match record {
        MetadataRecord::PartitionChange(_) => 1,
        // Its replicas are assigned to cores.
        MetadataRecord::Topic(_) => 4 * RECORD,
        MetadataRecord::RemoveTopic(it) => {
            image.topics.by_id(it.topic_id).map_or(0, |it| it.partitions().len())
        }
        _ => RECORD,
    };
    records.iter().map(of_record).sum()
}

/// A copy of an image shares the partitions with the original.
pub(crate) fn of_copying(image: &Image) -> usize {
    image.topics.len() + RECORD * image.security.acls.len()
}

const RECORD: usize = 3;
/// The response lists all configs of the topic.
const NEW_TOPIC: usize = 40;
