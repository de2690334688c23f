//! Which segments a leader copies, how fast, and what its failures leave behind.

use ::tiering::metadata::METADATA_TOPIC;
use ::tiering::owner::OWNER_KEY;
use protocol::messages::MovePartitionToCoreResponse;

use super::*;

const QUOTA: &str = "remote.log.manager.copy.max.bytes.per.second";
const KEEP_LOCALLY: (&str, &str) = ("local.retention.bytes", "-2");

fn copies(cluster: &Cluster, topic: &str) -> usize {
    cluster.keys(topic, ".rsm-manifest").len()
}

#[track_caller]
fn check_copies(cluster: &Cluster, expected: usize) {
    cluster.run_seconds(5);
    assert_eq!(copies(cluster, TOPIC), expected);
}

#[test]
fn copies_wait_for_transactions_the_lag_and_the_setting() {
    let cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[KEEP_LOCALLY]);
    cluster.produce(ORDERS, 5);
    let mut transaction = cluster.begin("open");
    cluster.produce_in(&mut transaction, ORDERS);
    cluster.produce(ORDERS, 3);
    check_copies(&cluster, 1);
    cluster.end(&transaction, false);
    check_copies(&cluster, 2);

    cluster.configure(TOPIC, &[("remote.copy.lag.ms", "8000")]);
    cluster.produce(ORDERS, 4);
    check_copies(&cluster, 2);
    check_copies(&cluster, 3);
    let has_aborts: Vec<_> =
        cluster.remote_segments(ORDERS).iter().map(|it| !it.is_txn_index_empty).collect();
    assert_eq!(has_aborts, [false, false, true]);

    cluster.configure(TOPIC, &[("remote.copy.lag.ms", "0"), ("remote.log.copy.disable", "true")]);
    cluster.produce(ORDERS, 4);
    check_copies(&cluster, 3);
}

#[test]
fn retries_add_no_metadata_and_repeat_no_finished_upload() {
    let cluster = Cluster::of_one(&[]);
    let refuse = |suffix: &'static str| {
        let fault = StoreFault::Refuse(ErrorKind::AccessDenied);
        cluster.bucket.fail_with(move |it| it.key.ends_with(suffix).then_some(fault));
    };
    cluster.create(TOPIC, &[&[1]], &[]);
    refuse(".log");
    cluster.produce(ORDERS, 5);
    cluster.run_seconds(20);
    let uploads = cluster.request_count(Operation::Put, ".log");
    assert!((8..=15).contains(&uploads), "{uploads}");
    refuse(".rsm-manifest");
    cluster.run_seconds(20);
    assert_eq!(cluster.local_start_offset(1, ORDERS), 0);

    cluster.bucket.heal();
    cluster.check_tier();
    assert_eq!(cluster.request_count(Operation::Put, ".log"), uploads + 1);
    let records = (0..2).map(|index| cluster.list_offset((METADATA_TOPIC, index), LATEST).unwrap());
    assert_eq!(records.sum::<i64>(), 2);
}

#[test]
#[ignore = "slow"]
fn the_quota_is_shared_in_turns_and_can_be_changed() {
    let cluster = Cluster::of_one(&[&format!("{QUOTA}=4300"), "remote.log.manager.copy.quota.window.num=1"]);
    cluster.create(TOPIC, &[&[1][..]; 10], &[]);
    cluster.create("small", &[&[1]], &[]);
    (0..10).for_each(|index| cluster.produce((TOPIC, index), 17));
    cluster.run_seconds(3);
    cluster.produce(("small", 0), 5);
    let before = copies(&cluster, TOPIC);
    cluster.run_seconds(20);
    assert_eq!(copies(&cluster, "small"), 1);
    assert!((18..=20).contains(&(copies(&cluster, TOPIC) - before)));
    assert_eq!(cluster.alter_configs(ResourceKind::Broker, "", &[(QUOTA, "1000000")]), ErrorCode::NONE);
    check_copies(&cluster, 40);
}

