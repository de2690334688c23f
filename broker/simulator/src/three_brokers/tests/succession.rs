//! A leader whose metadata has stopped advancing releases its clients, unless nobody can have replaced it.

use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::peer_health_request::NewLeader;
use protocol::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest,
    OffsetCommitResponse, PeerHealthRequest, PeerHealthResponse,
};

use super::*;
use crate::clients::{create_topic, topic};
use crate::slow_disk::Hang;
use crate::three_brokers::gray_faults::{ALL_PORTS, GrayFault, between, links};

const OTHERS: [i32; 3] = [2, 3, FIRST_CONTROLLER];
const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

/// Broker 1 leads [`TOPIC`] and coordinates all groups.
fn start_cluster() -> Run {
    let mut run = Run::of(World::new(1, false), ONE_CONTROLLER, &["offsets.topic.num.partitions=1"]);
    run.world.end_outliers();
    run.use_default_timeouts();
    run.start_first_nodes();
    let topic = topic(TOPIC, 1, 3, &[("min.insync.replicas", "2")]);
    run.clients.wait_for(TOPIC, create_topic(run.nodes[0].address, topic));
    coordinator(&run);
    run.elect(1);
    assert_eq!((run.produce(100, -1), commit(&run)), (ErrorCode::NONE, ErrorCode::NONE));
    run
}

fn coordinator(run: &Run) -> i32 {
    let request = FindCoordinatorRequest { key: "group".to_owned(), ..Default::default() };
    run.call::<_, FindCoordinatorResponse>(0, 3, request).node_id
}

fn commit(run: &Run) -> ErrorCode {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: "group".to_owned(), topics, ..Default::default() };
    ErrorCode(run.call::<_, OffsetCommitResponse>(0, 8, request).topics[0].partitions[0].error_code)
}

/// The leader that broker 1 names, and whether it lists itself as a broker.
fn described(run: &Run) -> (i32, bool) {
    let topics = Some(vec![MetadataRequestTopic { name: Some(TOPIC.to_owned()), ..Default::default() }]);
    let response: MetadataResponse = run.call(0, 12, MetadataRequest { topics, ..Default::default() });
    (response.topics[0].partitions[0].leader_id, response.brokers.iter().any(|it| it.node_id == 1))
}

#[test]
fn a_leader_without_the_controller_names_its_successor() {
    for cut in [links(&[1], &[FIRST_CONTROLLER], ALL_PORTS), links(&[1], &OTHERS, ALL_PORTS)] {
        let mut run = start_cluster();
        run.inject(&GrayFault::Cut(cut));
        let response: FetchResponse = run.call(0, 12, fetch_request((TOPIC, 0), 1, 3000));
        assert_eq!(ErrorCode(response.responses[0].partitions[0].error_code), NOT_LEADER);
        assert_eq!(described(&run), (run.metadata().leader_of(TOPIC), true));
        assert_eq!(coordinator(&run), run.metadata().leader_of("__consumer_offsets"));
        assert_eq!((run.produce(100, 1), commit(&run)), (NOT_LEADER, ErrorCode::NOT_COORDINATOR));
    }
}

#[test]
#[ignore = "slow"]
fn writes_do_not_wait_for_the_hung_disk_of_a_replaced_leader() {
    let hung = || {
        let mut run = start_cluster();
        run.inject(&GrayFault::HungDisk(vec![1], Hang::Writes));
        run
    };
    for acks in [1, -1] {
        assert_eq!(hung().produce(100, acks), NOT_LEADER, "acks={acks}");
    }
    assert_eq!(commit(&hung()), ErrorCode::NOT_COORDINATOR);
}

#[test]
fn an_isolated_leader_sends_its_clients_away_until_a_peer_is_back() {
    let (mut run, peers) = (start_cluster(), GrayFault::Cut(between(&[1], &[2, 3], ALL_PORTS)));
    run.inject(&GrayFault::Freeze(vec![FIRST_CONTROLLER]));
    run.inject(&peers);
    assert_eq!((run.produce(100, -1), commit(&run)), (NOT_LEADER, ErrorCode::NOT_COORDINATOR));
    assert_eq!((described(&run), coordinator(&run), run.fetch(0)), ((-1, false), -1, Err(NOT_LEADER)));

    run.repair(&peers);
    run.world.run_for(Duration::from_secs(5));
    assert_eq!(described(&run), (1, true));
    assert_eq!((run.produce(100, -1), commit(&run)), (ErrorCode::NONE, ErrorCode::NONE));
}

#[test]
fn a_node_that_is_not_registered_names_no_successor() {
    let run = start_cluster();
    let all: MetadataResponse = run.call(0, 12, MetadataRequest { topics: None, ..Default::default() });
    let leaders = all.topics.iter().zip(1_000_000..).map(|(it, offset)| NewLeader {
        offset,
        topic_id: it.topic_id,
        partition_index: 0,
        leader_id: 2,
        leader_epoch: 100,
    });
    let request = PeerHealthRequest {
        node_id: 2,
        broker_epoch: 999_999,
        leaders: leaders.collect(),
        ..Default::default()
    };
    assert_eq!(run.call::<_, PeerHealthResponse>(0, 0, request).error_code, 0);
    assert_eq!((described(&run), run.produce(100, -1)), ((1, true), ErrorCode::NONE));
}

#[test]
fn a_node_that_is_not_registered_learns_of_no_successor() {
    let run = start_cluster();
    run.elect(2);
    let is_told = |broker_epoch| {
        let request = PeerHealthRequest { node_id: 3, broker_epoch, ..Default::default() };
        !run.call::<_, PeerHealthResponse>(0, 0, request).leaders.is_empty()
    };
    assert_eq!([run.metadata().broker_epoch(3), 999_999].map(is_told), [true, false]);
}

#[test]
fn the_survivor_of_dead_nodes_keeps_serving_reads() {
    let mut run = start_cluster();
    run.inject(&GrayFault::Down(OTHERS.to_vec(), Crash::Killed));
    for _ in 0..10 {
        run.world.run_for(Duration::from_millis(500));
        assert_eq!(described(&run), (1, true));
        assert!(run.fetch(0).unwrap() > 100);
    }
}
