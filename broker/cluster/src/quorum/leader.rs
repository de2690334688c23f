//! Leading an epoch: appending, committing, and checking that a majority still follows.

mod fetches;

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::voters_record::Voter;
use protocol::messages::{KRaftVersionRecord, LeaderChangeMessage, leader_change_message};
use protocol::records::batch::{self, BatchHeader, BatchView};
use protocol::records::builder::BatchBuilder;
use protocol::records::control::ControlRecord;

use super::links::Purpose;
use super::voter_change::VoterChange;
use super::voters::{VoterSet, key};
use super::{
    Address, Completeness, Effect, Election, Origin, ProposeError, Quorum, ReplicaKey, State, Token, Write,
};
use crate::metadata::control::KRAFT_VERSION;
use fetches::ParkedFetches;

#[derive(Debug, Default)]
pub(super) struct Leader {
    since_ms: u64,
    granting: Vec<i32>,
    /// The end offset of the epoch's first batch, once that is written.
    pub(super) first_batch_end: Option<i64>,
    /// When to try again to write the first batch.
    retry_ms: u64,
    /// The voters and observers that have fetched in this epoch.
    pub(super) replicas: BTreeMap<ReplicaKey, Progress>,
    /// When each voter was last sent BeginQuorumEpoch.
    begun_ms: BTreeMap<i32, u64>,
    parked: ParkedFetches,
    pub(super) change: Option<VoterChange>,
    /// What the voters of a static quorum have reported about themselves, for the first voters record.
    pub(super) reported: BTreeMap<i32, Voter>,
    /// Whether a voter responded at an address, when it was last tried there.
    pub(super) reachability: BTreeMap<(i32, Address), bool>,
}

/// What the leader knows of another replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// The replica's log is durable and matches the leader's below this offset. -1 if unknown.
    pub(super) end_offset: i64,
    pub(super) fetch_ms: u64,
    /// The leader's end offset at `fetch_ms`.
    leader_end_offset: i64,
    pub(super) caught_up_ms: Option<u64>,
}

impl Leader {
    /// A static voter is the replica that has reported itself, or else whichever with its id fetched last.
    pub(super) fn progress(&self, voter: ReplicaKey) -> Option<&Progress> {
        let voter = self.reported.get(&voter.id).filter(|_| voter.directory_id.is_zero()).map_or(voter, key);
        let from = ReplicaKey { directory_id: Uuid::ZERO, ..voter };
        let replicas = self.replicas.range(from..).take_while(|(it, _)| it.id == voter.id);
        replicas.filter(|(it, _)| voter.names(**it)).map(|(_, it)| it).max_by_key(|it| it.fetch_ms)
    }

    /// A replica that has had no chance to fetch counts as having done so.
    pub(super) fn has_fetched(&self, replica: ReplicaKey, since_ms: u64) -> bool {
        self.progress(replica).map_or(self.since_ms, |it| it.fetch_ms) >= since_ms
    }
}

impl Quorum {
    pub(super) fn become_leader(&mut self, granting: Vec<i32>) {
        self.election = Election { leader_id: Some(self.local.voter_id), voted: None, ..self.election };
        self.has_joined |= self.is_voter();
        self.log.completeness = Completeness::Complete;
        let leader = Leader { since_ms: self.now.monotonic_ms, granting, ..Leader::default() };
        self.enter(State::Leader(Box::new(leader)));
    }

    /// Responds to the requests that wait for a leadership that has ended.
    pub(super) fn release_requests(&mut self, leader: Leader) {
        self.release_fetches(leader.parked);
        if let Some(change) = leader.change {
            self.finish_change(&change, Err((ErrorCode::NOT_LEADER_OR_FOLLOWER, None)));
        }
    }

    pub(super) fn poll_leader(&mut self) {
        let State::Leader(leader) = &self.state else { return };
        if leader.first_batch_end.is_none() {
            let (retry_ms, records) = (leader.retry_ms, self.first_records(&leader.granting));
            if self.is_due(retry_ms) {
                self.append_control(&records, Origin::EpochStart);
            }
            return self.poll_fetches();
        }
        self.advance_high_watermark();
        self.poll_change();
        self.poll_fetches();
        let is_removed = !self.is_voter() && !self.log.changes_voters_from(self.high_watermark);
        if is_removed {
            self.resign();
        } else if self.has_lost_majority() {
            self.warn(
                "resigning as the active controller: a majority of the voters has stopped fetching"
                    .to_owned(),
            );
            self.resign();
        } else if self.write.is_none() {
            self.announce_epoch();
            self.update_own_record();
        }
    }

