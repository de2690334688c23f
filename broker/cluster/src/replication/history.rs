//! What the leaders of one core have learned about each broker's speed, and which brokers they keep out of
//! their ISRs. The evidence comes from each partition's [`Stopwatch`](super::timing::Stopwatch).
//!
//! All times are monotonic microseconds.

use std::collections::BTreeMap;

use protocol::backoff::Backoff;

use super::NEVER;
use crate::health::Cause;

/// The histories of the brokers that have `fast_failover`, including this one.
#[derive(Debug)]
pub struct Histories {
    brokers: BTreeMap<i32, History>,
    tolerance_us: i64,
    ticked_us: i64,
    /// Since when no tick has been late.
    running_since_us: i64,
    /// Until when the brokers may be occupied with new partitions, each in its own order.
    busy_until_us: i64,
    /// Until when to wait for the followers to start on another new partition.
    starting_until_us: i64,
    /// How long the fastest ISR members have recently taken, and when that was last sampled.
    common: (i64, i64),
}

/// One incarnation of a broker.
#[derive(Debug)]
pub(super) struct History {
    broker_epoch: i64,
    /// How long it takes to store an append when it is healthy.
    usual_us: Option<i64>,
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
    backoff_until_us: i64,
    strikes: u32,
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
            tolerance_us,
            ticked_us: NEVER,
            running_since_us: NEVER,
            busy_until_us: NEVER,
            starting_until_us: NEVER,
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

    /// A suspect whose usual delay is unknown is compared with the other replicas alone. Otherwise the
    /// successor of a slow leader would take it for a distant one.
    pub fn set_suspect(&mut self, id: i32, is_suspect: bool) {
        if let Some(history) = self.brokers.get_mut(&id) {
            history.is_suspect = is_suspect;
        }
    }

    /// Allows for the work that one new partition, leader or log causes. It adds up to a grace only in bulk.
    pub fn allow_for_setup(&mut self, now_us: i64) {
        self.busy_until_us = (self.busy_until_us.max(now_us) + SETUP_US).min(now_us + BUSY_US_MAX);
    }

    /// Call when the number of new partitions that an ISR member has yet to fetch changes. The grace thus lasts
    /// for as long as bulk work advances, however slow the machine.
    pub fn set_starting(&mut self, partitions: usize, now_us: i64) {
        self.starting_until_us = now_us + (partitions as i64 * START_US).min(START_US_MAX);
    }

    /// Call every [`TICK_US`] while any replica is awaited. After a late tick all waits count from zero,
    /// because what the replicas sent meanwhile has not been read.
    pub fn tick(&mut self, now_us: i64) {
        if now_us - self.ticked_us > LATE_TICK_US {
            self.running_since_us = now_us;
        }
        self.ticked_us = now_us;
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
        self.running_since_us
    }

    pub(super) fn is_busy(&self, now_us: i64) -> bool {
        now_us < self.busy_until_us.max(self.starting_until_us)
    }

    /// The delay that the replicas have recently had in common, which grows with the load.
    pub(super) fn common_delay_us(&self, now_us: i64) -> i64 {
        let (delay_us, sampled_us) = self.common;
        if now_us - sampled_us < EVIDENCE_US { delay_us } else { 0 }
    }

    fn record_common_delay(&mut self, sample_us: i64, now_us: i64) {
        let (delay_us, weight_us) =
            (self.common_delay_us(now_us), (now_us - self.common.1).min(WEIGHT_US_MAX));
        let change_us = (sample_us.min(COMMON_US_MAX) - delay_us) * weight_us / COMMON_PERIOD_US;
        self.common = (delay_us + change_us, now_us);
    }

