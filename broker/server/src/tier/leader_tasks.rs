//! Runs the periodic tasks that change the store. Each partition that this core leads has its own, so that a
//! slow or failing one delays no other.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use config::tiering::TieringConfig;
use protocol::backoff::Backoff;
use reactor::host;
use storage::disk::Class;

use super::clearance::Clearance;
use super::cluster_check::ClusterCheck;
use super::copier::Copier;
use super::elections::ElectionHistory;
use super::error::TaskError;
use super::expiry::Expiry;
use super::gaps::GapChecker;
use super::led_partition::LedPartition;
use super::remote_prefix::PrefixLoader;
use super::remote_storage::RemoteStorage;
use super::status::Operation;
use super::store_check::StoreCheck;
use super::sweeper::Sweeper;
use super::topic_deletion::TopicDeletion;
use crate::mailbox;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;

/// How soon a new leader starts its tasks, if the task interval is longer.
const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How long a task with a long interval outlives its leadership.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// The status and the alerts take a failure that does not recur for ten minutes to be over.
const SWEEP_BACKOFF_MAX: Duration = Duration::from_secs(300);
const PARTITIONS_PER_STEP: usize = 16;

pub(super) struct LeaderTasks {
    remote: Rc<RemoteStorage>,
    partitions: Rc<Partitions>,
    gaps: Rc<GapChecker>,
    clearance: Rc<Clearance>,
    pub(super) cluster_check: Rc<ClusterCheck>,
    pub(super) elections: Rc<ElectionHistory>,
    store_check: StoreCheck,
    /// Only on core 0.
    pub(super) topic_deletion: Option<TopicDeletion>,
    copier: Copier,
    expiry: Expiry,
    sweeper: Sweeper,
}

impl LeaderTasks {
    pub(super) fn new(
        remote: Rc<RemoteStorage>,
        partitions: &Rc<Partitions>,
        gaps: &Rc<GapChecker>,
        clearance: &Rc<Clearance>,
        prefixes: &Rc<PrefixLoader>,
    ) -> Self {
        let cluster_check = ClusterCheck::new(&remote, partitions, clearance);
        Self {
            clearance: clearance.clone(),
            elections: ElectionHistory::new(&remote.context),
            store_check: StoreCheck::new(&remote, prefixes, clearance, cluster_check.clone()),
            cluster_check,
            topic_deletion: (remote.context.core == 0).then(|| TopicDeletion::new(&remote, partitions)),
            gaps: gaps.clone(),
            copier: Copier::new(&remote, remote.config()),
            expiry: Expiry::new(&remote),
            sweeper: Sweeper::new(&remote, remote.config().sweep_min_age),
            partitions: partitions.clone(),
            remote,
        }
    }

    pub(super) fn register_components(&self) {
        self.copier.register_components();
        mailbox::register(&self.clearance);
        mailbox::register(&self.elections);
    }

    pub(super) fn start(self: &Rc<Self>) {
        host().spawn(Class::Background, Box::pin(self.clone().follow_leaderships()));
        if self.remote.context.core == 0 {
            host().spawn(Class::Background, Box::pin(self.clone().check_cluster()));
            self.repeat(None, Operation::Delete, async |it| {
                it.topic_deletion.as_ref().expect("this is core 0").run().await
            });
            self.repeat(None, Operation::Sweep, async |it| it.sweeper.sweep_deleted_topics().await);
        }
    }

    async fn check_cluster(self: Rc<Self>) {
        let &TieringConfig { retry_backoff, retry_backoff_max, .. } = self.remote.config();
        for retries in 0..u32::MAX {
            let Err(error) = self.cluster_check.run().await else { return };
            self.report(None, Operation::Backup, &Err(error));
            if !self
                .sleep(None, Backoff::new(retry_backoff, retry_backoff_max).delay(retries, host().random()))
                .await
            {
                return;
            }
        }
    }

    async fn follow_leaderships(self: Rc<Self>) {
        let (context, mut all) = (&self.remote.context, BTreeMap::<PartitionId, Rc<LedPartition>>::new());
        while !context.is_closing() {
            let mut former = std::mem::take(&mut all);
            let mut replicas = Vec::new();
            context
                .scan_own_replicas(&mut |topic, it| {
                    replicas.push(PartitionId { topic: topic.id, index: it.index })
                })
                .await;
            for ids in replicas.chunks(PARTITIONS_PER_STEP) {
                for id in ids.iter().copied().filter(|id| context.leads(*id) && self.needs_tasks(*id)) {
                    let running = former.remove(&id).filter(|led| led.is_current());
                    // The backlog also grows while the copier waits for the store.
                    let running = running.inspect(|led| _ = self.copier.check_backlog(led));
                    all.extend(running.or_else(|| self.start_partition(id)).map(|led| (id, led)));
                }
                host().yield_as(Class::Background).await;
            }
            former.values().for_each(|led| led.end());
            former.keys().for_each(|id| self.remote.missing.clear(*id));
            self.clearance.retain_leaderships(|id| all.contains_key(id));
            host().sleep(self.remote.config().task_interval.min(SCAN_INTERVAL_MAX)).await;
        }
    }

