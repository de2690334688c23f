//! The schedule of a core's periodic background tasks. They run in small steps at low priority.

use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::Image;
use reactor::host;
use storage::disk::Class;

use super::{Shard, core_balancer, load_reporter};
use crate::context::CoreContext;
use crate::mailbox;
use crate::memory::MemoryArbiter;
use crate::partition::log_dir::watched_disk;

const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Kafka checks only every half of `replica.lag.time.max.ms`, and so may notice a lagging follower late.
const ISR_SHRINK_INTERVAL: Duration = Duration::from_secs(1);
const PRODUCER_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
const MAINTENANCE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
const IDLE_LEASE_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Read-ahead data and idle files are kept for their reader at least this long, and at most twice as long.
pub(super) const CACHE_AGING_INTERVAL: Duration = Duration::from_secs(5);
/// As long as the default interval of retention, so that new records reuse what it frees. A shortage does not wait.
const BUFFER_RELEASE_INTERVAL: Duration = Duration::from_secs(300);
const MEMORY_ROUND_INTERVAL: Duration = Duration::from_secs(1);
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
    shard.monitoring.activity.start();
    for log_dir in &shard.partitions.log_dirs {
        shard.maintenance.check_free_space(log_dir).await;
        let log_dir = log_dir.clone();
        every(shard, DISK_CHECK_INTERVAL, async move |it| it.maintenance.check_free_space(&log_dir).await);
    }
    for log_dir in &shard.partitions.log_dirs {
        let log_dir = log_dir.clone();
        every(shard, IDLE_LEASE_INTERVAL, async move |it| it.maintenance.release_idle_leases(&log_dir).await);
    }
    every(shard, DISK_CHECK_INTERVAL, async |it| it.replication.report_log_dir_failures().await);
    every(shard, DISK_CHECK_INTERVAL, async |it| it.maintenance.tick_writes());
    every(shard, PRODUCER_EXPIRY_INTERVAL, async |it| it.partitions.expire_producers().await);
    every(shard, MAINTENANCE_RETRY_INTERVAL, async |it| it.maintenance.retry_maintenance().await);
    start_without_broker(shard);
    every(shard, TELEMETRY_EXPIRY_INTERVAL, async |it| it.monitoring.telemetry.expire_inactive_clients());
    let context = &shard.context;
    if let Some(tokens) = context.config.delegation_tokens.as_ref().filter(|_| context.core == 0) {
        // In a cluster, the active controller does this.
        every(shard, tokens.check_interval, async |it| {
            if it.context.is_single_node() {
                it.auth.remove_expired_tokens(&it.controller).await;
            }
        });
    }
    if context.core == 0 {
        log_unmatched_pins(context);
        warn_of_weakened_settings(context);
        shard.replication.warn_of_tiered_topics();
        core_balancer::start(context);
        load_reporter::start(shard);
        shard.schemas.preload();
        every(shard, DISK_CHECK_INTERVAL, async |it| it.replication.report_cordoned_dirs().await);
    }
    if context.config.membership.is_some() {
        start_for_member(shard);
    }
    shard.maintenance.start();
    shard.tier.iter().for_each(|tier| tier.start());
}

/// Starts the tasks that a controller-only node needs too.
pub(crate) fn start_without_broker(shard: &Rc<Shard>) {
    reactor::stalls::observe(|stall| super::current_shard().context.recorder.record_stall(stall));
    every(shard, watched_disk::TICK, check_deadlines);
    every(shard, IDLE_CHECK_INTERVAL, async |it| it.connections.close_expired());
    every(shard, STALL_CHECK_INTERVAL, async |it| it.connections.close_stalled());
    limit_open_files(shard);
    every(shard, CACHE_AGING_INTERVAL, async |it| {
        limit_open_files(it);
        it.partitions.log_dirs[0].cache.age();
        it.context.metadata_cache.clear();
    });
    every(shard, BUFFER_RELEASE_INTERVAL, async |_| host().buffers().release_unused());
    every(shard, QUOTA_EXPIRY_INTERVAL, async |it| {
        it.quotas.remove_idle();
        it.controller.remove_idle_budgets();
    });
    if shard.context.core == 0 {
        start_on_core_zero(shard);
    }
}

/// The caches take at most an eighth of the descriptors that the logs leave. A file may count as two.
fn limit_open_files(shard: &Shard) {
    const FILES_MIN: usize = 2;
    const FILES_MAX: usize = 4096;
    let count = host().connections_max() / 16 / shard.context.cores;
    shard.partitions.log_dirs[0].cache.set_files_max(count.clamp(FILES_MIN, FILES_MAX));
}

