//! A core's periodic background tasks: closing idle connections, checking free disk space, expiring
//! producers, writing checkpoints. They run in small steps at low priority. Also collects the core's gauges.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::commit_log::CommitLog;
use storage::disk::Class;

use super::Shard;
use crate::metrics::Snapshot;
use crate::metrics::state::{CommitLogMetrics, CoreState};

const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Below this much free space writes fail, however small the reserve is.
const WRITABLE_FREE_BYTES_MIN: u64 = 1 << 20;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// How soon a checkpoint follows a log recovery, so that the next startup does not read the same data again.
const RECOVERY_CHECKPOINT_INTERVAL: Duration = Duration::from_millis(200);
/// Kafka checks only every half of `replica.lag.time.max.ms`, and so may notice a lagging follower late.
const ISR_SHRINK_INTERVAL: Duration = Duration::from_secs(1);
const PRODUCER_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
const MAINTENANCE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long authentication may take. Until it completes, an unknown client holds a file descriptor and counts
/// against `max.connections`.
const AUTHENTICATION_TIMEOUT_NS: u64 = 60_000_000_000;
/// Read-ahead data is kept for its reader at least this long, and at most twice as long.
const CACHE_AGING_INTERVAL: Duration = Duration::from_secs(5);
const TELEMETRY_EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often to check whether an identity provider's keys are due for a refresh.
const JWKS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(5);
const WAITING_CONNECTIONS_INTERVAL: Duration = Duration::from_millis(500);
const QUOTA_EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Starts the tasks, which run until the shard closes. Some of them open logs, so catalogues and commit logs
/// must be loaded first.
pub(crate) async fn start(shard: &Rc<Shard>) {
    check_free_space(shard).await;
    spawn_periodic(shard, DISK_CHECK_INTERVAL, |shard| {
        Box::pin(async move { check_free_space(&shard).await })
    });
    spawn_periodic(shard, DISK_CHECK_INTERVAL, |shard| {
        Box::pin(async move { shard.report_log_dir_failures().await })
    });
    spawn_periodic(shard, DISK_CHECK_INTERVAL, |shard| Box::pin(async move { tick_writes(&shard) }));
    spawn_periodic(shard, PRODUCER_EXPIRY_INTERVAL, |shard| {
        Box::pin(async move { expire_producers(&shard) })
    });
    spawn_periodic(shard, MAINTENANCE_RETRY_INTERVAL, |shard| {
        Box::pin(async move { retry_maintenance(&shard) })
    });
    spawn_periodic(shard, IDLE_CHECK_INTERVAL, |shard| Box::pin(async move { close_idle(&shard) }));
    spawn_periodic(shard, STALL_CHECK_INTERVAL, |shard| Box::pin(async move { close_stalled(&shard) }));
    spawn_periodic(shard, CACHE_AGING_INTERVAL, |shard| {
        Box::pin(async move {
            shard.log_dirs[0].cache.age();
            shard.metadata_cache.clear();
        })
    });
    spawn_periodic(shard, TELEMETRY_EXPIRY_INTERVAL, |shard| {
        Box::pin(async move { expire_telemetry_clients(&shard) })
    });
    spawn_periodic(shard, QUOTA_EXPIRY_INTERVAL, |shard| Box::pin(async move { shard.quotas.remove_idle() }));
    if shard.core == 0 {
        spawn_periodic(shard, WAITING_CONNECTIONS_INTERVAL, |shard| {
            Box::pin(async move { shard.check_waiting_connections() })
        });
        if let Some(token_config) = &shard.config.delegation_tokens
            && shard.config.membership.is_none()
        {
            spawn_periodic(shard, token_config.check_interval, |shard| {
                Box::pin(async move { shard.remove_expired_tokens().await })
            });
        }
        spawn_periodic(shard, TLS_RELOAD_INTERVAL, |shard| {
            Box::pin(async move { shard.reload_tls_keys().await })
        });
        if shard.config.sasl.values().any(|sasl| sasl.oauthbearer.is_some()) {
            spawn_periodic(shard, JWKS_CHECK_INTERVAL, |shard| {
                Box::pin(async move { shard.refresh_jwks().await })
            });
        }
    }
    if shard.config.membership.is_some() {
        spawn_periodic(shard, ISR_SHRINK_INTERVAL, |shard| Box::pin(async move { shard.shrink_isrs() }));
        spawn_periodic(shard, DISK_CHECK_INTERVAL, |shard| Box::pin(async move { shard.check_full_disks() }));
        if shard.core == 0 {
            let interval = shard.config.replication.checkpoint_interval;
            spawn_periodic(shard, interval, |shard| {
                Box::pin(async move { shard.save_high_watermarks().await })
            });
        }
    }
    super::retention::start(shard);
    super::log_cleaner::start(shard);
    spawn_periodic(shard, RECOVERY_CHECKPOINT_INTERVAL, |shard| {
        Box::pin(async move { checkpoint(&shard).await })
    });
}

fn spawn_periodic(
    shard: &Rc<Shard>,
    period: Duration,
    task: fn(Rc<Shard>) -> storage::disk::LocalFuture<'static, ()>,
) {
    let shard = shard.clone();
    host().spawn(
        Class::Background,
        Box::pin(async move {
            while !shard.is_closing() {
                host().sleep(period).await;
                task(shard.clone()).await;
            }
        }),
    );
}

