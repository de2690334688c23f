//! Whether a node can be stopped without a loss of availability. `millstream cluster restart-check` and
//! `/readyz?restart` both get their verdict here.

use std::fmt;
use std::time::Duration;

use protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};

/// How long to observe the quorum for a majority. A healthy voter fetches every half second.
pub const OBSERVATION_TIME_MAX: Duration = Duration::from_secs(2);
/// How many partitions a verdict's description names.
const NAMED_MAX: usize = 5;

/// What the check needs to know of a partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionState<'a> {
    pub topic: &'a str,
    pub index: i32,
    pub has_leader: bool,
    pub replicas: usize,
    pub isr: &'a [i32],
    pub min_insync_replicas: usize,
}

/// The voters that have caught up with the quorum's leader since the observation began. Earlier fetches do
/// not count, because a voter that was stopped a moment ago would pass for healthy.
#[derive(Clone, Debug, Default)]
pub struct QuorumObservation {
    /// The leader's epoch, and its clock at the first sample of that epoch.
    began: Option<(i32, i64)>,
    voters: Vec<i32>,
    caught_up: Vec<i32>,
    /// Those that have fetched, whether or not they have caught up.
    running: Vec<i32>,
}

/// What would suffer if the node were stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub quorum: Option<QuorumRisk>,
    pub partitions: Vec<PartitionRisk>,
}

/// A quorum that would lack a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumRisk {
    /// The caught-up voters that would remain.
    pub remaining: Vec<i32>,
    pub needed: usize,
}

/// A partition that would have no leader, or too few in-sync replicas for `acks=all`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRisk {
    pub topic: String,
    pub index: i32,
    /// The in-sync replicas that would remain. Empty if there would be no leader.
    pub remaining: Vec<i32>,
    pub needed: usize,
}

/// Partitions that are unavailable already count too, so that a rolling restart stops at the first outage.
pub fn check<'a>(
    node: i32,
    quorum: &QuorumObservation,
    partitions: impl Iterator<Item = PartitionState<'a>>,
) -> Verdict {
    let risk = |it: PartitionState<'_>| {
        let remaining = it.isr.iter().copied().filter(|id| it.has_leader && *id != node);
        // Kafka: min.insync.replicas is capped at the number of replicas.
        let needed = it.min_insync_replicas.min(it.replicas).max(1);
        (remaining.clone().count() < needed).then(|| PartitionRisk {
            topic: it.topic.to_owned(),
            index: it.index,
            remaining: remaining.collect(),
            needed,
        })
    };
    Verdict { quorum: quorum.risk_of_stopping(node), partitions: partitions.filter_map(risk).collect() }
}

impl QuorumObservation {
    /// Adds a DescribeQuorum response. Repeat for up to [`OBSERVATION_TIME_MAX`] while there is a risk.
    pub fn add(&mut self, log: &PartitionData) {
        let is_leader = |it: &ReplicaState| it.replica_id == log.leader_id;
        // The leader reports its current time as its own last fetch.
        let now_ms = log.current_voters.iter().find(|it| is_leader(it)).map(|it| it.last_fetch_timestamp);
        if self.began.is_none_or(|(epoch, _)| epoch != log.leader_epoch) {
            self.began = now_ms.map(|now_ms| (log.leader_epoch, now_ms));
        }
        let since_ms = self.began.map_or(i64::MAX, |(_, since_ms)| since_ms);
        let caught_up =
            log.current_voters.iter().filter(|it| is_leader(it) || it.last_caught_up_timestamp > since_ms);
        self.caught_up = caught_up.map(|it| it.replica_id).collect();
        let running =
            log.current_voters.iter().filter(|it| is_leader(it) || it.last_fetch_timestamp > since_ms);
        self.running = running.map(|it| it.replica_id).collect();
        self.voters = log.current_voters.iter().map(|it| it.replica_id).collect();
    }

    pub fn risk_of_stopping(&self, node: i32) -> Option<QuorumRisk> {
        self.risk(node, self.voters.len())
    }

    /// As [`Self::risk_of_stopping`], for a node that leaves the voters, which lowers the majority.
    pub fn risk_of_removing(&self, node: i32) -> Option<QuorumRisk> {
        self.risk(node, self.voters.iter().filter(|id| **id != node).count())
    }

    /// Whether a majority of the other voters is running, so that they can commit the node's removal once
    /// they have caught up.
    pub fn can_outlast(&self, node: i32) -> bool {
        let others = |ids: &[i32]| ids.iter().filter(|id| **id != node).count();
        others(&self.running) > others(&self.voters) / 2
    }

    /// The voters that have not fetched since the observation began.
    pub fn silent_voters(&self) -> Vec<i32> {
        self.voters.iter().copied().filter(|id| !self.running.contains(id)).collect()
    }

    /// Whether further samples cannot improve the verdict.
    pub fn is_complete(&self) -> bool {
        self.caught_up == self.voters
    }

    fn risk(&self, node: i32, voters: usize) -> Option<QuorumRisk> {
        let remaining: Vec<i32> = self.caught_up.iter().copied().filter(|id| *id != node).collect();
        let needed = voters / 2 + 1;
        (remaining.len() < needed).then_some(QuorumRisk { remaining, needed })
    }
}

