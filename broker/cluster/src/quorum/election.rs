//! Epochs and elections: pre-votes, votes, and the start and end of a leadership.

mod requests;

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;

use super::follower::Follower;
use super::links::Purpose;
use super::message::Claim;
use super::settings::STAGGER_MS;
use super::voters::key;
use super::{Address, Channel, Completeness, Election, Lane, Quorum, ReplicaKey, Response, SendError, State};

/// One round of pre-votes or votes.
#[derive(Debug)]
pub(super) struct Ballot {
    /// The latest result from each voter.
    votes: BTreeMap<i32, Vote>,
    opens_ms: u64,
    deadline_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vote {
    Granted,
    Rejected,
    /// The connection was refused.
    Absent,
}

/// A former leader that announces its resignation to the voters.
#[derive(Debug)]
pub(super) struct Resignation {
    /// The other voters, longest log first.
    successors: Vec<ReplicaKey>,
    informed: Vec<i32>,
    deadline_ms: u64,
}

impl Ballot {
    fn count(&self, vote: Vote) -> usize {
        self.votes.values().filter(|it| **it == vote).count()
    }
}

impl Quorum {
    pub(super) fn start(&mut self) {
        if self.election.leader_id == Some(self.local.voter_id) {
            // A leader never resumes its epoch. It may have lost records that followers have, and would write
            // others with the same offsets and epoch.
            self.resign();
        } else if self.is_sole_voter() {
            self.enter(State::Unattached { deadline_ms: 0 });
        } else {
            self.follow();
        }
    }

    pub(super) fn enter(&mut self, state: State) {
        self.generation += 1;
        if let State::Leader(leader) = std::mem::replace(&mut self.state, state) {
            self.release_requests(*leader);
        }
    }

    /// Follows the leader of this epoch if its address is known, and otherwise waits for one.
    pub(super) fn follow(&mut self) {
        if self.election.leader_id == Some(self.local.voter_id) {
            return;
        }
        if self.leader_endpoint(&self.settings.listener).is_some() {
            self.interim_voters = None;
            let is_empty = self.log.recent.sample(self.election.epoch).is_none();
            self.enter(State::Follower(Follower::new(self.after(self.settings.timeouts.fetch_ms), is_empty)));
        } else {
            self.detach();
        }
    }

    pub(super) fn detach(&mut self) {
        let deadline_ms = self.election_deadline_ms();
        self.enter(State::Unattached { deadline_ms });
    }

    /// Learns from a message. Returns whether it is about what is now the current epoch, and agrees with it.
    pub(super) fn observe(&mut self, claim: Claim) -> bool {
        let Claim { epoch, leader_id, endpoints } = claim;
        if epoch < self.election.epoch || epoch == i32::MAX {
            return false;
        }
        let is_rival = ![-1, self.local.voter_id].contains(&leader_id) && epoch > self.election.epoch;
        if is_rival && self.is_sole_voter() && !self.is_incomplete() {
            self.warn_of_other_quorum(leader_id);
            return false;
        }
        if epoch > self.election.epoch {
            self.enter_epoch(epoch);
        }
        let known = self.election.leader_id;
        if leader_id < 0 {
            return true;
        }
        if let Some(known) = known.filter(|known| *known != leader_id) {
            self.warn(format!(
                "ignoring a message that names node {leader_id} as the leader of epoch {epoch}, which node \
                 {known} leads; check that the controllers were formatted with the same voters"
            ));
            return false;
        }
        // Unless this node remembers leading, the leader was its predecessor on a disk that has been
        // replaced.
        if leader_id == self.local.voter_id {
            return known.is_some();
        }
        self.election.leader_id = Some(leader_id);
        if self.leader_endpoints.len() <= endpoints.len() {
            self.leader_endpoints = endpoints;
        }
        // A prospective voter has given up on the known leader, and hearsay does not change its mind.
        let is_unattached = matches!(self.state, State::Unattached { .. });
        if known.is_none() || is_unattached && self.leader_endpoint(&self.settings.listener).is_some() {
            self.follow();
        }
        true
    }

