//! What the simulation does not reach: a node that is alone, mistaken requests, and malformed messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use protocol::ids::Uuid;
use protocol::messages::*;
use protocol::records::batch::batches;
use protocol::records::record::records;

use super::message::TOPIC;
use super::*;
use crate::metadata::control::{self, ControlRecord};
use crate::metadata::{Endpoint, SecurityProtocol};

const LISTENER: &str = "CONTROLLER";

fn key(id: i32) -> ReplicaKey {
    ReplicaKey { id, directory_id: Uuid::from_u64_pair(7, id as u64) }
}

fn settings(id: i32) -> Settings {
    let (listener, host) = (LISTENER.to_owned(), "host".to_owned());
    Settings {
        cluster_id: "cluster".into(),
        local: key(id),
        listener: LISTENER.into(),
        endpoints: vec![Endpoint { listener, host, port: id as u16, protocol: SecurityProtocol::Plaintext }],
        static_voters: Vec::new(),
        bootstrap: vec![Address { host: "host".into(), port: 1 }],
        auto_join: true,
        timeouts: Timeouts::default(),
        fetch_bytes_max: 1 << 20,
        seed: 1,
    }
}

fn quorum_of(settings: &Settings) -> control::Quorum {
    let ReplicaKey { id, directory_id } = settings.local;
    control::Quorum::of(&control::Voter { id, directory_id, endpoints: settings.endpoints.clone() })
}

/// Steps with a disk that never fails, and returns all effects.
fn step(quorum: &mut Quorum, now_ms: u64, input: Input) -> Vec<Effect> {
    let mut effects = quorum.step(Now { monotonic_ms: now_ms, wall_ms: 1_000_000 + now_ms as i64 }, input);
    let result = match effects.last() {
        Some(Effect::Append { .. }) => Input::Appended,
        Some(Effect::WriteSnapshot { .. }) => Input::WriteFailed,
        _ => return effects,
    };
    effects.extend(step(quorum, now_ms, result));
    effects
}

fn appended(effects: &[Effect]) -> Bytes {
    let batches =
        |it: &Effect| if let Effect::Append { batches } = it { Some(batches.clone()) } else { None };
    effects.iter().find_map(batches).unwrap_or_default()
}

fn control_records(bytes: &[u8]) -> Vec<ControlRecord> {
    let all = batches(bytes).map(Result::unwrap).flat_map(|it| records(it.records_bytes(), it.count()));
    let copy = |bytes: Option<&[u8]>| Bytes::copy_from_slice(bytes.unwrap());
    all.map(Result::unwrap).map(|it| ControlRecord { key: copy(it.key), value: copy(it.value) }).collect()
}

/// Node 1 of a new cluster after its first step, in which it commits offsets 0 to 2 in epoch 1.
fn sole_voter() -> (Quorum, Vec<Effect>) {
    let log = LogIndex::new(None, &quorum_of(&settings(1))).unwrap();
    let mut quorum = Quorum::new(settings(1), Recovered { log, ..Recovered::default() });
    let effects = step(&mut quorum, 0, Input::Tick);
    (quorum, effects)
}

/// Starts a node on the log of `sole_voter`, and returns the control records that it appends.
fn restart(settings: Settings, leader_id: i32, takes_over: bool) -> Vec<ControlRecord> {
    let mut log = LogIndex::default();
    batches(&appended(&sole_voter().1)).for_each(|batch| log.push(&batch.unwrap()).unwrap());
    let election = Election { epoch: 5, leader_id: Some(leader_id), voted: None };
    let mut quorum = Quorum::new(settings, Recovered { election, log, takes_over });
    control_records(&appended(&step(&mut quorum, 0, Input::Tick)))
}

fn exchange(quorum: &mut Quorum, now_ms: u64, request: Request) -> Option<Response> {
    let effects = step(quorum, now_ms, Input::Request { token: 9, listener: LISTENER.into(), request });
    effects.into_iter().find_map(|effect| match effect {
        Effect::Respond { token: 9, response } => Some(response),
        Effect::RespondWithRecords { token: 9, read } => {
            Some(read.into_response(Some(appended(&sole_voter().1))))
        }
        Effect::RespondWithSnapshot { token: 9, read } => Some(read.into_response(None)),
        _ => None,
    })
}

