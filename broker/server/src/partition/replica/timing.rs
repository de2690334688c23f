//! Feeds a leader's [`Stopwatch`], and lists the partitions whose replicas are awaited.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use cluster::health::Cause;
use cluster::metadata::features::FAST_FAILOVER;
use cluster::replication::history::Histories;
use cluster::replication::timing::{LeaderLog, Stopwatch};
use cluster::replication::{IsrProposal, Leadership};
use reactor::{budget, host};
use storage::log::Log;

use super::{ReplicationState, Role};
use crate::context::CoreContext;
use crate::partition::Partition;
use crate::placement::PartitionId;

/// A partition that has not started by then has failed.
const STARTING_US_MAX: i64 = 120_000_000;

/// What the leaders of one core share.
pub(crate) struct ReplicaTiming {
    context: Rc<CoreContext>,
    histories: RefCell<Histories>,
    /// The partitions to judge at the next tick. `None` while there are no ticks.
    awaited: RefCell<Option<Vec<PartitionId>>>,
    /// The brokers whose exclusion has been reported.
    reported: RefCell<Vec<i32>>,
    /// The partitions that an ISR member has not fetched since this core began to lead them, with that time.
    starting: RefCell<VecDeque<(PartitionId, i64)>>,
}

#[derive(Default)]
pub(super) struct PartitionTiming {
    stopwatch: RefCell<Stopwatch>,
    is_listed: Cell<bool>,
    /// Why the pending proposal removes a replica early, if it does.
    cause: Cell<Option<Cause>>,
}

impl PartitionTiming {
    pub(super) fn cause(&self) -> Option<Cause> {
        self.cause.get()
    }

    pub(super) fn clear_cause(&self) {
        self.cause.set(None);
    }
}

impl ReplicaTiming {
    pub(crate) fn new(context: Rc<CoreContext>) -> Self {
        let histories = RefCell::new(Histories::new(context.config.failover.tolerance_ms as i64 * 1000));
        let (awaited, reported, starting) = Default::default();
        Self { context, histories, awaited, reported, starting }
    }

    /// Follows the brokers' registrations, and reports the exclusions. Called periodically.
    pub(crate) fn refresh(&self) {
        let (image, health) = (self.context.image.borrow(), &self.context.health);
        let brokers = || image.brokers.iter().filter(|(_, it)| it.features.contains_key(FAST_FAILOVER.name));
        let epochs: BTreeMap<i32, i64> = brokers().map(|(id, it)| (*id, it.epoch)).collect();
        let (mut histories, mut reported) = (self.histories.borrow_mut(), self.reported.borrow_mut());
        histories.set_brokers(&epochs);
        reported.drain(..).for_each(|id| health.set_excluded(id, None));
        for (&id, broker) in brokers() {
            if !broker.is_active() || health.is_sick(id) {
                // The controller has taken its leaderships, and reports why.
                histories.set_suspect(id, false);
            } else if let cause @ Some(_) = histories.exclusion(id, now_us()) {
                health.set_excluded(id, cause);
                reported.push(id);
            }
        }
    }

    /// See [`Histories::allow_for_setup`].
    pub(crate) fn allow_for_setup(&self) {
        self.histories.borrow_mut().allow_for_setup(now_us());
    }

    /// Call on every core for a partition that is new or has a new leader.
    pub(crate) fn await_start(&self, id: PartitionId) {
        self.allow_for_setup();
        if self.leads_followers(id) {
            let mut starting = self.starting.borrow_mut();
            starting.push_back((id, now_us()));
            self.histories.borrow_mut().set_starting(starting.len(), now_us());
        }
    }

    /// Forgets the partitions that have started. Called periodically.
    pub(crate) async fn check_starts(&self, has_started: impl Fn(PartitionId) -> bool) {
        let count = self.starting.borrow().len();
        for _ in 0..count {
            budget::yield_if_spent().await;
            let (mut starting, now_us) = (self.starting.borrow_mut(), now_us());
            let Some((id, since_us)) = starting.pop_front() else { return };
            if self.leads_followers(id) && !has_started(id) && now_us - since_us < STARTING_US_MAX {
                starting.push_back((id, since_us));
            } else {
                self.histories.borrow_mut().set_starting(starting.len(), now_us);
            }
        }
    }

    fn leads_followers(&self, id: PartitionId) -> bool {
        let (context, image) = (&self.context, self.context.image.borrow());
        let partition = image.topics.by_id(id.topic).and_then(|it| it.partition(id.index));
        partition.is_some_and(|it| it.leader == context.config.node_id && it.isr.len() > 1)
            && context.owner(id) == context.core
    }

