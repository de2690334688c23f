//! The schedule of a core's periodic background tasks. They run in small steps at low priority.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::disk::Class;

use super::Shard;

const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How soon a checkpoint follows a log recovery, so that the next startup does not read the same data again.
const RECOVERY_CHECKPOINT_INTERVAL: Duration = Duration::from_millis(200);
/// Kafka checks only every half of `replica.lag.time.max.ms`, and so may notice a lagging follower late.
const ISR_SHRINK_INTERVAL: Duration = Duration::from_secs(1);
const PRODUCER_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
const MAINTENANCE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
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
    shard.maintenance.check_free_space().await;
    every(shard, DISK_CHECK_INTERVAL, async |it| it.maintenance.check_free_space().await);
    every(shard, DISK_CHECK_INTERVAL, async |it| it.replication.report_log_dir_failures().await);
    every(shard, DISK_CHECK_INTERVAL, async |it| it.maintenance.tick_writes());
    every(shard, PRODUCER_EXPIRY_INTERVAL, async |it| it.partitions.expire_producers());
    every(shard, MAINTENANCE_RETRY_INTERVAL, async |it| it.maintenance.retry_maintenance());
    every(shard, IDLE_CHECK_INTERVAL, async |it| it.connections.close_expired());
    every(shard, STALL_CHECK_INTERVAL, async |it| it.connections.close_stalled());
    every(shard, CACHE_AGING_INTERVAL, async |it| {
        it.partitions.log_dirs[0].cache.age();
        it.metadata_cache.clear();
    });
    every(shard, TELEMETRY_EXPIRY_INTERVAL, async |it| it.telemetry.expire_inactive_clients());
    every(shard, QUOTA_EXPIRY_INTERVAL, async |it| {
        it.quotas.remove_idle();
        it.controller.remove_idle_budgets();
    });
    let context = &shard.context;
    if context.core == 0 {
        start_on_core_zero(shard);
    }
    if context.is_cluster_member() {
        every(shard, ISR_SHRINK_INTERVAL, async |it| {
            it.replication.shrink_isrs();
            _ = it.replication.readiness.check();
        });
        every(shard, DISK_CHECK_INTERVAL, async |it| it.replication.check_full_disks());
        if context.core == 0 {
            let interval = context.config.replication.checkpoint_interval;
            every(shard, interval, async |it| it.maintenance.save_high_watermarks().await);
        }
    }
    shard.maintenance.start();
    every(shard, RECOVERY_CHECKPOINT_INTERVAL, async |it| it.maintenance.checkpoint_if_due().await);
}

fn start_on_core_zero(shard: &Rc<Shard>) {
    let config = &shard.context.config;
    every(shard, WAITING_CONNECTIONS_INTERVAL, async |it| it.connections.check_waiting_connections());
    if let Some(tokens) = &config.delegation_tokens
        && shard.context.is_single_node()
    {
        every(shard, tokens.check_interval, async |it| it.auth.remove_expired_tokens(&it.controller).await);
    }
    every(shard, DISK_CHECK_INTERVAL, async |it| it.replication.report_cordoned_dirs().await);
    every(shard, TLS_RELOAD_INTERVAL, async |it| it.auth.reload_tls_keys().await);
    if config.sasl.values().any(|sasl| sasl.oauthbearer.is_some()) {
        every(shard, JWKS_CHECK_INTERVAL, async |it| it.auth.refresh_jwks().await);
    }
}

fn every(shard: &Rc<Shard>, period: Duration, task: impl AsyncFn(&Shard) + 'static) {
    let shard = shard.clone();
    let repeating = async move {
        while !shard.context.is_closing() {
            host().sleep(period).await;
            task(&shard).await;
        }
    };
    host().spawn(Class::Background, Box::pin(repeating));
}
