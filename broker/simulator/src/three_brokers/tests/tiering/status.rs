//! What an operator sets and sees: defaults, metrics, DescribeTiering and log lines.

use protocol::messages::describe_tiering_response::TieredPartition;
use protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, DescribeTieringRequest, DescribeTieringResponse,
};

use super::*;
use crate::three_brokers::tests::followers::logged;

fn describe(cluster: &Cluster, broker: i32) -> Vec<TieredPartition> {
    cluster.call::<_, DescribeTieringResponse>(broker, 0, DescribeTieringRequest { topics: None }).partitions
}

#[test]
fn metrics_follow_segments_from_the_backlog_to_their_deletion() {
    let cluster = Cluster::of_one(&[]);
    cluster.stop_store();
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 9);
    cluster.run_seconds(10);
    let bytes = 8 * cluster.fetch(1, ORDERS, 8).records.unwrap().len();
    let (page, now_s) = (cluster.metrics(1), cluster.run.world.wall_ms() as f64 / 1000.0);
    page.assert_values(&[
        ("tier_copy_backlog_segments", 2),
        ("tier_copy_backlog_bytes", bytes),
        ("tier_partition_copy_backlog_bytes partition=0", bytes),
        ("tier_failing_partitions", 1),
        ("tier_partition_failing partition=0", 1),
        ("tier_errors_total operation=read", 0),
    ]);
    page.assert_within("tier_partition_last_error_time_seconds", now_s - 5.0..=now_s);
    page.assert_within("tier_errors_total operation=copy", 3.0..=20.0);

    cluster.bucket.heal();
    cluster.wait_for_local_start(1, ORDERS, 8);
    (0..2).for_each(|_| cluster.check_records(1, ORDERS, 0..9));
    let page = cluster.metrics(1);
    page.assert_values(&[
        ("tier_copy_backlog_bytes", 0),
        ("tier_failing_partitions", 0),
        ("tier_remote_segments", 2),
        ("tier_remote_bytes", bytes),
        ("tier_copied_segments_total", 2),
        ("tier_copied_bytes_total", bytes),
        ("tier_downloaded_bytes_total", bytes),
        ("tier_fetched_bytes_total", 2 * bytes),
    ]);
    page.assert_within("tier_cache_bytes", bytes as f64..=2.0 * bytes as f64);

    cluster.stop_store();
    assert_eq!(cluster.delete_records(ORDERS, 4), ErrorCode::NONE);
    cluster.run_seconds(10);
    cluster.metrics(1).assert_values(&[("tier_delete_backlog_segments", 1), ("tier_failing_partitions", 1)]);
    cluster.bucket.heal();
    cluster.run_seconds(10);
    cluster.metrics(1).assert_values(&[
        ("tier_delete_backlog_segments", 0),
        ("tier_deleted_segments_total", 1),
        ("tier_failing_partitions", 0),
        ("tier_remote_bytes", bytes / 2),
    ]);
}

#[test]
fn only_the_leader_describes_a_partition() {
    let cluster = Cluster::of_three(&[]);
    cluster.create(TOPIC, &[&[1, 2]], &[]);
    cluster.produce(ORDERS, 9);
    for (leader, follower) in [(1, 2), (2, 1)] {
        cluster.elect(TOPIC, leader);
        cluster.wait_for_local_start(leader, ORDERS, 8);
        let it = describe(&cluster, leader).remove(0);
        assert_eq!((it.log_start_offset, it.last_tiered_offset, it.local_start_offset), (0, 7, 8));
        assert_eq!(it.remote_bytes, 8 * it.local_bytes);
        assert_eq!(describe(&cluster, follower), []);
    }
}

#[test]
fn an_outage_is_logged_at_intervals_and_its_end_once() {
    let lines = logged(|| {
        let cluster = Cluster::of_one(&[]);
        cluster.stop_store();
        cluster.create(TOPIC, &[&[1]], &[]);
        cluster.produce(ORDERS, 5);
        cluster.run_seconds(45);
        cluster.bucket.heal();
        cluster.wait_for_local_start(1, ORDERS, 4);
    });
    let count = |text| lines.lines().filter(|it| it.contains(text) && it.contains("\"copy\"")).count();
    assert_eq!([count("operation failed"), count("succeeds again")], [2, 1], "{lines}");
}

#[test]
fn a_brokers_default_does_not_compact_a_tiered_topic() {
    let cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[]);
    let changed = |setting| cluster.alter_configs(ResourceKind::Broker, "1", &[setting]);
    assert_ne!(changed(("log.local.retention.ms", "-1")), ErrorCode::NONE);
    assert_eq!(changed(("log.cleanup.policy", "compact")), ErrorCode::NONE);
    // A compacted topic would reject these records, which have no keys.
    cluster.produce(ORDERS, 5);
    cluster.wait_for_local_start(1, ORDERS, 4);
}

