//! A broker's disk is replaced, is full or holds replicas that were moved away; or the broker cannot get
//! metadata.

use cluster::metadata::Partition;
use protocol::records::batch::batches;
use storage::disk::memory::ENOSPC;
use storage::format::METADATA_LOG;
use test_support::seeds::seeds;

use super::followers::{count, logged};
use super::*;
use crate::stored_log::StoredLog;

const METADATA_SEGMENT: &str = "__cluster_metadata-0/00000000000000000000.log";
/// The capacity of a full disk. Not 0, which means that the size is unknown.
const NO_SPACE: u64 = 4096;
const INFINITE_RETENTION: &[(&str, &str)] = &[("retention.ms", "-1")];
/// A marker file that shows whether the partition's directory has been recreated.
const MARKER_FILE: &str = "orders-0/witness";

impl Run {
    /// A healthy cluster with one fully replicated record.
    fn with_one_record(seed: u64) -> Self {
        let run = Self::healthy(seed, INFINITE_RETENTION);
        assert_eq!(run.produce(100, -1), ErrorCode::NONE);
        run
    }

    fn run_seconds(&self, seconds: u64) {
        self.world.run_for(Duration::from_secs(seconds));
    }

    fn first_partition(&self) -> Partition {
        self.metadata().image().topics.by_name(TOPIC).unwrap().partitions()[0].clone()
    }

    /// Kills a broker and waits until it is fenced.
    fn take_down(&mut self, at: usize) {
        self.nodes[at].crash(Crash::Killed);
        self.run_seconds(5);
    }

    fn assert_restored(&mut self, at: usize) {
        self.wait_for_all();
        self.wait_for_full_isr();
        self.elect(at as i32 + 1);
        assert!(self.fetch(at).unwrap() > 100);
    }

    fn is_fenced(&self, id: i32) -> bool {
        self.metadata().image().brokers[&id].is_fenced
    }
}

#[test]
fn a_replaced_disk_gets_topics_that_are_newer_than_the_snapshot() {
    let mut run = Run::new(World::new(1, false));
    run.wait_for_all();
    run.take_snapshot();
    run.clients.create_topics(CONTROLLER, 3, INFINITE_RETENTION);
    run.elect(1);
    assert_eq!(run.produce(100, -1), ErrorCode::NONE);
    run.take_down(1);
    run.nodes[1].replace_disk();
    run.assert_restored(1);
}

#[test]
#[ignore = "slow"]
fn a_replaced_disk_never_leads_empty_and_is_filled_when_a_leader_appears() {
    let mut run = Run::with_one_record(2);
    [1, 2, 0].into_iter().for_each(|at| run.take_down(at));
    run.nodes[1].replace_disk();
    for _ in 0..2 {
        run.nodes[1].crash(Crash::Killed);
        run.start(1);
        run.run_seconds(10);
        run.elect_uncleanly(TOPIC);
        assert!(run.nodes[1].is_open() && run.first_partition().leader == -1);
    }
    run.assert_restored(1);
}

#[test]
#[ignore = "slow"]
fn a_missing_corrupt_or_diverged_metadata_log_is_fetched_again() {
    for (seed, harm) in (0..).zip(["missing", "corrupt", "diverged"]) {
        let mut run = Run::with_one_record(seed);
        assert!(run.nodes[1].stop(TIMEOUT));
        let segment = run.nodes[1].disk.contents(METADATA_SEGMENT).unwrap();
        let last_batch = segment.len() - batches(&segment).last().unwrap().unwrap().batch_len();
        match harm {
            "missing" => run.nodes[1].remove_directory(METADATA_LOG),
            "corrupt" => run.nodes[1].disk.flip_bit(METADATA_SEGMENT, 70, 1),
            // The leader epoch, which no checksum covers.
            _ => {
                let leader_epochs = format!("{METADATA_LOG}/leader-epoch-checkpoint");
                run.nodes[1].disk.put(&leader_epochs, b"0\n1\n513 0\n");
                run.nodes[1].disk.flip_bit(METADATA_SEGMENT, (last_batch + 14) as _, 1);
            }
        }
        run.nodes[1].disk.put(MARKER_FILE, b"");
        run.assert_restored(1);
        assert!(run.nodes[1].disk.contents(MARKER_FILE).is_some(), "{harm}: the partitions are kept");
    }
}

