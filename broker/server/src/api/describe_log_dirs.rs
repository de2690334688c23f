//! DescribeLogDirs (35), versions 1-5.
//!
//! Lists each directory of `log.dirs` with the sizes of its replicas (KIP-113). v3: top-level error. v4:
//! total and usable bytes (KIP-827). v5: whether the directory is cordoned. A replica that is being moved is
//! also listed in its destination, as a future replica with an approximate offset lag.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

use crate::connections::Caller;
use crate::partition::log_dir::LogDir;
use crate::partition::partitions::stored_replicas::{PartitionFilter, StoredReplica};
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeLogDirsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::Describe, Resource::CLUSTER) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&DescribeLogDirsResponse { error_code, ..DescribeLogDirsResponse::default() });
    }
    let wanted = wanted(body);
    let shard = shard.clone();
    Reply::Later(Box::pin(async move {
        let stored = shard
            .context
            .mailbox
            .on_every_core(move |shard: &Rc<Shard>| {
                let (shard, wanted) = (shard.clone(), wanted.clone());
                Box::pin(async move { shard.partitions.stored_replicas(wanted).await })
            })
            .await;
        let mut by_directory: HashMap<Uuid, BTreeMap<Arc<str>, Vec<DescribeLogDirsPartition>>> =
            HashMap::new();
        // A replica that is moving between cores may be on both.
        let mut listed = HashSet::new();
        let is_new =
            |it: &StoredReplica| listed.insert((it.topic.clone(), it.index, it.future_lag.is_some()));
        for replica in stored.into_iter().flatten().filter(is_new) {
            let partition = DescribeLogDirsPartition {
                partition_index: replica.index,
                partition_size: i64::try_from(replica.bytes).unwrap_or(i64::MAX),
                offset_lag: replica.future_lag.unwrap_or(0),
                is_future_key: replica.future_lag.is_some(),
            };
            by_directory
                .entry(replica.directory)
                .or_default()
                .entry(replica.topic)
                .or_default()
                .push(partition);
        }
        let results = shard.context.config.log_dirs.iter().map(|path| {
            let log_dir = shard
                .partitions
                .log_dirs
                .iter()
                .find(|log_dir| log_dir.location.is_log_dir && log_dir.location.path == *path);
            let Some(log_dir) = log_dir else { return offline_result(path) };
            let topics = by_directory.remove(&log_dir.id()).unwrap_or_default();
            describe_log_dir(&shard, log_dir, topics)
        });
        let results = results.collect();
        header.reply(&DescribeLogDirsResponse { results, ..DescribeLogDirsResponse::default() })
    }))
}

/// The requested partitions by topic, with repeated topics merged; `None` selects all.
fn wanted(request: DescribeLogDirsRequest) -> PartitionFilter {
    let mut wanted = BTreeMap::<String, Vec<i32>>::new();
    for topic in request.topics? {
        wanted.entry(topic.topic).or_default().extend(topic.partitions);
    }
    wanted.values_mut().for_each(|partitions| partitions.sort_unstable());
    Some(Arc::new(wanted))
}

fn describe_log_dir(
    shard: &Shard,
    log_dir: &LogDir,
    topics: BTreeMap<Arc<str>, Vec<DescribeLogDirsPartition>>,
) -> DescribeLogDirsResult {
    let Ok(space) = log_dir.disk.space() else { return offline_result(&log_dir.location.path) };
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_unstable_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name: name.to_string(), partitions }
    });
    let image = shard.context.image.borrow();
    let cordoned =
        image.brokers.get(&shard.context.config.node_id).and_then(|it| it.cordoned_log_dirs.as_ref());
    DescribeLogDirsResult {
        log_dir: absolute(&log_dir.location.path),
        topics: topics.collect(),
        total_bytes: bytes(space.total_bytes),
        usable_bytes: bytes(space.free_bytes),
        is_cordoned: cordoned.is_some_and(|cordoned| cordoned.contains(&log_dir.id())),
        ..DescribeLogDirsResult::default()
    }
}

fn offline_result(path: &Path) -> DescribeLogDirsResult {
    DescribeLogDirsResult {
        error_code: ErrorCode::KAFKA_STORAGE_ERROR.0,
        log_dir: absolute(path),
        ..DescribeLogDirsResult::default()
    }
}

// Kafka: the path is reported as configured, but absolute and without a trailing slash.
fn absolute(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    path.components().collect::<PathBuf>().display().to_string()
}
