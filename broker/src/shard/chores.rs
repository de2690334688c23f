//! A core's periodic background tasks: closing idle connections, checking free disk space, expiring
//! producers, writing checkpoints. They run in small steps at low priority. Also collects the core's gauges.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::commit_log::CommitLog;
use storage::disk::Class;

use super::Shard;
use crate::metrics::groups::GroupMetrics;
use crate::metrics::{Snapshot, Value};

const SPACE_EVERY: Duration = Duration::from_millis(500);
/// Below this much free space writes fail, however small the reserve is.
const LEAD_BYTES_MIN: u64 = 1 << 20;
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);
/// How soon a checkpoint follows a log recovery, so that the next startup does not read the same data again.
const RECOVERED_EVERY: Duration = Duration::from_millis(200);
/// Kafka checks only every half of `replica.lag.time.max.ms`, and so may notice a lagging follower late.
const ISR_EVERY: Duration = Duration::from_secs(1);
const EXPIRE_EVERY: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_secs(60);
const IDLE_EVERY: Duration = Duration::from_secs(1);
/// How long authentication may take. Until it completes, an unknown client holds a file descriptor and counts
/// against `max.connections`.
const LOGIN_MAX_NS: u64 = 60_000_000_000;
/// Read-ahead data is kept for its reader at least this long, and at most twice as long.
const AGE_EVERY: Duration = Duration::from_secs(5);
const CLIENTS_EVERY: Duration = Duration::from_secs(1);
const STALLED_EVERY: Duration = Duration::from_millis(500);
/// How often to check whether an identity provider's keys are due for a refresh.
const JWKS_EVERY: Duration = Duration::from_secs(1);
const KEYS_EVERY: Duration = Duration::from_secs(5);
const NEWCOMERS_EVERY: Duration = Duration::from_millis(500);
const QUOTAS_EVERY: Duration = Duration::from_secs(10);

/// Starts the tasks, which run until the shard closes. Some of them open logs, so catalogues and commit logs
/// must be loaded first.
pub(crate) async fn start(shard: &Rc<Shard>) {
    watch_space(shard).await;
    every(shard, SPACE_EVERY, |shard| Box::pin(async move { watch_space(&shard).await }));
    every(shard, SPACE_EVERY, |shard| Box::pin(async move { shard.tell_of_failures().await }));
    every(shard, SPACE_EVERY, |shard| Box::pin(async move { tick_writes(&shard) }));
    every(shard, EXPIRE_EVERY, |shard| Box::pin(async move { expire_producers(&shard) }));
    every(shard, RETRY_EVERY, |shard| Box::pin(async move { retry_upkeep(&shard) }));
    every(shard, IDLE_EVERY, |shard| Box::pin(async move { close_idle(&shard) }));
    every(shard, STALLED_EVERY, |shard| Box::pin(async move { close_stalled(&shard) }));
    every(shard, AGE_EVERY, |shard| {
        Box::pin(async move {
            shard.homes[0].cache.age();
            shard.whole_metadata.forget();
        })
    });
    every(shard, CLIENTS_EVERY, |shard| Box::pin(async move { forget_silent_clients(&shard) }));
    every(shard, QUOTAS_EVERY, |shard| Box::pin(async move { shard.quotas.forget_idle() }));
    if shard.core == 0 {
        every(shard, NEWCOMERS_EVERY, |shard| Box::pin(async move { shard.look_after_newcomers() }));
        if let Some(rules) = &shard.config.delegation_tokens
            && shard.config.membership.is_none()
        {
            every(shard, rules.check_interval, |shard| Box::pin(async move { shard.forget_tokens().await }));
        }
        every(shard, KEYS_EVERY, |shard| Box::pin(async move { shard.renew_keys().await }));
        if shard.config.sasl.values().any(|sasl| sasl.oauthbearer.is_some()) {
            every(shard, JWKS_EVERY, |shard| Box::pin(async move { shard.renew_jwks().await }));
        }
    }
    if shard.config.membership.is_some() {
        every(shard, ISR_EVERY, |shard| Box::pin(async move { shard.shrink_isrs() }));
        every(shard, SPACE_EVERY, |shard| Box::pin(async move { shard.review_full_disks() }));
        if shard.core == 0 {
            let interval = shard.config.replication.checkpoint_interval;
            every(shard, interval, |shard| Box::pin(async move { shard.save_high_watermarks().await }));
        }
    }
    super::retention::start(shard);
    super::cleaning::start(shard);
    every(shard, RECOVERED_EVERY, |shard| Box::pin(async move { checkpoint(&shard).await }));
}

