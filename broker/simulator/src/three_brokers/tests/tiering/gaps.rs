//! Replicas that take records for remote although these have no copy, or may lose it.

use ::tiering::metadata::METADATA_TOPIC;

use super::*;

const ENABLE: [(&str, &str); 2] =
    [("remote.storage.enable", "true"), ("remote.log.delete.on.disable", "false")];
const KEEP_LOCAL: (&str, &str) = ("local.retention.bytes", "-2");

/// Broker 3 has the metadata topic.
fn three_brokers(settings: &[&str]) -> Cluster {
    let cluster = Cluster::of_three(settings);
    cluster.create(METADATA_TOPIC, &[&[3], &[3]], &[("remote.storage.enable", "false"), KEEP_LOCAL]);
    cluster
}

/// The leader has offsets 4 to 12 locally, and broker 2 only the last. Then the copies are deleted.
fn disabled_with_follower_ahead(is_follower_down: bool) -> Cluster {
    let mut cluster = three_brokers(&["follower.fetch.last.tiered.offset.enable=true"]);
    cluster.create(TOPIC, &[&[1, 2]], &[]);
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.produce(ORDERS, 5);
    cluster.wait_for_local_start(1, ORDERS, 4);
    cluster.configure(TOPIC, &[KEEP_LOCAL]);
    cluster.run_seconds(1);
    cluster.produce(ORDERS, 8);
    cluster.check_tier();
    cluster.start(2);
    cluster.run.wait_for_full_isr();
    cluster.wait_for_local_start(2, ORDERS, 12);
    cluster.run_seconds(2);
    assert!(!is_follower_down || cluster.node(2).stop(TIMEOUT));
    cluster.configure(TOPIC, &tier::DISABLE);
    cluster.wait_until("the copies are deleted", || cluster.keys(TOPIC, "").is_empty());
    cluster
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
fn a_follower_that_lost_uncopied_segments_in_a_crash_is_repaired() {
    let mut cluster = three_brokers(&[]);
    cluster.create(TOPIC, &[&[1, 2]], &[KEEP_LOCAL, ("remote.copy.lag.ms", "3600000")]);
    cluster.produce(ORDERS, 13);
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.start(2);
    cluster.run.wait_for_full_isr();
    cluster.produce(ORDERS, 1);
    cluster.node(2).crash(Crash::Killed);
    cluster.node(2).keep_only(|path| !path.starts_with(&format!("{TOPIC}-0/{:020}.", 0)));
    assert_eq!(cluster.local_start_offset(2, ORDERS), 4);
    cluster.start(2);
    cluster.run_seconds(20);
    assert_eq!((cluster.local_start_offset(2, ORDERS), cluster.keys(TOPIC, "").len()), (0, 0));
    check_second_broker_serves(&cluster, 0..14);
}

#[test]
fn a_follower_keeps_the_leaders_log_start_across_a_disabling() {
    let cluster = disabled_with_follower_ahead(false);
    cluster.configure(TOPIC, &ENABLE);
    cluster.check_tier();
    assert_eq!(cluster.local_start_offset(2, ORDERS), 12, "the follower needs no repair");
    check_second_broker_serves(&cluster, 4..13);
}

#[test]
fn a_leader_whose_records_are_not_copied_again_yet_is_repaired() {
    for is_follower_down in [false, true] {
        let mut cluster = disabled_with_follower_ahead(is_follower_down);
        cluster.configure(TOPIC, &[ENABLE[0], ENABLE[1], ("remote.copy.lag.ms", "3600000")]);
        if is_follower_down {
            cluster.start(2);
        }
        check_second_broker_serves(&cluster, 4..13);
        cluster.run.all_nodes_mut().for_each(|node| node.crash(Crash::Killed));
    }
}

#[test]
fn a_leader_with_a_gap_waits_for_the_replica_that_has_the_records() {
    let mut cluster = disabled_with_follower_ahead(false);
    cluster.configure(TOPIC, &[ENABLE[0], ENABLE[1], ("remote.copy.lag.ms", "3600000")]);
    cluster.run_seconds(2);
    assert!(cluster.node(1).stop(TIMEOUT));
    cluster.run_seconds(20);
    assert_eq!((cluster.leader(ORDERS), cluster.list_offset(ORDERS, EARLIEST)), (2, Ok(4)));
    cluster.start(1);
    cluster.wait_until("broker 1 leads again", || cluster.leader(ORDERS) == 1);
    check_second_broker_serves(&cluster, 4..13);
}

#[test]
fn a_follower_that_is_elected_after_a_disabling_starts_at_its_first_segment() {
    let cluster = disabled_with_follower_ahead(false);
    assert_eq!(cluster.list_offset(ORDERS, EARLIEST), Ok(4));
    check_second_broker_serves(&cluster, 12..13);
}

#[test]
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
