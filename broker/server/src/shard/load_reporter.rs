//! Measures this broker's load for `auto_balance_load`, and reports it to the active controller. Runs on core 0.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cluster::balance::load::{PARTITIONS_MAX, REPORTS_PER_WINDOW};
use protocol::ids::Uuid;
use protocol::messages::ReportLoadRequest;
use protocol::messages::report_load_request::{DiskLoad, PartitionLoad};
use reactor::host;
use reactor::timeout::{now_ms, with_timeout};
use storage::disk::Class;

use super::Shard;
use crate::activity::census::visit_replicas;
use crate::metrics::recent::ByPartition;
use crate::placement::PartitionId;
use crate::workload::Workload;

/// Fewer failures in a row are what an election causes.
const FAILURES_BEFORE_WARNING: u64 = 3;

/// Starts reporting, if it is enabled.
pub(super) fn start(shard: &Rc<Shard>) {
    let config = &shard.context.config.quorum;
    if config.auto_balance_load {
        let interval_ms = config.auto_balance_load_window_ms / REPORTS_PER_WINDOW;
        let reporter = LoadReporter {
            shard: shard.clone(),
            interval_ms,
            rates: WriteRates::default(),
            sampled_ms: now_ms(),
        };
        host().spawn(Class::Background, Box::pin(reporter.run()));
    }
}

struct LoadReporter {
    shard: Rc<Shard>,
    interval_ms: u64,
    rates: WriteRates,
    sampled_ms: i64,
}

/// Moving averages in bytes per second. Followers have them too, so that a new leader knows its rate at once.
#[derive(Default)]
struct WriteRates(ByPartition<u64>);

struct CoreSample {
    /// Since the last sample.
    written_bytes: ByPartition<u64>,
    /// Of the partitions that the core leads.
    sizes: Vec<(PartitionId, u64)>,
}

impl LoadReporter {
    async fn run(mut self) {
        let (interval, mut failures) = (Duration::from_millis(self.interval_ms), 0);
        while !self.shard.context.is_closing() {
            host().sleep(interval).await;
            if !self.shard.context.is_cluster_member() {
                continue;
            }
            let Err(cause) = self.report(interval).await else {
                failures = 0;
                continue;
            };
            failures += 1;
            if failures == FAILURES_BEFORE_WARNING {
                tracing::warn!(
                    cause,
                    "failed to report this broker's load for automatic balancing; retrying"
                );
            }
        }
    }

    async fn report(&mut self, timeout: Duration) -> Result<(), String> {
        let partitions =
            with_timeout(timeout, self.measure_partitions()).await.ok_or("a core does not respond")?;
        let partitions = partitions.ok_or("the sizes of some logs are not known yet")?;
        if partitions.len() > PARTITIONS_MAX {
            return Err(format!("it leads more than {PARTITIONS_MAX} partitions"));
        }
        let disks = with_timeout(timeout, self.measure_disks()).await.ok_or("a disk does not respond")?;
        let report = ReportLoadRequest { disks: disks.unwrap_or_default(), partitions, ..Default::default() };
        self.shard.controller.report_load(report, timeout).await
    }

    async fn measure_partitions(&mut self) -> Option<Vec<PartitionLoad>> {
        let (context, now_ms) = (&self.shard.context, now_ms());
        let elapsed_ms = now_ms.abs_diff(std::mem::replace(&mut self.sampled_ms, now_ms));
        let sampling = context.mailbox.on_every_core(|shard: &Rc<Shard>| Box::pin(sample(shard.clone())));
        let samples: Vec<CoreSample> = sampling.await.into_iter().collect::<Option<_>>()?;
        let (mut rates, interval_ms) = (std::mem::take(&mut self.rates), self.interval_ms);
        let workload = Workload::of(context.image.borrow().topics.partition_count());
        let averaging = workload.run(move || {
            rates.update(&samples, elapsed_ms, interval_ms);
            let sizes = samples.iter().flat_map(|it| &it.sizes);
            (sizes.map(|(id, bytes)| rates.load_of(*id, *bytes)).collect(), rates)
        });
        let (partitions, rates) = averaging.await;
        self.rates = rates;
        Some(partitions)
    }

    /// Returns `None` if the size of a file system is unknown.
    async fn measure_disks(&self) -> Option<Vec<DiskLoad>> {
        let (mut disks, mut devices) = (Vec::new(), BTreeSet::new());
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        for log_dir in &self.shard.partitions.log_dirs {
            let is_usable = log_dir.location.is_log_dir && !log_dir.health.is_offline();
            if is_usable && log_dir.disk.device().is_none_or(|it| devices.insert(it)) {
                let space = log_dir.disk.measure_space().await.ok().filter(|it| it.total_bytes > 0)?;
                let free_bytes = space.free_bytes.saturating_sub(self.shard.context.config.reserve_bytes);
                disks.push(DiskLoad {
                    total_bytes: signed(space.total_bytes),
                    free_bytes: signed(free_bytes),
                });
            }
        }
        Some(disks)
    }
}

/// Returns `None` while logs of unknown size are being opened after a crash.
async fn sample(shard: Rc<Shard>) -> Option<CoreSample> {
    let (context, partitions) = (&shard.context, &shard.partitions);
    let written_bytes = shard.monitoring.activity.take_written_bytes();
    if !shard.maintenance.find_log_sizes().await {
        return None;
    }
    let topics: Vec<Uuid> = context.image.borrow().topics.iter().map(|topic| topic.id).collect();
    let mut sizes = Vec::new();
    visit_replicas(context, &topics, |id, topic, state| {
        if state.leader == context.config.node_id
            && context.owner(id) == context.core
            && let Some(log_dir) = partitions.log_dir_of(id, state)
        {
            sizes.push((id, partitions.known_bytes(id, topic, &log_dir).unwrap_or(0)));
        }
    })
    .await;
    Some(CoreSample { written_bytes, sizes })
}

impl WriteRates {
    /// The past weighs as much as one interval, so that a burst fades to a thousandth within a window.
    fn update(&mut self, samples: &[CoreSample], elapsed_ms: u64, interval_ms: u64) {
        let total_ms = interval_ms + elapsed_ms;
        self.0.retain(|_, rate| {
            *rate = *rate * interval_ms / total_ms;
            *rate > 0
        });
        for (id, bytes) in samples.iter().flat_map(|it| &it.written_bytes) {
            *self.0.entry(*id).or_default() += bytes * 1000 / total_ms;
        }
    }

    fn load_of(&self, id: PartitionId, size_bytes: u64) -> PartitionLoad {
        let write_rate = self.0.get(&id).map_or(0, |rate| *rate as i64);
        PartitionLoad { topic_id: id.topic, partition: id.index, size_bytes: size_bytes as i64, write_rate }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_approaches_the_writes_on_all_cores_and_is_forgotten_without_any() {
        let (id, mut rates) = (PartitionId { topic: Uuid::ONE, index: 0 }, WriteRates::default());
        let sample =
            |bytes| CoreSample { written_bytes: ByPartition::from_iter([(id, bytes)]), sizes: Vec::new() };
        for expected in [500, 750, 875] {
            rates.update(&[sample(12_000), sample(18_000)], 30_000, 30_000);
            assert_eq!(rates.load_of(id, 0).write_rate, expected);
        }
        (0..REPORTS_PER_WINDOW).for_each(|_| rates.update(&[], 30_000, 30_000));
        assert!(rates.0.is_empty());
    }
}
