//! Changes to a group's state while its coordinators fail.

use protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use protocol::messages::initialize_share_group_state_request::{InitializeStateData, PartitionData};
use protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, OffsetCommitResponse,
};

use super::*;
use crate::consumer::commit_request;

impl Cluster {
    fn start_deleting(&self, groups: &[&str]) -> Client {
        let request =
            DeleteGroupsRequest { groups_names: groups.iter().map(|it| (*it).to_owned()).collect() };
        let client = self.retry(async move |brokers| {
            let mut client = Client::connect(brokers[0], "test").await?;
            client.send(2, &request).await?;
            Ok(client)
        });
        self.run_seconds(1);
        client
    }

    fn finish_deleting(&self, mut client: Client) -> Vec<ErrorCode> {
        let receiving = async move { client.receive(Duration::from_secs(100)).await };
        let response: DeleteGroupsResponse = self.run.clients.wait_for("a deletion", receiving).unwrap();
        response.results.iter().map(|it| ErrorCode(it.error_code)).collect()
    }
}

#[test]
#[ignore = "slow"]
fn the_next_group_coordinator_completes_a_deletion_and_an_initialization() {
    let mut cluster = Cluster::new(&[EARLIEST]);
    cluster.produce(1);
    let mut consumer = cluster.consumer("a");
    assert_eq!(cluster.fetch(&mut consumer, 100), "0-9#1");
    cluster.acknowledge(&mut consumer, &[(0, 9, &[ACCEPT])]);
    let initialized = |cluster: &Cluster| cluster.retry(async |brokers| admin::offsets(brokers).await).len();

    cluster.elect(SHARE_STATE_TOPIC, -1);
    let deletion = cluster.start_deleting(&[GROUP]);
    assert_eq!(cluster.finish_deleting(deletion), [ErrorCode::COORDINATOR_NOT_AVAILABLE]);
    cluster.elect("__consumer_offsets", 3);
    cluster.elect(SHARE_STATE_TOPIC, 2);
    cluster.run_seconds(15);

    // This one heartbeat starts an initialization only if the deletion is complete.
    cluster.elect(SHARE_STATE_TOPIC, -1);
    let mut membership = Membership { member_id: "b".to_owned(), ..Default::default() };
    cluster.retry(async move |brokers| membership.heartbeat(brokers, &[TOPIC]).await);
    cluster.run_seconds(30);
    assert_eq!(initialized(&cluster), 0);
    cluster.crash_all(Crash::PowerLoss);
    cluster.run_seconds(15);
    assert_eq!(initialized(&cluster), 2);
    assert_eq!(cluster.fetch(&mut cluster.consumer("b"), 100), "0-9#1");
}

#[test]
#[ignore = "slow"]
fn a_former_group_coordinator_does_not_retry_a_deletion() {
    let cluster = Cluster::new(&[EARLIEST]);
    cluster.produce(1);
    cluster.elect(SHARE_STATE_TOPIC, -1);
    let deletion = cluster.start_deleting(&[GROUP]);
    cluster.elect("__consumer_offsets", -1);
    assert_eq!(cluster.finish_deleting(deletion), [ErrorCode::NOT_COORDINATOR]);
    cluster.elect(SHARE_STATE_TOPIC, 2);
    assert_eq!(cluster.fetch(&mut cluster.consumer("a"), 100), "0-9#1");
}

#[test]
#[ignore = "slow"]
fn a_new_group_replaces_the_state_that_an_old_one_left_behind() {
    let mut cluster = Cluster::new(&[EARLIEST]);
    cluster.produce(1);
    assert_eq!(cluster.finish_deleting(cluster.start_deleting(&[GROUP])), [ErrorCode::NONE]);
    let partitions = vec![PartitionData { partition: 0, state_epoch: 10_000, start_offset: 5 }];
    let topics = vec![InitializeStateData { topic_id: cluster.partition.0, partitions }];
    let response: InitializeShareGroupStateResponse =
        cluster.run.call(1, 0, InitializeShareGroupStateRequest { group_id: GROUP.to_owned(), topics });
    assert_eq!(response.results[0].partitions[0].error_code, 0);
    cluster.join_and_leave();
    assert_eq!(cluster.fetch(&mut cluster.consumer("a"), 100), "0-9#1");
}

