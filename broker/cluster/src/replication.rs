//! A partition leader's view of its followers, and the rules for the high watermark and the ISR.
//!
//! An ISR change takes effect when the controller has committed it. Until then the leader uses the union of
//! the old and the new ISR, so that no record counts as committed that a later leader may lack.
//!
//! `leader_end` is always the leader's durable offset. Followers fetch beyond it, so they may be ahead.

use protocol::error_code::ErrorCode;

use crate::metadata::Partition;

pub mod history;
pub(crate) mod racks;
pub mod timing;

/// A leader's replication state for one partition in one leader epoch.
#[derive(Clone, Debug)]
pub struct Leadership {
    node_id: i32,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// The start offset of this leader epoch.
    epoch_start: i64,
    /// The ISR as committed by the controller.
    isr: Vec<i32>,
    /// The ISR that the leader has proposed, until the outcome is known.
    proposed: Option<Vec<i32>>,
    followers: Vec<Follower>,
}

/// A follower's progress since the start of the leader epoch.
#[derive(Clone, Copy, Debug)]
struct Follower {
    id: i32,
    /// The broker epoch from the follower's last fetch.
    broker_epoch: i64,
    /// The follower's log end offset, or -1 before its first fetch.
    end_offset: i64,
    start_offset: i64,
    /// When the follower was last fully caught up. All times are monotonic.
    caught_up_ms: i64,
    /// When this leadership began to track the follower.
    added_ms: i64,
    fetched_ms: i64,
    /// The leader's end offset at the time of the last fetch, unless the follower has been away since. With
    /// pipelining it stays while the records below it are on their way.
    leader_end: Option<i64>,
    leader_end_ms: i64,
    /// The offset up to which the follower had been sent records at its last fetch.
    sent_offset: i64,
    /// Until when the high watermark waits for the follower although it is outside the ISR. Under continuous
    /// load it would otherwise always be one fetch short of joining.
    awaited_until_ms: i64,
}

impl Follower {
    /// Whether it is at most one fetch behind the leader.
    fn is_close(&self, limits: Limits, now_ms: i64) -> bool {
        now_ms <= self.awaited_until_ms && now_ms - self.caught_up_ms <= limits.lag_max_ms
    }

    /// What a follower had before it restarted or left the ISR says nothing about how close it is now.
    fn record_absence(&mut self) {
        (self.leader_end, self.awaited_until_ms) = (None, NEVER);
    }
}

/// A follower that is one fetch behind gets twice the duration of that fetch to join, and at least this long.
const JOIN_WAIT_MS_MIN: i64 = 100;

/// A time further in the past than any permitted lag.
const NEVER: i64 = i64::MIN / 2;

/// The position reported by a follower's fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    pub replica_id: i32,
    pub broker_epoch: i64,
    /// The fetch offset. The follower has every record below it.
    pub offset: i64,
    pub log_start_offset: i64,
}

/// How far a follower is behind its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerLag {
    pub records: u64,
    /// The time since it was last known to be caught up, or 0 if it lacks nothing.
    pub time_ms: u64,
}

/// The replication settings of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// min.insync.replicas, capped at the replica count.
    pub isr_min: usize,
    /// replica.lag.time.max.ms
    pub lag_max_ms: i64,
}

/// An ISR change to send in AlterPartition. Each member comes with the broker epoch from its last fetch, or
/// -1 to skip the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    pub isr: Vec<(i32, i64)>,
}

/// The outcome of an ISR proposal, according to the controller's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    Taken {
        isr: Vec<i32>,
        partition_epoch: i32,
    },
    /// The proposal was definitely not committed.
    Refused,
    /// The partition has changed, and the metadata will show how. The change may be this very proposal, if a
    /// response was lost.
    Overtaken,
}

impl ProposalOutcome {
    /// Classifies an error response. `None` means that the outcome is unknown and the request must be
    /// retried.
    pub fn from_error(error: ErrorCode) -> Option<Self> {
        match error {
            ErrorCode::INELIGIBLE_REPLICA | ErrorCode::OPERATION_NOT_ATTEMPTED => Some(Self::Refused),
            ErrorCode::INVALID_UPDATE_VERSION
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::NEW_LEADER_ELECTED
            | ErrorCode::INVALID_REQUEST
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Some(Self::Overtaken),
            _ => None,
        }
    }
}