/// These tasks also run on a single node that may become a member, and do nothing until it does.
fn start_for_member(shard: &Rc<Shard>) {
    every(shard, ISR_SHRINK_INTERVAL, async |it| {
        if it.context.is_cluster_member() {
            it.replication.shrink_isrs().await;
            _ = it.replication.readiness.check();
        }
    });
    every(shard, DISK_CHECK_INTERVAL, async |it| {
        if it.context.is_cluster_member() {
            it.replication.check_unwritable_disks().await;
        }
    });
}

fn start_on_core_zero(shard: &Rc<Shard>) {
    let config = &shard.context.config;
    every(shard, WAITING_CONNECTIONS_INTERVAL, async |it| it.connections.check_waiting_connections());
    every(shard, MEMORY_ROUND_INTERVAL, async |_| mailbox::local::<MemoryArbiter>().request_round());
    every(shard, TLS_RELOAD_INTERVAL, async |it| it.auth.reload_tls_keys().await);
    if config.sasl.values().any(|sasl| sasl.oauthbearer.is_some()) {
        every(shard, JWKS_CHECK_INTERVAL, async |it| it.auth.refresh_jwks().await);
    }
}

/// A broker whose metadata has stopped advancing would enforce ACLs that were revoked since.
async fn check_deadlines(shard: &Shard) {
    let lifecycle = shard.controller.lifecycle();
    let session_timeout = lifecycle.as_ref().map_or(Duration::MAX, |it| it.session_timeout());
    let metadata_stall = shard.maintenance.check_deadlines(session_timeout).await;
    let Some(lifecycle) = lifecycle else { return };
    lifecycle.record_disk_stall(metadata_stall);
    if let Some(is_isolated) = lifecycle.check_contact() {
        let checking = shard.context.mailbox.on_every_core(move |shard: &Rc<Shard>| {
            check_followers(shard, is_isolated.then_some(session_timeout));
            Box::pin(std::future::ready(()))
        });
        checking.await;
    }
    let is_stale = lifecycle.has_stale_metadata();
    if shard.auth.set_metadata_stale(is_stale) {
        let informing = shard.context.mailbox.on_every_core(move |shard: &Rc<Shard>| {
            shard.auth.set_metadata_stale(is_stale);
            Box::pin(std::future::ready(()))
        });
        informing.await;
    }
}

/// `session_timeout` is set while this broker is isolated from the controller.
fn check_followers(shard: &Shard, session_timeout: Option<Duration>) {
    let timeout_ms = session_timeout.map(|it| it.as_millis() as i64);
    let partitions = shard.partitions.created().values().filter(|it| it.check_abandoned(timeout_ms)).count();
    if partitions > 0 {
        tracing::warn!(
            partitions,
            "neither the controller nor the followers of some partitions are reachable; rejecting writes to \
             them, because another broker may lead them by now"
        );
    }
}

/// A misspelled topic in a pin cannot be an error, because the topic may be created later.
fn log_unmatched_pins(context: &CoreContext) {
    let pins =
        context.config.pins.unmatched(|topic, index| context.partition_id(topic, index).is_ok()).join(", ");
    if !pins.is_empty() {
        tracing::info!(pins, "some pinned partitions do not exist; they are pinned when they are created");
    }
}

/// A dynamic config overrides the file, which an operator who relies on the file would not notice.
fn warn_of_weakened_settings(context: &CoreContext) {
    let (config, image) = (&context.config, context.image.borrow());
    let effective = image.topic_config("", config.node_id, &config.statics);
    let in_file = Image::new("").topic_config("", config.node_id, &config.statics);
    let unclean = "unclean.leader.election.enable";
    let is_unclean = effective.unclean_leader_election_enable && !in_file.unclean_leader_election_enable;
    for (setting, is_weaker) in [
        ("min.insync.replicas", effective.min_insync_replicas < in_file.min_insync_replicas),
        (unclean, is_unclean && config.statics.get(unclean).is_some()),
    ] {
        if is_weaker && let Some(value) = config.statics.get(setting) {
            tracing::warn!(
                "`{setting}={value}` in this node's configuration has no effect, because a weaker dynamic config \
                 overrides it. Run `millstream config set broker all {setting}={value}`"
            );
        }
    }
}

#[track_caller]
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
