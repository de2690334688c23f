//! Collects a core's metrics, with the gauges that are computed on demand from its components.

use std::rc::Rc;

use cluster::health::Finding;
use cluster::metadata::NO_LEADER;
use cluster::quorum::{Leadership, ReplicaStatus, Role};
use protocol::messages::describe_activity_response::{CoreMemory, UseAmount};
use reactor::{budget, host};
use storage::commit_log::CommitLog;

use super::Shard;
use super::periodic::CACHE_AGING_INTERVAL;
use crate::healing;
use crate::memory::Use;
use crate::metadata::Voter;
use crate::metrics::Snapshot;
use crate::metrics::controller::ControllerState;
use crate::metrics::state::{COMMIT_MODES, CommitLogMetrics, CoreState, LogDirMetrics};
use crate::partition::log_dir::LogDir;

/// How many partitions a controller visits between checks of its time budget.
const PARTITIONS_PER_STEP: usize = 1024;

/// Returns a core's metrics, including the gauges that are computed on demand.
pub(crate) async fn collect_metrics(shard: Rc<Shard>) -> Snapshot {
    let are_sizes_known = shard.maintenance.find_log_sizes().await;
    let logs = shard.partitions.log_totals().await;
    let sizes = are_sizes_known.then_some(&logs);
    let topics = shard.partitions.topic_usage(sizes).await;
    let mut groups = shard.coordinators.group_metrics().await;
    let (start_offsets, omitted) = shard.coordinators.share_start_offsets().await;
    groups.committed.extend(start_offsets);
    groups.omitted += omitted;
    let offline_partitions = shard.context.offline_partitions().await;
    let replicas = shard.replication.count_replicas().await;
    let tier = match &shard.tier {
        Some(tier) => Some(tier.monitor.gauges().await),
        None => None,
    };
    let software = shard.connections.count_software().await;
    let controller = match shard.controller.voter() {
        Ok(voter) => Some(controller_state(voter).await),
        Err(_) => None,
    };
    let scrub = match shard.context.core == 0 && shard.context.config.has_broker_role() {
        true => Some(healing::describe(&shard.context).await),
        false => None,
    };
    let log_dir = |it: &Rc<LogDir>| log_dir_metrics(it, shard.context.config.reserve_bytes);
    shard.context.metrics.snapshot(CoreState {
        load: host().load(),
        busy_ns: host().busy_ns(),
        stalls: shard.context.recorder.metrics(),
        connections: shard.connections.len(),
        listeners: shard.connections.listener_counts(),
        software,
        users: shard.connections.user_traffic(),
        fetches_waiting: shard.fetch.waiting(),
        offline_partitions,
        open_logs: logs.open_logs,
        topics,
        log_bytes: sizes.map(|logs| logs.bytes()),
        log_dirs: shard.partitions.log_dirs.iter().map(log_dir).collect(),
        is_ready: shard.replication.readiness.check().is_ok(),
        roles: roles(&shard),
        transaction_open_ns_max: logs.transaction_open_ns_max,
        replicas,
        findings: health_findings(&shard),
        commit_logs: commit_log_metrics(&shard.partitions.log_dirs),
        memory: core_memory(&shard),
        memory_contention: Use::ALL
            .map(|it| (use_name(it), shard.context.memory.is_contended(it).into()))
            .into(),
        memory_limit_bytes: (shard.context.core == 0)
            .then_some(shard.context.config.memory.limit_bytes as u64),
        cleaner: shard.maintenance.log_cleaner.metrics(),
        scrub,
        transactions: shard.coordinators.transaction_metrics(),
        groups,
        share: shard.share.gauges(),
        share_state_loading: shard.coordinators.share_state_loading(),
        clients: shard.monitoring.telemetry.client_metrics(),
        quotas: shard.quotas.metrics(),
        tier,
        controller,
    })
}

/// Leaves out the brokers that are fenced or unregistered, since they may have been stopped on purpose.
pub(crate) fn health_findings(shard: &Shard) -> Vec<Finding> {
    let (image, mut findings) = (shard.context.image.borrow(), shard.context.health.findings());
    findings.retain(|finding| image.brokers.get(&finding.node).is_some_and(|it| !it.is_fenced));
    findings
}

