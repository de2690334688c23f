//! Local retention, the log start offset, and followers that start from the tier.

use super::*;

/// Three replicas, led by broker 1, of which broker 3 is down and out of sync.
fn without_third_replica(settings: &[&str], topic_settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::of_three(settings);
    cluster.create(TOPIC, &[&[1, 2, 3]], topic_settings);
    stop(&mut cluster, 3);
    cluster
}

fn stop(cluster: &mut Cluster, broker: i32) {
    assert!(cluster.node(broker).stop(Duration::from_secs(60)));
}

fn is_in_sync(cluster: &Cluster, topic: &str, broker: i32) -> bool {
    cluster.run.metadata().image().topics.by_name(topic).unwrap().partition(0).unwrap().isr.contains(&broker)
}

#[test]
#[ignore = "slow"]
fn a_follower_takes_the_start_epochs_and_producers_from_the_tier() {
    let mut cluster = without_third_replica(&[], &[]);
    let header =
        BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..BatchHeader::default() };
    let timestamp_ms = cluster.run.world.wall_ms();
    cluster.produce(ORDERS, 3);
    assert_eq!(cluster.produce_batch(ORDERS, header, None, timestamp_ms), Ok(3));
    // The last epoch starts exactly at the local log start offset.
    for (leader, count) in [(2, 6), (1, 6), (2, 2)] {
        cluster.elect(TOPIC, leader);
        cluster.produce(ORDERS, count);
    }
    assert_eq!(cluster.delete_records(ORDERS, 2), ErrorCode::NONE);
    cluster.wait_for_local_start(1, ORDERS, 16);
    cluster.wait_for_local_start(2, ORDERS, 16);
    cluster.start(3);
    cluster.run.wait_for_full_isr();
    cluster.node(3).crash(Crash::PowerLoss);
    cluster.start(3);
    cluster.run.wait_for_full_isr();
    cluster.elect(TOPIC, 3);
    assert_eq!((cluster.list_offset(ORDERS, EARLIEST), cluster.local_start_offset(3, ORDERS)), (Ok(2), 16));
    assert_eq!(cluster.produce_batch(ORDERS, header, None, timestamp_ms), Ok(3));
    cluster.check_records(3, ORDERS, 2..18);
}

#[test]
#[ignore = "slow"]
fn an_empty_follower_starts_at_the_last_tiered_offset_if_configured() {
    for (is_enabled, local_start) in [(false, 8), (true, 20)] {
        let setting = format!("follower.fetch.last.tiered.offset.enable={is_enabled}");
        let mut cluster = without_third_replica(&[&setting], &[("local.retention.bytes", "12000")]);
        cluster.produce(ORDERS, 22);
        cluster.wait_for_local_start(1, ORDERS, 8);
        cluster.run_seconds(5);
        cluster.start(3);
        cluster.run.wait_for_full_isr();
        assert_eq!(cluster.local_start_offset(3, ORDERS), local_start);
    }
}

#[test]
#[ignore = "slow"]
fn a_follower_that_waits_for_the_store_replicates_its_other_partitions() {
    let mut cluster = Cluster::of_three(&[]);
    cluster.create(TOPIC, &[&[1, 2, 3]], &[]);
    cluster.create("plain", &[&[1, 2, 3]], &[("remote.storage.enable", "false")]);
    cluster.produce(ORDERS, 10);
    cluster.wait_for_local_start(1, ORDERS, 8);
    stop(&mut cluster, 3);
    cluster.node(3).replace_disk();
    cluster.produce(("plain", 0), 5);
    cluster.stop_store();
    cluster.start(3);
    cluster.wait_until("the other topic is in sync", || is_in_sync(&cluster, "plain", 3));
    cluster.run_seconds(5);
    assert!(!is_in_sync(&cluster, TOPIC, 3));
    cluster.bucket.heal();
    cluster.run.wait_for_full_isr();
    cluster.elect(TOPIC, 3);
    cluster.check_records(3, ORDERS, 0..10);
}

#[test]
#[ignore = "slow"]
fn a_follower_that_diverges_below_its_local_start_restarts_from_the_tier() {
    let mut cluster = Cluster::of_three(&[]);
    cluster.create(TOPIC, &[&[1, 3]], &[("unclean.leader.election.enable", "true")]);
    cluster.produce(ORDERS, 6);
    cluster.wait_for_local_start(3, ORDERS, 4);
    stop(&mut cluster, 3);
    cluster.produce(ORDERS, 8);
    cluster.wait_for_local_start(1, ORDERS, 12);
    stop(&mut cluster, 1);
    cluster.start(3);
    cluster.wait_until("broker 3 leads", || cluster.leader(ORDERS) == 3);
    cluster.run_seconds(2);
    cluster.produce(ORDERS, 8);
    cluster.wait_for_local_start(3, ORDERS, 12);
    cluster.start(1);
    cluster.run.wait_for_full_isr();
    cluster.elect(TOPIC, 1);
    cluster.check_records(1, ORDERS, 0..14);
}

