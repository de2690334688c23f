//! AlterReplicaLogDirs (34), versions 1-2.
//!
//! Moves replicas to other log directories of this broker while they are in use (KIP-113). The response is
//! sent once the move is scheduled; DescribeLogDirs reports its progress. Naming a replica's current
//! directory cancels its move. v2: flexible encoding.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use storage::data_dir::{FolderState, folder_name_aside};

use super::{Caller, Reply, Request};
use crate::partition::home::Home;
use crate::shard::{PartitionId, Shard};

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterReplicaLogDirsRequest>,
) -> Reply {
    let (header, asked) = (request.header, request.body);
    let topics = asked.dirs.iter().flat_map(|dir| &dir.topics);
    if let Some(refused) = super::too_many(topics.map(|topic| topic.partitions.len())) {
        return refused;
    }
    let may_move = shard.rights(caller, header.key).allow(Operation::Alter, Resource::CLUSTER);
    let mut answer = AlterReplicaLogDirsResponse::default();
    let (mut works, mut places) = (Vec::new(), Vec::new());
    for (topic_at, (topic_name, topic)) in last_of_each(shard, asked).into_iter().enumerate() {
        let mut partitions = Vec::with_capacity(topic.len());
        for (at, (partition_index, home)) in topic.into_iter().enumerate() {
            let found = match may_move {
                true => judge(shard, &topic_name, partition_index, home),
                false => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
            };
            if let Ok(found) = found {
                works.push(found);
                places.push((topic_at, at));
            }
            let error_code = found.err().unwrap_or(ErrorCode::NONE).0;
            partitions.push(AlterReplicaLogDirPartitionResult { partition_index, error_code });
        }
        answer.results.push(AlterReplicaLogDirTopicResult { topic_name, partitions });
    }
    let moving = shard.scatter(works, |shard, id, home: usize| {
        let moved = shard.move_to(id, &shard.homes[home]);
        Box::pin(std::future::ready(moved.err().unwrap_or(ErrorCode::NONE)))
    });
    Reply::Later(Box::pin(async move {
        for ((topic, at), error) in places.into_iter().zip(moving.await) {
            answer.results[topic].partitions[at].error_code = error.0;
        }
        header.reply(&answer)
    }))
}

/// The index of the destination log directory, or the reason why it cannot be a destination.
type Target = Result<usize, ErrorCode>;

/// Kafka: if a partition is listed twice, the last directory wins.
fn last_of_each(shard: &Shard, asked: AlterReplicaLogDirsRequest) -> BTreeMap<String, BTreeMap<i32, Target>> {
    let mut topics: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for dir in asked.dirs {
        let home = target(shard, &dir.path);
        for topic in dir.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
            let partitions = topic.partitions.into_iter().map(|index| (index, home));
            topics.entry(topic.name).or_default().extend(partitions);
        }
    }
    topics
}

fn target(shard: &Shard, path: &str) -> Target {
    let is_it = |dir: &Path| std::path::absolute(dir).is_ok_and(|dir| dir == Path::new(path));
    if !shard.config.log_dirs.iter().any(|dir| is_it(dir)) {
        return Err(ErrorCode::LOG_DIR_NOT_FOUND);
    }
    // The directory is configured, but may have been unusable at startup or failed since.
    let is_online = |home: &Home| home.place.is_log_dir && !home.is_offline.get();
    let found = shard.homes.iter().position(|home| is_online(home) && is_it(&home.place.path));
    found.ok_or(ErrorCode::KAFKA_STORAGE_ERROR)
}

fn judge(shard: &Shard, topic: &str, index: i32, home: Target) -> Result<(PartitionId, usize), ErrorCode> {
    let copy = folder_name_aside(topic, index, FolderState::Future, Uuid::ZERO);
    if !copy.starts_with(topic) {
        // Kafka: the directory name of the future replica must hold the topic name without truncation.
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let home = home?;
    if !shard.image.borrow().names_directories() {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    Ok((shard.partition_id(topic, index)?, home))
}
