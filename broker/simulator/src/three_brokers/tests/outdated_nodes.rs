//! A node knows less than the others, or less than it believes.

use std::io::ErrorKind;

use protocol::records::batch::batches;
use storage::format::METADATA_LOG;

use super::*;
use crate::node::Backup;

const SETTLE: Duration = Duration::from_secs(15);

/// The offsets of the batches that the first broker has set aside.
fn set_aside(run: &Run) -> Vec<i64> {
    let disk = &run.nodes[0].disk;
    let paths = disk.paths().into_iter().filter(|it| it.starts_with("millstream-truncated-"));
    let bytes: Vec<u8> = paths.flat_map(|it| disk.contents(&it).unwrap()).collect();
    batches(&bytes).map(|it| it.unwrap().base_offset()).collect()
}

#[test]
#[ignore = "slow"]
fn a_leader_rejects_writes_only_if_it_has_lost_the_controller_and_its_followers() {
    let mut run = Run::healthy(1, &[]);
    run.world.end_outliers();
    run.stop_controller();
    run.world.run_for(2 * SETTLE);
    assert_eq!(run.produce(100, 1), ErrorCode::NONE);
    run.nodes[1..].iter().for_each(|node| run.partition(node.address.ip(), run.nodes[0].address.ip(), 2));
    run.world.run_for(2 * SETTLE);
    assert_eq!(run.produce(100, 1), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    run.world.heal_network();
    run.world.run_for(4 * SETTLE);
    assert_eq!(run.produce(100, -1), ErrorCode::NONE);
}

#[test]
#[ignore = "slow"]
fn records_that_an_unclean_election_drops_are_kept_for_the_grace_period() {
    let settings = ["grace_period_ms=200000", "log.retention.check.interval.ms=5000"];
    let mut run = Run::with_settings(World::new(1, false), &settings);
    run.wait_for_all();
    run.clients.create_topics(CONTROLLER, 3, &[("retention.ms", "-1")]);
    run.elect(1);
    assert_eq!(run.produce(100, -1), ErrorCode::NONE);
    run.nodes[1..].iter_mut().for_each(|node| node.crash(Crash::Killed));
    run.world.run_for(SETTLE);
    (0..2).for_each(|_| assert_eq!(run.produce(100, -1), ErrorCode::NONE));
    assert!(run.nodes[0].stop(TIMEOUT));
    run.start(1);
    run.world.run_for(SETTLE);
    run.elect_uncleanly(TOPIC).unwrap();
    run.start(0);
    run.world.run_for(SETTLE);
    assert_eq!(run.fetch(0), run.fetch(1));
    assert_eq!(set_aside(&run), [1, 2]);
    run.world.run_for(Duration::from_secs(200));
    assert_eq!(set_aside(&run), [0; 0]);
}

/// The third broker is outdated, and the first two have crashed with a record that it lacks. Returns a backup
/// of the second from before that record.
fn crashed_with_backup(is_clean: bool) -> (Run, Backup) {
    crashed_after(|run| run.nodes[2].crash(Crash::Killed), is_clean)
}

fn crashed_after(remove_third: fn(&mut Run), is_clean: bool) -> (Run, Backup) {
    let mut run = Run::with_topology(World::new(1, false), Topology { has_elr: true, ..ONE_CONTROLLER }, &[]);
    run.wait_for_all();
    run.clients.create_topics(CONTROLLER, 3, &[("min.insync.replicas", "2"), ("retention.ms", "-1")]);
    run.elect(1);
    assert_eq!(run.produce(100, -1), ErrorCode::NONE);
    remove_third(&mut run);
    assert!(!is_clean || run.nodes[1].stop(TIMEOUT));
    let backup = run.nodes[1].back_up();
    if is_clean {
        run.start(1);
    }
    run.world.run_for(SETTLE);
    assert_eq!(run.produce(100, -1), ErrorCode::NONE);
    run.nodes[1].crash(Crash::Killed);
    run.world.run_for(Duration::from_secs(1));
    run.nodes[0].crash(Crash::Killed);
    run.world.run_for(SETTLE);
    (run, backup)
}

#[test]
#[ignore = "slow"]
fn a_restored_broker_stays_ineligible_across_restarts() {
    let (mut run, backup) = crashed_with_backup(true);
    run.nodes[1].restore(&backup);
    run.start(2);
    for _ in 0..2 {
        run.start(1);
        run.world.run_for(SETTLE);
        assert_eq!(run.metadata().leader_of(TOPIC), -1);
        assert!(run.nodes[1].stop(TIMEOUT));
    }
    run.wait_for_all();
    run.wait_for_full_isr();
    run.world.run_for(SETTLE);
    assert!(run.fetch(1).unwrap() > 200 && !run.nodes[1].disk.paths().iter().any(|it| it.contains("_was_")));
}

#[test]
#[ignore = "slow"]
fn the_last_leader_does_not_wait_for_replaced_disks() {
    let (mut run, _) = crashed_with_backup(false);
    run.nodes[1..].iter_mut().for_each(Node::replace_disk);
    run.wait_for_all();
    run.wait_for_full_isr();
    assert!(run.fetch(0).unwrap() > 200);
}

#[test]
#[ignore = "slow"]
fn a_replica_that_left_earlier_does_not_vouch_for_a_snapshot() {
    let fail_long_before: fn(&mut Run) = |run| {
        run.nodes[2].crash(Crash::Killed);
        run.world.run_for(4 * SETTLE);
    };
    for remove_third in [fail_long_before, |run| assert!(run.nodes[2].stop(TIMEOUT))] {
        let (mut run, backup) = crashed_after(remove_third, false);
        run.nodes[1].restore(&backup);
        (1..3).for_each(|at| run.start(at));
        run.world.run_for(SETTLE);
        assert_eq!(run.metadata().leader_of(TOPIC), -1);
        run.wait_for_all();
        run.wait_for_full_isr();
        assert_eq!(set_aside(&run), [0; 0]);
    }
}

#[test]
#[ignore = "slow"]
fn what_an_undetectable_restore_overrules_is_set_aside() {
    let (mut run, backup) = crashed_with_backup(false);
    run.nodes[1].restore(&backup);
    (1..3).for_each(|at| run.start(at));
    run.world.run_for(SETTLE);
    run.wait_for_all();
    run.wait_for_full_isr();
    assert_eq!(set_aside(&run), [1]);
}

#[test]
#[ignore = "slow"]
fn a_controller_that_cannot_read_its_log_sends_a_snapshot() {
    let mut run = Run::healthy(1, &[]);
    run.controllers[0].stop(TIMEOUT);
    run.start_controllers();
    run.world.run_for(SETTLE);
    run.controllers[0].disk.flip_bit(&format!("{METADATA_LOG}/{:020}.log", 0), 70, 3);
    run.nodes[2].crash(Crash::Killed);
    run.nodes[2].replace_disk();
    run.start(2);
    assert!(run.world.run_until(4 * SETTLE, || run.nodes[2].is_open()));
}

#[test]
fn a_broker_refuses_connections_while_it_waits_for_the_controller() {
    let mut run = Run::new(World::new(1, false));
    run.stop_controller();
    run.start(0);
    run.world.run_for(SETTLE);
    let address = run.nodes[0].address;
    let connecting = async move { Client::connect(address, "test").await.err().map(|it| it.kind()) };
    assert_eq!(run.clients.wait_for("a refusal", connecting), Some(ErrorKind::ConnectionRefused));
}

#[test]
fn a_single_node_stores_its_min_insync_replicas_for_the_cluster_that_it_becomes() {
    let topology = Topology::new(Layout::Growing, Voters::Dynamic);
    let mut run = Run::of(World::new(1, false), topology, &["min.insync.replicas=2"]);
    run.start(0);
    run.world.run_for(SETTLE);
    let stored = run.metadata().image().topic_config("", 1, &Default::default()).min_insync_replicas;
    assert_eq!(stored, 2);
}
