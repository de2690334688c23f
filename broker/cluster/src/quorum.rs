//! KRaft, the protocol that replicates the metadata log among the controllers (KIP-595, 630, 853 and 996).
//!
//! [`Quorum::step`] turns an [`Input`] into [`Effect`]s. The driver executes them strictly in order, makes
//! each write durable before it starts the next effect, and gives no input until all are done. Safety rests
//! on that order and on seven rules, each explained where it is enforced:
//!
//! 1. A replica votes once per epoch, and the vote is durable before anyone learns of it (`election.rs`).
//! 2. It only votes for a log that is at least as recent as its own (`election.rs`).
//! 3. A fetch acknowledges only durable records that match the leader's (`follower.rs`, `leader.rs`).
//! 4. A leader commits by counting replicas only from its own epoch's first record on (`leader.rs`).
//! 5. Voters change one at a time, and only after the leader has committed in its epoch (`membership.rs`).
//! 6. A replica that may have lost its log has no vote until it has caught up (`election.rs`).
//! 7. It follows no leader with another history, or without a committed record (`history.rs`, `follower.rs`).
//!
//! Timeouts affect only liveness. The state machine keeps an index of the log but none of its records.

mod effect;
mod election;
mod follower;
mod history;
mod leader;
mod links;
mod log_index;
mod membership;
mod message;
mod settings;
mod status;
#[cfg(test)]
mod tests;
mod voter_change;
mod voters;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::voters_record::{Endpoint, Voter};

pub use effect::*;
use election::{Ballot, Resignation};
use follower::Follower;
pub use history::{BatchId, OTHER_HISTORY_ADVICE, RecentBatches};
use leader::Leader;
use links::{Links, Purpose};
use log_index::{Completeness, Extension};
pub use log_index::{LogIndex, SnapshotId};
pub use message::{Request, Response};
pub use settings::*;
pub use status::{ReplicaStatus, Status};
use voters::VoterSet;

/// One controller's part in the quorum, whether it is a voter or not.
#[derive(Debug)]
pub struct Quorum {
    settings: Settings,
    /// This node as a voters record should list it.
    local: Voter,
    /// The voters while the log names none.
    static_voters: VoterSet,
    /// Replaces the log's voters until a node that is alone has recorded so.
    interim_voters: Option<VoterSet>,
    log: LogIndex,
    high_watermark: i64,
    current_as_of_ms: Option<u64>,
    election: Election,
    persisted: Election,
    /// What messages have reported about the leader of this epoch.
    leader_endpoints: Vec<Endpoint>,
    state: State,
    /// Counts the changes of `state`, so that a response to an earlier state is recognized.
    generation: u64,
    announced: Option<Leadership>,
    /// The write whose result is the next input.
    write: Option<Write>,
    links: Links,
    /// Whether this node has been a committed voter in this run. If it is removed, it does not join again.
    has_joined: bool,
    is_shutting_down: bool,
    awaits_successor: bool,
    random: u64,
    now: Now,
    deadline_ms: Option<u64>,
    effects: Vec<Effect>,
}

#[derive(Debug)]
enum State {
    /// Before the first step.
    Starting,
    Unattached {
        deadline_ms: u64,
    },
    Prospective(Ballot),
    Candidate(Ballot),
    Leader(Box<Leader>),
    Follower(Follower),
    Resigned(Resignation),
}

#[derive(Debug)]
enum Write {
    Append { batches: Bytes, extension: Extension, origin: Origin },
    Snapshot { id: SnapshotId, position: u64, bytes: Bytes, is_last: bool },
}

/// Where appended batches come from.
#[derive(Clone, Copy, Debug)]
enum Origin {
    EpochStart,
    Proposal(Token),
    VoterChange,
    Fetch { high_watermark: i64, sent_ms: u64 },
}

