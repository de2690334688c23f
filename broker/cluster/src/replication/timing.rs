//! Times a partition's replicas against each other, so that one that holds writes up leaves the ISR long
//! before `replica.lag.time.max.ms`. The leader is timed like its followers.
//!
//! A replica is *stalled* if it stores nothing while enough other ISR members, the *witnesses*, are ahead of
//! it and keep nobody waiting themselves. It is *slow* if its broker persistently takes several times as long
//! as they do, and as it used to. Either verdict is only an ISR proposal, so safety does not depend on it.

use super::history::{Histories, Sample};
use super::{IsrProposal, Leadership, Limits};
use crate::health::Cause;
use crate::health::thresholds::{
    COLD_STALL, FOLLOWER_STALL, LEADER_STALL, OUTLIER_FACTOR, REPLICA_TICK, SCATTER_FACTOR, WITNESSES_MIN,
    micros,
};

/// The timing of one partition on its leader. It is empty until the leader epoch has uncommitted records.
#[derive(Debug, Default)]
pub struct Stopwatch {
    leader_epoch: i32,
    appended: i64,
    replicas: Vec<Replica>,
    /// The partition epoch and the time of the last proposal.
    proposed: Option<(i32, i64)>,
}

/// The state of the leader's log.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog {
    pub appended: i64,
    pub acknowledged: i64,
    pub high_watermark: i64,
    /// With write caching only replicas outside the ISR wait for their fsync, so their times say nothing.
    pub is_cached: bool,
}

/// A proposal to remove one replica, which may be the leader's.
#[derive(Debug)]
pub struct Removal {
    pub broker_id: i32,
    pub cause: Cause,
    pub proposal: IsrProposal,
}

#[derive(Clone, Copy, Debug, Default)]
struct Replica {
    id: i32,
    broker_epoch: i64,
    end_offset: i64,
    is_member: bool,
    /// It has stored records, so its log is open and has its files.
    is_warm: bool,
    /// Its last sample was slow.
    is_slow: bool,
    /// Since when it has lacked records without storing any.
    waiting_since_us: Option<i64>,
    marker: Option<Marker>,
}

/// The append by which a replica is being timed.
#[derive(Clone, Copy, Debug)]
struct Marker {
    offset: i64,
    appended_us: i64,
    /// How long the witnesses took, once they have it.
    others_us: Option<i64>,
}

impl Stopwatch {
    /// Call after an append, and whenever a replica may have progressed. Returns whether to call
    /// [`Self::judge`] at the next tick.
    pub fn observe(
        &mut self,
        leadership: &Leadership,
        log: LeaderLog,
        histories: &mut Histories,
        now_us: i64,
    ) -> bool {
        if self.leader_epoch != leadership.leader_epoch || log.appended < self.appended {
            *self = Self { leader_epoch: leadership.leader_epoch, ..Self::default() };
        }
        if leadership.followers.len() < WITNESSES_MIN {
            self.replicas.clear();
            return false;
        }
        if self.replicas.is_empty() && log.appended <= log.high_watermark {
            return false;
        }
        self.update_replicas(leadership, log, histories, now_us);
        for at in 0..self.replicas.len() {
            self.check_marker(at, histories, now_us);
        }
        if std::mem::replace(&mut self.appended, log.appended) < log.appended {
            let marker = Marker { offset: log.appended, appended_us: now_us, others_us: None };
            for replica in self.replicas.iter_mut().filter(|it| it.is_member || !log.is_cached) {
                replica.marker = replica.marker.or(replica.is_warm.then_some(marker));
            }
        }
        self.is_running()
    }

    /// Whether an ISR member lacks records.
    pub fn is_running(&self) -> bool {
        self.members().any(|it| it.waiting_since_us.is_some())
    }

    /// Proposes to remove a replica that holds writes up. The leader counts as stalled only if its
    /// `disk_stalls`.
    pub fn judge(
        &mut self,
        leadership: &mut Leadership,
        limits: Limits,
        histories: &mut Histories,
        disk_stalls: bool,
        now_us: i64,
    ) -> Option<Removal> {
        if self.leader_epoch != leadership.leader_epoch {
            self.replicas.clear();
        }
        self.record_waits(histories, now_us);
        let was_refused = self
            .proposed
            .is_some_and(|(epoch, at_us)| epoch == leadership.partition_epoch && now_us - at_us < RETRY_US);
        let needed = witnesses_needed(limits);
        if leadership.proposed.is_some() || was_refused || leadership.isr.len() <= needed {
            return None;
        }
        let is_spare = |it: &&Replica| !histories.is_needed_for_rack(it.id, &leadership.isr);
        let stalled = self.members().find(|it| {
            let is_leader = it.id == leadership.node_id;
            let stall_us = if is_leader { micros(LEADER_STALL) } else { micros(FOLLOWER_STALL) };
            (!is_leader || disk_stalls) && self.is_stalled(it, stall_us, needed, histories, now_us)
        });
        let (broker_id, cause) = match stalled {
            Some(replica) => (replica.id, Cause::StalledReplica),
            None => (
                self.members().filter(is_spare).find(|it| self.is_slow(it, needed, histories, now_us))?.id,
                Cause::SlowReplica,
            ),
        };
        if cause == Cause::StalledReplica {
            histories.get_mut(broker_id)?.record_stall(now_us);
        }
        let isr: Vec<i32> = leadership.isr.iter().copied().filter(|id| *id != broker_id).collect();
        // Invariant: an early removal neither stops writes nor leaves a single copy.
        assert!(isr.len() >= limits.isr_min.max(2), "{isr:?} is too small: {leadership:?}");
        self.proposed = Some((leadership.partition_epoch, now_us));
        Some(Removal { broker_id, cause, proposal: leadership.propose(isr) })
    }