/// A fetch of observer 2 that has all of `sole_voter`'s log, after a change.
fn fetch(change: fn(&mut FetchRequest, &mut fetch_request::FetchPartition)) -> Request {
    let mut partition = fetch_request::FetchPartition {
        current_leader_epoch: 1,
        fetch_offset: 3,
        last_fetched_epoch: 1,
        replica_directory_id: key(2).directory_id,
        ..Default::default()
    };
    let mut request = FetchRequest::default();
    request.replica_state.replica_id = 2;
    change(&mut request, &mut partition);
    request.topics.push(fetch_request::FetchTopic {
        topic_id: Uuid::ONE,
        partitions: vec![partition],
        ..Default::default()
    });
    Request::Fetch(request)
}

fn vote(change: fn(&mut vote_request::PartitionData)) -> Request {
    let mut partition =
        vote_request::PartitionData { replica_epoch: 1, replica_id: 2, pre_vote: true, ..Default::default() };
    change(&mut partition);
    let topics = vec![vote_request::TopicData { topic_name: TOPIC.into(), partitions: vec![partition] }];
    Request::Vote(VoteRequest { cluster_id: None, voter_id: 1, topics })
}

fn begin(leader_id: i32, leader_epoch: i32) -> Request {
    use begin_quorum_epoch_request::{LeaderEndpoint, PartitionData, TopicData};
    let partitions = vec![PartitionData { leader_id, leader_epoch, ..Default::default() }];
    Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
        topics: vec![TopicData { topic_name: TOPIC.into(), partitions }],
        leader_endpoints: vec![LeaderEndpoint {
            name: LISTENER.into(),
            host: "host".into(),
            port: leader_id as u16,
        }],
        ..Default::default()
    })
}

fn add(voter: ReplicaKey, listener: &str) -> Request {
    Request::AddRaftVoter(AddRaftVoterRequest {
        cluster_id: None,
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        listeners: vec![add_raft_voter_request::Listener {
            name: listener.into(),
            host: "host".into(),
            port: 2,
        }],
        ..Default::default()
    })
}

fn remove(ReplicaKey { id, directory_id }: ReplicaKey) -> Request {
    Request::RemoveRaftVoter(RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: id,
        voter_directory_id: directory_id,
    })
}

fn describe(topic: &str) -> Request {
    let topic =
        describe_quorum_request::TopicData { topic_name: topic.into(), partitions: vec![Default::default()] };
    Request::DescribeQuorum(DescribeQuorumRequest { topics: vec![topic] })
}

#[test]
fn a_sole_voter_leads_at_once_and_then_rests() {
    let (quorum, effects) = sole_voter();
    let election = Election { epoch: 1, leader_id: Some(1), voted: None };
    assert!(matches!(
        effects[..],
        [
            Effect::PersistElection { election: persisted, kraft_version: 1 },
            Effect::LeadershipChanged(Leadership { role: Role::Leader, .. }),
            Effect::Append { .. },
            Effect::Commit { high_watermark: 3 },
        ] if persisted == election
    ));
    assert_eq!(control_records(&appended(&effects)), control::log_header(1, &quorum_of(&settings(1))));
    assert_eq!((quorum.established_epoch(), quorum.deadline_ms()), (Some((1, 3)), None));
}

#[test]
fn a_sole_voter_rewrites_its_voters_record_only_if_it_has_changed() {
    assert_eq!(restart(settings(1), 1, false), [control::leader_change(1)]);
    let moved = Settings { local: ReplicaKey { id: 1, directory_id: Uuid::ONE }, ..settings(1) };
    let readdressed = Settings { endpoints: settings(2).endpoints, ..settings(1) };
    for (settings, takes_over) in [(moved, false), (readdressed, false), (settings(2), true)] {
        let id = settings.local.id;
        let expected = [control::leader_change(id), control::log_header(id, &quorum_of(&settings)).remove(2)];
        assert_eq!(restart(settings, 1, takes_over), expected);
    }
}

#[test]
fn a_replaced_disk_does_not_take_an_old_voters_record_for_its_own() {
    let replaced = Settings { local: ReplicaKey { id: 1, directory_id: Uuid::ONE }, ..settings(1) };
    assert_eq!(restart(replaced, 3, false), []);
}