fn every(
    shard: &Rc<Shard>,
    period: Duration,
    chore: fn(Rc<Shard>) -> storage::disk::LocalFuture<'static, ()>,
) {
    let shard = shard.clone();
    host().spawn(
        Class::Background,
        Box::pin(async move {
            while !shard.is_closing() {
                host().sleep(period).await;
                chore(shard.clone()).await;
            }
        }),
    );
}

/// Writes the catalogues if they are due. Only one task calls this, because two would write the same file.
async fn checkpoint(shard: &Rc<Shard>) {
    let now_ns = host().now_ns();
    let is_due = now_ns - shard.checkpointed_ns.get() >= CHECKPOINT_EVERY.as_nanos() as u64;
    let mut has_recovered = false;
    for home in &shard.homes {
        has_recovered |= home.recovered.take();
    }
    if is_due || has_recovered {
        shard.checkpointed_ns.set(now_ns);
        shard.checkpoint().await;
    }
}

/// Protects the free space reserve. Below it, Produce is rejected with a retriable error while everything
/// else continues.
async fn watch_space(shard: &Shard) {
    for home in shard.homes.iter().filter(|home| !home.is_offline.get()) {
        match home.disk.space() {
            Ok(space) => {
                // Some filesystems report no size at all, which means unknown rather than full.
                let is_full = space.total_bytes > 0 && space.free_bytes < shard.config.reserve_bytes;
                let is_short = is_full || (space.total_bytes > 0 && space.free_bytes < LEAD_BYTES_MIN);
                home.full_since_ns.set(is_short.then(|| home.full_since_ns.get().unwrap_or(host().now_ns())));
                if home.is_full.replace(is_full) != is_full {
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
            Err(_) if home.fails().await => {}
            Err(error) => tracing::warn!(%error, "failed to query the free space of the data directory"),
        }
    }
}

fn tick_writes(shard: &Shard) {
    shard.homes.iter().filter(|home| !home.is_offline.get()).for_each(|home| home.tick_writes());
}

/// Expires idempotent producers that have been idle for `producer.id.expiration.ms`.
pub(super) fn expire_producers(shard: &Shard) {
    let now_ms = host().wall_ms();
    for log in shard.partitions.borrow().values().filter_map(|partition| partition.log()) {
        log.expire_producers(now_ms);
    }
}

/// Retries failed writes of the logs' auxiliary files.
fn retry_upkeep(shard: &Shard) {
    for partition in shard.partitions.borrow().values() {
        if let Some(log) = partition.log() {
            log.retry_upkeep();
            partition.upkeep(&log);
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
        let login_max_ns = if idle_max_ns > 0 { idle_max_ns.min(LOGIN_MAX_NS) } else { LOGIN_MAX_NS };
        shard.connections.close_unknown(now_ns.saturating_sub(login_max_ns));
    }
}

fn forget_silent_clients(shard: &Shard) {
    shard.telemetry.borrow_mut().forget_silent(super::telemetry::now_ms());
}

fn close_stalled(shard: &Shard) {
    shard.connections.forget_left_waiting(host().now_ns());
    let stalled = shard.read_budget.stalled(host().now_ns());
    if !stalled.is_empty() {
        tracing::warn!(
            connections = stalled.len(),
            "closed stalled connections whose unfinished requests fill queued.max.request.bytes"
        );
        shard.connections.close(&stalled);
    }
}

fn group_values(groups: &GroupMetrics) -> [Value; 6] {
    [
        Value::gauge("group_members", "Members of the groups that this core coordinates", groups.members as u64),
        Value::gauge("group_offsets", "Offsets that groups have committed", groups.offsets as u64),
        Value::count("group_rebalances", "Rebalances of groups", groups.rebalances),
        Value::count(
            "group_offsets_expired",
            "Committed offsets that expired after their retention time",
            groups.offsets_expired,
        ),
        Value::gauge(
            "group_requests_parked",
            "Requests that wait for other members of their group",
            groups.parked as u64,
        ),
        Value::gauge(
            "group_partitions_loading",
            "Partitions of __consumer_offsets that are being loaded",
            groups.loading as u64,
        ),
    ]
}

fn replica_values(shard: &Shard) -> [Value; 4] {
    let counts = shard.count_replicas();
    [
        Value::gauge("led_partitions", "Partitions of this core that this broker leads", counts.led as u64),
        Value::gauge(
            "followed_partitions",
            "Partitions of this core for which this broker is a follower",
            counts.followed as u64,
        ),
        Value::gauge(
            "under_replicated_partitions",
            "Partitions led by this broker with replicas outside the ISR",
            counts.under_replicated as u64,
        ),
        Value::gauge(
            "under_min_isr_partitions",
            "Partitions led by this broker whose ISR is below min.insync.replicas, so that acks=all is \
             rejected",
            counts.under_min_isr as u64,
        ),
    ]
}

fn commit_log_values(shard: &Shard) -> [Value; 4] {
    let sum = |value: fn(&CommitLog) -> u64| {
        shard.homes.iter().filter_map(|home| home.commit_log.borrow().as_deref().map(value)).sum()
    };
    [
        Value::count("commit_log_writes", "Durable writes to commit logs", sum(|it| it.written().rounds)),
        Value::count(
            "commit_log_flushes",
            "Log flushes included in those writes",
            sum(|it| it.written().frames),
        ),
        Value::count(
            "commit_log_written_bytes",
            "Bytes written to commit logs, in whole blocks",
            sum(|it| it.written().bytes),
        ),
        Value::gauge(
            "unwritten_bytes",
            "Memory for records that are in a commit log and not yet in their segments",
            sum(|it| it.unwritten_bytes() as u64),
        ),
    ]
}

/// Returns a core's metrics, including the gauges that are computed on demand.
pub(crate) fn measure(shard: &Shard) -> Snapshot {
    let mut snapshot = shard.metrics.snapshot();
    let open = shard.partitions.borrow().values().filter_map(|partition| partition.log()).collect::<Vec<_>>();
    let load = host().load();
    let groups = shard.measure_groups();
    snapshot.values.extend(group_values(&groups));
    snapshot.values.extend(shard.measure_transactions());
    snapshot.values.extend(replica_values(shard));
    snapshot.values.extend(commit_log_values(shard));
    snapshot.values.extend([
        Value::gauge("mailbox_jobs", "Jobs sent to this core that have not run", load.mailbox as u64),
        Value::gauge("disk_transfers", "File reads and writes in flight", load.transfers as u64),
        Value::gauge(
            "disk_transfers_waiting",
            "File reads and writes that are queued",
            load.transfers_waiting as u64,
        ),
        Value::gauge(
            "fetches_waiting",
            "Fetches that wait for records, counted once per core that they read from",
            shard.reads.waiting() as u64,
        ),
        Value::gauge("connections", "Open connections", shard.connections.len() as u64),
        Value::gauge(
            "offline_partitions",
            "Partitions of this core without a leader",
            shard.offline_partitions() as u64,
        ),
        Value::gauge("open_logs", "Logs that are open", open.len() as u64),
        Value::gauge("log_bytes", "Bytes of the open logs", open.iter().map(|log| log.size_bytes()).sum()),
        Value::gauge(
            "disk_full",
            "1 while appends are rejected because the disk is full",
            u64::from(shard.homes.iter().any(|home| home.is_full.get())),
        ),
    ]);
    snapshot.groups = groups;
    snapshot.quotas = shard.quotas.measure();
    shard.measure_clients(&mut snapshot);
    snapshot.values.extend(shard.cleaning.measure());
    snapshot
}