/// Writes the catalogues if they are due. Only one task calls this, because two would write the same file.
async fn checkpoint(shard: &Rc<Shard>) {
    let now_ns = host().now_ns();
    let is_due = now_ns - shard.checkpointed_ns.get() >= CHECKPOINT_INTERVAL.as_nanos() as u64;
    let mut has_recovered = false;
    for log_dir in &shard.log_dirs {
        has_recovered |= log_dir.recovered.take();
    }
    if is_due || has_recovered {
        shard.checkpointed_ns.set(now_ns);
        shard.checkpoint().await;
    }
}

/// Protects the free space reserve. Below it, Produce is rejected with a retriable error while everything
/// else continues.
async fn check_free_space(shard: &Shard) {
    for log_dir in shard.log_dirs.iter().filter(|log_dir| !log_dir.is_offline.get()) {
        match log_dir.disk.space() {
            Ok(space) => {
                // Some filesystems report no size at all, which means unknown rather than full.
                let is_full = space.total_bytes > 0 && space.free_bytes < shard.config.reserve_bytes;
                let is_short =
                    is_full || (space.total_bytes > 0 && space.free_bytes < WRITABLE_FREE_BYTES_MIN);
                log_dir
                    .full_since_ns
                    .set(is_short.then(|| log_dir.full_since_ns.get().unwrap_or(host().now_ns())));
                if log_dir.is_full.replace(is_full) != is_full {
                    tracing::warn!(
                        free_bytes = space.free_bytes,
                        is_full,
                        "free space (room on the data directory's disk) crossed the reserve; produce \
                         requests are rejected while it is full"
                    );
                }
            }
            // Check for a failed directory here, because open files can keep working after their directory is
            // gone.
            Err(_) if log_dir.probe_failed().await => {}
            Err(error) => tracing::warn!(%error, "failed to query the free space of the data directory"),
        }
    }
}

fn tick_writes(shard: &Shard) {
    shard
        .log_dirs
        .iter()
        .filter(|log_dir| !log_dir.is_offline.get())
        .for_each(|log_dir| log_dir.tick_writes());
}

/// Expires idempotent producers that have been idle for `producer.id.expiration.ms`.
pub(super) fn expire_producers(shard: &Shard) {
    let now_ms = host().wall_ms();
    for log in shard.partitions.borrow().values().filter_map(|partition| partition.log()) {
        log.expire_producers(now_ms);
    }
}

/// Retries failed writes of the logs' auxiliary files.
fn retry_maintenance(shard: &Shard) {
    for partition in shard.partitions.borrow().values() {
        if let Some(log) = partition.log() {
            log.retry_maintenance();
            partition.maintain(&log);
        }
    }
}

fn close_idle(shard: &Shard) {
    let idle_max_ns = shard.config.connections_max_idle_ms.max(0) as u64 * 1_000_000;
    let now_ns = host().now_ns();
    if idle_max_ns > 0 && now_ns > idle_max_ns {
        shard.connections.close_idle(now_ns - idle_max_ns);
    }
    if !shard.config.sasl.is_empty() {
        let authentication_timeout_ns = if idle_max_ns > 0 {
            idle_max_ns.min(AUTHENTICATION_TIMEOUT_NS)
        } else {
            AUTHENTICATION_TIMEOUT_NS
        };
        shard.connections.close_unauthenticated(now_ns.saturating_sub(authentication_timeout_ns));
    }
}

fn expire_telemetry_clients(shard: &Shard) {
    shard.telemetry.borrow_mut().expire_inactive(super::telemetry::now_ms());
}

fn close_stalled(shard: &Shard) {
    shard.connections.expire_fetch_state(host().now_ns());
    let stalled = shard.read_budget.stalled(host().now_ns());
    if !stalled.is_empty() {
        tracing::warn!(
            connections = stalled.len(),
            "closed stalled connections whose unfinished requests fill queued.max.request.bytes"
        );
        shard.connections.close(&stalled);
    }
}

fn commit_log_metrics(shard: &Shard) -> CommitLogMetrics {
    let sum = |value: fn(&CommitLog) -> u64| {
        shard.log_dirs.iter().filter_map(|log_dir| log_dir.commit_log.borrow().as_deref().map(value)).sum()
    };
    CommitLogMetrics {
        writes: sum(|it| it.written().rounds),
        flushes: sum(|it| it.written().frames),
        written_bytes: sum(|it| it.written().bytes),
        unwritten_bytes: sum(|it| it.unwritten_bytes() as u64),
    }
}

/// Returns a core's metrics, including the gauges that are computed on demand.
pub(crate) fn collect_metrics(shard: &Shard) -> Snapshot {
    let open = shard.partitions.borrow().values().filter_map(|partition| partition.log()).collect::<Vec<_>>();
    let clients = shard.telemetry.borrow().snapshot();
    shard.metrics.snapshot(CoreState {
        load: host().load(),
        connections: shard.connections.len(),
        fetches_waiting: shard.fetches.waiting(),
        offline_partitions: shard.offline_partitions(),
        open_logs: open.len(),
        log_bytes: open.iter().map(|log| log.size_bytes()).sum(),
        is_disk_full: shard.log_dirs.iter().any(|log_dir| log_dir.is_full.get()),
        replicas: shard.count_replicas(),
        commit_logs: commit_log_metrics(shard),
        cleaner: shard.log_cleaner.metrics(),
        transactions: shard.transaction_metrics(),
        groups: shard.group_metrics(),
        clients,
        quotas: shard.quotas.metrics(),
    })
}
