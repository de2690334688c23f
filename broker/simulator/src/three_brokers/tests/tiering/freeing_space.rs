//! Disks drain while the store is down, and a bucket shrinks while it takes no write.

use ::tiering::backup::{PartitionState, Subject};
use ::tiering::inventory::Inventory;
use ::tiering::metadata::{METADATA_TOPIC, RemoteLog};
use ::tiering::restore::{Branch, RestoredPartition};
use ::tiering::segment::RemotePartition;
use storage::format::METADATA_LOG;

use super::*;
use crate::bucket::result_of;

const KEEP_LOCALLY: (&str, &str) = ("local.retention.bytes", "-2");
const DRAIN: (&str, &str) = ("local.retention.bytes", "1");
const FREQUENT_SNAPSHOTS: &str = "metadata.log.max.snapshot.interval.ms=1000";

/// Creates a partition whose first three segments are in both tiers.
fn fill(cluster: &Cluster, replicas: &[i32]) -> RemotePartition {
    cluster.create(TOPIC, &[replicas], &[KEEP_LOCALLY]);
    cluster.produce(ORDERS, 13);
    cluster.check_tier();
    cluster.run_seconds(3);
    let topic_id = cluster.run.metadata().image().topics.by_name(TOPIC).unwrap().id;
    RemotePartition { topic_id, index: 0, topic: TOPIC.into() }
}

fn restart(cluster: &mut Cluster, broker: i32) {
    cluster.node(broker).crash(Crash::PowerLoss);
    cluster.start(broker);
}

/// Lowers the local retention, and returns where broker 1 then starts.
fn drain(cluster: &Cluster) -> i64 {
    cluster.configure(TOPIC, &[DRAIN]);
    cluster.run_seconds(6);
    cluster.local_start_offset(1, ORDERS)
}

/// Restarts broker 1 from a snapshot that has replaced all metadata records so far.
fn restart_from_snapshot(cluster: &mut Cluster) {
    let disk = cluster.node(1).disk.clone();
    let is_snapshot = |path: &String| path.starts_with(METADATA_LOG) && path.ends_with(".checkpoint");
    let newest = || disk.paths().into_iter().filter(is_snapshot).max();
    let before = newest();
    cluster.create("other", &[&[1]], &[("remote.storage.enable", "false")]);
    cluster.wait_until("there is a new snapshot", || newest() > before);
    cluster.run_seconds(1);
    restart(cluster, 1);
}

fn restore(cluster: &Cluster, partition: &RemotePartition) -> RestoredPartition {
    let (store, partition) = (cluster.bucket.objects.clone(), partition.clone());
    let reading = async move {
        let inventory = Inventory::list(&store, None).await?;
        RestoredPartition::read(&store, &inventory, partition, &RemoteLog::default(), Branch::Latest).await
    };
    result_of(Box::pin(reading)).unwrap()
}

fn stored_start_offset(cluster: &Cluster, partition: &RemotePartition) -> Option<i64> {
    let (store, partition) = (cluster.bucket.objects.clone(), partition.clone());
    let state = result_of(Box::pin(async move { PartitionState::fetch(&store, &partition).await }));
    state.unwrap().map(|it| it.start_offset)
}

fn has_tombstone(cluster: &Cluster, partition: &RemotePartition) -> bool {
    let keys = cluster.bucket.objects.keys();
    keys.iter()
        .filter_map(|key| Subject::parse_key(key))
        .any(|(it, _)| it == Subject::DeletedTopic(partition.topic_id))
}

#[test]
#[ignore = "slow"]
fn confirmed_segments_are_deleted_while_the_store_fails_or_hangs() {
    for fault in [StoreFault::Refuse(ErrorKind::AccessDenied), StoreFault::Hold] {
        let mut cluster = Cluster::of_three(&[]);
        fill(&cluster, &[1, 2, 3]);
        cluster.bucket.fail_with(move |_| Some(fault));
        restart(&mut cluster, 3);
        cluster.produce(ORDERS, 4);
        // The second deletion comes while the first one's requests still hang.
        cluster.configure(TOPIC, &[("local.retention.bytes", "12000")]);
        (1..=3).for_each(|broker| cluster.wait_for_local_start(broker, ORDERS, 4));
        drain(&cluster);
        assert_eq!([1, 2, 3].map(|broker| cluster.local_start_offset(broker, ORDERS)), [12; 3]);
        cluster.bucket.heal();
        cluster.check_records(1, ORDERS, 0..17);
    }
}

