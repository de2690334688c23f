//! Collects a core's metrics, with the gauges that are computed on demand from its components.

use std::rc::Rc;

use reactor::host;
use storage::commit_log::CommitLog;

use super::Shard;
use crate::metrics::Snapshot;
use crate::metrics::state::{CommitLogMetrics, CoreState};
use crate::partition::log_dir::LogDir;

/// Returns a core's metrics, including the gauges that are computed on demand.
pub(crate) fn collect_metrics(shard: &Shard) -> Snapshot {
    let open =
        shard.partitions.created().values().filter_map(|partition| partition.log()).collect::<Vec<_>>();
    let clients = shard.telemetry.client_metrics();
    shard.context.metrics.snapshot(CoreState {
        load: host().load(),
        connections: shard.connections.len(),
        fetches_waiting: shard.fetch.waiting(),
        offline_partitions: shard.context.offline_partitions(),
        open_logs: open.len(),
        log_bytes: open.iter().map(|log| log.size_bytes()).sum(),
        is_disk_full: shard.partitions.log_dirs.iter().any(|log_dir| log_dir.is_full.get()),
        replicas: shard.replication.count_replicas(),
        commit_logs: commit_log_metrics(&shard.partitions.log_dirs),
        cleaner: shard.maintenance.log_cleaner.metrics(),
        transactions: shard.coordinators.transaction_metrics(),
        groups: shard.coordinators.group_metrics(),
        clients,
        quotas: shard.quotas.metrics(),
    })
}

fn commit_log_metrics(log_dirs: &[Rc<LogDir>]) -> CommitLogMetrics {
    let sum = |value: fn(&CommitLog) -> u64| {
        log_dirs.iter().filter_map(|log_dir| log_dir.commit_log.borrow().as_deref().map(value)).sum()
    };
    CommitLogMetrics {
        writes: sum(|it| it.written().rounds),
        flushes: sum(|it| it.written().frames),
        written_bytes: sum(|it| it.written().bytes),
        unwritten_bytes: sum(|it| it.unwritten_bytes() as u64),
    }
}