impl Leadership {
    /// Starts a leader epoch, with no follower progress known yet.
    pub fn new(partition: &Partition, node_id: i32, end_offset: i64, now_ms: i64) -> Self {
        let mut this = Self {
            node_id,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            epoch_start: end_offset,
            isr: partition.isr.to_vec(),
            proposed: None,
            followers: Vec::new(),
        };
        this.update_followers(partition, now_ms);
        this
    }

    /// Applies a metadata change of the partition within the same leader epoch.
    pub fn apply_metadata(&mut self, partition: &Partition, now_ms: i64) {
        self.update_followers(partition, now_ms);
        if partition.partition_epoch > self.partition_epoch {
            self.partition_epoch = partition.partition_epoch;
            self.set_isr(partition.isr.to_vec());
            self.proposed = None;
        }
    }

    fn set_isr(&mut self, isr: Vec<i32>) {
        for follower in &mut self.followers {
            if self.isr.contains(&follower.id) && !isr.contains(&follower.id) {
                follower.record_absence();
            }
        }
        self.isr = isr;
    }

    fn update_followers(&mut self, partition: &Partition, now_ms: i64) {
        self.followers.retain(|follower| partition.replicas.contains(&follower.id));
        for &id in partition.replicas.iter().filter(|id| **id != self.node_id) {
            if self.follower(id).is_none() {
                self.followers.push(Follower {
                    id,
                    broker_epoch: -1,
                    end_offset: -1,
                    start_offset: -1,
                    // Kafka: an ISR member starts with the full lag allowance, as if it had just caught up.
                    caught_up_ms: if self.isr.contains(&id) { now_ms } else { NEVER },
                    added_ms: now_ms,
                    fetched_ms: NEVER,
                    leader_end: None,
                    leader_end_ms: NEVER,
                    sent_offset: -1,
                    awaited_until_ms: NEVER,
                });
            }
        }
    }

    fn follower(&self, id: i32) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    /// When a follower in the ISR last fetched or was caught up. `None` if the leader is alone in it.
    pub fn last_isr_fetch_ms(&self) -> Option<i64> {
        let members = self.followers.iter().filter(|it| self.isr.contains(&it.id));
        members.map(|it| it.fetched_ms.max(it.caught_up_ms)).max()
    }

    /// Each follower's lag, if it is known. One that has not fetched in this leader epoch lacks at least the
    /// records of the epoch.
    pub fn lags(&self, leader_end: i64, now_ms: i64) -> impl Iterator<Item = (i32, FollowerLag)> {
        self.followers.iter().filter_map(move |it| {
            let has_fetched = it.end_offset >= 0;
            let end_offset = if has_fetched { it.end_offset } else { self.epoch_start };
            if end_offset >= leader_end {
                return has_fetched.then_some((it.id, FollowerLag::default()));
            }
            let time_ms = now_ms.abs_diff(it.caught_up_ms.max(it.added_ms));
            Some((it.id, FollowerLag { records: leader_end.abs_diff(end_offset), time_ms }))
        })
    }

    pub fn has_replica(&self, id: i32) -> bool {
        self.follower(id).is_some()
    }

    /// Whether a follower is in the ISR and has reached `offset`.
    pub fn isr_member_has_reached(&self, id: i32, offset: i64) -> bool {
        self.isr.contains(&id) && self.follower(id).is_some_and(|follower| follower.end_offset >= offset)
    }

    /// Whether a follower is in the ISR and a consumer can fetch `offset` from it.
    pub fn isr_member_can_serve(&self, id: i32, offset: i64) -> bool {
        self.isr_member_has_reached(id, offset)
            && self.follower(id).is_some_and(|it| it.start_offset <= offset)
    }

    pub fn isr(&self) -> &[i32] {
        &self.isr
    }

    /// The proposed ISR, while the outcome is unknown.
    pub fn proposed(&self) -> Option<&[i32]> {
        self.proposed.as_deref()
    }

    /// The start offset of the leader epoch.
    pub fn epoch_start(&self) -> i64 {
        self.epoch_start
    }

    /// Whether the ISR has at least min.insync.replicas members.
    pub fn has_min_isr(&self, limits: Limits) -> bool {
        self.isr.len() >= limits.isr_min.min(self.followers.len() + 1)
    }

