//! A leader crashes at every step of a copy or a deletion, or is deposed while its requests are in flight.

use super::*;
use crate::tier::{DISABLE, FREQUENT_SWEEPS};

/// Two segments are only remote, and the third is full.
fn tiered_cluster(replicas: &[i32]) -> Cluster {
    let start = if replicas.len() == 1 { Cluster::of_one } else { Cluster::of_three };
    let cluster = start(&[&FREQUENT_SWEEPS[..], &["metadata.max.idle.interval.ms=0"]].concat());
    cluster.create(TOPIC, &[replicas], &[]);
    cluster.produce(ORDERS, 12);
    replicas.iter().for_each(|broker| cluster.wait_for_local_start(*broker, ORDERS, 8));
    cluster
}

/// Repeats a run, crashing the leader one step later after `begin` each time. The log must then hold
/// `expected`, if the topic still exists.
fn crash_at_every_step(replicas: &[i32], begin: fn(&Cluster), expected: Option<&Range<i64>>) {
    for step in 0.. {
        let mut cluster = tiered_cluster(replicas);
        begin(&cluster);
        if !run_to_step(&cluster, step) {
            assert_eq!(cluster.tier_state().problem(), None, "some steps were not reached");
            return assert!(step > 6, "there are only {step} steps");
        }
        cluster.node(1).crash(if step % 4 == 3 { Crash::Killed } else { Crash::PowerLoss });
        // Without the store, nothing can cover up the state that the crash left.
        cluster.stop_store();
        cluster.start(1);
        cluster.run.wait_for_full_isr();
        assert_eq!(cluster.tier_state().violation(), None, "step {step}");
        cluster.bucket.heal();
        cluster.check_tier();
        match expected {
            Some(offsets) => check_log(&cluster, offsets),
            None => assert_eq!(cluster.keys(TOPIC, ""), [""; 0], "step {step}"),
        }
        cluster.run.all_nodes_mut().for_each(|node| node.crash(Crash::Killed));
    }
}

/// A step is a write to the bucket being sent or taking effect, and on a single node also a disk
/// operation. Returns false if the work ends before this step.
fn run_to_step(cluster: &Cluster, step: usize) -> bool {
    let (world, disk, bucket) = (&cluster.run.world, &cluster.run.nodes[0].disk, &cluster.bucket);
    let progress = || {
        let of_disk = || disk.counters().total();
        let writes = [Operation::Put, Operation::Delete];
        let of_bucket = writes.map(|it| (cluster.request_count(it, ""), bucket.objects.count(it)));
        (of_bucket, (cluster.run.nodes.len() == 1).then(of_disk))
    };
    // In a cluster, a deletion also waits for the controller and the followers.
    let until_ms = world.wall_ms() + if cluster.run.nodes.len() == 1 { 2500 } else { 8000 };
    (0..step).all(|_| {
        let (before, left_ms) = (progress(), (until_ms - world.wall_ms()).max(0));
        world.run_until(Duration::from_millis(left_ms as u64), || progress() != before)
    })
}

fn check_log(cluster: &Cluster, offsets: &Range<i64>) {
    let bounds = || [EARLIEST, LATEST].map(|timestamp| cluster.list_offset(ORDERS, timestamp));
    cluster
        .wait_until(&format!("the log has {offsets:?}"), || bounds() == [offsets.start, offsets.end].map(Ok));
    cluster.run.nodes.iter().for_each(|node| cluster.check_records(node.id, ORDERS, offsets.clone()));
}

fn crash_alone_and_in_a_cluster(begin: fn(&Cluster), expected: Option<&Range<i64>>) {
    crash_at_every_step(&[1], begin, expected);
    crash_at_every_step(&[1, 2, 3], begin, expected);
}

#[test]
#[ignore = "slow"]
fn a_copy_survives_a_crash_at_every_step() {
    crash_alone_and_in_a_cluster(|cluster| cluster.produce(ORDERS, 1), Some(&(0..13)));
}