#[test]
#[ignore = "slow"]
fn a_group_and_its_topic_can_be_deleted_at_the_same_time() {
    let cluster = Cluster::new(&[]);
    cluster.elect(SHARE_STATE_TOPIC, -1);
    let deletion = cluster.start_deleting(&[GROUP]);
    let request =
        DeleteTopicsRequest { topic_names: vec![TOPIC.to_owned()], timeout_ms: 5000, ..Default::default() };
    assert_eq!(cluster.run.call::<_, DeleteTopicsResponse>(0, 5, request).responses[0].error_code, 0);
    cluster.elect(SHARE_STATE_TOPIC, 2);
    assert_eq!(cluster.finish_deleting(deletion), [ErrorCode::NONE]);
}

#[test]
#[ignore = "slow"]
fn only_the_deletion_of_a_share_group_gives_up_before_the_commit_timeout() {
    let settings = ["offsets.commit.timeout.ms=90000", "replica.lag.time.max.ms=35000"];
    let cluster = Cluster::with_settings(&settings, &[], &[]);
    let _: OffsetCommitResponse = cluster.run.call(0, 8, commit_request("plain", (TOPIC, 0), 0));
    cluster.run.world.separate(cluster.run.nodes[0].address.ip(), cluster.run.nodes[2].address.ip());
    let deletion = cluster.start_deleting(&[GROUP, "plain"]);
    assert_eq!(cluster.finish_deleting(deletion), [ErrorCode::COORDINATOR_NOT_AVAILABLE, ErrorCode::NONE]);
}

#[test]
fn describing_offsets_with_an_empty_or_a_huge_group_id_ends_quickly() {
    let cluster = Cluster::new(&[]);
    let describe = |group_id, partitions| {
        let topics = vec![DescribeShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned(), partitions }];
        let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics: Some(topics) }];
        let (request, started_ns) = (DescribeShareGroupOffsetsRequest { groups }, cluster.run.world.now_ns());
        let response: Option<DescribeShareGroupOffsetsResponse> = cluster.retry(async move |brokers| {
            let mut client = Client::connect(brokers[0], "test").await?;
            client.send(1, &request).await?;
            Ok(client.receive(TIMEOUT).await.ok())
        });
        assert!(cluster.run.world.now_ns() - started_ns < 1_000_000_000);
        response.map(|it| it.groups[0].topics[0].partitions[0].error_code)
    };
    assert_eq!(describe(String::new(), vec![0]), Some(0));
    assert_eq!(describe("g".repeat(32_000), vec![0; 5000]), None);
}

#[test]
#[ignore = "slow"]
fn nothing_is_confirmed_or_lost_while_every_disk_is_full() {
    let mut cluster = Cluster::new(&[EARLIEST]);
    let mut consumer = cluster.consumer("a");
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut consumer, 100), "0-9#1");
    cluster.acknowledge(&mut consumer, &[(2, 4, &[ACCEPT])]);
    cluster.run.nodes.iter().for_each(|node| node.disk.set_capacity(4096));
    cluster.run_seconds(15);
    assert_ne!(cluster.try_acknowledge(&mut consumer, &[(0, 0, &[ACCEPT])]), ErrorCode::NONE);
    cluster.run.nodes.iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
    cluster.run.nodes.iter().for_each(|node| node.disk.set_capacity(crate::node::DISK_BYTES));
    cluster.run.wait_for_all();
    cluster.run.wait_for_full_isr();
    cluster.run.elect(1);
    assert_eq!(cluster.fetch(&mut cluster.consumer("b"), 100), "0-1#1 5-9#1");
}