    /// For a sole voter, without which no other node can lead or get ahead.
    pub(super) fn warn_of_other_quorum(&mut self, id: i32) {
        self.warn(format!(
            "this node is the only voter of its metadata log, but node {id} belongs to another quorum with the \
             same cluster id. If this node was formatted with --standalone again or restored from a backup, \
             stop it, empty its data directories and format it with --no-initial-controllers"
        ));
    }

    /// Rule 6. A replica that has lost its log has also forgotten what it acknowledged, so rule 2 fails. An
    /// empty one cannot know, and takes part only in an election among empty logs: the first.
    fn may_vote(&self) -> bool {
        match self.log.completeness {
            Completeness::Complete => true,
            Completeness::Unknown => self.log.end_offset() == 0 && self.is_voter(),
            Completeness::Incomplete => false,
        }
    }

    /// A new epoch does not postpone this node's own candidacy, or a voter that cannot win could keep one
    /// that can from standing.
    fn enter_epoch(&mut self, epoch: i32) {
        let pending_ms = match &self.state {
            State::Unattached { deadline_ms } => *deadline_ms,
            State::Prospective(ballot) | State::Candidate(ballot) => ballot.deadline_ms,
            State::Follower(follower) => follower.deadline_ms,
            _ => u64::MAX,
        };
        self.election = Election { epoch, leader_id: None, voted: None };
        self.leader_endpoints.clear();
        let deadline_ms = self.election_deadline_ms().min(pending_ms);
        self.enter(State::Unattached { deadline_ms });
    }

    /// Decides on a vote in the current epoch. The candidate need not be a voter that this node knows of, nor
    /// need this node know that it is one: its log may lack the latest voters record.
    fn grant_vote(&mut self, candidate: ReplicaKey, recency: (i32, i64), is_pre_vote: bool) -> bool {
        if recency.1 > 0 && self.is_incomplete() {
            self.log.completeness = Completeness::Incomplete;
            self.warn(format!(
                "node {} gets no vote from this controller, whose metadata log is new or was lost, and has not \
                 caught up. Start a majority of the other voters. If their logs are lost too, use `millstream \
                 recover-quorum`",
                candidate.id
            ));
        }
        if !self.may_vote() {
            return false;
        }
        // Rule 2. A committed record is on a majority, which overlaps the majority that elects. So the
        // winner's log is at least as recent as one that holds the record, and holds it too.
        if recency < self.log.recency() {
            self.stand_sooner(is_pre_vote);
            return false;
        }
        if is_pre_vote {
            return self.grant_pre_vote(recency > self.log.recency() || candidate.id < self.local.voter_id);
        }
        // Rule 1. Two majorities overlap in a voter that votes once, so an epoch has at most one leader.
        let is_free = self.election.voted.is_none_or(|voted| voted.names(candidate));
        if !is_free || self.election.leader_id.is_some() {
            return false;
        }
        (self.election.voted, self.log.completeness) = (Some(candidate), Completeness::Complete);
        self.detach();
        true
    }

    /// The voter whose turn it was is behind this one and may lose, so this one does not wait for its
    /// timeout.
    fn stand_sooner(&mut self, is_pre_vote: bool) {
        let soon_ms = self.after(2 * STAGGER_MS);
        match &mut self.state {
            State::Follower(follower) if follower.has_lost_leader() => self.lose_leader(0),
            State::Unattached { deadline_ms } if !is_pre_vote && self.election.voted.is_none() => {
                *deadline_ms = soon_ms.min(*deadline_ms);
            }
            _ => {}
        }
    }

    /// A pre-vote binds nobody. It only keeps a voter that cannot win from deposing a leader that works.
    fn grant_pre_vote(&mut self, has_precedence: bool) -> bool {
        // Two voters that stand at once would split the vote, so this one gives way for a moment.
        let later_ms = self.after(2 * STAGGER_MS);
        match &mut self.state {
            State::Leader(_) => return false,
            State::Follower(follower) if follower.has_contact() => return false,
            State::Follower(Follower { deadline_ms, .. }) | State::Unattached { deadline_ms } => {
                *deadline_ms = later_ms.max(*deadline_ms);
            }
            State::Prospective(ballot) if has_precedence => {
                let deadline_ms = ballot.deadline_ms;
                let ballot = Ballot { opens_ms: later_ms, deadline_ms, ..self.ballot() };
                self.enter(State::Prospective(ballot));
            }
            _ => {}
        }
        true
    }