#[test]
fn a_large_segment_is_uploaded_in_parts_within_the_budget() {
    let cluster = Cluster::of_one(&["tier_upload_bytes=1"]);
    cluster.create(TOPIC, &[&[1]], &[("internal.segment.bytes", "9500000")]);
    // The first attempt fails in its first part, and the second hangs there.
    let mut faults =
        [None, Some(StoreFault::Refuse(ErrorKind::Unavailable)), None, None, Some(StoreFault::Hold)]
            .into_iter();
    cluster.bucket.fail_with(move |it| it.key.ends_with(".log").then(|| faults.next())??);
    (0..10).for_each(|_| assert_eq!(cluster.run.produce(1_000_000, -1), ErrorCode::NONE));
    let local = cluster.any_broker().disk.contents(&format!("{TOPIC}-0/{:020}.log", 0)).unwrap();
    cluster.run_seconds(5);
    assert_eq!(cluster.request_count(Operation::Put, ".log"), 5);

    cluster.bucket.heal();
    cluster.wait_for_local_start(1, ORDERS, 9);
    let copy = cluster.bucket.objects.contents(&cluster.keys(TOPIC, ".log")[0]).unwrap();
    assert!(copy.len() > 9_000_000 && local.starts_with(&copy));
    cluster.check_records(1, ORDERS, 8..10);
}

#[test]
#[ignore = "slow"]
fn a_corrupt_segment_is_copied_from_another_replica() {
    check_copy_after_flip(2000);
}

#[test]
fn a_changed_leader_epoch_is_repaired_before_it_is_copied() {
    check_copy_after_flip(13);
}

fn check_copy_after_flip(position: u64) {
    let mut cluster = Cluster::of_three(&[]);
    cluster.stop_store();
    cluster.create(TOPIC, &[&[1, 2, 3]], &[]);
    cluster.produce(ORDERS, 9);
    cluster.run_seconds(2);
    let path = format!("{TOPIC}-0/{:020}.log", 0);
    let written = cluster.node(1).disk.contents(&path).unwrap();
    cluster.node(1).disk.flip_bit(&path, position, 0);
    cluster.bucket.heal();
    cluster.wait_for_local_start(2, ORDERS, 8);
    cluster.run.wait_for_full_isr();
    cluster.check_tier();
    cluster.check_records(cluster.leader(ORDERS), ORDERS, 0..9);
    assert!(cluster.bucket.objects.contents(&cluster.keys(TOPIC, ".log")[0]).unwrap() == written);
}

#[test]
fn a_closed_log_is_opened_only_for_its_backlog() {
    let mut cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1], &[1], &[1]], &[KEEP_LOCALLY]);
    cluster.produce(ORDERS, 5);
    check_copies(&cluster, 1);
    cluster.stop_store();
    cluster.produce((TOPIC, 1), 5);
    assert!(cluster.node(1).stop(TIMEOUT));
    cluster.bucket.heal();
    cluster.start(1);
    check_copies(&cluster, 2);
    let before = cluster.metrics(1);
    (0..3).for_each(|index| cluster.produce((TOPIC, index), 1));
    cluster.metrics(1).since(&before).assert_values(&[("open_logs", 2)]);
}

#[test]
fn nothing_is_written_to_the_prefix_of_another_owner_or_to_a_wrong_one() {
    let cluster = Cluster::of_one(&tier::FREQUENT_SWEEPS);
    let objects = &cluster.bucket.objects;
    for topic in [TOPIC, "deleted"] {
        cluster.create(topic, &[&[1]], &[]);
        cluster.produce((topic, 0), 9);
    }
    cluster.check_tier();
    let writes = || [Operation::Put, Operation::Delete].map(|it| cluster.request_count(it, ""));
    let (own, before) = (String::from_utf8(objects.contents(OWNER_KEY).unwrap().into()).unwrap(), writes());
    objects.insert(OWNER_KEY, own.replace("\"cluster_id\":\"", "\"cluster_id\":\"other"));
    cluster.produce(ORDERS, 4);
    assert_eq!([cluster.delete_records(ORDERS, 4), cluster.delete_topic("deleted")], [ErrorCode::NONE; 2]);
    cluster.run_seconds(10);

    let topic_id = cluster.run.metadata().image().topics.by_name(METADATA_TOPIC).unwrap().id;
    objects.insert(OWNER_KEY, own.replace(&topic_id.to_string(), &"A".repeat(22)));
    cluster.run_seconds(10);

    objects.remove(OWNER_KEY);
    let removed: Vec<_> =
        objects.keys().into_iter().map(|key| (objects.remove(&key).unwrap(), key)).collect();
    objects.insert(&format!("another-prefix/{OWNER_KEY}"), own.clone());
    cluster.run_seconds(10);
    objects.remove(&format!("another-prefix/{OWNER_KEY}"));
    assert_eq!(writes(), before);

    removed.into_iter().for_each(|(bytes, key)| objects.insert(&key, bytes));
    cluster.check_tier();
    assert_eq!(objects.contents(OWNER_KEY).unwrap(), own);
}

