//! What survives crashes, elections and an unavailable share coordinator, and how much of it is stored.

use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::*;

/// Accepts, rejects and releases records behind two that stay open.
const MIXED: &[Acknowledgement<'_>] = &[(2, 4, &[ACCEPT]), (5, 6, &[REJECT]), (7, 9, &[RELEASE])];

/// A cluster in which a consumer holds offsets 0 to 9.
fn holding(config: &'static [(&str, &str)]) -> (Cluster, Consumer) {
    let cluster = Cluster::new(config);
    let mut consumer = cluster.consumer("a");
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut consumer, 10), "0-9#1");
    (cluster, consumer)
}

#[test]
#[ignore = "slow"]
fn a_group_that_starts_at_the_end_loses_nothing_that_it_held_at_a_crash() {
    let mut cluster = Cluster::new(&[]);
    let mut consumer = cluster.consumer("a");
    cluster.produce(1);
    assert_eq!(cluster.fetch(&mut consumer, 10), "");
    cluster.produce(1);
    assert_eq!((cluster.lag(), &*cluster.fetch(&mut consumer, 10)), (10, "10-19#1"));
    cluster.crash_all(Crash::PowerLoss);
    assert_eq!(cluster.fetch(&mut cluster.consumer("b"), 100), "10-19#1");
}

#[test]
#[ignore = "slow"]
fn an_acknowledgement_waits_for_the_fsync_and_survives_a_power_loss() {
    let (mut cluster, mut consumer) = holding(&[EARLIEST]);
    cluster.run.nodes.iter().for_each(|node| node.sync_delay.set(Duration::from_millis(500)));
    let sent_ns = cluster.run.world.now_ns();
    cluster.acknowledge(&mut consumer, MIXED);
    assert!(cluster.run.world.now_ns() - sent_ns >= 500_000_000);
    cluster.crash_all(Crash::PowerLoss);
    assert_eq!((&*cluster.fetch(&mut cluster.consumer("b"), 100), cluster.lag()), ("0-1#1 7-9#2", 5));
}