    fn first_records(&self, granting: &[i32]) -> Vec<ControlRecord> {
        // Kafka: version 0 even where voters have directories.
        let voter = |voter_id| leader_change_message::Voter { voter_id, ..Default::default() };
        let mut records = vec![ControlRecord::LeaderChange(LeaderChangeMessage {
            version: 0,
            leader_id: self.local.voter_id,
            voters: self.voters().iter().map(|it| voter(it.voter_id)).collect(),
            granting_voters: granting.iter().copied().map(voter).collect(),
        })];
        // The initial voters are only in a bootstrap snapshot, which is not replicated.
        let is_first = self.log.end_offset() == 0;
        let updated = self.voter_set().updated(&self.local);
        if self.kraft_version() > 0 && (is_first || updated.is_some() || self.interim_voters.is_some()) {
            records.extend(is_first.then(version_record));
            records.push(updated.as_ref().unwrap_or(self.voter_set()).to_record());
        }
        records
    }

    /// Rule 4. A record of an earlier epoch can be on a majority and still be replaced, by a leader whose
    /// last epoch is later than that record's. Once a majority has a record of this epoch, no such log can
    /// win.
    fn advance_high_watermark(&mut self) {
        let State::Leader(leader) = &self.state else { return };
        // A leader that is removing itself is not among the voters, and so does not count.
        let replicated =
            self.voter_set().reached_by_majority(|voter| match voter.names(self.settings.local) {
                true => self.log.end_offset(),
                false => leader.progress(voter).map_or(-1, |it| it.end_offset),
            });
        if leader.first_batch_end.is_some_and(|end| replicated >= end) {
            self.commit(replicated);
            self.current_as_of_ms = Some(self.now.monotonic_ms);
        }
    }

    /// A leader that is isolated resigns, so that brokers look for its successor and its followers help to
    /// elect one.
    fn has_lost_majority(&mut self) -> bool {
        self.majority_expiry_ms(self.voter_set()).is_some_and(|at_ms| self.is_due(at_ms))
    }

    /// When the leader stops counting on a majority of `voters`, unless they fetch again. `None` if it needs
    /// no other node.
    pub(super) fn majority_expiry_ms(&self, voters: &VoterSet) -> Option<u64> {
        let State::Leader(leader) = &self.state else { return None };
        let contact_ms = voters.reached_by_majority(|voter| match voter.names(self.settings.local) {
            true => u64::MAX,
            false => leader.progress(voter).map_or(leader.since_ms, |it| it.fetch_ms),
        });
        (contact_ms != u64::MAX).then(|| contact_ms + self.settings.timeouts.fetch_ms * 3 / 2)
    }

    /// Sends BeginQuorumEpoch to the voters that do not fetch. It also probes those that do, since a fetch
    /// does not show that their votes could be requested.
    fn announce_epoch(&mut self) {
        let timeout_ms = self.settings.timeouts.fetch_ms;
        for voter in self.voter_set().clone().iter() {
            let State::Leader(leader) = &self.state else { return };
            let fetch_ms = leader.progress(key(voter)).map(|it| it.fetch_ms);
            let begun_ms = leader.begun_ms.get(&voter.voter_id).copied();
            let is_recovering = fetch_ms > begun_ms && self.is_unreachable(key(voter));
            let probe_ms =
                begun_ms.map(|it| it + if is_recovering { timeout_ms.div_ceil(16) } else { timeout_ms });
            let silent_ms = fetch_ms.max(begun_ms).map(|it| it + timeout_ms.div_ceil(2));
            if !self.is_due(probe_ms.min(silent_ms).unwrap_or(0)) {
                continue;
            }
            for channel in self.ready_channels(voter) {
                if let State::Leader(leader) = &mut self.state {
                    leader.begun_ms.insert(voter.voter_id, self.now.monotonic_ms);
                }
                self.send(channel, Purpose::Begin(voter.voter_id), self.begin_request(key(voter)));
            }
        }
    }