#[test]
fn mistaken_requests_get_kafkas_errors_and_change_nothing() {
    let cases = [
        (fetch(|_, _| {}), ErrorCode::NONE),
        (fetch(|it, _| it.cluster_id = Some("other".into())), ErrorCode::INCONSISTENT_CLUSTER_ID),
        (fetch(|it, _| it.topics.push(Default::default())), ErrorCode::INVALID_REQUEST),
        (fetch(|_, it| it.fetch_offset = -1), ErrorCode::INVALID_REQUEST),
        (fetch(|_, it| it.last_fetched_epoch = 2), ErrorCode::INVALID_REQUEST),
        (fetch(|_, it| it.current_leader_epoch = 2), ErrorCode::UNKNOWN_LEADER_EPOCH),
        (
            fetch(|_, it| (it.current_leader_epoch, it.last_fetched_epoch) = (0, 0)),
            ErrorCode::FENCED_LEADER_EPOCH,
        ),
        (vote(|_| {}), ErrorCode::NONE),
        (vote(|it| it.replica_epoch = 0), ErrorCode::FENCED_LEADER_EPOCH),
        (vote(|it| it.replica_epoch = i32::MAX), ErrorCode::INVALID_REQUEST),
        (vote(|it| it.last_offset_epoch = 2), ErrorCode::INVALID_REQUEST),
        (vote(|it| it.voter_directory_id = Uuid::ONE), ErrorCode::INVALID_VOTER_KEY),
        (begin(2, 0), ErrorCode::FENCED_LEADER_EPOCH),
        (begin(2, 1), ErrorCode::INVALID_REQUEST),
        (begin(1, 2), ErrorCode::INVALID_REQUEST),
        (add(ReplicaKey { id: 1, ..key(2) }, LISTENER), ErrorCode::DUPLICATE_VOTER),
        (add(ReplicaKey { id: 2, directory_id: Uuid::ZERO }, LISTENER), ErrorCode::INVALID_REQUEST),
        (add(key(2), "OTHER"), ErrorCode::INVALID_REQUEST),
        (remove(key(2)), ErrorCode::VOTER_NOT_FOUND),
        (remove(key(1)), ErrorCode::VOTER_NOT_FOUND),
        (describe("other"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    ];
    for (request, error) in cases {
        let (mut quorum, _) = sole_voter();
        assert_eq!(exchange(&mut quorum, 0, request.clone()).unwrap().error(), error, "{request:?}");
        assert_eq!((quorum.established_epoch(), quorum.end_offset()), (Some((1, 3)), 3), "{request:?}");
    }
}

#[test]
fn a_fetch_waits_unless_the_high_watermark_is_news() {
    let (mut quorum, _) = sole_voter();
    assert!(
        exchange(&mut quorum, 0, fetch(|it, at| (it.max_wait_ms, at.high_watermark) = (500, 2))).is_some()
    );
    assert_eq!(
        exchange(&mut quorum, 0, fetch(|it, at| (it.max_wait_ms, at.high_watermark) = (500, 3))),
        None
    );
    assert_eq!(quorum.deadline_ms(), Some(500));
    assert!(matches!(step(&mut quorum, 500, Input::Tick)[..], [Effect::Respond { token: 9, .. }]));
}

#[test]
fn observers_are_described_until_they_expire() {
    let (mut quorum, _) = sole_voter();
    exchange(&mut quorum, 10, fetch(|_, _| {}));
    let mut observers_at = |now_ms| match exchange(&mut quorum, now_ms, describe(TOPIC)) {
        Some(Response::DescribeQuorum(response)) => response.topics[0].partitions[0].observers.clone(),
        other => panic!("{other:?}"),
    };
    let observer = describe_quorum_response::ReplicaState {
        replica_id: 2,
        replica_directory_id: key(2).directory_id,
        log_end_offset: 3,
        last_fetch_timestamp: 1_000_010,
        last_caught_up_timestamp: 1_000_010,
    };
    assert_eq!(observers_at(300_009), [observer]);
    assert_eq!(observers_at(300_010), []);
}

/// Nodes 1 to 3 on a network without delays. Node 1 starts as the only voter, and the others join by
/// themselves.
struct Trio {
    nodes: Vec<Quorum>,
    /// Every batch that a node has appended. Tests cause no divergence, so all logs are a prefix of it.
    log: BTreeMap<i64, Bytes>,
    calls: BTreeMap<Token, (usize, Channel)>,
    last_token: Token,
    now_ms: u64,
    stopped: Option<usize>,
}

impl Trio {
    fn new() -> Self {
        let bootstrap: Vec<Address> = (1..=3).map(|port| Address { host: "host".into(), port }).collect();
        let node = |id| {
            let first = LogIndex::new(None, &quorum_of(&settings(1))).unwrap();
            let log = if id == 1 { first } else { LogIndex::default() };
            let settings = Settings { bootstrap: bootstrap.clone(), seed: id as u64, ..settings(id) };
            Quorum::new(settings, Recovered { log, ..Recovered::default() })
        };
        let (nodes, log, calls) = ((1..=3).map(node).collect(), BTreeMap::new(), BTreeMap::new());
        let mut trio = Self { nodes, log, calls, last_token: 0, now_ms: 0, stopped: None };
        trio.run_for(2000);
        assert_eq!(trio.voters(), [1, 2, 3]);
        trio
    }

    fn voters(&self) -> Vec<i32> {
        let leader = self.nodes.iter().find(|it| it.established_epoch().is_some()).unwrap();
        let ids: BTreeSet<i32> = leader.voters().iter().map(|it| it.voter_id).collect();
        ids.into_iter().collect()
    }

    fn run_for(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / 10 {
            self.now_ms += 10;
            (0..3).for_each(|at| self.deliver(at, Input::Tick));
        }
    }

    fn request_removal(&mut self, id: i32) {
        self.deliver(0, Input::Request { token: 0, listener: LISTENER.into(), request: remove(key(id)) });
    }

    fn deliver(&mut self, at: usize, input: Input) {
        let mut inputs = VecDeque::from([(at, input)]);
        while let Some((at, input)) = inputs.pop_front() {
            if self.stopped != Some(at) {
                let effects = step(&mut self.nodes[at], self.now_ms, input);
                inputs.extend(effects.into_iter().filter_map(|effect| self.execute(at, effect)));
            }
        }
    }

    fn execute(&mut self, at: usize, effect: Effect) -> Option<(usize, Input)> {
        let (token, response) = match effect {
            Effect::Append { batches: bytes } => {
                self.log.insert(batches(&bytes).next()?.unwrap().base_offset(), bytes.clone());
                return None;
            }
            Effect::Send { channel, request, .. } => {
                let to = usize::from(channel.address.port) - 1;
                self.last_token += 1;
                self.calls.insert(self.last_token, (at, channel));
                return Some((
                    to,
                    Input::Request { token: self.last_token, listener: LISTENER.into(), request },
                ));
            }
            Effect::Respond { token, response } => (token, response),
            Effect::RespondWithRecords { token, read } => {
                let records = self.log[&read.offset].clone();
                (token, read.into_response(Some(records)))
            }
            _ => return None,
        };
        let (from, channel) = self.calls.remove(&token)?;
        Some((from, Input::Response { channel, result: Ok(response) }))
    }
}

#[test]
fn a_removed_leader_does_not_join_again() {
    let mut trio = Trio::new();
    trio.request_removal(1);
    trio.run_for(10_000);
    assert_eq!((trio.voters(), trio.nodes[0].leadership().role), (vec![2, 3], Role::Follower));
}

#[test]
fn a_voter_is_not_removed_if_the_others_have_no_majority() {
    let mut trio = Trio::new();
    trio.stopped = Some(2);
    trio.run_for(4000);
    let response = exchange(&mut trio.nodes[0], trio.now_ms, remove(key(2)));
    assert_eq!((response.unwrap().error(), trio.voters()), (ErrorCode::REQUEST_TIMED_OUT, vec![1, 2, 3]));
    trio.request_removal(3);
    assert_eq!(trio.voters(), [1, 2]);
}

#[test]
fn a_removed_voter_in_a_later_epoch_follows_again() {
    let mut trio = Trio::new();
    trio.request_removal(3);
    trio.run_for(1000);
    let Request::Vote(mut request) = vote(|it| it.replica_epoch = 7) else { unreachable!() };
    request.voter_id = 3;
    trio.deliver(2, Input::Request { token: 0, listener: LISTENER.into(), request: Request::Vote(request) });
    trio.run_for(10_000);
    let Leadership { role, epoch, .. } = trio.nodes[2].leadership();
    assert_eq!((role, epoch, trio.voters()), (Role::Follower, 8, vec![1, 2]));
}

#[test]
fn a_replica_truncates_a_later_epoch_before_it_gets_an_earlier_snapshot() {
    let snapshot = SnapshotId { end_offset: 100, epoch: 2 };
    let log = LogIndex::new(Some(snapshot), &quorum_of(&settings(1))).unwrap();
    let election = Election { epoch: 3, leader_id: Some(1), voted: None };
    let mut leader = Quorum::new(settings(1), Recovered { election, log, takes_over: false });
    step(&mut leader, 0, Input::Tick);
    let mut position = |request| {
        let Some(Response::Fetch(response)) = exchange(&mut leader, 0, request) else { panic!() };
        let partition = &response.responses[0].partitions[0];
        (partition.diverging_epoch.epoch, partition.snapshot_id.end_offset)
    };
    assert_eq!(position(fetch(|_, it| (it.current_leader_epoch, it.last_fetched_epoch) = (4, 3))), (2, -1));
    assert_eq!(position(fetch(|_, it| (it.current_leader_epoch, it.last_fetched_epoch) = (4, 2))), (-1, 100));
}

/// The messages that result from changing any one byte to an extreme value, and that still decode.
fn mutations<M: Message>(message: &M) -> Vec<M> {
    let version = *M::VERSIONS.end();
    let bytes = message.to_bytes(version).unwrap();
    let mutate = |(at, byte): (usize, u8)| {
        let mut bytes = bytes.to_vec();
        bytes[at] = byte;
        M::from_bytes(&Bytes::from(bytes), version).ok()
    };
    (0..bytes.len()).flat_map(|at| [0, 1, 2, 0x7f, 0xff].map(|byte| (at, byte))).filter_map(mutate).collect()
}

#[test]
fn malformed_requests_never_make_the_leader_lose_records() {
    for request in [fetch(|_, _| {}), vote(|_| {}), begin(2, 2), add(key(2), LISTENER), remove(key(1))] {
        let requests: Vec<Request> = match request {
            Request::Fetch(it) => mutations(&it).into_iter().map(Request::Fetch).collect(),
            Request::Vote(it) => mutations(&it).into_iter().map(Request::Vote).collect(),
            Request::BeginQuorumEpoch(it) => {
                mutations(&it).into_iter().map(Request::BeginQuorumEpoch).collect()
            }
            Request::AddRaftVoter(it) => mutations(&it).into_iter().map(Request::AddRaftVoter).collect(),
            Request::RemoveRaftVoter(it) => {
                mutations(&it).into_iter().map(Request::RemoveRaftVoter).collect()
            }
            _ => unreachable!(),
        };
        for request in requests {
            let (mut quorum, _) = sole_voter();
            exchange(&mut quorum, 0, request.clone());
            step(&mut quorum, 10_000, Input::Tick);
            assert!(quorum.established_epoch().is_some() && quorum.high_watermark() >= 3, "{request:?}");
        }
    }
}

#[test]
fn a_follower_appends_only_intact_batches() {
    let from_start = fetch(|_, it| (it.fetch_offset, it.last_fetched_epoch) = (0, 0));
    let Some(Response::Fetch(response)) = exchange(&mut sole_voter().0, 0, from_start) else { panic!() };
    let intact = control_records(&appended(&sole_voter().1));
    let mut accepted = 0;
    for response in mutations(&response) {
        let mut follower = Quorum::new(
            Settings {
                bootstrap: Vec::new(),
                static_voters: vec![(1, settings(2).bootstrap.remove(0))],
                ..settings(2)
            },
            Recovered::default(),
        );
        exchange(&mut follower, 0, begin(1, 1));
        let channel = Channel { address: follower.leader_address().unwrap(), lane: Lane::Fetch };
        let effects =
            step(&mut follower, 1, Input::Response { channel, result: Ok(Response::Fetch(response)) });
        let written = control_records(&appended(&effects));
        assert!(written.is_empty() || written == intact);
        accepted += usize::from(!written.is_empty());
    }
    assert!(accepted > 0, "some changes leave the batch intact");
}