    /// Returns the time of the tick and its partitions, or `None` if the ticks should end.
    pub(crate) fn tick(&self) -> Option<(i64, Vec<PartitionId>)> {
        let (now_us, awaited) = (now_us(), self.awaited.take().filter(|it| !it.is_empty())?);
        self.awaited.replace(Some(Vec::with_capacity(awaited.len())));
        self.histories.borrow_mut().tick(now_us);
        Some((now_us, awaited))
    }

    /// Returns whether the ticks must be started.
    fn list(&self, id: PartitionId) -> bool {
        let mut awaited = self.awaited.borrow_mut();
        let is_first = awaited.is_none();
        if is_first {
            self.histories.borrow_mut().tick(now_us());
        }
        awaited.get_or_insert_default().push(id);
        is_first
    }
}

impl Partition {
    /// Call after an append, and whenever a replica may have progressed.
    #[inline]
    pub(in crate::partition) fn time_replicas(&self, log: &Log) {
        if let Some(replica) = &*self.replica.borrow() {
            self.time_replicas_of(replica, log);
        }
    }

    fn time_replicas_of(&self, replica: &ReplicationState, log: &Log) {
        let Role::Leader(Some(leadership)) = &*replica.role.borrow() else { return };
        let cluster = self.log_dir.borrow().cluster();
        let timing = cluster.replica_timing();
        if !timing.context.config.failover.removes_replicas {
            return;
        }
        let state = LeaderLog {
            appended: log.end_offset(),
            acknowledged: log.acknowledged_offset(),
            high_watermark: replica.high_watermark.get(),
            is_cached: self.settings.borrow().write_cache.is_some(),
        };
        let mut stopwatch = replica.timing.stopwatch.borrow_mut();
        let is_running = stopwatch.observe(leadership, state, &mut timing.histories.borrow_mut(), now_us());
        if is_running && !replica.timing.is_listed.replace(true) && timing.list(self.id()) {
            cluster.start_judging_replicas();
        }
    }

    /// Returns an ISR change to propose if a replica holds writes up. Call for each partition of a tick.
    pub(crate) fn judge_replicas(&self, timing: &ReplicaTiming, now_us: i64) -> Option<IsrProposal> {
        let replica = self.replica.borrow().clone()?;
        replica.timing.is_listed.set(false);
        self.log().filter(|log| log.fenced().is_none())?;
        let (mut role, mut stopwatch) = (replica.role.borrow_mut(), replica.timing.stopwatch.borrow_mut());
        let Role::Leader(Some(leadership)) = &mut *role else { return None };
        if stopwatch.is_running() {
            replica.timing.is_listed.set(true);
            timing.list(self.id());
        }
        let config = &timing.context.config;
        let disk_stalls = config.failover.leaves_stalled_disk && self.log_dir.borrow().health.stalls();
        let (limits, mut histories) = (self.limits_of(&replica), timing.histories.borrow_mut());
        // A shared stall may have begun just after this replica stored the partition's last records.
        if let Some(since_ns) = self.log_dir.borrow().health.flushing_since_ns()
            && self.settings.borrow().write_cache.is_none()
        {
            histories.record_wait(config.node_id, now_us - (since_ns / 1000) as i64, now_us);
        }
        let removal = stopwatch.judge(leadership, limits, &mut histories, disk_stalls, now_us)?;
        replica.timing.cause.set(Some(removal.cause));
        if removal.broker_id == config.node_id {
            self.report_handover(removal.cause);
        }
        Some(removal.proposal)
    }

    /// Whether every follower in the ISR has fetched in this leader epoch.
    pub(crate) fn has_isr_fetched(&self) -> bool {
        let Some(replica) = &*self.replica.borrow() else { return true };
        matches!(&*replica.role.borrow(), Role::Leader(Some(it))
            if it.isr().iter().all(|id| !it.has_replica(*id) || it.isr_member_has_reached(*id, 0)))
    }

    /// Whether a follower must stay outside the ISR although it may have caught up.
    pub(super) fn is_held_out(&self, replica: &ReplicationState, leadership: &Leadership, id: i32) -> bool {
        if leadership.isr().contains(&id) {
            return false;
        }
        let (cluster, now_us) = (self.log_dir.borrow().cluster(), now_us());
        let timing = cluster.replica_timing();
        (timing.context.health.is_sick(id) || !timing.histories.borrow().admits(id, now_us))
            && !replica.timing.stopwatch.borrow().needs(id, leadership, self.limits_of(replica), now_us)
    }

    /// Call before this replica takes over with `isr`. A leader that is no longer in it may have been slow.
    pub(crate) fn suspect_former_leader(&self, timing: &ReplicaTiming, isr: &[i32]) {
        let Some(replica) = self.replica.borrow().clone().filter(|_| !self.is_leader()) else { return };
        for id in replica.isr.borrow().iter().filter(|id| !isr.contains(id)) {
            timing.histories.borrow_mut().set_suspect(*id, true);
        }
    }
}

fn now_us() -> i64 {
    (host().now_ns() / 1000) as i64
}
