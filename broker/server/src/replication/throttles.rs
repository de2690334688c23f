//! Replication throttling (`leader.replication.throttled.*` and `follower.replication.throttled.*`), which
//! limits the bandwidth of replicas that are being rebuilt or reassigned. Replicas in the ISR are never
//! throttled.
//!
//! A rate applies to the entire broker, and one partition may use all of it. So each core counts all traffic,
//! and receives the other cores' by message.

use std::cell::Cell;
use std::rc::Rc;

use cluster::metadata::ResourceKind;
use reactor::host;

use crate::context::CoreContext;
use crate::mailbox;
use crate::placement::PartitionId;

/// This broker's role for a throttled replica.
#[derive(Clone, Copy)]
pub(crate) enum ThrottleSide {
    Leader,
    Follower,
}

impl ThrottleSide {
    /// Returns the names of the broker's rate config and of the topic's replica list config.
    fn config_names(self) -> (&'static str, &'static str) {
        match self {
            Self::Leader => ("leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
            Self::Follower => {
                ("follower.replication.throttled.rate", "follower.replication.throttled.replicas")
            }
        }
    }
}

/// The token bucket of one side.
#[derive(Default)]
struct Throttle {
    /// The bytes that may be replicated right now; negative after an overshoot.
    credit_bytes: Cell<f64>,
    refilled_ns: Cell<u64>,
}

/// How many seconds of credit may accumulate. An empty fetch takes half a second, whose credit must not be
/// lost.
const BURST_SECONDS_MAX: f64 = 1.0;

impl Throttle {
    /// Refills the bucket at `rate` bytes per second, subtracts `bytes` and returns the remaining credit.
    fn take(&self, bytes: usize, rate: f64) -> f64 {
        let now_ns = host().now_ns();
        let elapsed_s = now_ns.saturating_sub(self.refilled_ns.replace(now_ns)) as f64 / 1e9;
        let credit = (self.credit_bytes.get() + rate * elapsed_s).min(rate * BURST_SECONDS_MAX);
        self.credit_bytes.set(credit - bytes as f64);
        self.credit_bytes.get()
    }
}

/// One core's replication throttles.
pub(crate) struct Throttles {
    context: Rc<CoreContext>,
    /// Indexed by [`ThrottleSide`].
    sides: [Throttle; 2],
}

impl Throttles {
    pub(super) fn new(context: Rc<CoreContext>) -> Self {
        Self { context, sides: Default::default() }
    }

    /// Whether the replica on broker `follower` has to wait for its next records.
    pub(crate) fn is_throttled(&self, side: ThrottleSide, id: PartitionId, follower: i32) -> bool {
        self.throttle_rate(side, id, follower)
            .is_some_and(|rate| self.sides[side as usize].take(0, rate) <= 0.0)
    }

    /// Whether a rate limits the replica on broker `follower`.
    pub(super) fn applies(&self, side: ThrottleSide, id: PartitionId, follower: i32) -> bool {
        self.throttle_rate(side, id, follower).is_some()
    }

    /// Counts replicated bytes against the throttle, on every core.
    pub(crate) fn count_throttled(&self, side: ThrottleSide, id: PartitionId, follower: i32, bytes: usize) {
        let Some(rate) = (bytes > 0).then(|| self.throttle_rate(side, id, follower)).flatten() else {
            return;
        };
        self.sides[side as usize].take(bytes, rate);
        for core in (0..self.context.cores).filter(|core| *core != self.context.core) {
            host().send(
                core,
                Box::new(move || _ = mailbox::local::<Self>().sides[side as usize].take(bytes, rate)),
            );
        }
    }

    /// Returns the rate in bytes per second, if the replica is throttled.
    fn throttle_rate(&self, side: ThrottleSide, id: PartitionId, follower: i32) -> Option<f64> {
        let (image, (throttle_rate, replicas)) = (self.context.image.borrow(), side.config_names());
        let topic = image.topics.by_id(id.topic)?;
        if topic.partition(id.index)?.isr.contains(&follower) {
            return None;
        }
        let replicas = image.configs.of(ResourceKind::Topic, &topic.name)?.get(replicas)?;
        let node_id = self.context.config.node_id.to_string();
        let this = format!("{}:{node_id}", id.index);
        replicas.split(',').map(str::trim).find(|one| *one == "*" || *one == this)?;
        let of = |broker: &str| image.configs.of(ResourceKind::Broker, broker)?.get(throttle_rate);
        of(&node_id).or_else(|| of(""))?.trim().parse().ok()
    }
}
