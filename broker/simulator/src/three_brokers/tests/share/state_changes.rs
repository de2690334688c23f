//! A group's state is deleted and initialized although both of its coordinators fail in between.

use protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use super::*;

#[test]
fn the_next_group_coordinator_completes_a_deletion_and_an_initialization() {
    let mut cluster = Cluster::new(&[EARLIEST]);
    cluster.produce(1);
    let mut consumer = cluster.consumer("a");
    assert_eq!(cluster.fetch(&mut consumer, 100), "0-9#1");
    cluster.acknowledge(&mut consumer, &[(0, 9, &[ACCEPT])]);
    let initialized = |cluster: &Cluster| cluster.retry(async |brokers| admin::offsets(brokers).await).len();

    cluster.elect(SHARE_STATE_TOPIC, -1);
    let request = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] };
    let response: DeleteGroupsResponse = cluster.run.call(0, 2, request);
    assert_eq!(ErrorCode(response.results[0].error_code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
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