pub(crate) fn core_memory(shard: &Shard) -> CoreMemory {
    let (memory, log_dirs) = (&shard.context.memory, &shard.partitions.log_dirs);
    let cache = log_dirs[0].cache.usage();
    let charged = Use::ALL.map(|it| (use_name(it), memory.used_bytes(it) as u64));
    let stored = [
        ("unwritten", commit_log_metrics(log_dirs).unwritten_bytes),
        ("cached_writes", cache.tail_bytes as u64),
        ("cached_reads", cache.window_bytes as u64),
        ("cached_indexes", cache.index_bytes as u64),
    ];
    let amount = |(name, value): (&str, u64)| UseAmount { name: name.to_owned(), value };
    CoreMemory {
        used_bytes: charged.into_iter().chain(stored).map(amount).collect(),
        waits: Use::ALL.map(|it| amount((use_name(it), memory.waits(it)))).into(),
        cache_hit_bytes: cache.hit_bytes,
        cache_miss_bytes: cache.miss_bytes,
        cache_recent_seconds: cache.tail_age * CACHE_AGING_INTERVAL.as_secs(),
    }
}

fn roles(shard: &Shard) -> Vec<(&'static str, u64)> {
    let config = &shard.context.config;
    let roles = [("broker", config.has_broker_role()), ("controller", config.has_controller_role())];
    roles.into_iter().filter_map(|(name, has_role)| has_role.then_some((name, 1))).collect()
}

fn use_name(usage: Use) -> &'static str {
    match usage {
        Use::Produce => "produce",
        Use::Requests => "requests",
        Use::Fetch => "fetch",
        Use::Replication => "replication",
        Use::Scans => "scans",
        Use::Compaction => "compaction",
        Use::Validation => "validation",
    }
}

async fn controller_state(voter: &Voter) -> ControllerState {
    let non_preferred_leaders = count_non_preferred_leaders(voter).await;
    let (status, state, counted) = (voter.status(), voter.state(), &voter.feed().metrics().controller);
    let Leadership { role, epoch, leader_id } = status.leadership;
    let lag =
        |it: &ReplicaStatus| (it.key.id, (status.end_offset - it.end_offset.max(0)).max(0).unsigned_abs());
    let (brokers, topics) = (&state.image().brokers, &state.image().topics);
    let fenced_brokers = brokers.values().filter(|broker| broker.is_fenced).count();
    ControllerState {
        role: match role {
            Role::Unattached => "unattached",
            Role::Prospective => "prospective",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
            Role::Follower if status.is_voter => "follower",
            Role::Follower => "observer",
            Role::Resigned => "resigned",
        },
        leader_id,
        epoch,
        end_offset: status.end_offset,
        high_watermark: status.high_watermark,
        voters: status.voters.len(),
        voter_lags: status.voters.iter().filter(|_| role == Role::Leader).map(lag).collect(),
        is_active: voter.active_epoch().is_some(),
        active_brokers: brokers.len() - fenced_brokers,
        fenced_brokers,
        topics: topics.len(),
        partitions: topics.partition_count(),
        offline_partitions: topics.led_by(NO_LEADER),
        non_preferred_leaders,
        elections: counted.elections.get(),
        unclean_elections: counted.unclean_elections.get(),
        fast_failovers: counted.fast_failovers.get(),
        session_expirations: counted.session_expirations.get(),
        commit_ns: counted.commit_ns.borrow().clone(),
    }
}

/// Kafka: a partition without a leader counts too.
async fn count_non_preferred_leaders(voter: &Voter) -> usize {
    let mut count = 0;
    let mut count_from = |name: &str| {
        let (state, mut visited) = (voter.state(), 0);
        for topic in state.image().topics.from(name) {
            if visited >= PARTITIONS_PER_STEP {
                return Some(topic.name.clone());
            }
            visited += topic.partitions().len();
            count += topic.partitions().iter().filter(|it| it.replicas.first() != Some(&it.leader)).count();
        }
        None
    };
    let mut next = count_from("");
    while let Some(name) = next {
        budget::yield_if_spent().await;
        next = count_from(&name);
    }
    count
}

fn log_dir_metrics(log_dir: &LogDir, reserve_bytes: u64) -> LogDirMetrics {
    let is_offline = log_dir.health.is_offline();
    let space = if is_offline { None } else { log_dir.disk.space().ok() };
    LogDirMetrics {
        path: log_dir.location.path.display().to_string(),
        space: space.filter(|space| space.total_bytes > 0),
        reserve_bytes,
        is_offline,
        is_full: log_dir.health.is_full(),
        hangs: log_dir.health.hangs(),
    }
}

fn commit_log_metrics(log_dirs: &[Rc<LogDir>]) -> CommitLogMetrics {
    let sum = |value: &dyn Fn(&CommitLog) -> u64| {
        log_dirs.iter().filter_map(|log_dir| log_dir.commit_logs.current().as_deref().map(value)).sum()
    };
    CommitLogMetrics {
        writes: sum(&|it| it.written().rounds),
        flushes: sum(&|it| it.written().frames),
        written_bytes: sum(&|it| it.written().bytes),
        unwritten_bytes: sum(&|it| it.unwritten_bytes() as u64),
        by_mode: COMMIT_MODES.map(|(mode, _)| sum(&|it| (it.mode() == mode).into())),
    }
}