#[test]
fn a_copy_is_confirmed_once_and_for_one_store() {
    let mut cluster = Cluster::of_one(&[]);
    fill(&cluster, &[1]);
    restart(&mut cluster, 1);
    cluster.run_seconds(3);
    assert_eq!(cluster.request_count(Operation::Get, ".log"), 3);

    cluster.stop_store();
    cluster.node(1).settings.push("rsm.config.key.prefix=other/".to_owned());
    restart(&mut cluster, 1);
    assert_eq!(drain(&cluster), 0);
}

#[test]
fn a_missing_copy_stays_revoked_in_an_outage_and_after_a_restart() {
    let mut cluster = Cluster::of_one(&[]);
    fill(&cluster, &[1]);
    cluster.bucket.objects.remove(&cluster.keys(TOPIC, ".log")[1]);
    cluster.bucket.set_quota(0);
    assert_eq!(drain(&cluster), 4);
    cluster.stop_store();
    restart(&mut cluster, 1);
    assert_eq!(drain(&cluster), 4);
    cluster.bucket.heal();
    cluster.wait_for_local_start(1, ORDERS, 12);
    cluster.check_records(1, ORDERS, 0..13);
}

#[test]
fn a_deletion_waits_for_a_busy_store_that_has_lost_a_confirmed_copy() {
    let cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[KEEP_LOCALLY, ("internal.segment.bytes", "1500")]);
    cluster.produce(ORDERS, 20);
    cluster.check_tier();
    cluster.run_seconds(3);
    cluster.bucket.objects.remove(&cluster.keys(TOPIC, ".log")[17]);
    // Eight checks take three seconds. No listing reveals the loss, and no upload repairs it.
    cluster.bucket.fail_with(|it| match it.operation {
        Operation::Get => Some(StoreFault::Delay(Duration::from_millis(1500))),
        _ => Some(StoreFault::Hold),
    });
    cluster.configure(TOPIC, &[DRAIN]);
    cluster.wait_for_local_start(1, ORDERS, 17);
    cluster.run_seconds(1);
    assert_eq!(cluster.local_start_offset(1, ORDERS), 17);
    cluster.bucket.heal();
    cluster.wait_for_local_start(1, ORDERS, 19);
    cluster.check_records(1, ORDERS, 0..20);
}

#[test]
#[ignore = "slow"]
fn one_failed_check_does_not_waive_the_later_ones() {
    let cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[KEEP_LOCALLY, ("internal.segment.bytes", "1500")]);
    cluster.produce(ORDERS, 20);
    cluster.check_tier();
    cluster.run_seconds(3);
    let keys = cluster.keys(TOPIC, ".log");
    cluster.bucket.objects.remove(&keys[17]);
    cluster.bucket.fail_with(move |it| match it.operation {
        Operation::Get => (it.key == keys[0]).then_some(StoreFault::Refuse(ErrorKind::Unavailable)),
        _ => Some(StoreFault::Hold),
    });
    assert_eq!(drain(&cluster), 17);
}

#[test]
fn a_missing_copy_is_revoked_while_the_check_of_an_earlier_one_hangs() {
    let cluster = Cluster::of_one(&[]);
    fill(&cluster, &[1]);
    let keys = cluster.keys(TOPIC, ".log");
    cluster.bucket.objects.remove(&keys[1]);
    cluster.bucket.fail_with(move |it| {
        (it.operation != Operation::Get || it.key == keys[0]).then_some(StoreFault::Hold)
    });
    cluster.configure(TOPIC, &[DRAIN]);
    cluster.wait_for_local_start(1, ORDERS, 4);
    assert_eq!(drain(&cluster), 4);
    cluster.bucket.heal();
}