impl Verdict {
    /// Describes each kind of risk. Empty if the node can be stopped.
    pub fn problems(&self) -> Vec<String> {
        self.describe(true)
    }

    /// Like [`Self::problems`], which always names some of the partitions.
    pub fn describe(&self, names_partitions: bool) -> Vec<String> {
        let mut problems = Vec::from_iter(self.quorum.as_ref().map(QuorumRisk::to_string));
        for (is_offline, what) in [(true, "have no leader"), (false, "be under min.insync.replicas")] {
            let found = self.partitions.iter().filter(|it| it.remaining.is_empty() == is_offline);
            let named = found.clone().take(NAMED_MAX).map(|it| format!("{}:{}", it.topic, it.index));
            let (named, count) = (named.collect::<Vec<_>>().join(" "), found.count());
            let (s, more) = (if count == 1 { "" } else { "s" }, if count > NAMED_MAX { " ..." } else { "" });
            let names = if names_partitions { format!(" ({named}{more})") } else { String::new() };
            problems.extend((count > 0).then(|| format!("{count} partition{s} would {what}{names}")));
        }
        problems
    }
}

impl fmt::Display for QuorumRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (remaining, needed) = (self.remaining.len(), self.needed);
        write!(
            f,
            "the controller quorum would have {remaining} of the {needed} caught-up voters that it needs"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voter 1 leads. `caught_up_ms` has a time for each voter.
    fn sample(leader_epoch: i32, caught_up_ms: &[i64]) -> PartitionData {
        let voter = |(replica_id, ms): (i32, &i64)| ReplicaState {
            replica_id,
            last_fetch_timestamp: *ms,
            last_caught_up_timestamp: *ms,
            ..ReplicaState::default()
        };
        let current_voters = (1..).zip(caught_up_ms).map(voter).collect();
        PartitionData { leader_id: 1, leader_epoch, current_voters, ..PartitionData::default() }
    }

    fn observed(samples: &[PartitionData]) -> QuorumObservation {
        let mut observation = QuorumObservation::default();
        samples.iter().for_each(|it| observation.add(it));
        observation
    }

    #[test]
    fn only_voters_that_catch_up_during_the_observation_count() {
        let may_stop =
            |quorum: &QuorumObservation| [1, 2, 3, 9].map(|id| quorum.risk_of_stopping(id).is_none());
        let first = || sample(1, &[1000, 999, 999]);
        assert_eq!(may_stop(&observed(&[first()])), [false; 4]);
        assert_eq!(may_stop(&observed(&[first(), sample(1, &[1500, 1400, 1400])])), [true; 4]);
        let third_is_down = observed(&[first(), sample(1, &[3000, 2900, 999])]);
        assert_eq!(may_stop(&third_is_down), [false, false, true, true]);
        assert_eq!([1, 2, 3].map(|id| third_is_down.risk_of_removing(id).is_none()), [false, false, true]);
        // The next leader has another clock.
        assert_eq!(may_stop(&observed(&[first(), sample(2, &[9000, 8000, 8000])])), [false; 4]);
    }

    #[test]
    fn one_of_two_voters_can_be_removed_but_not_stopped() {
        let two = observed(&[sample(1, &[1000, 999]), sample(1, &[1500, 1400])]);
        assert_eq!(two.risk_of_stopping(2), Some(QuorumRisk { remaining: vec![1], needed: 2 }));
        assert_eq!(two.risk_of_removing(2), None);
        assert!(observed(&[sample(1, &[1000])]).risk_of_removing(1).is_some());
    }

    #[test]
    fn lagging_voter_is_running_but_a_silent_one_is_not() {
        let (first, mut second) = (sample(1, &[1000, 999, 999]), sample(1, &[3000, 2900, 999]));
        let third_is_down = observed(&[first.clone(), second.clone()]);
        assert_eq!([1, 2, 3].map(|id| third_is_down.can_outlast(id)), [false, false, true]);
        second.current_voters[2].last_fetch_timestamp = 2900;
        let third_lags = observed(&[first, second]);
        assert!(third_lags.can_outlast(2) && third_lags.risk_of_removing(2).is_some());
    }

    #[test]
    fn partitions_need_a_leader_and_their_minimum_isr() {
        let state = |index, replicas, isr: &'static [i32], min_insync_replicas| PartitionState {
            topic: "t",
            index,
            has_leader: index != 6,
            replicas,
            isr,
            min_insync_replicas,
        };
        let partitions = [
            state(0, 3, &[1, 2, 3], 2),
            state(1, 3, &[1, 3], 2),
            state(2, 1, &[3], 2),
            state(3, 3, &[1, 2], 2),
            state(4, 3, &[3], 2),
            state(5, 1, &[2], 1),
            state(6, 1, &[3], 1),
        ];
        let verdict = check(2, &observed(&[sample(1, &[1000])]), partitions.into_iter());
        let expected = [
            "2 partitions would have no leader (t:5 t:6)",
            "2 partitions would be under min.insync.replicas (t:3 t:4)",
        ];
        assert_eq!(verdict.problems(), expected);
    }
}