    /// Records a follower's fetch. Returns false if the broker is not a follower of this partition.
    ///
    /// It has been sent the records below `sent_offset`. All that is in flight counts as one fetch: under load,
    /// it would otherwise never count as caught up.
    pub fn fetched(
        &mut self,
        fetched: FollowerFetch,
        sent_offset: i64,
        leader_end: i64,
        now_ms: i64,
    ) -> bool {
        assert!(fetched.offset <= sent_offset, "{fetched:?} is read from {sent_offset}");
        let Some(follower) = self.followers.iter_mut().find(|it| it.id == fetched.replica_id) else {
            return false;
        };
        // Kafka: ignore a fetch that was in flight while the broker restarted, possibly with a different
        // disk.
        if (0..follower.broker_epoch).contains(&fetched.broker_epoch) {
            return true;
        }
        if fetched.broker_epoch != follower.broker_epoch {
            follower.record_absence();
        }
        follower.start_offset = fetched.log_start_offset;
        let is_in_flight = follower.leader_end.is_some_and(|end| fetched.offset < end && end <= sent_offset);
        if fetched.offset >= leader_end {
            follower.caught_up_ms = follower.caught_up_ms.max(now_ms);
            follower.awaited_until_ms = now_ms + JOIN_WAIT_MS_MIN;
        } else if follower.leader_end.is_some_and(|end| fetched.offset >= end) {
            // The follower has reached the leader's end offset as of its previous fetch.
            follower.caught_up_ms = follower.caught_up_ms.max(follower.leader_end_ms);
            follower.awaited_until_ms = now_ms + JOIN_WAIT_MS_MIN.max(2 * (now_ms - follower.leader_end_ms));
        } else if sent_offset != follower.sent_offset && !is_in_flight {
            // One fetch was not enough. An unchanged offset may only be the same fetch, read again.
            follower.awaited_until_ms = NEVER;
        }
        (follower.broker_epoch, follower.end_offset) = (fetched.broker_epoch, fetched.offset);
        (follower.fetched_ms, follower.sent_offset) = (now_ms, sent_offset);
        if !is_in_flight {
            (follower.leader_end, follower.leader_end_ms) = (Some(leader_end), now_ms);
        }
        true
    }

    /// A follower repeated a fetch at the log's end until `fetched_ms`. Ignored if it has fetched from
    /// another position since.
    pub fn record_idle_fetch(&mut self, fetched: FollowerFetch, fetched_ms: i64) {
        let position = (fetched.replica_id, fetched.broker_epoch, fetched.offset);
        let follower =
            self.followers.iter_mut().find(|it| (it.id, it.broker_epoch, it.end_offset) == position);
        if let Some(follower) = follower {
            follower.caught_up_ms = follower.caught_up_ms.max(fetched_ms);
            follower.fetched_ms = follower.fetched_ms.max(fetched_ms);
            follower.leader_end_ms = follower.leader_end_ms.max(fetched_ms);
        }
    }

    /// Computes the high watermark, which never falls below the previous `high_watermark`. It waits for the
    /// ISR, and for followers that are at most one fetch behind and that `may_join` accepts as eligible.
    pub fn high_watermark(
        &self,
        high_watermark: i64,
        leader_end: i64,
        limits: Limits,
        now_ms: i64,
        may_join: impl Fn(i32, i64) -> bool,
    ) -> i64 {
        // Kafka: do not advance below min.insync.replicas. Replicas in the ELR may lead next, and have only
        // the records up to here.
        if !self.has_min_isr(limits) {
            return high_watermark;
        }

        let counts = |it: &&Follower| {
            self.is_in_maximal_isr(it.id) || (it.is_close(limits, now_ms) && may_join(it.id, it.broker_epoch))
        };
        let ends = self.followers.iter().filter(counts).map(|follower| follower.end_offset);
        let reached = ends.fold(leader_end, i64::min);
        if reached <= high_watermark {
            return high_watermark;
        }
        // Invariant: every replica that may be elected has all records below a new high watermark.
        assert!(
            self.isr
                .iter()
                .chain(self.proposed.iter().flatten())
                .filter_map(|id| self.follower(*id))
                .all(|it| it.end_offset >= reached),
            "the high watermark {reached} is beyond an ISR member: {self:?}"
        );
        reached
    }

    /// The lowest log start offset among the leader and its live followers.
    pub fn low_watermark(&self, leader_start: i64, is_alive: impl Fn(i32) -> bool) -> i64 {
        let alive = self.followers.iter().filter(|follower| is_alive(follower.id));
        alive.map(|follower| follower.start_offset).fold(leader_start, i64::min)
    }