/// Regression test: records that arrived while the log was closing left its segment preallocated.
#[test]
fn a_shutdown_trims_the_metadata_log_although_records_keep_arriving() {
    for seed in seeds(6) {
        let mut run = Run::new(World::new(seed, false));
        run.controllers[0].crash(Crash::Killed);
        run.controllers[0].settings.push("metadata.max.idle.interval.ms=100".to_owned());
        run.nodes[1].disk_us_max = 5000;
        run.wait_for_all();
        run.nodes[1].sync_delay.set(Duration::from_millis(150));
        assert!(run.nodes[1].stop(TIMEOUT));
        let segment = run.nodes[1].disk.contents(METADATA_SEGMENT).unwrap();
        assert!(batches(&segment).all(|batch| batch.is_ok()), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn nothing_is_left_of_a_replica_that_was_moved_away_while_its_broker_was_down() {
    for (seed, how) in (0..).zip(["away", "away behind a snapshot", "away and back"]) {
        let mut run = Run::with_one_record(seed);
        run.take_down(2);
        run.nodes[2].disk.put(MARKER_FILE, b"");
        run.remove_replicas(3);
        match how {
            "away behind a snapshot" => run.take_snapshot(),
            "away and back" => run.restore_replicas(),
            _ => {}
        }
        run.wait_for_all();
        assert_eq!(run.nodes[2].disk.contents(MARKER_FILE), None, "{how}");
        run.restore_replicas();
        run.assert_restored(2);
    }
}

#[test]
fn a_replica_that_was_never_opened_is_removed_when_it_is_moved_away() {
    let mut run = Run::with_one_record(1);
    assert!(run.nodes.iter_mut().rev().all(|node| node.stop(TIMEOUT)));
    run.start(0);
    run.run_seconds(5);
    assert_eq!(run.first_partition().leader, 1);
    let (replicas, isr) = (Some(vec![2]), Some(vec![2]));
    run.change_some(|_, _, partition| {
        let directories = Some(vec![partition.directory_of(2)?]);
        let (replicas, isr) = (replicas.clone(), isr.clone());
        Some(PartitionChangeRecord { leader: -1, replicas, isr, directories, ..Default::default() })
    });
    run.run_seconds(2);
    assert_eq!(run.nodes[0].disk.contents(FIRST_SEGMENT), None);
}

#[test]
#[ignore = "slow"]
fn a_leader_with_a_full_disk_hands_over_and_returns_when_there_is_space() {
    let mut run = Run::with_one_record(1);
    run.nodes[0].disk.set_capacity(NO_SPACE);
    run.run_seconds(5);
    assert!([2, 3].contains(&run.first_partition().leader));
    run.heal();
    run.assert_restored(0);
}

#[test]
fn a_follower_with_a_full_disk_leaves_the_isr_long_before_its_lag_counts() {
    let mut run = Run::with_settings(World::new(1, false), &["replica.lag.time.max.ms=300000"]);
    run.wait_for_all();
    run.clients.create_topics(CONTROLLER, 3, INFINITE_RETENTION);
    run.elect(1);
    run.nodes[1].disk.set_capacity(NO_SPACE);
    assert_eq!(run.produce(500_000, -1), ErrorCode::NONE);
    run.heal();
    run.assert_restored(1);
}

#[test]
#[ignore = "slow"]
fn partitions_stay_readable_when_every_disk_is_full() {
    let mut run = Run::with_one_record(1);
    run.nodes.iter().for_each(|node| node.disk.set_capacity(NO_SPACE));
    for _ in 0..3 {
        run.run_seconds(15);
        let before = run.first_partition();
        run.run_seconds(15);
        assert_eq!(run.first_partition().leader_epoch, before.leader_epoch, "leadership has settled");
        let at = usize::try_from(before.leader - 1).unwrap();
        assert!(run.fetch(at).unwrap() > 100);
        run.take_down(at);
    }
}

#[test]
#[ignore = "slow"]
fn a_broker_with_a_full_disk_applies_metadata_and_writes_it_later() {
    let mut run = Run::with_one_record(1);
    run.nodes[2].disk.set_capacity(NO_SPACE);
    // Append more than the log has preallocated.
    let setting = MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceKind::Topic as i8,
        resource_name: TOPIC.to_owned(),
        name: "leader.replication.throttled.replicas".to_owned(),
        value: Some(["0:9"; 5000].join(",")),
    });
    (0..100).for_each(|_| run.commit(vec![setting.clone()]));
    run.remove_replicas(3);
    run.run_seconds(15);
    assert!(!run.is_fenced(3));
    assert_eq!(run.nodes[2].disk.contents(FIRST_SEGMENT), None, "the removal has freed space");
    run.heal();
    run.run_seconds(5);
    let end_offset = |at: usize| StoredLog::read(&run.nodes[at].disk, METADATA_LOG).end_offset;
    assert_eq!(end_offset(2), end_offset(0));
}

#[test]
#[ignore = "slow"]
fn a_broker_that_cannot_apply_metadata_is_fenced_until_it_can() {
    let mut run = Run::with_one_record(1);
    run.nodes[2].disk.set_capacity(NO_SPACE);
    run.leave_behind_a_snapshot(2);
    run.run_seconds(20);
    assert!(run.is_fenced(3) && !run.is_fenced(2));
    run.heal();
    run.assert_restored(2);
}

#[test]
fn a_start_without_controllers_ends_after_the_registration_timeout() {
    let mut run = Run::with_settings(World::new(1, false), &["initial.broker.registration.timeout.ms=10000"]);
    run.stop_controller();
    run.start(0);
    for is_running in [true, false] {
        run.run_seconds(7);
        run.reap_all();
        assert_eq!(run.nodes[0].is_running(), is_running);
    }
}

#[test]
#[ignore = "slow"]
fn a_lost_controller_and_the_fencing_that_follows_are_logged_sparingly() {
    let mut run = Run::with_one_record(1);
    let lines = logged(|| {
        run.world.partition(run.nodes[2].address.ip(), CONTROLLER.ip());
        run.run_seconds(50);
        run.heal();
        run.run_seconds(20);
    });
    for (parts, expected) in [
        (&["WARN", "failed to fetch metadata", "10.0.0.101:9093"][..], 2),
        (&["WARN", "heartbeats to the controller fail"], 2),
        (&["INFO", "fetching metadata from the controllers works again"], 1),
        (&["INFO", "heartbeats to the controller work again"], 1),
        (&["WARN", "has fenced this broker"], 1),
        (&["INFO", "unfenced again"], 1),
    ] {
        assert_eq!(count(&lines, parts), expected, "{parts:?} in {lines}");
    }
}

/// Regression test: the log had moved to the snapshot's offset, and later records were applied to the old
/// image.
#[test]
#[ignore = "slow"]
fn a_snapshot_is_applied_although_the_disk_fills_up_as_it_replaces_the_log() {
    let mut run = Run::with_one_record(1);
    run.take_down(1);
    run.elect_random_leaders();
    run.take_snapshot();
    let epochs = format!("{METADATA_LOG}/leader-epoch-checkpoint");
    run.nodes[1].disk.fail(Fault::on(Operation::Write).path(&epochs).errno(ENOSPC).sticky());
    run.start(1);
    run.run_seconds(5);
    run.nodes[1].disk.heal();
    run.assert_restored(1);
}