/// The follower fetches a compacted log, so its first leader epoch starts later than that of the copies.
#[test]
#[ignore = "slow"]
fn a_follower_whose_local_retention_stalls_reports_it() {
    let mut cluster = Cluster::of_three(&[]);
    let compacted = [
        ("remote.storage.enable", "false"),
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("min.insync.replicas", "1"),
    ];
    cluster.create(TOPIC, &[&[1, 2]], &compacted);
    [2, 1].into_iter().for_each(|leader| cluster.elect(TOPIC, leader));
    assert!(cluster.node(2).stop(TIMEOUT));
    for key in [0; 6].into_iter().chain(1..8) {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        batch.append(cluster.run.world.wall_ms(), Some(&[key]), Some(&[0; VALUE_BYTES]), &[]).unwrap();
        let request = produce_request(ORDERS, batch.build().unwrap().into());
        assert_eq!(
            cluster.call::<_, ProduceResponse>(1, 12, request).responses[0].partition_responses[0].error_code,
            0
        );
    }
    cluster.wait_until("the first records are compacted away", || {
        let records = cluster.fetch(1, ORDERS, 0).records.unwrap();
        batches(&records).next().unwrap().unwrap().base_offset() == 5
    });
    cluster.start(2);
    cluster.run.wait_for_full_isr();
    cluster.configure(TOPIC, &[("cleanup.policy", "delete"), ("remote.storage.enable", "true")]);
    cluster.run_seconds(1);
    cluster.produce(ORDERS, 8);
    cluster.wait_for_local_start(1, ORDERS, 20);
    let lines = logged(|| cluster.run_seconds(120));
    assert_eq!(cluster.local_start_offset(2, ORDERS), 0);
    assert!(lines.contains("local retention stops at offset 0"), "{lines}");

    cluster.elect(TOPIC, 2);
    cluster.produce(ORDERS, 4);
    cluster.wait_for_local_start(2, ORDERS, 9);
    cluster.run_seconds(10);
    cluster.metrics(2).assert_values(&[("tier_failing_partitions", 0)]);
}

#[test]
#[ignore = "slow"]
fn backups_are_counted() {
    let cluster = Cluster::of_one(&["tier_backup_interval_ms=60000"]);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 5);
    cluster.run_seconds(30);
    let before = cluster.metrics(1);
    cluster.run_seconds(120);
    cluster.metrics(1).since(&before).assert_values(&[("tier_backups_total", 2)]);
}

#[test]
fn a_quiet_partition_is_copied_after_the_upload_interval() {
    for (settings, segment_ms) in [(&[][..], "60000"), (&["tier_upload_interval_ms=60000"], "604800000")] {
        let cluster = Cluster::of_one(settings);
        cluster.create(TOPIC, &[&[1]], &[("local.retention.bytes", "-2"), ("segment.ms", segment_ms)]);
        cluster.produce(ORDERS, 1);
        cluster.run_seconds(50);
        // A later record does not postpone the copy.
        cluster.produce(ORDERS, 1);
        assert_eq!(cluster.list_offset(ORDERS, -5), Ok(-1));
        let page = cluster.metrics(1);
        cluster.run_seconds(15);
        assert_eq!(cluster.list_offset(ORDERS, -5), Ok(1));
        page.assert_within("tier_uncopied_age_seconds", 49.0..=50.0);
        cluster.metrics(1).assert_values(&[("tier_uncopied_age_seconds", 0)]);
    }
}

#[test]
fn segments_behind_an_open_transaction_are_a_backlog() {
    let cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce_in(&mut cluster.begin("open"), ORDERS);
    cluster.produce(ORDERS, 8);
    cluster.run_seconds(3);
    cluster.metrics(1).assert_values(&[("tier_copy_backlog_segments", 2), ("tier_remote_segments", 0)]);
}

#[test]
fn a_topic_whose_name_is_too_long_for_the_store_still_expires() {
    let (cluster, partition) = (Cluster::of_one(&[]), (&*"t".repeat(240).leak(), 0));
    cluster.bucket.fail_with(|it| (it.key.len() > 255).then_some(StoreFault::Refuse(ErrorKind::Unsupported)));
    cluster.create(partition.0, &[&[1]], &[("retention.ms", "10000")]);
    cluster.produce(partition, 5);
    cluster.run_seconds(5);
    let error = describe(&cluster, 1).remove(0).last_error.unwrap();
    cluster.wait_until("the records expire", || cluster.list_offset(partition, EARLIEST) == Ok(5));
    assert!(error.contains("name is too long"), "{error}");
}

#[test]
fn offsets_can_be_added_to_the_first_transaction_of_a_cluster() {
    let cluster = Cluster::of_one(&[]);
    let Transaction { id, header: BatchHeader { producer_id, producer_epoch, .. } } = cluster.begin("first");
    let (transactional_id, group_id) = (id.to_owned(), "group".to_owned());
    let request = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
    assert_eq!(cluster.call::<_, AddOffsetsToTxnResponse>(1, 3, request).error_code, 0);
}