    /// A voter that is being removed still stands until its removal is committed. It may be the only one with
    /// that record, and then no other can win its vote.
    pub(super) fn may_stand(&self) -> bool {
        let is_leaving = self.log.changes_voters_from(self.high_watermark)
            && self.log.previous_voters().is_some_and(|voters| voters.contains(self.settings.local));
        (self.is_voter() || is_leaving)
            && self.may_vote()
            && !self.is_shutting_down
            && self.election.epoch < i32::MAX - 1
    }

    pub(super) fn become_prospective(&mut self) {
        let ballot = self.ballot();
        self.enter(State::Prospective(ballot));
    }

    fn become_candidate(&mut self) {
        let voted = Some(self.settings.local);
        self.election = Election { epoch: self.election.epoch + 1, leader_id: None, voted };
        self.leader_endpoints.clear();
        let ballot = self.ballot();
        self.enter(State::Candidate(ballot));
    }

    fn ballot(&mut self) -> Ballot {
        let own = self.is_voter().then_some((self.local.voter_id, Vote::Granted));
        Ballot { votes: own.into_iter().collect(), opens_ms: 0, deadline_ms: self.election_deadline_ms() }
    }

    pub(super) fn count_vote(
        &mut self,
        channel: &Channel,
        id: i32,
        is_current: bool,
        result: Result<Response, SendError>,
    ) {
        let is_pre_vote = matches!(self.state, State::Prospective(_));
        let vote = match result.map(|response| (response.error(), response)) {
            // Kafka: 3.9 has no pre-votes. It counts as consent, and the real vote decides.
            Err(SendError::Unsupported) | Ok((ErrorCode::UNSUPPORTED_VERSION, _)) if is_pre_vote => {
                Vote::Granted
            }
            Err(SendError::Refused) | Ok((ErrorCode::INVALID_VOTER_KEY, _)) => Vote::Absent,
            Ok((ErrorCode::NONE, Response::Vote(response))) if is_current => {
                if response.topics[0].partitions[0].vote_granted { Vote::Granted } else { Vote::Rejected }
            }
            _ => return self.back_off(channel, self.settings.timeouts.retry_backoff_ms),
        };
        if vote != Vote::Granted {
            self.back_off(channel, STAGGER_MS);
        }
        let (voters, majority) = (self.voters().len(), self.voter_set().majority());
        let (State::Prospective(ballot) | State::Candidate(ballot)) = &mut self.state else { return };
        // The request may have gone to several addresses.
        if vote != Vote::Absent || ballot.votes.get(&id) != Some(&Vote::Granted) {
            ballot.votes.insert(id, vote);
        }
        let (rejected, absent) = (ballot.count(Vote::Rejected), ballot.count(Vote::Absent));
        // Absent voters alone split nothing, and quick retries would only outrun a voter that can win.
        let is_split = rejected > 0 && (absent > 0 || rejected < majority);
        if is_pre_vote && voters - rejected < majority {
            self.follow();
        } else if !is_pre_vote && voters - rejected - absent < majority && is_split {
            // The vote is probably split. The candidates try again in the order of their ids.
            let earlier = ballot.votes.range(..self.local.voter_id).filter(|(_, it)| **it == Vote::Rejected);
            let retry_ms = self.now.monotonic_ms + (1 + 2 * earlier.count() as u64) * STAGGER_MS;
            ballot.deadline_ms = ballot.deadline_ms.min(retry_ms);
        }
    }

    /// A node cannot follow the leader of an earlier epoch, and one that was removed while it was isolated
    /// may know no current voter. A pre-vote moves the leader to this epoch, at the cost of one election.
    pub(super) fn report_later_epoch(&mut self, leader: Option<Address>) {
        let Some(address) = leader else { return };
        let channel = Channel { address, lane: Lane::Election };
        if self.is_ready(&channel) {
            let anyone = ReplicaKey { id: -1, directory_id: Uuid::ZERO };
            self.send(channel, Purpose::Announcement, self.vote_request(anyone, true));
        }
    }

    /// This node's turn among the voters other than the leader.
    pub(super) fn rank(&self) -> u64 {
        let ids = self.voters().iter().map(|voter| voter.voter_id);
        ids.filter(|id| *id < self.local.voter_id && Some(*id) != self.election.leader_id).count() as u64
    }

