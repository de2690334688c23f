//! Replicas that take records for remote although these have no copy, or may lose it.

use ::tiering::metadata::METADATA_TOPIC;
use protocol::messages::FetchRequest;

use super::*;
use crate::three_brokers::tests::followers::logged;

const ENABLE: [(&str, &str); 2] =
    [("remote.storage.enable", "true"), ("remote.log.delete.on.disable", "false")];
const KEEP_LOCAL: (&str, &str) = ("local.retention.bytes", "-2");
const COPY_LATER: (&str, &str) = ("remote.copy.lag.ms", "3600000");
const FOLLOWER_RACK: &str = "near";

/// Broker 3 has the metadata topic.
fn three_brokers(settings: &[&str]) -> Cluster {
    let cluster = Cluster::of_three(settings);
    cluster.create(METADATA_TOPIC, &[&[3], &[3]], &[("remote.storage.enable", "false"), KEEP_LOCAL]);
    cluster
}

/// The leader has offsets 4 to 12 locally, and broker 2 only the last. Then the copies are deleted.
fn disabled_with_follower_ahead(is_follower_down: bool) -> Cluster {
    let mut cluster = three_brokers(&[
        "follower.fetch.last.tiered.offset.enable=true",
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    ]);
    cluster.create(TOPIC, &[&[1, 2]], &[]);
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.produce(ORDERS, 5);
    cluster.wait_for_local_start(1, ORDERS, 4);
    cluster.configure(TOPIC, &[KEEP_LOCAL]);
    cluster.run_seconds(1);
    cluster.produce(ORDERS, 8);
    cluster.check_tier();
    cluster.node(2).settings.push(format!("broker.rack={FOLLOWER_RACK}"));
    cluster.start(2);
    cluster.run.wait_for_full_isr();
    cluster.wait_for_local_start(2, ORDERS, 12);
    cluster.run_seconds(2);
    assert!(!is_follower_down || cluster.node(2).stop(TIMEOUT));
    cluster.configure(TOPIC, &tier::DISABLE);
    cluster.wait_until("the copies are deleted", || cluster.keys(TOPIC, "").is_empty());
    cluster
}

/// Produces one more record. Then each broker is killed, and loses its segments below an offset.
fn crash_and_lose_segments(cluster: &mut Cluster, losses: &[(i32, i64)]) {
    for &(broker, _) in losses {
        assert!(cluster.node(broker).stop(TIMEOUT));
        cluster.start(broker);
        cluster.run_seconds(10);
    }
    cluster.produce(ORDERS, 1);
    for &(broker, offset) in losses {
        let lost = Vec::from_iter((0..offset).map(|it| format!("{TOPIC}-0/{it:020}.")));
        cluster.node(broker).crash(Crash::Killed);
        cluster.node(broker).keep_only(|path| !lost.iter().any(|it| path.starts_with(it)));
        assert_eq!(cluster.local_start_offset(broker, ORDERS), offset);
    }
}

/// Elects broker 2, which may have to be repaired first.
#[track_caller]
fn check_second_broker_serves(cluster: &Cluster, offsets: Range<i64>) {
    for _ in 0..2 {
        cluster.run.wait_for_full_isr();
        if cluster.leader(ORDERS) != 2 {
            cluster.elect(TOPIC, 2);
        }
        cluster.run_seconds(10);
    }
    assert_eq!((cluster.leader(ORDERS), cluster.list_offset(ORDERS, EARLIEST)), (2, Ok(offsets.start)));
    cluster.check_records(2, ORDERS, offsets);
}

#[test]
#[ignore = "slow"]
fn a_follower_that_lost_uncopied_segments_in_a_crash_is_repaired() {
    let mut cluster = three_brokers(&[]);
    cluster.create(TOPIC, &[&[1, 2]], &[KEEP_LOCAL, COPY_LATER]);
    cluster.produce(ORDERS, 13);
    crash_and_lose_segments(&mut cluster, &[(2, 4)]);
    cluster.start(2);
    cluster.run_seconds(20);
    assert_eq!((cluster.local_start_offset(2, ORDERS), cluster.keys(TOPIC, "").len()), (0, 0));
    check_second_broker_serves(&cluster, 0..14);
}