#[test]
#[ignore = "slow"]
fn retention_survives_a_crash_at_every_step() {
    let begin = |cluster: &Cluster| cluster.configure(TOPIC, &[("retention.bytes", "6000")]);
    crash_alone_and_in_a_cluster(begin, Some(&(4..12)));
}

#[test]
#[ignore = "slow"]
fn deleting_records_survives_a_crash_at_every_step() {
    // Two remote segments go, and a part of the third.
    let begin = |cluster: &Cluster| {
        cluster.produce(ORDERS, 4);
        cluster.run.nodes.iter().for_each(|node| cluster.wait_for_local_start(node.id, ORDERS, 12));
        assert_eq!(cluster.delete_records(ORDERS, 9), ErrorCode::NONE);
    };
    crash_alone_and_in_a_cluster(begin, Some(&(9..16)));
}

#[test]
#[ignore = "slow"]
fn disabling_survives_a_crash_at_every_step() {
    crash_alone_and_in_a_cluster(|cluster| cluster.configure(TOPIC, &DISABLE), Some(&(8..12)));
}

#[test]
#[ignore = "slow"]
fn deleting_a_topic_survives_a_crash_at_every_step() {
    crash_alone_and_in_a_cluster(|cluster| assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE), None);
}

/// Starts a copy on broker 1, whose upload of the object with this suffix hangs.
fn hold_upload(cluster: &Cluster, suffix: &'static str) {
    cluster.bucket.fail_with(move |it| {
        (it.node == 1 && it.operation == Operation::Put && it.key.ends_with(suffix))
            .then_some(StoreFault::Hold)
    });
    cluster.produce(ORDERS, 1);
    cluster.wait_until("the upload starts", || cluster.bucket.has_held_requests());
}

#[test]
#[ignore = "slow"]
fn the_late_upload_of_a_deposed_leader_leaves_no_gap_and_no_orphan() {
    for suffix in [".log", ".indexes", ".rsm-manifest"] {
        for is_notified in [false, true] {
            let cluster = tiered_cluster(&[1, 2, 3]);
            hold_upload(&cluster, suffix);
            if !is_notified {
                cluster.run.world.partition(CONTROLLER.ip(), cluster.run.nodes[0].address.ip());
            }
            cluster.elect(TOPIC, 2);
            cluster.produce(ORDERS, 4);
            cluster.wait_for_local_start(2, ORDERS, 16);
            cluster.bucket.heal();
            cluster.run_seconds(5);
            cluster.run.world.heal_network();
            cluster.run.wait_for_full_isr();
            cluster.check_tier();
            check_log(&cluster, &(0..17));
        }
    }
}

#[test]
fn an_upload_that_outlives_its_topic_and_its_broker_leaves_no_orphan() {
    let mut cluster = tiered_cluster(&[1]);
    hold_upload(&cluster, ".log");
    cluster.node(1).crash(Crash::Killed);
    cluster.start(1);
    assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE);
    cluster.wait_until("the topic's segments are deleted", || cluster.keys(TOPIC, "").is_empty());
    cluster.bucket.heal();
    cluster.run_seconds(1);
    cluster.check_tier();
}

#[test]
fn the_invariants_detect_a_backlog_an_orphan_and_a_missing_object() {
    let cluster = tiered_cluster(&[1]);
    cluster.check_tier();
    cluster.stop_store();
    let reports = |text| cluster.tier_state().problem().is_some_and(|it| it.contains(text));
    let key = cluster.keys(TOPIC, ".indexes").remove(0);
    cluster.bucket.objects.insert(&key.replace("/0000", "/0001"), "");
    assert!(reports("is an orphan"));
    cluster.produce(ORDERS, 1);
    cluster.run_seconds(5);
    assert!(reports("is copied up to 8, and broker 1 still has [8, 12]"));
    cluster.bucket.objects.remove(&key);
    assert!(reports("is listed, but missing"));
}