    /// Whether a partition is tiered, or may have objects from when it was.
    fn needs_tasks(&self, id: PartitionId) -> bool {
        let settings = self.partitions.topic_settings(id.topic);
        settings.is_some_and(|it| it.tiering.is_enabled || it.tiering.deletes_on_disable)
            || self.remote.metadata.get(id).is_some_and(|log| !log.is_empty())
    }

    fn start_partition(self: &Rc<Self>, id: PartitionId) -> Option<Rc<LedPartition>> {
        let led = Rc::new(LedPartition::new(&self.remote.context, &self.partitions, id)?);
        self.clearance.add_leadership(id);
        let (own, mut attempt) = (led.clone(), None);
        self.repeat(Some(&led), Operation::Copy, async move |it| {
            if !own.is_checked() {
                it.store_check.check_partition(&own).await?;
            }
            it.gaps.check_leader(&own).await?;
            it.copier.run(&own, &mut attempt).await?;
            it.store_check.unlist_replaced(&own).await
        });
        let own = led.clone();
        self.repeat(Some(&led), Operation::Delete, async move |it| {
            own.require_checked()?;
            it.gaps.check_leader(&own).await?;
            it.expiry.run(&own).await
        });
        let own = led.clone();
        self.repeat(Some(&led), Operation::Sweep, async move |it| {
            own.require_checked()?;
            it.store_check.check_partition(&own).await?;
            it.sweeper.sweep_partition(&own).await
        });
        Some(led)
    }

    /// Repeats a partition's task until its leadership ends, or the broker's until the shutdown.
    fn repeat(
        self: &Rc<Self>,
        led: Option<&Rc<LedPartition>>,
        operation: Operation,
        mut task: impl AsyncFnMut(&Self) -> Result<(), TaskError> + 'static,
    ) {
        let &TieringConfig { task_interval, sweep_interval, retry_backoff, retry_backoff_max, .. } =
            self.remote.config();
        let (interval, backoff_max) = match (operation, sweep_interval) {
            (Operation::Sweep, None) => return,
            (Operation::Sweep, Some(interval)) => (interval, interval.min(SWEEP_BACKOFF_MAX)),
            _ => (task_interval, retry_backoff_max),
        };
        let (this, led, backoff) = (self.clone(), led.cloned(), Backoff::new(retry_backoff, backoff_max));
        let repeating = async move {
            // A random delay spreads the tasks of many partitions over the interval. The copy task runs once
            // before it, because the others wait for its comparison.
            let (led, mut retries) = (led.as_deref(), 0);
            let mut spread = Some(random_up_to(interval));
            let mut delay = spread.take_if(|_| operation != Operation::Copy).unwrap_or_default();
            while this.sleep(led, delay).await {
                // Boxed, so that a sleeping task is small.
                let result = Box::pin(task(&this)).await;
                this.report(led, operation, &result);
                if operation == Operation::Copy && led.is_some_and(|it| it.has_copied.take()) {
                    // Occasional failures must not slow down a long backlog more and more.
                    retries = 0;
                }
                (delay, retries) = match result {
                    Ok(()) => (spread.take().unwrap_or(interval), 0),
                    Err(_) => (backoff.delay(retries, host().random()), retries.saturating_add(1)),
                };
            }
        };
        host().spawn(Class::Background, Box::pin(repeating));
    }

    /// Returns whether the task continues.
    async fn sleep(&self, led: Option<&LedPartition>, mut delay: Duration) -> bool {
        while !delay.is_zero() && self.continues(led) {
            host().sleep(delay.min(SLEEP_MAX)).await;
            delay = delay.saturating_sub(SLEEP_MAX);
        }
        self.continues(led)
    }

    fn continues(&self, led: Option<&LedPartition>) -> bool {
        !self.remote.context.is_closing() && led.is_none_or(LedPartition::is_current)
    }

    fn report(&self, led: Option<&LedPartition>, operation: Operation, result: &Result<(), TaskError>) {
        let status = &self.remote.status;
        match (led, result) {
            (_, Err(error)) if matches!(error, TaskError::Interrupted) || !self.continues(led) => {}
            (Some(led), Ok(())) => status.succeeded(led.id, operation),
            (Some(led), Err(error)) => status.failed(&led.name, operation, error),
            (None, Ok(())) => status.broker_succeeded(operation),
            (None, Err(error)) => status.broker_failed(operation, error),
        }
    }
}

fn random_up_to(limit: Duration) -> Duration {
    limit / 1000 * (host().random() % 1000) as u32
}
