//! Feeds a leader's [`Stopwatch`], and lists the partitions whose replicas are awaited.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;

use cluster::health::Cause;
use cluster::metadata::features::FAST_FAILOVER;
use cluster::replication::history::Histories;
use cluster::replication::timing::{LeaderLog, Stopwatch};
use cluster::replication::{IsrProposal, Leadership};
use reactor::host;
use storage::log::Log;

use super::{ReplicationState, Role};
use crate::context::CoreContext;
use crate::context::health::Health;
use crate::partition::Partition;
use crate::placement::PartitionId;

/// What the leaders of one core share.
pub(crate) struct ReplicaTiming {
    context: Rc<CoreContext>,
    histories: RefCell<Histories>,
    /// The partitions to judge at the next tick. `None` while there are no ticks.
    awaited: RefCell<Option<Vec<PartitionId>>>,
    /// The brokers whose exclusion has been reported.
    reported: RefCell<Vec<i32>>,
    /// The slow brokers that core 0 has last been told of.
    slow: RefCell<Vec<i32>>,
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
        Self {
            context,
            histories,
            awaited: RefCell::default(),
            reported: RefCell::default(),
            slow: RefCell::default(),
        }
    }

    /// Follows the brokers' registrations, and reports the exclusions. Called periodically.
    pub(crate) fn refresh(&self) {
        let (image, health) = (self.context.image.borrow(), &self.context.health);
        let brokers = || image.brokers.iter().filter(|(_, it)| it.features.contains_key(FAST_FAILOVER.name));
        let epochs: BTreeMap<i32, i64> = brokers().map(|(id, it)| (*id, it.epoch)).collect();
        let (mut histories, mut reported) = (self.histories.borrow_mut(), self.reported.borrow_mut());
        histories.set_brokers(&epochs);
        histories
            .set_racks(image.brokers.iter().filter_map(|(id, it)| Some((*id, it.rack.clone()?))).collect());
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
        self.report_slow_brokers(histories.slow_brokers(now_us()));
    }

    /// Core 0 passes them on to the controller, as evidence for a demotion.
    fn report_slow_brokers(&self, brokers: Vec<i32>) {
        if self.slow.replace(brokers.clone()) != brokers {
            let core = self.context.core;
            drop(self.context.mailbox.on_unmetered(0, move |health: &Rc<Health>| {
                health.set_slow_replicas(core, brokers);
                Box::pin(ready(()))
            }));
        }
    }

    /// Returns the time of the tick and its partitions, or `None` if the ticks should end.
    pub(crate) fn tick(&self) -> Option<(i64, Vec<PartitionId>)> {
        let Some(awaited) = self.awaited.take().filter(|it| !it.is_empty()) else {
            self.histories.borrow_mut().stop_ticking();
            return None;
        };
        let now_us = now_us();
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

    /// See [`Histories::record_start`].
    pub(super) fn record_follower_start(&self, id: i32) {
        self.log_dir.borrow().cluster().replica_timing().histories.borrow_mut().record_start(id, now_us());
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