#[test]
#[ignore = "slow"]
fn a_gap_behind_the_first_copies_is_repaired() {
    let mut cluster = three_brokers(&[]);
    cluster.create(TOPIC, &[&[1, 2]], &[KEEP_LOCAL]);
    cluster.produce(ORDERS, 5);
    cluster.check_tier();
    cluster.configure(TOPIC, &[COPY_LATER]);
    cluster.run_seconds(1);
    cluster.produce(ORDERS, 8);
    crash_and_lose_segments(&mut cluster, &[(2, 8)]);
    cluster.start(2);
    cluster.run_seconds(20);
    assert_eq!((cluster.local_start_offset(2, ORDERS), cluster.keys(TOPIC, ".log").len()), (0, 1));
    check_second_broker_serves(&cluster, 0..14);
}

#[test]
#[ignore = "slow"]
fn a_leader_with_a_gap_gives_way_to_a_replica_with_a_smaller_one() {
    let mut cluster = three_brokers(&["broker.session.timeout.ms=20000"]);
    cluster.create(TOPIC, &[&[1, 2]], &[KEEP_LOCAL, COPY_LATER]);
    cluster.produce(ORDERS, 13);
    crash_and_lose_segments(&mut cluster, &[(1, 12), (2, 4)]);
    [1, 2].into_iter().for_each(|broker| cluster.start(broker));
    cluster.run_seconds(30);
    check_second_broker_serves(&cluster, 4..14);
}

#[test]
#[ignore = "slow"]
fn a_leader_with_a_gap_does_not_wait_for_a_replica_that_cannot_catch_up() {
    let mut cluster = three_brokers(&[]);
    cluster.create(TOPIC, &[&[1, 2]], &[KEEP_LOCAL, COPY_LATER, ("min.insync.replicas", "1")]);
    cluster.produce(ORDERS, 5);
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.produce(ORDERS, 8);
    crash_and_lose_segments(&mut cluster, &[(1, 8)]);
    [1, 2].into_iter().for_each(|broker| cluster.start(broker));
    check_second_broker_serves(&cluster, 8..14);
}

#[test]
#[ignore = "slow"]
fn the_error_about_a_gap_names_only_the_offsets_that_are_missing() {
    let lines = logged(|| {
        let mut cluster = three_brokers(&[]);
        cluster.create(TOPIC, &[&[1, 2]], &[KEEP_LOCAL, ("min.insync.replicas", "1")]);
        cluster.produce(ORDERS, 5);
        cluster.check_tier();
        cluster.configure(TOPIC, &[COPY_LATER]);
        cluster.run_seconds(1);
        cluster.produce(ORDERS, 4);
        crash_and_lose_segments(&mut cluster, &[(1, 8), (2, 8)]);
        [1, 2].into_iter().for_each(|broker| cluster.start(broker));
        cluster.run.wait_for_full_isr();
        cluster.configure(TOPIC, &[("remote.copy.lag.ms", "0"), ("local.retention.bytes", "1")]);
        cluster.produce(ORDERS, 7);
        [1, 2].into_iter().for_each(|broker| cluster.wait_for_local_start(broker, ORDERS, 16));
        let leader = cluster.leader(ORDERS);
        assert!(cluster.node(leader).stop(TIMEOUT));
        cluster.run_seconds(20);
    });
    assert!(
        lines.contains("the offsets 4 to 7 are in neither tier") && !lines.contains("below offset 16"),
        "{lines}"
    );
}

#[test]
fn consumers_are_not_sent_to_a_follower_for_records_whose_copies_are_deleted() {
    let cluster = disabled_with_follower_ahead(false);
    cluster.run_seconds(2);
    let preferred_replica = |offset: i64| {
        let request = FetchRequest { rack_id: FOLLOWER_RACK.to_owned(), ..fetch_request(ORDERS, offset, 0) };
        cluster.call::<_, FetchResponse>(1, 12, request).responses[0].partitions[0].preferred_read_replica
    };
    assert_eq!([4, 11, 12].map(preferred_replica), [-1, -1, 2]);
}

#[test]
#[ignore = "slow"]
fn a_follower_keeps_the_leaders_log_start_across_a_disabling() {
    let cluster = disabled_with_follower_ahead(false);
    cluster.configure(TOPIC, &ENABLE);
    cluster.check_tier();
    assert_eq!(cluster.local_start_offset(2, ORDERS), 12, "the follower needs no repair");
    check_second_broker_serves(&cluster, 4..13);
}