    /// Whether a follower should join the ISR although it is excluded: the ISR is too small, or has a stalled
    /// member that can leave only if this follower replaces it.
    pub fn needs(&self, id: i32, leadership: &Leadership, limits: Limits, now_us: i64) -> bool {
        let end_offset = leadership.follower(id).map_or(-1, |it| it.end_offset);
        let stalled = self
            .members()
            .filter(|it| it.end_offset < end_offset && it.wait_us(now_us) >= micros(FOLLOWER_STALL));
        leadership.isr.len() < witnesses_needed(limits) + stalled.count()
    }

    fn members(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|it| it.is_member)
    }

    fn update_replicas(
        &mut self,
        leadership: &Leadership,
        log: LeaderLog,
        histories: &mut Histories,
        now_us: i64,
    ) {
        self.replicas.resize(leadership.followers.len() + 1, Replica { id: -1, ..Replica::default() });
        let followers = leadership.followers.iter().map(|it| (it.id, it.broker_epoch, it.end_offset));
        let positions = std::iter::once((leadership.node_id, -1, log.acknowledged)).chain(followers);
        for (replica, (id, broker_epoch, end_offset)) in self.replicas.iter_mut().zip(positions) {
            if (replica.id, replica.broker_epoch) != (id, broker_epoch) {
                *replica = Replica { id, broker_epoch, end_offset, ..Replica::default() };
            }
            let is_member = leadership.isr.contains(&id);
            if is_member && !replica.is_member {
                (replica.is_slow, replica.waiting_since_us, replica.marker) = (false, None, None);
            }
            if end_offset > replica.end_offset {
                (replica.is_warm, replica.waiting_since_us) = (replica.end_offset >= 0, None);
                histories.get_mut(id).into_iter().for_each(|it| it.record_progress(now_us));
            }
            (replica.is_member, replica.end_offset) = (is_member, end_offset);
            if end_offset < log.appended && replica.waiting_since_us.is_none() {
                replica.waiting_since_us = Some(now_us);
            }
        }
    }

    fn check_marker(&mut self, at: usize, histories: &mut Histories, now_us: i64) {
        let Replica { id, end_offset, is_member, marker: Some(mut marker), .. } = self.replicas[at] else {
            return;
        };
        let own_us = now_us - marker.appended_us;
        if end_offset >= marker.offset {
            let sample = Sample { own_us, others_us: marker.others_us.unwrap_or(own_us), is_member };
            self.replicas[at].is_slow = histories.record_sample(id, sample, now_us);
            self.replicas[at].marker = None;
        } else if marker.others_us.is_none() {
            let has_it = |it: &&Replica| it.end_offset >= marker.offset && histories.get(it.id).is_some();
            marker.others_us = (self.members().filter(has_it).count() >= WITNESSES_MIN).then_some(own_us);
            self.replicas[at].marker = Some(marker);
        }
    }

    fn record_waits(&self, histories: &mut Histories, now_us: i64) {
        for replica in self.replicas.iter().filter(|it| it.waiting_since_us.is_some()) {
            let Some(history) = histories.get_mut(replica.id) else { continue };
            if history.is_stalled(now_us) {
                history.record_stall(now_us);
            } else if replica.is_member {
                history.record_wait(replica.wait_us(now_us), now_us);
            }
        }
    }

    fn is_stalled(
        &self,
        replica: &Replica,
        stall_us: i64,
        needed: usize,
        histories: &Histories,
        now_us: i64,
    ) -> bool {
        let Some(history) = histories.get(replica.id) else { return false };
        let wait_us = replica.wait_us(now_us).min(now_us - histories.running_since_us());
        let (wait_us, stall_us) = if history.is_stalled(now_us) {
            (wait_us, micros(REPLICA_TICK))
        } else if wait_us < i64::from(SCATTER_FACTOR) * histories.common_delay_us(now_us) {
            return false;
        } else if replica.is_warm && history.usual_us().is_some() {
            (wait_us, stall_us)
        } else {
            // Its log may be in a queue of logs to open, or its broker far away.
            (wait_us.min(now_us - history.progressed_us()), micros(COLD_STALL))
        };
        let is_far_beyond = |other_us: i64| {
            wait_us
                >= (other_us + stall_us).max(i64::from(OUTLIER_FACTOR) * other_us) + histories.tolerance_us()
        };
        let is_witness = |it: &&Replica| {
            let waited_us = histories.get(it.id).map(|of| of.peak_wait_us(now_us).max(it.wait_us(now_us)));
            it.end_offset > replica.end_offset && waited_us.is_some_and(is_far_beyond)
        };
        is_far_beyond(history.usual_us().unwrap_or(0)) && self.members().filter(is_witness).count() >= needed
    }

    fn is_slow(&self, replica: &Replica, needed: usize, histories: &Histories, now_us: i64) -> bool {
        let is_witness = |it: &&Replica| {
            it.end_offset >= replica.end_offset
                && it.wait_us(now_us) < micros(FOLLOWER_STALL)
                && histories.get(it.id).is_some_and(|history| !history.is_slow(now_us))
        };
        replica.is_slow
            && histories.get(replica.id).is_some_and(|it| it.is_slow(now_us))
            && self.members().filter(is_witness).count() >= needed
    }
}

impl Replica {
    fn wait_us(&self, now_us: i64) -> i64 {
        self.waiting_since_us.map_or(0, |since_us| now_us - since_us)
    }
}

fn witnesses_needed(limits: Limits) -> usize {
    limits.isr_min.max(WITNESSES_MIN)
}

/// The pause after a refusal. Apache Kafka's controller always refuses to remove the leader.
const RETRY_US: i64 = 5_000_000;

#[cfg(test)]
mod tests;