#[test]
fn retention_deletes_nothing_that_has_no_copy() {
    let cluster = Cluster::of_one(&[]);
    cluster.stop_store();
    cluster.create(TOPIC, &[&[1]], &[("local.retention.ms", "1000"), ("retention.ms", "2000")]);
    cluster.produce(ORDERS, 10);
    cluster.run_seconds(10);
    cluster.check_records(1, ORDERS, 0..10);
    cluster.bucket.heal();
    cluster.wait_until("all records have expired", || cluster.list_offset(ORDERS, EARLIEST) == Ok(10));
}

#[test]
fn the_active_segment_of_a_closed_log_is_rolled_copied_and_deleted() {
    let mut cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[("local.retention.ms", "20000")]);
    cluster.produce(ORDERS, 2);
    stop(&mut cluster, 1);
    cluster.start(1);
    cluster.wait_for_local_start(1, ORDERS, 2);
    cluster.node(1).crash(Crash::PowerLoss);
    cluster.start(1);
    cluster.produce(ORDERS, 1);
    cluster.check_records(1, ORDERS, 0..3);
}

#[test]
#[ignore = "slow"]
fn disabling_moves_the_log_start_to_the_local_one_on_every_replica() {
    let mut cluster = without_third_replica(&[], &[]);
    cluster.produce(ORDERS, 10);
    cluster.wait_for_local_start(1, ORDERS, 8);
    cluster.wait_for_local_start(2, ORDERS, 8);
    cluster.configure(TOPIC, &tier::DISABLE);
    cluster.start(3);
    cluster.run.wait_for_full_isr();
    for leader in [2, 3, 1] {
        cluster.elect(TOPIC, leader);
        assert_eq!(cluster.list_offset(ORDERS, EARLIEST), Ok(8));
        cluster.check_records(leader, ORDERS, 8..10);
    }
}

#[test]
fn lost_leader_epochs_are_restored_from_the_tier() {
    let mut cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 10);
    cluster.wait_for_local_start(1, ORDERS, 8);
    let node = cluster.node(1);
    node.crash(Crash::Killed);
    node.disk.put(&format!("{TOPIC}-0/{}", storage::format::LEADER_EPOCHS), b"");
    let catalogues: Vec<_> = node.disk.paths().into_iter().filter(|it| it.contains("catalogue")).collect();
    catalogues.iter().for_each(|name| node.remove_directory(name));
    cluster.start(1);
    cluster.check_records(1, ORDERS, 0..10);
    cluster.check_tier();
    assert_eq!(cluster.remote_segments(ORDERS).len(), 2);
}

#[test]
fn a_segment_with_a_future_timestamp_ages_by_its_file() {
    let cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[("local.retention.ms", "10000"), ("local.retention.bytes", "-2")]);
    let now_ms = cluster.run.world.wall_ms();
    cluster.any_broker().disk.set_modified_ms(now_ms);
    cluster.produce_at(ORDERS, now_ms + 3_000_000);
    cluster.produce(ORDERS, 5);
    cluster.run_seconds(5);
    assert_eq!(cluster.local_start_offset(1, ORDERS), 0);
    cluster.wait_for_local_start(1, ORDERS, 6);
    cluster.check_records(1, ORDERS, 0..6);
}

#[test]
#[ignore = "slow"]
fn a_follower_with_another_store_keeps_its_segments() {
    let mut cluster = without_third_replica(&[], &[]);
    cluster.node(3).bucket = Some(Bucket::new(&cluster.run.world));
    cluster.start(3);
    cluster.run.wait_for_full_isr();
    cluster.produce(ORDERS, 10);
    cluster.wait_for_local_start(2, ORDERS, 8);
    cluster.run_seconds(5);
    assert_eq!(cluster.local_start_offset(3, ORDERS), 0);
}

#[test]
fn a_leader_without_tiered_storage_keeps_the_log_start_until_a_local_segment_expires() {
    let mut cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[("retention.ms", "30000")]);
    cluster.produce(ORDERS, 10);
    cluster.wait_for_local_start(1, ORDERS, 8);
    stop(&mut cluster, 1);
    cluster.node(1).settings.push("remote.log.storage.system.enable=false".to_owned());
    cluster.start(1);
    cluster.run_seconds(5);
    assert_eq!(cluster.list_offset(ORDERS, EARLIEST), Ok(0));
    cluster.wait_for_local_start(1, ORDERS, 10);
}
