//! What the leaders of one core have learned about each broker's speed, and which brokers they keep out of
//! their ISRs. The evidence comes from each partition's [`Stopwatch`](super::timing::Stopwatch).
//!
//! All times are monotonic microseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{NEVER, racks};
use crate::health::thresholds::{
    COMMON_DELAY_MAX, EVIDENCE_WINDOW, OUTLIER_FACTOR, REPLICA_TICK, SAMPLE_WEIGHT_MAX, micros,
};
use crate::health::{Cause, FlapDamper, PauseDetector, UsualDelay};

/// The histories of the brokers that have `fast_failover`, including this one.
#[derive(Debug)]
pub struct Histories {
    brokers: BTreeMap<i32, History>,
    /// Of all brokers that have one.
    racks: BTreeMap<i32, String>,
    tolerance_us: i64,
    pauses: PauseDetector,
    /// How long the fastest ISR members have recently taken, and when that was last sampled.
    common: (i64, i64),
}

/// One incarnation of a broker.
#[derive(Debug)]
pub(super) struct History {
    broker_epoch: i64,
    /// How long it takes to store an append when it is healthy.
    usual: UsualDelay,
    /// It has given up a leadership, so its first samples may not show what is usual.
    is_suspect: bool,
    /// The time for which its samples were slow, less the time for which they were not.
    slow_us: i64,
    sampled_us: i64,
    progressed_us: i64,
    /// When it was last found stalled, unless it has made progress since.
    stalled_us: i64,
    /// The longest recent wait for it, and when that was seen.
    peak: (i64, i64),
    exclusion: Option<Cause>,
    held_until_us: i64,
    damper: FlapDamper,
}

/// How long one append took to become durable on a replica, and on enough other ISR members.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) own_us: i64,
    pub(super) others_us: i64,
    pub(super) is_member: bool,
}

impl Histories {
    pub fn new(tolerance_us: i64) -> Self {
        Self {
            brokers: BTreeMap::new(),
            racks: BTreeMap::new(),
            tolerance_us,
            pauses: PauseDetector::new(REPLICA_TICK),
            common: (0, NEVER),
        }
    }

    /// Sets the ids and epochs of the brokers that take part. One that has restarted gets a new history.
    pub fn set_brokers(&mut self, epochs: &BTreeMap<i32, i64>) {
        self.brokers.retain(|id, it| epochs.get(id) == Some(&it.broker_epoch));
        for (&id, &broker_epoch) in epochs {
            self.brokers.entry(id).or_insert_with(|| History::new(broker_epoch));
        }
    }

    pub fn set_racks(&mut self, racks: BTreeMap<i32, String>) {
        self.racks = racks;
    }

    /// Whether the ISR spans two racks only with this broker.
    pub(super) fn is_needed_for_rack(&self, id: i32, isr: &[i32]) -> bool {
        racks::is_only_outside(id, isr, |it| self.racks.get(&it).map(String::as_str))
    }

    /// A suspect whose usual delay is unknown is compared with the other replicas alone. Otherwise the
    /// successor of a slow leader would take it for a distant one.
    pub fn set_suspect(&mut self, id: i32, is_suspect: bool) {
        if let Some(history) = self.brokers.get_mut(&id) {
            history.is_suspect = is_suspect;
        }
    }

    /// Call when a follower first fetches a partition in a leader epoch. The replicas that have yet to start are
    /// awaited for as long as their broker makes such progress, however slow the machine.
    pub fn record_start(&mut self, id: i32, now_us: i64) {
        if let Some(history) = self.brokers.get_mut(&id) {
            history.progressed_us = now_us;
        }
    }

    /// Call every [`REPLICA_TICK`] while any replica is awaited. After a pause, all waits count from zero.
    pub fn tick(&mut self, now_us: i64) {
        self.pauses.tick(duration(now_us));
    }

    /// Call when no replica is awaited any more.
    pub fn stop_ticking(&mut self) {
        self.pauses.stop();
    }

    /// Records a wait for a broker that no stopwatch sees. It is no witness against a similar wait.
    pub fn record_wait(&mut self, id: i32, wait_us: i64, now_us: i64) {
        if let Some(history) = self.brokers.get_mut(&id) {
            history.record_wait(wait_us, now_us);
        }
    }

    /// Whether the broker's replicas may join an ISR that does not need them.
    pub fn admits(&self, id: i32, now_us: i64) -> bool {
        self.get(id).is_none_or(|it| it.exclusion.is_none() || it.has_recovered(now_us))
    }

    /// Why the broker is excluded, if it is.
    pub fn exclusion(&mut self, id: i32, now_us: i64) -> Option<Cause> {
        let history = self.brokers.get_mut(&id)?;
        history.expire(now_us);
        history.exclusion
    }

    /// The brokers that are excluded, and whose replicas are still slow.
    pub fn slow_brokers(&self, now_us: i64) -> Vec<i32> {
        let is_slow = |it: &History| it.exclusion == Some(Cause::SlowReplica) && it.is_slow(now_us);
        self.brokers.iter().filter(|(_, it)| is_slow(it)).map(|(id, _)| *id).collect()
    }

    pub(super) fn get(&self, id: i32) -> Option<&History> {
        self.brokers.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: i32) -> Option<&mut History> {
        self.brokers.get_mut(&id)
    }

    pub(super) fn tolerance_us(&self) -> i64 {
        self.tolerance_us
    }

    pub(super) fn running_since_us(&self) -> i64 {
        micros(self.pauses.running_since())
    }