    /// Whether this leader has failed to reach a voter at its recorded address.
    fn is_unreachable(&self, replica: ReplicaKey) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let voter = self.voter_set().get(replica.id).filter(|it| key(it).names(replica));
        let address = voter.and_then(|it| self.address_of(it));
        address.is_some_and(|it| leader.reachability.get(&(replica.id, it)) == Some(&false))
    }

    pub(super) fn propose(
        &mut self,
        token: Token,
        epoch: i32,
        base_offset: i64,
        mut batches: Vec<u8>,
    ) -> Result<(), ProposeError> {
        let has_begun = matches!(&self.state, State::Leader(leader) if leader.first_batch_end.is_some());
        if !has_begun || epoch != self.election.epoch {
            return Err(ProposeError::NotLeader);
        }
        if base_offset != self.log.end_offset() {
            return Err(ProposeError::OffsetTaken);
        }
        let (mut position, mut offset) = (0, base_offset);
        while position == 0 || position < batches.len() {
            let batch =
                BatchView::parse(&batches[position..]).map_err(|it| ProposeError::Invalid(it.to_string()))?;
            if batch.is_control() {
                return Err(ProposeError::Invalid("only the quorum writes control batches".to_owned()));
            }
            let (length, count) = (batch.batch_len(), i64::from(batch.last_offset_delta()) + 1);
            batch::stamp(&mut batches[position..position + length], offset, epoch, None);
            (position, offset) = (position + length, offset + count);
        }
        self.append(batches, Origin::Proposal(token)).map_err(ProposeError::Invalid)
    }

    pub(super) fn append_control(&mut self, records: &[ControlRecord], origin: Origin) {
        let mut builder = BatchBuilder::new(BatchHeader { control: true, ..BatchHeader::default() });
        let small = "control records hold a few validated endpoints";
        for record in records {
            let value = record.value().expect(small);
            builder.append(self.now.wall_ms, Some(&record.key()), Some(&value), &[]).expect(small);
        }
        let mut batch = builder.build().expect(small);
        batch::stamp(&mut batch, self.log.end_offset(), self.election.epoch, None);
        self.append(batch, origin).expect("the batch continues the log and lists valid voters");
    }

    fn append(&mut self, batches: Vec<u8>, origin: Origin) -> Result<(), String> {
        let (_, extension) = self.log.verify(&batches, self.election.epoch)?;
        assert!(self.write.is_none(), "a step writes once");
        self.write = Some(Write::Append { batches: batches.into(), extension, origin });
        Ok(())
    }

    pub(super) fn finish_append(&mut self, origin: Origin) {
        let end_offset = self.log.end_offset();
        match (origin, &mut self.state) {
            (Origin::EpochStart, State::Leader(leader)) => {
                leader.first_batch_end = Some(end_offset);
                self.interim_voters = None;
            }
            (Origin::Proposal(token), _) => self.emit(Effect::Proposed { token, result: Ok(end_offset) }),
            _ => {}
        }
    }

    /// A leader that cannot write makes way for a voter that can. A sole voter carries on.
    pub(super) fn fail_append(&mut self, origin: Origin) {
        let retry_ms = self.after(WRITE_RETRY_MS);
        let State::Leader(leader) = &mut self.state else { return };
        leader.retry_ms = retry_ms;
        if let Some(change) = leader.change.take_if(|_| matches!(origin, Origin::VoterChange)) {
            let why = "the active controller failed to write the metadata log".to_owned();
            self.finish_change(&change, Err((ErrorCode::KAFKA_STORAGE_ERROR, Some(why))));
        }
        if let Origin::Proposal(token) = origin {
            self.emit(Effect::Proposed { token, result: Err(ProposeError::WriteFailed) });
        }
        if !self.is_sole_voter() {
            self.resign();
        }
    }

    /// Checks a request that only the leader of `epoch` can serve.
    pub(super) fn check_leader(&self, epoch: i32) -> Result<(), ErrorCode> {
        match self.state {
            _ if epoch < self.election.epoch => Err(ErrorCode::FENCED_LEADER_EPOCH),
            _ if epoch > self.election.epoch => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            State::Leader(_) => Ok(()),
            _ => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }
}

pub(super) fn version_record() -> ControlRecord {
    ControlRecord::KRaftVersion(KRaftVersionRecord { version: 0, kraft_version: KRAFT_VERSION })
}

/// Kafka: an observer is forgotten after five minutes without a fetch.
pub(super) const OBSERVER_TIMEOUT_MS: u64 = 300_000;
const WRITE_RETRY_MS: u64 = 100;
