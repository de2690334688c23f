//! `__remote_log_metadata`: its snapshot, its availability and its protection.

use ::tiering::metadata::{METADATA_TOPIC, Snapshot, SnapshotFile, metadata_partition};
use protocol::ids::Uuid;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::*;

const FILE: &str = "millstream-remote-log-metadata";
const ONE_PARTITION: &str = "rlmm.config.remote.log.metadata.topic.num.partitions=1";
const TWO_PARTITIONS: &str = "rlmm.config.remote.log.metadata.topic.num.partitions=2";
const NOT_TIERED: [(&str, &str); 2] = [("remote.storage.enable", "false"), ("local.retention.bytes", "-2")];

fn id_of(cluster: &Cluster, topic: &str) -> Uuid {
    cluster.run.metadata().image().topics.by_name(topic).unwrap().id
}

fn with_remote_records(count: usize) -> Cluster {
    let cluster = Cluster::of_one(&[ONE_PARTITION]);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, count + 1);
    cluster.wait_for_local_start(1, ORDERS, count as i64);
    cluster
}

fn text_batch() -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(0, None, Some(b"text"), &[]).unwrap();
    batch.build().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_restart_reads_only_the_records_after_the_snapshot() {
    let mut cluster = with_remote_records(220);
    cluster.wait_until("the snapshot is saved", || cluster.any_broker().disk.is_durable(FILE));
    cluster.produce(ORDERS, 8);
    cluster.wait_for_local_start(1, ORDERS, 228);
    assert!(cluster.node(1).stop(TIMEOUT));
    cluster.node(1).disk.flip_bit("__remote_log_metadata-0/00000000000000000000.log", 80, 0);
    cluster.start(1);
    cluster.check_records(1, ORDERS, 0..229);
}

#[test]
fn a_snapshot_that_is_corrupt_or_of_another_log_is_ignored() {
    let mut cluster = with_remote_records(8);
    let id = id_of(&cluster, METADATA_TOPIC);
    let file = |topic_id, snapshot| SnapshotFile { topic_id, snapshots: vec![snapshot] }.encode().unwrap();
    // Each would hide the first segment.
    let diverged = Snapshot::new(0, 1, 0).apply_batches(&text_batch(), 1).unwrap();
    let longer = Snapshot::new(0, 1, 1000);
    for bytes in [file(id, diverged.clone()), file(id, longer), file(Uuid::ONE, diverged), vec![7; 50]] {
        assert!(cluster.node(1).stop(TIMEOUT));
        cluster.node(1).disk.put(FILE, &bytes);
        cluster.start(1);
        cluster.check_records(1, ORDERS, 0..9);
    }
}

#[test]
#[ignore = "slow"]
fn idle_brokers_poll_rarely_and_a_new_leader_still_knows_the_last_copy() {
    let cluster = Cluster::of_three(&[ONE_PARTITION, "remote.log.manager.task.interval.ms=10000"]);
    cluster.create(TOPIC, &[&[1, 2]], &[]);
    cluster.produce(ORDERS, 1);
    for (last_offset, leader) in [(3, 2), (7, 1)] {
        cluster.produce(ORDERS, 4);
        cluster.wait_until("the segment is copied", || cluster.list_offset(ORDERS, -5) == Ok(last_offset));
        cluster.elect(TOPIC, leader);
        assert_eq!(cluster.list_offset(ORDERS, -5), Ok(last_offset));
    }
    cluster.run_seconds(30);
    let polls =
        || cluster.metrics(cluster.leader((METADATA_TOPIC, 0))).get("requests_total request=ListOffsets");
    let before = polls();
    cluster.run_seconds(30);
    assert!(polls() - before <= 20.0, "{} requests", polls() - before);
}

#[test]
fn an_unreadable_record_is_skipped() {
    let cluster = with_remote_records(4);
    let response: ProduceResponse =
        cluster.call(1, 12, produce_request((METADATA_TOPIC, 0), text_batch().into()));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    cluster.produce(ORDERS, 4);
    cluster.wait_for_local_start(1, ORDERS, 8);
    cluster.check_records(1, ORDERS, 0..9);
}

#[test]
#[ignore = "slow"]
fn a_metadata_partition_without_a_leader_delays_only_its_own_partitions() {
    let mut cluster = Cluster::of_three(&[TWO_PARTITIONS]);
    cluster.create(METADATA_TOPIC, &[&[2], &[3]], &NOT_TIERED);
    cluster.create(TOPIC, &[&[1][..]; 16], &[]);
    let id = id_of(&cluster, TOPIC);
    let [served, delayed] =
        [0, 1].map(|of| (TOPIC, (0..16).find(|it| metadata_partition(id, *it, 2) == of).unwrap()));
    // The first copy claims the prefix, which needs all partitions.
    cluster.produce(served, 5);
    cluster.wait_for_local_start(1, served, 4);
    assert!(cluster.node(3).stop(TIMEOUT));
    cluster.produce(delayed, 9);
    cluster.produce(served, 4);
    cluster.run_seconds(10);
    assert_eq!([served, delayed].map(|it| cluster.local_start_offset(1, it)), [8, 0]);
    cluster.check_records(1, served, 0..9);

    cluster.start(3);
    cluster.wait_for_local_start(1, delayed, 8);
    cluster.check_records(1, delayed, 0..9);
}

#[test]
fn a_topic_with_another_partition_count_is_not_used() {
    let cluster = Cluster::of_one(&[TWO_PARTITIONS]);
    cluster.create(METADATA_TOPIC, &[&[1]], &NOT_TIERED);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 9);
    cluster.run_seconds(30);
    assert_eq!(cluster.list_offset((METADATA_TOPIC, 0), LATEST), Ok(0));
    assert_eq!(cluster.local_start_offset(1, ORDERS), 0);
}

#[test]
fn the_topic_keeps_its_records_whatever_its_configs() {
    let cluster = Cluster::of_one(&[ONE_PARTITION]);
    cluster.create(METADATA_TOPIC, &[&[1]], &[("retention.ms", "1000")]);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 81);
    cluster.wait_for_local_start(1, ORDERS, 80);
    cluster.run_seconds(30);
    assert_eq!(cluster.local_start_offset(1, (METADATA_TOPIC, 0)), 0);
    assert!(cluster.keys(METADATA_TOPIC, ".log").is_empty());
}

#[test]
fn operations_that_would_destroy_the_topic_are_refused() {
    let (cluster, refused) = (with_remote_records(4), ErrorCode::POLICY_VIOLATION);
    assert_eq!(cluster.delete_topic(METADATA_TOPIC), refused);
    assert_eq!(cluster.delete_records((METADATA_TOPIC, 0), 1), refused);
    for config in [
        ("cleanup.policy", "compact"),
        ("remote.storage.enable", "true"),
        ("retention.bytes", "1"),
        ("retention.ms", "1"),
    ] {
        assert_eq!(cluster.alter_configs(ResourceKind::Topic, METADATA_TOPIC, &[config]), refused);
    }
    cluster.configure(METADATA_TOPIC, &[("min.insync.replicas", "1"), ("retention.ms", "-1")]);
    let topics = vec![CreatePartitionsTopic { name: METADATA_TOPIC.to_owned(), count: 2, assignments: None }];
    let response: CreatePartitionsResponse =
        cluster.call(1, 3, CreatePartitionsRequest { topics, ..Default::default() });
    assert_eq!(ErrorCode(response.results[0].error_code), refused);
}