    pub(super) fn resign(&mut self) {
        let mut successors: Vec<ReplicaKey> = self.voters().iter().map(key).collect();
        successors.retain(|it| it.id != self.local.voter_id);
        if let State::Leader(leader) = &self.state {
            successors.sort_by_key(|it| std::cmp::Reverse(leader.progress(*it).map(|it| it.end_offset)));
        }
        let deadline_ms = self.election_deadline_ms();
        self.enter(State::Resigned(Resignation { successors, informed: Vec::new(), deadline_ms }));
    }

    pub(super) fn record_farewell(&mut self, id: i32) {
        if let State::Resigned(resignation) = &mut self.state {
            resignation.informed.push(id);
        }
    }

    /// A sole voter has nobody to hand over to, and leads to the end.
    pub(super) fn shut_down(&mut self) {
        self.is_shutting_down = true;
        if matches!(self.state, State::Leader(_)) && !self.is_sole_voter() {
            self.awaits_successor = true;
            self.resign();
        }
    }

    /// Does what is due in the states without a leader.
    pub(super) fn poll_election(&mut self) {
        let (generation, may_stand) = (self.generation, self.may_stand());
        match self.state {
            State::Unattached { .. } | State::Resigned(_) if may_stand && self.is_sole_voter() => {
                self.become_candidate();
            }
            State::Unattached { deadline_ms } => {
                if may_stand && self.is_due(deadline_ms) {
                    self.become_prospective();
                }
            }
            State::Resigned(Resignation { deadline_ms, .. }) => {
                // The next epoch, so that this node stops naming itself as the leader.
                if !self.is_shutting_down && self.election.epoch < i32::MAX - 1 && self.is_due(deadline_ms) {
                    self.enter_epoch(self.election.epoch + 1);
                } else {
                    self.send_farewells();
                }
            }
            _ if !may_stand => self.follow(),
            _ => self.poll_ballot(),
        }
        if generation == self.generation && !matches!(self.state, State::Candidate(_)) {
            self.discover_leader();
        }
    }

    fn poll_ballot(&mut self) {
        let (State::Prospective(ballot) | State::Candidate(ballot)) = &self.state else { return };
        let is_pre_vote = matches!(self.state, State::Prospective(_));
        let Ballot { opens_ms, deadline_ms, .. } = *ballot;
        let voters = self.voter_set().clone();
        let ids = voters.iter().map(|voter| voter.voter_id);
        let granting: Vec<i32> = ids.filter(|id| ballot.votes.get(id) == Some(&Vote::Granted)).collect();
        match (granting.len() >= voters.majority(), self.is_due(deadline_ms), is_pre_vote) {
            (true, _, true) => self.become_candidate(),
            (true, _, false) => self.become_leader(granting),
            (false, true, true) => self.follow(),
            (false, true, false) => self.become_prospective(),
            (false, false, _) if self.is_due(opens_ms) => {
                // A voter that rejected gets the request again: it may not have noticed yet that the leader
                // is gone.
                for voter in voters.iter().filter(|voter| !granting.contains(&voter.voter_id)) {
                    for channel in self.ready_channels(voter) {
                        let request = self.vote_request(key(voter), is_pre_vote);
                        self.send(channel, Purpose::Vote(voter.voter_id), request);
                    }
                }
            }
            (false, false, _) => {}
        }
    }

    fn send_farewells(&mut self) {
        let State::Resigned(Resignation { successors, informed, .. }) = &self.state else { return };
        let (voters, successors, informed) = (self.voter_set().clone(), successors.clone(), informed.clone());
        for voter in voters.iter().filter(|voter| !informed.contains(&voter.voter_id)) {
            if let Some(channel) = self.ready_channel(voter) {
                self.send(channel, Purpose::End(voter.voter_id), self.end_request(&successors));
            }
        }
    }

    /// A random time between one and two election timeouts from now.
    fn election_deadline_ms(&mut self) -> u64 {
        // Knuth's linear congruential generator, whose high bits are the random ones.
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let timeout_ms = self.settings.timeouts.election_ms.max(1);
        self.after(timeout_ms + (self.random >> 33) % timeout_ms)
    }
}
