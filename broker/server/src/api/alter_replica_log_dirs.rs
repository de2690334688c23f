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
use storage::data_dir::{PartitionDirState, suffixed_dir_name};

use crate::connections::Caller;
use crate::partition::log_dir::LogDir;
use crate::placement::PartitionId;
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterReplicaLogDirsRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let topics = body.dirs.iter().flat_map(|dir| &dir.topics);
    if let Some(rejection) = check_partition_count(topics.map(|topic| topic.partitions.len())) {
        return rejection;
    }
    let may_move = shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER);
    let mut response = AlterReplicaLogDirsResponse::default();
    let (mut work_items, mut positions) = (Vec::new(), Vec::new());
    for (topic_index, (topic_name, topic)) in targets_by_partition(shard, body).into_iter().enumerate() {
        let mut partitions = Vec::with_capacity(topic.len());
        for (at, (partition_index, log_dir)) in topic.into_iter().enumerate() {
            let found = match may_move {
                true => validate_move(shard, &topic_name, partition_index, log_dir),
                false => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
            };
            if let Ok(found) = found {
                work_items.push(found);
                positions.push((topic_index, at));
            }
            let error_code = found.err().unwrap_or(ErrorCode::NONE).0;
            partitions.push(AlterReplicaLogDirPartitionResult { partition_index, error_code });
        }
        response.results.push(AlterReplicaLogDirTopicResult { topic_name, partitions });
    }
    let moving = shard.context.mailbox.scatter(work_items, |shard: &Rc<Shard>, id, log_dir: usize| {
        let moved = shard.replication.start_log_move(id, &shard.partitions.log_dirs[log_dir]);
        Box::pin(std::future::ready(moved.err().unwrap_or(ErrorCode::NONE)))
    });
    Reply::Later(Box::pin(async move {
        for ((topic, at), error) in positions.into_iter().zip(moving.await) {
            response.results[topic].partitions[at].error_code = error.0;
        }
        header.reply(&response)
    }))
}

/// The index of the destination log directory, or the reason why it cannot be a destination.
type Target = Result<usize, ErrorCode>;

/// Kafka: if a partition is listed twice, the last directory wins.
fn targets_by_partition(
    shard: &Shard,
    request: AlterReplicaLogDirsRequest,
) -> BTreeMap<String, BTreeMap<i32, Target>> {
    let mut topics: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for dir in request.dirs {
        let log_dir = target(shard, &dir.path);
        for topic in dir.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
            let partitions = topic.partitions.into_iter().map(|index| (index, log_dir));
            topics.entry(topic.name).or_default().extend(partitions);
        }
    }
    topics
}

fn target(shard: &Shard, path: &str) -> Target {
    let is_requested = |dir: &Path| std::path::absolute(dir).is_ok_and(|dir| dir == Path::new(path));
    if !shard.context.config.log_dirs.iter().any(|dir| is_requested(dir)) {
        return Err(ErrorCode::LOG_DIR_NOT_FOUND);
    }
    // The directory is configured, but may have been unusable at startup or failed since.
    let is_online = |log_dir: &LogDir| log_dir.location.is_log_dir && !log_dir.health.is_offline();
    let found = shard
        .partitions
        .log_dirs
        .iter()
        .position(|log_dir| is_online(log_dir) && is_requested(&log_dir.location.path));
    found.ok_or(ErrorCode::KAFKA_STORAGE_ERROR)
}

fn validate_move(
    shard: &Shard,
    topic: &str,
    index: i32,
    log_dir: Target,
) -> Result<(PartitionId, usize), ErrorCode> {
    let future_name = suffixed_dir_name(topic, index, PartitionDirState::Future, Uuid::ZERO);
    if !future_name.starts_with(topic) {
        // Kafka: the directory name of the future replica must hold the topic name without truncation.
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let log_dir = log_dir?;
    if !shard.context.image.borrow().names_directories() {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    Ok((shard.context.partition_id(topic, index)?, log_dir))
}