    /// The delay that the replicas have recently had in common, which grows with the load.
    pub(super) fn common_delay_us(&self, now_us: i64) -> i64 {
        let (delay_us, sampled_us) = self.common;
        if now_us - sampled_us < micros(EVIDENCE_WINDOW) { delay_us } else { 0 }
    }

    fn record_common_delay(&mut self, sample_us: i64, now_us: i64) {
        let (delay_us, weight_us) =
            (self.common_delay_us(now_us), (now_us - self.common.1).min(micros(SAMPLE_WEIGHT_MAX)));
        let change_us =
            (sample_us.min(micros(COMMON_DELAY_MAX)) - delay_us) * weight_us / micros(EVIDENCE_WINDOW);
        self.common = (delay_us + change_us, now_us);
    }

    /// Returns whether the sample is slow. It stands for the time since the broker's previous one, because a
    /// replica yields far more samples while it is fast.
    pub(super) fn record_sample(&mut self, id: i32, sample: Sample, now_us: i64) -> bool {
        // Smaller steps would be lost to rounding.
        if sample.is_member && now_us - self.common.1 >= micros(REPLICA_TICK) {
            self.record_common_delay(sample.others_us, now_us);
        }

        let Some(it) = self.brokers.get_mut(&id) else { return false };
        it.expire(now_us);
        // A replica that is outside the ISR for another reason is catching up.
        if !sample.is_member && it.exclusion.is_none() {
            return false;
        }
        let weight_us = (now_us - it.sampled_us).clamp(0, micros(SAMPLE_WEIGHT_MAX));
        it.sampled_us = now_us;
        let usual_us = it.usual_us().unwrap_or(if it.is_suspect { 0 } else { sample.own_us });
        let exceeds =
            |delay_us: i64| sample.own_us > i64::from(OUTLIER_FACTOR) * delay_us + self.tolerance_us;
        // A leader that is throttled reads one follower's fetch before a break, and the other's after it.
        let lateness = || self.pauses.lateness_since(duration(now_us - sample.own_us), duration(now_us));
        let is_slow = exceeds(sample.others_us.max(usual_us)) && exceeds(micros(lateness()));
        if !is_slow {
            it.slow_us = (it.slow_us - weight_us).max(0);
            if sample.is_member {
                it.usual.learn(duration(sample.own_us), duration(weight_us));
            }
        } else {
            it.slow_us = (it.slow_us + weight_us).min(micros(EVIDENCE_WINDOW));
            if it.slow_us == micros(EVIDENCE_WINDOW) {
                it.exclude(Cause::SlowReplica, now_us);
            }
        }
        is_slow
    }
}

impl History {
    fn new(broker_epoch: i64) -> Self {
        Self {
            broker_epoch,
            usual: UsualDelay::default(),
            is_suspect: false,
            slow_us: 0,
            sampled_us: NEVER,
            progressed_us: NEVER,
            stalled_us: NEVER,
            peak: (0, NEVER),
            exclusion: None,
            held_until_us: NEVER,
            damper: FlapDamper::default(),
        }
    }

    pub(super) fn usual_us(&self) -> Option<i64> {
        self.usual.get().map(micros)
    }

    /// When any of its replicas last started or stored something.
    pub(super) fn progressed_us(&self) -> i64 {
        self.progressed_us
    }

    pub(super) fn is_stalled(&self, now_us: i64) -> bool {
        now_us - self.stalled_us < micros(EVIDENCE_WINDOW)
    }

    pub(super) fn is_slow(&self, now_us: i64) -> bool {
        self.exclusion.is_some()
            && self.slow_us > micros(EVIDENCE_WINDOW) / 2
            && now_us - self.sampled_us < micros(EVIDENCE_WINDOW)
    }

    /// The longest that any partition has recently waited for this broker.
    pub(super) fn peak_wait_us(&self, now_us: i64) -> i64 {
        let (wait_us, seen_us) = self.peak;
        if now_us - seen_us < micros(EVIDENCE_WINDOW) { wait_us } else { 0 }
    }

    pub(super) fn record_wait(&mut self, wait_us: i64, now_us: i64) {
        if wait_us >= self.peak_wait_us(now_us) {
            self.peak = (wait_us, now_us);
        }
    }

    pub(super) fn record_progress(&mut self, now_us: i64) {
        (self.progressed_us, self.stalled_us) = (now_us, NEVER);
    }

    pub(super) fn record_stall(&mut self, now_us: i64) {
        self.expire(now_us);
        self.exclude(Cause::StalledReplica, now_us);
        self.stalled_us = now_us;
    }

    fn exclude(&mut self, cause: Cause, now_us: i64) {
        if self.exclusion.replace(cause).is_none() {
            self.damper.record_failure(duration(now_us - self.held_until_us));
            self.held_until_us = now_us + micros(self.damper.hold());
        }
    }

    fn has_recovered(&self, now_us: i64) -> bool {
        now_us >= self.held_until_us
            && (self.slow_us == 0 || now_us - self.sampled_us >= micros(EVIDENCE_WINDOW))
    }

    fn expire(&mut self, now_us: i64) {
        if now_us - self.sampled_us >= micros(EVIDENCE_WINDOW) {
            self.slow_us = 0;
        }
        if self.has_recovered(now_us) && !self.is_stalled(now_us) {
            self.exclusion = None;
        }
    }
}

fn duration(us: i64) -> Duration {
    Duration::from_micros(us.max(0).unsigned_abs())
}
