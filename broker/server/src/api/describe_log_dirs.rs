//! DescribeLogDirs (35), versions 1-5.
//!
//! Lists each directory of `log.dirs` with the sizes of its replicas (KIP-113). v3: top-level error. v4:
//! total and usable bytes (KIP-827). v5: whether the directory is cordoned. A replica that is being moved is
//! also listed in its destination, as a future replica with an approximate offset lag.

use std::collections::BTreeMap;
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
use storage::disk::LocalFuture;

use crate::connections::Caller;
use crate::partition::log_dir::LogDir;
use crate::partition::partitions::stored_replicas::{PartitionFilter, StoredReplica};
use crate::request::{CloseReason, Header, Reply, Request, large};
use crate::shard::Shard;
use crate::workload::Workload;

/// How often the replicas are collected again because one has moved between cores meanwhile.
const REPEATS_MAX: usize = 2;
/// Kafka: the offset lag of a replica that is offline. `millstream cluster status` relies on it.
const OFFLINE_LAG: i64 = -1;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeLogDirsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let wanted = wanted(body);
    let partitions: usize = match &wanted {
        Some(wanted) => wanted.values().map(Vec::len).sum(),
        None => shard.context.image.borrow().topics.partition_count(),
    };
    let building = Box::pin(respond(shard.clone(), caller.clone(), header, wanted));
    match Workload::of(partitions) {
        Workload::Small => Reply::Later(building),
        Workload::Large => large::build_in_turn(shard, caller, |it| &it.partitions.listing_lock, building),
    }
}

async fn respond(shard: Rc<Shard>, caller: Caller, header: Header, wanted: PartitionFilter) -> Reply {
    if !shard.auth.can_authorize(&caller) {
        return Reply::Close(CloseReason::AclsStale);
    }
    if !shard.auth.permissions(&caller, header.key).allow(Operation::Describe, Resource::CLUSTER) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&DescribeLogDirsResponse { error_code, ..DescribeLogDirsResponse::default() });
    }
    let stored = stored_replicas(&shard, wanted).await;
    let describe = |path: &PathBuf| {
        let mut log_dirs = shard.partitions.log_dirs.iter();
        match log_dirs.find(|it| it.location.is_log_dir && it.location.path == *path) {
            Some(log_dir) => (log_dir.id(), describe_log_dir(&shard, log_dir)),
            None => (Uuid::ZERO, offline_result(path)),
        }
    };
    let results = shard.context.config.log_dirs.iter().map(describe).collect();
    header.reply_sized(workload(&stored), move || response(results, stored)).await
}

async fn stored_replicas(shard: &Shard, wanted: PartitionFilter) -> Vec<Vec<StoredReplica>> {
    let of_core = move |shard: &Rc<Shard>| -> LocalFuture<'static, _> {
        let (shard, wanted) = (shard.clone(), wanted.clone());
        Box::pin(async move { shard.partitions.stored_replicas(wanted).await })
    };
    let mut repeats = 0;
    loop {
        let version = shard.context.placement.version();
        let stored: Vec<_> =
            shard.context.mailbox.on_every_core(of_core.clone()).await.into_iter().flatten().collect();
        if shard.context.placement.version() == version || repeats == REPEATS_MAX {
            return stored;
        }
        workload(&stored).discard(stored);
        repeats += 1;
    }
}

fn workload(stored: &[Vec<StoredReplica>]) -> Workload {
    Workload::of(stored.iter().map(Vec::len).sum())
}

/// Adds the replicas to the results of their directories.
fn response(
    results: Vec<(Uuid, DescribeLogDirsResult)>,
    stored: Vec<Vec<StoredReplica>>,
) -> DescribeLogDirsResponse {
    let mut stored: Vec<_> = stored.into_iter().flatten().collect();
    stored.sort_by(|a, b| identity(a).cmp(&identity(b)));
    // A replica that is moving between cores may be on both.
    stored.dedup_by(|a, b| identity(a) == identity(b));
    let results = results.into_iter().map(|(directory, mut result)| {
        let topics = stored.chunk_by(|a, b| a.topic == b.topic).map(|replicas| DescribeLogDirsTopic {
            name: replicas[0].topic.to_string(),
            partitions: replicas
                .iter()
                .filter(|it| it.directory == directory)
                .map(describe_replica)
                .collect(),
        });
        if result.error_code == ErrorCode::NONE.0 {
            result.topics = topics.filter(|topic| !topic.partitions.is_empty()).collect();
        }
        result
    });
    DescribeLogDirsResponse { results: results.collect(), ..DescribeLogDirsResponse::default() }
}

fn identity(replica: &StoredReplica) -> (&str, i32, bool) {
    (&replica.topic, replica.index, replica.future_lag.is_some())
}

fn describe_replica(replica: &StoredReplica) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition {
        partition_index: replica.index,
        partition_size: i64::try_from(replica.bytes).unwrap_or(i64::MAX),
        offset_lag: if replica.is_offline { OFFLINE_LAG } else { replica.future_lag.unwrap_or(0) },
        is_future_key: replica.future_lag.is_some(),
    }
}

/// The requested partitions by topic, with repeated topics merged; `None` selects all.
fn wanted(request: DescribeLogDirsRequest) -> PartitionFilter {
    let mut wanted = BTreeMap::<String, Vec<i32>>::new();
    for topic in request.topics? {
        wanted.entry(topic.topic).or_default().extend(topic.partitions);
    }
    for partitions in wanted.values_mut() {
        partitions.sort_unstable();
        partitions.dedup();
    }
    Some(Arc::new(wanted))
}

fn describe_log_dir(shard: &Shard, log_dir: &LogDir) -> DescribeLogDirsResult {
    if log_dir.health.is_offline() {
        return offline_result(&log_dir.location.path);
    }
    let Ok(space) = log_dir.disk.space() else { return offline_result(&log_dir.location.path) };
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let image = shard.context.image.borrow();
    let cordoned =
        image.brokers.get(&shard.context.config.node_id).and_then(|it| it.cordoned_log_dirs.as_ref());
    DescribeLogDirsResult {
        log_dir: absolute(&log_dir.location.path),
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