    /// Returns whether the sample is slow. It stands for the time since the broker's previous one, because a
    /// replica yields far more samples while it is fast.
    pub(super) fn record_sample(&mut self, id: i32, sample: Sample, now_us: i64) -> bool {
        // Smaller steps would be lost to rounding.
        if sample.is_member && now_us - self.common.1 >= TICK_US {
            self.record_common_delay(sample.others_us, now_us);
        }
        let is_busy = self.is_busy(now_us);
        let Some(it) = self.brokers.get_mut(&id) else { return false };
        it.expire(now_us);
        // A replica that is outside the ISR for another reason is catching up.
        if !sample.is_member && it.exclusion.is_none() {
            return false;
        }
        let weight_us = (now_us - it.sampled_us).clamp(0, WEIGHT_US_MAX);
        it.sampled_us = now_us;
        let usual_us = it.usual_us.unwrap_or(if it.is_suspect { 0 } else { sample.own_us });
        let is_slow = sample.own_us > SLOW_FACTOR * sample.others_us.max(usual_us) + self.tolerance_us;
        if !is_slow {
            it.slow_us = (it.slow_us - weight_us).max(0);
            if sample.is_member {
                it.learn(sample.own_us, weight_us);
            }
        } else if !is_busy {
            it.slow_us = (it.slow_us + weight_us).min(SLOW_US);
            if it.slow_us == SLOW_US {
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
            usual_us: None,
            is_suspect: false,
            slow_us: 0,
            sampled_us: NEVER,
            progressed_us: NEVER,
            stalled_us: NEVER,
            peak: (0, NEVER),
            exclusion: None,
            backoff_until_us: NEVER,
            strikes: 0,
        }
    }

    pub(super) fn usual_us(&self) -> Option<i64> {
        self.usual_us
    }

    /// When any of its replicas last stored something.
    pub(super) fn progressed_us(&self) -> i64 {
        self.progressed_us
    }

    pub(super) fn is_stalled(&self, now_us: i64) -> bool {
        now_us - self.stalled_us < EVIDENCE_US
    }

    pub(super) fn is_slow(&self, now_us: i64) -> bool {
        self.exclusion.is_some() && self.slow_us > SLOW_US / 2 && now_us - self.sampled_us < EVIDENCE_US
    }

    /// The longest that any partition has recently waited for this broker.
    pub(super) fn peak_wait_us(&self, now_us: i64) -> i64 {
        let (wait_us, seen_us) = self.peak;
        if now_us - seen_us < PEAK_US { wait_us } else { 0 }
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

    fn learn(&mut self, own_us: i64, weight_us: i64) {
        let usual_us = self.usual_us.get_or_insert(own_us);
        let period_us = if own_us < *usual_us { USUAL_FALL_US } else { USUAL_RISE_US };
        *usual_us += (own_us - *usual_us) * weight_us / period_us;
    }

    fn exclude(&mut self, cause: Cause, now_us: i64) {
        if self.exclusion.replace(cause).is_none() {
            let forgiven = (now_us - self.backoff_until_us).max(0) / STRIKE_US;
            let strikes = self.strikes.saturating_sub(u32::try_from(forgiven).unwrap_or(u32::MAX));
            self.backoff_until_us = now_us + READMISSION.delay(strikes, 0).as_micros() as i64;
            self.strikes = (strikes + 1).min(STRIKES_MAX);
        }
    }

    fn has_recovered(&self, now_us: i64) -> bool {
        now_us >= self.backoff_until_us && (self.slow_us == 0 || now_us - self.sampled_us >= EVIDENCE_US)
    }

    fn expire(&mut self, now_us: i64) {
        if now_us - self.sampled_us >= EVIDENCE_US {
            self.slow_us = 0;
        }
        if self.has_recovered(now_us) && !self.is_stalled(now_us) {
            self.exclusion = None;
        }
    }
}

pub const TICK_US: i64 = 25_000;
const LATE_TICK_US: i64 = 150_000;

const SETUP_US: i64 = 1000;
const BUSY_US_MAX: i64 = 30_000_000;
/// How long followers may start on no new partition: for each that is outstanding, and at most.
const START_US: i64 = 20_000;
const START_US_MAX: i64 = 10_000_000;

const SLOW_FACTOR: i64 = 3;
/// A broker is slow once its slow samples outweigh the others by this much.
const SLOW_US: i64 = 3_000_000;
/// So that no verdict rests on fewer than six samples.
const WEIGHT_US_MAX: i64 = SLOW_US / 6;
/// Without writes there is no new evidence, and the old expires after this long.
const EVIDENCE_US: i64 = 5_000_000;
/// Brokers that share a stall may emerge from it this far apart.
const PEAK_US: i64 = 2_000_000;

/// The time constants of the usual delay. It rises slowly, so that a gradual decline does not become usual.
const USUAL_FALL_US: i64 = 1_000_000;
const USUAL_RISE_US: i64 = 600_000_000;
/// The time constant and the limit of the common delay.
const COMMON_PERIOD_US: i64 = 2_000_000;
const COMMON_US_MAX: i64 = 500_000;

const READMISSION: Backoff = Backoff::from_millis(1000, 60_000);
/// With this many the backoff has reached its limit.
const STRIKES_MAX: u32 = 6;
/// One strike is forgiven in this time.
const STRIKE_US: i64 = 60_000_000;