    /// Whether the broker is in the committed or the proposed ISR.
    fn is_in_maximal_isr(&self, id: i32) -> bool {
        self.isr.contains(&id) || self.proposed.as_ref().is_some_and(|proposed| proposed.contains(&id))
    }

    /// Whether a follower lags although it may have reached the high watermark, because that stands still below
    /// min.insync.replicas.
    pub fn has_backlog(&self, replica_id: i32, limits: Limits, now_ms: i64) -> bool {
        !self.has_min_isr(limits) && self.follower(replica_id).is_some_and(|it| !it.is_close(limits, now_ms))
    }

    /// Whether every replica that may be elected has all records below `offset`.
    pub fn has_isr_reached(&self, offset: i64) -> bool {
        self.followers.iter().all(|it| it.end_offset >= offset || !self.is_in_maximal_isr(it.id))
    }

    /// Whether a follower has fetched in this leader epoch.
    pub fn has_fetched(&self, replica_id: i32) -> bool {
        self.follower(replica_id).is_some_and(|it| it.end_offset >= 0)
    }

    /// Proposes adding a follower to the ISR if it has caught up.
    pub fn expand(
        &mut self,
        replica_id: i32,
        high_watermark: i64,
        may_join: impl Fn(i32, i64) -> bool,
    ) -> Option<IsrProposal> {
        let follower = self.follower(replica_id)?;
        let is_caught_up = follower.end_offset >= high_watermark.max(self.epoch_start);
        if self.proposed.is_some()
            || self.isr.contains(&replica_id)
            || !is_caught_up
            || !may_join(replica_id, follower.broker_epoch)
        {
            return None;
        }
        let mut isr = self.isr.clone();
        isr.push(replica_id);
        Some(self.propose(isr))
    }

    /// Proposes removing the followers that have lagged for too long from the ISR.
    pub fn shrink(&mut self, leader_end: i64, limits: Limits, now_ms: i64) -> Option<IsrProposal> {
        if self.proposed.is_some() {
            return None;
        }
        let lags = |id: &i32| {
            self.follower(*id)
                .is_some_and(|it| it.end_offset < leader_end && now_ms - it.caught_up_ms > limits.lag_max_ms)
        };
        let isr: Vec<i32> = self.isr.iter().copied().filter(|id| !lags(id)).collect();
        (isr.len() < self.isr.len()).then(|| self.propose(isr))
    }

    fn propose(&mut self, isr: Vec<i32>) -> IsrProposal {
        // Invariant: one proposal is in flight. It adds only followers that have reached this leader epoch,
        // and none if the leader gives up. The committed ISR and its epochs come from the controller, so
        // nothing is asserted about them.
        assert!(self.proposed.is_none(), "an ISR proposal is already in flight: {self:?}");
        let keeps_leader = isr.contains(&self.node_id) || !self.isr.contains(&self.node_id);
        assert!(keeps_leader || isr.len() >= 2, "{isr:?} cannot replace the leader: {self:?}");
        for id in isr.iter().filter(|id| !self.isr.contains(id)) {
            let has_epoch = self.follower(*id).is_some_and(|it| it.end_offset >= self.epoch_start);
            assert!(keeps_leader && has_epoch, "{id} must not join the ISR as in {isr:?}: {self:?}");
        }
        let epoch = |id: i32| self.follower(id).map_or(-1, |follower| follower.broker_epoch);
        let proposal = IsrProposal {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: isr.iter().map(|id| (*id, epoch(*id))).collect(),
        };
        self.proposed = Some(isr);
        proposal
    }

    /// Applies the outcome of a proposal. It is ignored if the metadata changed first, since another proposal
    /// may then be in flight.
    pub fn complete_proposal(&mut self, proposal: &IsrProposal, outcome: ProposalOutcome) {
        if (proposal.leader_epoch, proposal.partition_epoch) != (self.leader_epoch, self.partition_epoch) {
            return;
        }
        match outcome {
            ProposalOutcome::Taken { isr, partition_epoch } => {
                self.set_isr(isr);
                self.partition_epoch = partition_epoch;
            }
            ProposalOutcome::Refused => {}
            // Kafka: an ISR without the leader is an invalid request, and no metadata follows. Such a proposal
            // adds no member, so it is safe to forget whatever became of it.
            ProposalOutcome::Overtaken if proposal.isr.iter().all(|(id, _)| *id != self.node_id) => {}
            ProposalOutcome::Overtaken => return,
        }
        self.proposed = None;
    }
}

#[cfg(test)]
mod tests;