#[test]
#[ignore = "slow"]
fn a_leader_whose_records_are_not_copied_again_yet_is_repaired() {
    for is_follower_down in [false, true] {
        let mut cluster = disabled_with_follower_ahead(is_follower_down);
        cluster.configure(TOPIC, &[ENABLE[0], ENABLE[1], COPY_LATER]);
        if is_follower_down {
            cluster.start(2);
        }
        check_second_broker_serves(&cluster, 4..13);
        cluster.run.all_nodes_mut().for_each(|node| node.crash(Crash::Killed));
    }
}

#[test]
#[ignore = "slow"]
fn a_leader_with_a_gap_waits_for_the_replica_that_has_the_records() {
    let mut cluster = disabled_with_follower_ahead(false);
    cluster.configure(TOPIC, &[ENABLE[0], ENABLE[1], COPY_LATER]);
    cluster.run_seconds(2);
    assert!(cluster.node(1).stop(TIMEOUT));
    cluster.run_seconds(20);
    assert_eq!((cluster.leader(ORDERS), cluster.list_offset(ORDERS, EARLIEST)), (2, Ok(4)));
    cluster.start(1);
    cluster.wait_until("broker 1 leads again", || cluster.leader(ORDERS) == 1);
    check_second_broker_serves(&cluster, 4..13);
}

#[test]
#[ignore = "slow"]
fn a_follower_that_is_elected_after_a_disabling_starts_at_its_first_segment() {
    let cluster = disabled_with_follower_ahead(false);
    assert_eq!(cluster.list_offset(ORDERS, EARLIEST), Ok(4));
    check_second_broker_serves(&cluster, 12..13);
}

#[test]
#[ignore = "slow"]
fn a_disabling_that_arrives_after_the_next_enabling_deletes_nothing() {
    let cluster = three_brokers(&["broker.session.timeout.ms=600000"]);
    cluster.create(TOPIC, &[&[2]], &[]);
    cluster.create("padding", &[&[1]], &[]);
    cluster.produce(ORDERS, 5);
    cluster.wait_for_local_start(2, ORDERS, 4);
    cluster.run.world.partition(CONTROLLER.ip(), cluster.run.nodes[1].address.ip());
    cluster.run_seconds(1);
    cluster.configure(TOPIC, &tier::DISABLE);
    // More than one fetch of metadata, so that broker 2 applies the two changes separately.
    for broker in 1000..1045 {
        let replicas = Vec::from_iter((1000..4000).map(|index| format!("{index}:{broker}"))).join(",");
        cluster.configure("padding", &[("leader.replication.throttled.replicas", &replicas)]);
    }
    cluster.configure(TOPIC, &ENABLE);
    cluster.produce(ORDERS, 8);
    cluster.wait_for_local_start(2, ORDERS, 12);
    cluster.run.world.heal_network();
    cluster.run_seconds(15);
    assert_eq!(cluster.list_offset(ORDERS, EARLIEST), Ok(0));
    cluster.check_records(2, ORDERS, 0..13);
}

#[test]
#[ignore = "slow"]
fn a_second_unclean_election_finds_the_copies_of_the_first_branch() {
    let mut cluster = three_brokers(&[]);
    let unclean = [("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")];
    cluster.create(TOPIC, &[&[1, 2]], &unclean);
    cluster.produce(ORDERS, 4);
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.produce(ORDERS, 9);
    cluster.wait_for_local_start(1, ORDERS, 12);
    let first_branch = cluster.acknowledged.borrow().clone();
    for (stopped, started) in [(1, 2), (2, 1)] {
        assert!(cluster.node(stopped).stop(TIMEOUT));
        cluster.start(started);
        cluster.wait_until("the other broker leads", || cluster.leader(ORDERS) == started);
        cluster.run_seconds(1);
        if started == 2 {
            cluster.produce(ORDERS, 9);
            cluster.wait_for_local_start(2, ORDERS, 12);
            cluster.run_seconds(5);
        }
    }
    cluster.acknowledged.replace(first_branch);
    cluster.check_records(1, ORDERS, 0..13);
}
