//! Groups in the real process: deletion of their topics, the limit on groups per request, and the empty group
//! id.

use std::time::Duration;

use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::*;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{Received, Wire};

const SETTINGS: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\n";
const TIMEOUT: Duration = Duration::from_secs(60);

fn start(directory: &TestDir) -> (Server, Wire) {
    let broker = Server::with_config(directory, SETTINGS);
    let mut wire = Wire::connect(broker.address());
    let request = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
    let found: FindCoordinatorResponse = wire.call(3, &request);
    assert_eq!(found.error_code, 0, "FindCoordinator responds once __consumer_offsets exists");
    (broker, wire)
}

fn commit(wire: &mut Wire, topic: &str) {
    let partition = OffsetCommitRequestPartition { committed_offset: 5, ..Default::default() };
    let topic = OffsetCommitRequestTopic {
        name: topic.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: "g".to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let response: OffsetCommitResponse = wire.call(8, &request);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

#[test]
fn deleting_a_topic_deletes_its_offsets_and_leaves_no_parked_requests() {
    let directory = TestDir::new("groups-topic-gone");
    let (broker, mut wire) = start(&directory);
    wire.create_topic("t", 1);
    commit(&mut wire, "t");
    assert_eq!(broker.sum("millstream_group_offsets"), 1);
    let gone = DeleteTopicState { name: Some("t".to_owned()), ..Default::default() };
    let request = DeleteTopicsRequest { topics: vec![gone], timeout_ms: 10_000, ..Default::default() };
    let response: DeleteTopicsResponse = wire.call(6, &request);
    assert_eq!(response.responses[0].error_code, 0);
    wait_until(TIMEOUT, "the offset is deleted", || broker.sum("millstream_group_offsets") == 0);
    assert_eq!(broker.sum("millstream_group_requests_parked"), 0);
}

#[test]
#[ignore = "slow"]
fn a_group_with_very_many_offsets_is_deleted_completely_and_durably() {
    const PARTITIONS: i32 = 9_000;
    let directory = TestDir::new("groups-large");
    let (broker, mut wire) = start(&directory);
    for name in ["t", "u", "v"] {
        wire.create_topic(name, PARTITIONS);
        let partition = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: 5,
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: name.to_owned(),
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: "g".to_owned(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let response: OffsetCommitResponse = wire.call(8, &request);
        assert!(response.topics[0].partitions.iter().all(|partition| partition.error_code == 0));
    }
    assert_eq!(broker.sum("millstream_group_offsets"), 27_000);
    assert_eq!(broker.sum("millstream_group_offsets_omitted"), 17_000);
    let request = DeleteGroupsRequest { groups_names: vec!["g".to_owned()] };
    let response: DeleteGroupsResponse = wire.call(2, &request);
    assert_eq!(response.results[0].error_code, 0);
    let nothing_is_left = |broker: &Server| {
        assert_eq!(broker.sum("millstream_group_offsets"), 0);
        assert_eq!(broker.sum("millstream_groups"), 0);
    };
    nothing_is_left(&broker);
    // Dropping the broker kills it.
    drop(broker);
    let (broker, mut wire) = start(&directory);
    let response: DeleteGroupsResponse = wire.call(2, &request);
    assert_eq!(response.results[0].error_code, 69, "there is no such group");
    nothing_is_left(&broker);
}

#[test]
fn the_number_of_groups_per_request_is_limited() {
    let directory = TestDir::new("groups-many-names");
    let (broker, mut wire) = start(&directory);
    let named =
        |count| DescribeGroupsRequest { groups: vec!["a group".to_owned(); count], ..Default::default() };
    let response: DescribeGroupsResponse = wire.call(5, &named(25_000));
    assert_eq!(response.groups.len(), 25_000);
    let rejected = wire.try_call::<_, DescribeGroupsResponse>(5, &named(25_001));
    assert!(matches!(rejected, Err(Received::Closed)));
    let mut again = Wire::connect(broker.address());
    let response: DescribeGroupsResponse = again.call(5, &named(1));
    assert_eq!(response.groups.len(), 1);
}

#[test]
fn an_empty_consumer_group_id_is_rejected() {
    let directory = TestDir::new("groups-no-name");
    let (_broker, mut wire) = start(&directory);
    let join = ConsumerGroupHeartbeatRequest { member_id: "m".to_owned(), ..Default::default() };
    let response: ConsumerGroupHeartbeatResponse = wire.call(1, &join);
    assert_eq!(
        (response.error_code, response.error_message.as_deref()),
        (42, Some("GroupId can't be empty."))
    );
    let request = ConsumerGroupDescribeRequest { group_ids: vec![String::new()], ..Default::default() };
    let response: ConsumerGroupDescribeResponse = wire.call(1, &request);
    assert_eq!((response.groups[0].error_code, &response.groups[0].error_message), (24, &None));
}