impl Quorum {
    /// The first input must be [`Input::Tick`]. A sole voter becomes leader in that step.
    pub fn new(settings: Settings, recovered: Recovered) -> Self {
        let Recovered { election: persisted, log, takes_over } = recovered;
        let local = voters::local(&settings);
        let (static_voters, interim_voters) = voters::at_startup(&settings, &log, persisted, takes_over);
        // If `quorum-state` was lost, the log still proves an epoch in which this node may have voted.
        let proven = Election { epoch: log.last_epoch(), leader_id: None, voted: Some(settings.local) };
        Self {
            local,
            static_voters,
            interim_voters,
            high_watermark: log.start_offset(),
            current_as_of_ms: None,
            election: if persisted.epoch < proven.epoch { proven } else { persisted },
            persisted,
            leader_endpoints: Vec::new(),
            state: State::Starting,
            generation: 0,
            announced: None,
            write: None,
            links: Links::default(),
            has_joined: false,
            is_shutting_down: false,
            awaits_successor: false,
            random: settings.seed,
            now: Now::default(),
            deadline_ms: Some(0),
            effects: Vec::new(),
            log,
            settings,
        }
    }

    /// Handles an input, and then whatever is due.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Effect> {
        self.now = now;
        self.choose_own_address();
        if matches!(self.state, State::Starting) {
            self.start();
        }
        match self.write.take() {
            Some(write) => self.finish_write(write, input),
            None => self.handle(input),
        }
        self.poll();
        self.publish_state();
        self.effects.extend(self.write.as_ref().map(Write::effect));
        self.assert_invariants();
        std::mem::take(&mut self.effects)
    }

    /// Gives up on the leader of `epoch` before any timeout. If that is this node, it resigns. A follower asks
    /// for pre-votes, which the voters that still hear from the leader reject. Call it between steps, and
    /// give [`Input::Tick`] next.
    pub fn give_up_leader(&mut self, now: Now, epoch: i32) {
        assert!(self.write.is_none(), "the result of a write is the next input");
        self.now = now;
        match self.state {
            _ if epoch != self.election.epoch || self.is_sole_voter() => {}
            State::Leader(_) => self.resign(),
            _ => self.lose_leader(self.rank() * STAGGER_MS),
        }
    }

    /// When to give [`Input::Tick`], in monotonic time. Any step can change it. An idle sole voter has none.
    pub fn deadline_ms(&self) -> Option<u64> {
        self.deadline_ms
    }

    pub fn leadership(&self) -> Leadership {
        let role = match self.state {
            State::Starting | State::Unattached { .. } => Role::Unattached,
            State::Prospective(_) => Role::Prospective,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
            State::Follower(_) => Role::Follower,
            State::Resigned(_) => Role::Resigned,
        };
        let leader_id = self.election.leader_id.filter(|_| matches!(role, Role::Leader | Role::Follower));
        Leadership { role, epoch: self.election.epoch, leader_id }
    }

    /// The epoch that this node leads and the end offset of its first batch, once that is committed.
    pub fn established_epoch(&self) -> Option<(i32, i64)> {
        let State::Leader(leader) = &self.state else { return None };
        let end_offset = leader.first_batch_end.filter(|end| *end <= self.high_watermark)?;
        Some((self.election.epoch, end_offset))
    }

    /// The address of the leader that this node is or follows.
    pub(crate) fn leader_address(&self) -> Option<Address> {
        self.leadership().leader_id?;
        self.leader_endpoint(&self.settings.listener).map(voters::address)
    }

    /// As [`Self::leader_address`], once that leader is known to have this node's history.
    pub fn verified_leader_address(&self) -> Option<Address> {
        self.leader_address().filter(|_| !matches!(&self.state, State::Follower(it) if !it.is_verified))
    }

    /// Whether the log may lack records that this replica has acknowledged. The driver stores that with each
    /// [`Effect::PersistElection`], for [`LogIndex::set_incomplete`].
    pub fn is_incomplete(&self) -> bool {
        self.log.completeness != Completeness::Complete
    }

    /// The driver stores it from time to time, for [`LogIndex::set_committed`].
    pub fn last_committed(&self) -> Option<BatchId> {
        self.log.recent.last_committed().filter(|_| !self.is_incomplete())
    }

    /// The local log is committed below this offset. At first, only the snapshot is known to be.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    pub fn end_offset(&self) -> i64 {
        self.log.end_offset()
    }

    pub fn kraft_version(&self) -> i16 {
        self.log.kraft_version()
    }

    pub fn is_sole_voter(&self) -> bool {
        self.voters().len() == 1 && self.is_voter()
    }

    /// The latest voters, committed or not.
    pub fn voters(&self) -> &[Voter] {
        self.voter_set()
    }

    /// The latest monotonic time at which the high watermark covered all committed records, as far as this
    /// node knows: when a follower sent its last fetch that caught up, or an established leader's last step.
    pub fn current_as_of_ms(&self) -> Option<u64> {
        self.current_as_of_ms
    }

    /// Whether, after [`Input::Shutdown`], no election needs this node any longer.
    pub fn has_handed_over(&self) -> bool {
        !self.awaits_successor || matches!(self.state, State::Follower(_))
    }

    fn assert_invariants(&self) {
        // Invariant: the log holds all that is committed, and nothing from a future epoch.
        assert!((self.log.start_offset()..=self.log.end_offset()).contains(&self.high_watermark));
        assert!(self.log.last_epoch() <= self.election.epoch);
        // Invariant: the role agrees with the durable election.
        let Election { epoch, leader_id, voted } = self.persisted;
        let is_elected = leader_id == Some(self.local.voter_id);
        match &self.state {
            State::Leader(leader) => {
                assert!(is_elected && !self.is_incomplete());
                assert_eq!(leader.first_batch_end.is_some(), self.log.last_epoch() == epoch);
            }
            State::Resigned(_) => assert!(is_elected),
            State::Follower(_) => assert!(leader_id.is_some() && !is_elected),
            State::Candidate(_) => assert_eq!((leader_id, voted), (None, Some(self.settings.local))),
            State::Starting | State::Unattached { .. } | State::Prospective(_) => {}
        }
    }

    fn handle(&mut self, input: Input) {
        match input {
            Input::Tick => {}
            Input::Request { token, listener, request } => self.handle_request(token, listener, request),
            Input::Response { channel, result } => self.handle_response(&channel, result),
            Input::Propose { token, epoch, base_offset, batches } => {
                if let Err(error) = self.propose(token, epoch, base_offset, batches) {
                    self.emit(Effect::Proposed { token, result: Err(error) });
                }
            }
            Input::UpgradeVersion { token, epoch, validate_only } => {
                self.upgrade(token, epoch, validate_only)
            }
            Input::SnapshotTaken(id) => self.log.record_snapshot(id),
            Input::LogTrimmed { start_offset } => self.log.trim(start_offset),
            Input::Shutdown => self.shut_down(),
            Input::Appended | Input::SnapshotWritten | Input::SnapshotInstalled(_) | Input::WriteFailed => {
                unreachable!("the driver reported a write that was not requested")
            }
        }
    }

    fn handle_request(&mut self, token: Token, listener: String, request: Request) {
        let response = match request {
            Request::Vote(it) => Some(Response::Vote(self.handle_vote(&listener, &it))),
            Request::BeginQuorumEpoch(it) => {
                Some(Response::BeginQuorumEpoch(self.handle_begin(&listener, &it)))
            }
            Request::EndQuorumEpoch(it) => Some(Response::EndQuorumEpoch(self.handle_end(&listener, &it))),
            Request::Fetch(it) => self.handle_fetch(token, listener, &it).map(Response::Fetch),
            Request::FetchSnapshot(it) => {
                self.handle_fetch_snapshot(token, &listener, &it).map(Response::FetchSnapshot)
            }
            Request::DescribeQuorum(it) => Some(Response::DescribeQuorum(self.describe(it))),
            Request::AddRaftVoter(it) => self.handle_add_voter(token, &it),
            Request::RemoveRaftVoter(it) => self.handle_remove_voter(token, &it),
            Request::UpdateRaftVoter(it) => {
                Some(Response::UpdateRaftVoter(self.handle_update_voter(&listener, &it)))
            }
            Request::ApiVersions(_) => Some(message::api_versions()),
        };
        if let Some(response) = response {
            self.emit(Effect::Respond { token, response });
        }
    }

    fn handle_response(&mut self, channel: &Channel, result: Result<Response, SendError>) {
        let Some(sent) = self.links.complete(channel) else { return };
        let error = result.as_ref().map_or(ErrorCode::NONE, Response::error);
        if matches!(result, Err(SendError::Refused | SendError::Failed)) || error.is_err() {
            self.back_off(channel, self.settings.timeouts.retry_backoff_ms);
        }
        let is_other_node = error == ErrorCode::INVALID_VOTER_KEY;
        if let Purpose::Vote(id) | Purpose::Begin(id) = sent.purpose {
            self.record_reachability(id, &channel.address, &result);
        }
        let is_guess = || !self.voter_addresses().contains(&channel.address);
        if message::is_misconfiguration(error) && !(is_other_node && is_guess()) {
            self.warn(format!(
                "the controller at {} responded with {}; check its cluster id, its ACLs and the voters",
                channel.address,
                error.name()
            ));
        }
        let claim =
            result.as_ref().ok().filter(|_| !is_other_node).and_then(|it| it.claim(&self.settings.listener));
        let named = claim.as_ref().and_then(|claim| claim.endpoints.first()).map(voters::address);
        let is_current = claim.is_some_and(|claim| self.observe(claim));
        if matches!(sent.purpose, Purpose::OwnAddress) {
            return self.record_own_address(&channel.address, result.is_ok());
        }
        // Any response can name an epoch and its leader. The rest matters only to the state that sent it.
        if sent.generation != self.generation {
            return;
        }
        match sent.purpose {
            Purpose::Vote(id) => self.count_vote(channel, id, is_current, result),
            Purpose::Announcement | Purpose::Begin(_) | Purpose::OwnAddress => {}
            Purpose::End(id) if is_current => self.record_farewell(id),
            Purpose::Discovery if is_current && error.is_none() => self.follow(),
            Purpose::Discovery if error == ErrorCode::UNKNOWN_LEADER_EPOCH => self.report_later_epoch(named),
            Purpose::End(_) | Purpose::Discovery => self.back_off(channel, STAGGER_MS),
            Purpose::Fetch => self.handle_fetched(channel, sent.at_ms, is_current, result),
            Purpose::Probe(token) => self.handle_probed(token, result),
            Purpose::Membership => self.handle_membership_result(result),
        }
    }

    fn finish_write(&mut self, write: Write, result: Input) {
        match (write, result) {
            (Write::Append { extension, origin, .. }, Input::Appended) => {
                self.log.extend(extension);
                match origin {
                    Origin::Fetch { high_watermark, sent_ms } => self.finish_fetch(high_watermark, sent_ms),
                    _ => self.finish_append(origin),
                }
            }
            (
                Write::Append { origin: Origin::Fetch { .. }, .. } | Write::Snapshot { .. },
                Input::WriteFailed,
            ) => {
                self.pause_fetching();
            }
            (Write::Append { origin, .. }, Input::WriteFailed) => self.fail_append(origin),
            (Write::Snapshot { is_last: false, .. }, Input::SnapshotWritten) => self.record_contact(),
            (Write::Snapshot { id, is_last: true, .. }, Input::SnapshotInstalled(quorum)) => {
                self.install_snapshot(id, &quorum);
            }
            (write, result) => unreachable!("the driver gave {result:?} as the result of {write:?}"),
        }
    }

    /// Does what is due, and finds the next deadline. Nothing is due while a write is in progress.
    fn poll(&mut self) {
        let mut polled = None;
        while self.write.is_none() && polled != Some(self.generation) {
            (polled, self.deadline_ms) = (Some(self.generation), None);
            self.choose_own_address();
            self.probe_own_address();
            match self.state {
                State::Leader(_) => self.poll_leader(),
                State::Follower(_) => self.poll_follower(),
                _ => self.poll_election(),
            }
        }
    }

    /// Whether a time has come. If not, the next deadline is no later.
    fn is_due(&mut self, at_ms: u64) -> bool {
        let is_due = at_ms <= self.now.monotonic_ms;
        if !is_due {
            self.deadline_ms = Some(self.deadline_ms.map_or(at_ms, |other| other.min(at_ms)));
        }
        is_due
    }

    fn after(&self, delay_ms: u64) -> u64 {
        self.now.monotonic_ms.saturating_add(delay_ms)
    }

    fn emit(&mut self, effect: Effect) {
        // Order: an epoch or a vote is durable before anything that depends on it can be seen (rule 1).
        self.publish_state();
        self.effects.push(effect);
    }

    fn publish_state(&mut self) {
        if self.persisted != self.election {
            let (before, after) = (std::mem::replace(&mut self.persisted, self.election), self.election);
            // Invariant: epochs only grow, and each has one leader and one vote (rule 1).
            assert!(before.epoch <= after.epoch);
            if before.epoch == after.epoch {
                assert!(before.leader_id.is_none_or(|id| after.leader_id == Some(id)));
                assert!(before.voted.zip(after.voted).is_none_or(|(first, second)| first.names(second)));
            }
            let kraft_version = self.kraft_version();
            self.effects.push(Effect::PersistElection { election: self.election, kraft_version });
        }
        let leadership = self.leadership();
        if self.announced.replace(leadership) != Some(leadership) {
            self.effects.push(Effect::LeadershipChanged(leadership));
        }
    }

    fn warn(&mut self, message: String) {
        self.emit(Effect::Warn(message));
    }

    fn commit(&mut self, high_watermark: i64) {
        if high_watermark > self.high_watermark {
            self.high_watermark = high_watermark;
            self.log.recent.commit(high_watermark);
            self.emit(Effect::Commit { high_watermark });
        }
    }

    /// The latest voters apply as soon as they are in the log, committed or not.
    fn voter_set(&self) -> &VoterSet {
        self.interim_voters.as_ref().or(self.log.voter_set()).unwrap_or(&self.static_voters)
    }

    fn is_voter(&self) -> bool {
        self.voter_set().contains(self.settings.local)
    }

    fn is_own_cluster(&self, cluster_id: Option<&str>) -> bool {
        cluster_id.is_none_or(|id| crate::cluster_id::is_same(id, &self.settings.cluster_id))
    }

    /// Where the leader of this epoch listens. The configured address of a static voter is preferred, since
    /// such a node need not advertise a usable one.
    fn leader_endpoint(&self, listener: &str) -> Option<&Endpoint> {
        let id = self.election.leader_id?;
        let reported = if id == self.local.voter_id { &self.local.endpoints } else { &self.leader_endpoints };
        let reported = voters::endpoint(reported, listener);
        let listed = self.voter_set().get(id).and_then(|it| voters::endpoint(&it.endpoints, listener));
        if self.kraft_version() == 0 { listed.or(reported) } else { reported.or(listed) }
    }

    /// The leader to name in a response, or -1, and its endpoint. Kafka: a node exits if a response names a
    /// leader without an address, or of a second leader, so only a leader that was learned is named.
    fn named_leader(&self, listener: &str) -> (i32, Option<&Endpoint>) {
        let is_local = self.election.leader_id == Some(self.local.voter_id);
        let is_known = is_local || self.leader_endpoint(&self.settings.listener).is_some();
        (self.election.leader_id.filter(|_| is_known).unwrap_or(-1), self.leader_endpoint(listener))
    }
}

impl Write {
    fn effect(&self) -> Effect {
        match *self {
            Self::Append { ref batches, .. } => Effect::Append { batches: batches.clone() },
            Self::Snapshot { id, position, ref bytes, is_last } => {
                Effect::WriteSnapshot { id, position, bytes: bytes.clone(), is_last }
            }
        }
    }
}