#[test]
fn a_full_bucket_shrinks_without_a_gap_and_gets_the_log_start_later() {
    let mut cluster = Cluster::of_one(&[]);
    let partition = fill(&cluster, &[1]);
    let locked = cluster.keys(TOPIC, ".rsm-manifest").remove(1);
    cluster.bucket.fail_with(move |it| {
        (it.operation == Operation::Put || it.key == locked)
            .then_some(StoreFault::Refuse(ErrorKind::AccessDenied))
    });
    assert_eq!(cluster.delete_records(ORDERS, 12), ErrorCode::NONE);
    cluster.run_seconds(5);
    let restored = restore(&cluster, &partition);
    assert_eq!((restored.leading_gap(), restored.gaps.len()), (Some(&(0..4)), 1));
    assert_eq!((restored.prefix.offsets, restored.errors), (4..12, vec![]));

    cluster.bucket.heal();
    cluster.bucket.set_quota(0);
    cluster.wait_until("the segments are deleted", || cluster.remote_segments(ORDERS).is_empty());
    assert_eq!((cluster.keys(TOPIC, "").len(), stored_start_offset(&cluster, &partition)), (0, Some(0)));
    restart(&mut cluster, 1);
    cluster.bucket.heal();
    cluster
        .wait_until("the store has the log start", || stored_start_offset(&cluster, &partition) == Some(12));
}

#[test]
#[ignore = "slow"]
fn a_deleted_topic_leaves_a_full_bucket_and_gets_its_tombstone_later() {
    let mut cluster = Cluster::of_one(&[FREQUENT_SNAPSHOTS]);
    let partition = fill(&cluster, &[1]);
    cluster.bucket.set_quota(0);
    assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE);
    cluster.wait_until("the objects are deleted", || cluster.keys(TOPIC, "").is_empty());
    restart_from_snapshot(&mut cluster);
    assert!(!has_tombstone(&cluster, &partition));
    cluster.bucket.heal();
    cluster.run_seconds(5);
    assert_eq!(
        (has_tombstone(&cluster, &partition), stored_start_offset(&cluster, &partition)),
        (true, None)
    );
    assert_eq!(cluster.node(1).disk.contents("millstream-deleted-topics").unwrap()[..], *b"0\n");
}

#[test]
#[ignore = "slow"]
fn a_deletion_during_an_outage_outlasts_a_snapshot_of_the_metadata() {
    let mut cluster = Cluster::of_one(&[FREQUENT_SNAPSHOTS]);
    fill(&cluster, &[1]);
    cluster.bucket.hang();
    assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE);
    restart_from_snapshot(&mut cluster);
    cluster.bucket.heal();
    cluster.wait_until("the objects are deleted", || cluster.keys(TOPIC, "").is_empty());
}

#[test]
#[ignore = "slow"]
fn any_broker_that_has_seen_a_deletion_writes_its_tombstone() {
    let mut cluster = Cluster::of_three(&[]);
    cluster.create(METADATA_TOPIC, &[&[3], &[3]], &[("remote.storage.enable", "false"), KEEP_LOCALLY]);
    let partition = fill(&cluster, &[1]);
    assert!(cluster.node(3).stop(TIMEOUT));
    assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE);
    cluster.wait_until("the store has the tombstone", || has_tombstone(&cluster, &partition));
}

#[test]
#[ignore = "slow"]
fn a_new_leader_uploads_only_what_the_store_lacks() {
    let cluster = Cluster::of_three(&["tier_upload_interval_ms=2000"]);
    cluster.create(TOPIC, &[&[1, 2]], &[KEEP_LOCALLY, ("internal.segment.bytes", "1000000")]);
    for (leader, last_offset) in [(1, 2), (2, 5), (1, 8)] {
        cluster.elect(TOPIC, leader);
        cluster.produce(ORDERS, 3);
        cluster.wait_until("the records are copied", || cluster.list_offset(ORDERS, -5) == Ok(last_offset));
        cluster.run_seconds(3);
    }
    let copies = cluster.remote_segments(ORDERS);
    assert_eq!(
        Vec::from_iter(copies.iter().map(|it| it.start_offset..=it.last_offset)),
        [0..=2, 3..=5, 6..=8]
    );
}