#[test]
fn an_owner_with_another_spelling_of_the_cluster_id_is_this_cluster() {
    let cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 9);
    cluster.check_tier();
    let own = String::from_utf8(cluster.bucket.objects.contents(OWNER_KEY).unwrap().into()).unwrap();
    let respelled = own.replace("cluster-0001", "cluster-0002");
    assert_ne!(respelled, own);
    cluster.bucket.objects.insert(OWNER_KEY, respelled);
    cluster.produce(ORDERS, 9);
    cluster.check_tier();
}

#[test]
fn a_hanging_upload_delays_neither_a_move_to_another_core_nor_a_shutdown() {
    let mut cluster = Cluster::of_one(&[]);
    cluster.bucket.fail_with(|it| it.key.ends_with(".log").then_some(StoreFault::Hold));
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 5);
    for core in [0, 1, 0] {
        let response: MovePartitionToCoreResponse =
            cluster.call(1, 0, crate::core_moves::request(ORDERS, core));
        assert_eq!(response.error_code, 0);
        cluster.run_seconds(3);
    }
    assert!(cluster.request_count(Operation::Put, ".log") >= 3);
    assert!(cluster.node(1).stop(Duration::from_secs(2)));
    cluster.bucket.heal();
    cluster.start(1);
    cluster.check_tier();
    assert_eq!(cluster.keys(TOPIC, "").len(), 3);
}

#[test]
fn offsets_that_are_reused_after_a_lost_directory_are_copied_again() {
    let mut cluster = Cluster::of_one(&[]);
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 13);
    cluster.check_tier();
    assert!(cluster.node(1).stop(TIMEOUT));
    let mut lost = cluster.node(1).disk.paths();
    lost.retain(|path| path.contains("catalogue") || !path.contains('/') && path.ends_with("checkpoint"));
    lost.iter().for_each(|path| cluster.node(1).disk.put(path, b""));
    cluster.node(1).remove_directory(&partition_dir_name(TOPIC, 0));
    cluster.start(1);
    let offset = cluster.produce_at(ORDERS, cluster.run.world.wall_ms());
    cluster.produce(ORDERS, 4);
    cluster.wait_for_local_start(1, ORDERS, offset + 4);
    cluster.check_records(1, ORDERS, offset..offset + 5);
}

#[test]
fn a_copied_segment_resets_the_backoff() {
    let cluster = Cluster::of_one(&["remote.log.manager.task.retry.backoff.max.ms=30000"]);
    let mut fails = [true, false].into_iter().cycle();
    cluster.bucket.fail_with(move |it| {
        (it.operation == Operation::Put && it.key.ends_with(".log") && fails.next()?)
            .then_some(StoreFault::Refuse(ErrorKind::Unavailable))
    });
    cluster.create(TOPIC, &[&[1]], &[]);
    cluster.produce(ORDERS, 33);
    cluster.run_seconds(5);
    check_copies(&cluster, 8);
}

#[test]
#[ignore = "slow"]
fn a_backlog_that_has_filled_every_disk_is_copied_and_deleted() {
    let settings = ["reserve_bytes=268435456"];
    for start in [Cluster::of_one, Cluster::of_three] {
        let cluster = start(&settings);
        let brokers: Vec<_> = cluster.run.nodes.iter().map(|node| node.id).collect();
        cluster.stop_store();
        cluster.create(TOPIC, &[&brokers], &[]);
        cluster.produce(ORDERS, 13);
        cluster.run.nodes.iter().for_each(|node| node.disk.set_capacity(200 << 20));
        cluster.run_seconds(10);
        assert_eq!(cluster.produce_batch(ORDERS, BatchHeader::default(), None, 0).ok(), None);
        cluster.bucket.heal();
        brokers.iter().for_each(|broker| cluster.wait_for_local_start(*broker, ORDERS, 12));
    }
}

#[test]
fn copies_stay_listed_after_a_power_loss_although_appends_are_not_fsynced() {
    let mut cluster = Cluster::of_one(&["durability=written"]);
    cluster.create(TOPIC, &[&[1]], &[]);
    for _ in 0..3 {
        cluster.produce(ORDERS, 13);
        cluster.check_tier();
        cluster.node(1).crash(Crash::PowerLoss);
        cluster.start(1);
        assert_eq!(cluster.tier_state().violation(), None);
    }
}