#[test]
#[ignore = "slow"]
fn state_follows_the_leader_there_and_back_while_the_coordinator_moves() {
    let (cluster, mut first) = holding(&[EARLIEST]);
    cluster.elect(SHARE_STATE_TOPIC, 3);
    cluster.acknowledge(&mut first, MIXED);
    cluster.elect(TOPIC, 3);
    assert_eq!(cluster.try_acknowledge(&mut first, &[(0, 1, &[ACCEPT])]), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let mut second = cluster.consumer_at(3, "b");
    assert_eq!(cluster.fetch(&mut second, 100), "0-1#1 7-9#2");
    cluster.acknowledge(&mut second, &[(0, 0, &[ACCEPT]), (7, 9, &[ACCEPT])]);
    cluster.run.elect(1);
    assert_eq!(cluster.fetch(&mut first, 100), "1-1#1");
}

#[test]
#[ignore = "slow"]
fn locks_outlast_a_new_epoch_of_the_same_leader_but_not_another_leader() {
    let (cluster, mut holder) = holding(&[EARLIEST]);
    let epoch = |cluster: &Cluster| {
        let metadata = cluster.run.metadata();
        metadata.partitions().find(|(topic, _)| &*topic.name == TOPIC).unwrap().1.leader_epoch
    };
    let (mut other, first_epoch) = (cluster.consumer("b"), epoch(&cluster));
    (0..2).for_each(|_| cluster.elect(TOPIC, 1));
    assert_eq!((epoch(&cluster) - first_epoch, &*cluster.fetch(&mut other, 10)), (2, ""));
    cluster.acknowledge(&mut holder, &[(0, 4, &[ACCEPT])]);
    [3, 1].into_iter().for_each(|leader| cluster.elect(TOPIC, leader));
    assert_eq!(cluster.fetch(&mut other, 10), "5-9#1");
}

#[test]
#[ignore = "slow"]
fn a_deposed_leader_confirms_nothing_and_stops_delivering() {
    let (cluster, mut first) = holding(&[EARLIEST]);
    cluster.produce(1);
    cluster.run.world.separate(CONTROLLER.ip(), cluster.run.nodes[0].address.ip());
    cluster.elect(TOPIC, 3);
    let mut second = cluster.consumer_at(3, "b");
    assert_eq!(cluster.fetch(&mut second, 10), "0-9#1");
    cluster.acknowledge(&mut second, &[(0, 9, &[ACCEPT])]);
    assert_eq!(cluster.try_acknowledge(&mut first, MIXED), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(cluster.fetch(&mut first, 100), "NOT_LEADER_OR_FOLLOWER");
}

#[test]
#[ignore = "slow"]
fn a_deposed_leader_delivers_nothing_after_its_successor_has_even_if_it_was_the_coordinator() {
    for (coordinator, expected) in [(2, "NOT_LEADER_OR_FOLLOWER"), (1, "")] {
        let (cluster, mut first) = holding(&[EARLIEST]);
        cluster.elect(SHARE_STATE_TOPIC, coordinator);
        cluster.produce(1);
        cluster.acknowledge(&mut first, &[(0, 9, &[ACCEPT])]);
        cluster.run.world.separate(CONTROLLER.ip(), cluster.run.nodes[0].address.ip());
        let change = PartitionChangeRecord { leader: 2, isr: Some(vec![2, 3]), ..Default::default() };
        cluster.run.change_all(&change);
        cluster.run.world.run_for(Duration::from_millis(100));
        assert_eq!(cluster.fetch(&mut cluster.consumer_at(2, "b"), 10), "10-19#1");
        assert_eq!(cluster.fetch(&mut first, 10), expected);
    }
}

#[test]
fn records_are_delivered_although_a_write_takes_longer_than_the_lease() {
    let (cluster, mut consumer) = holding(&[EARLIEST]);
    cluster.produce(1);
    cluster.run.nodes.iter().for_each(|node| node.sync_delay.set(Duration::from_millis(700)));
    cluster.run_seconds(1);
    assert_eq!(cluster.fetch(&mut consumer, 10), "10-19#1");
}

#[test]
#[ignore = "slow"]
fn an_acknowledgement_is_not_confirmed_without_the_coordinator_but_stored_once_it_is_back() {
    let (mut cluster, mut consumer) = holding(&[EARLIEST]);
    cluster.elect(SHARE_STATE_TOPIC, -1);
    assert_eq!(cluster.try_acknowledge(&mut consumer, MIXED), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    cluster.elect(SHARE_STATE_TOPIC, 3);
    cluster.run_seconds(5);
    cluster.crash_all(Crash::PowerLoss);
    assert_eq!(cluster.fetch(&mut cluster.consumer("b"), 100), "0-1#1 7-9#2");
}

#[test]
#[ignore = "slow"]
fn a_dead_letter_that_was_pending_at_a_crash_is_written_afterwards() {
    let (mut cluster, mut consumer) = holding(&[EARLIEST, WITH_DEAD_LETTERS]);
    cluster.elect(DEAD_LETTERS, -1);
    cluster.acknowledge(&mut consumer, MIXED);
    cluster.crash_all(Crash::PowerLoss);
    assert_eq!(cluster.fetch(&mut cluster.consumer("b"), 100), "0-1#1 7-9#2");
    cluster.run_seconds(1);
    assert_eq!(cluster.dead_letters(), [(5, 1), (6, 1)]);
}

#[test]
#[ignore = "slow"]
fn the_state_log_is_pruned_and_what_remains_is_complete() {
    let (mut cluster, mut consumer) = holding(&[EARLIEST]);
    cluster.produce(19);
    assert_eq!(cluster.fetch(&mut consumer, 500), "10-199#1");
    for offset in (1..199).rev() {
        cluster.acknowledge(&mut consumer, &[(offset, offset, &[ACCEPT])]);
    }
    cluster.run_seconds(5);
    let [start, end] = [-2, -1].map(|timestamp| {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: SHARE_STATE_TOPIC.to_owned(), partitions }];
        let response: ListOffsetsResponse =
            cluster.run.call(1, 6, ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
        response.topics[0].partitions[0].offset
    });
    assert!(end >= 198 && end - start <= 15, "the log has the offsets {start}..{end}");
    cluster.crash_all(Crash::Killed);
    assert_eq!(cluster.fetch(&mut cluster.consumer("b"), 500), "0-0#1 199-199#1");
}
