//! Damage to one replica never destroys an intact copy of a record.

use storage::disk::Disk;
use storage::disk::memory::{Damage, Executor, MemoryDisk};

use super::deletions::delete;
use super::followers::{
    bounds, cleaning_cluster, count, delete_before, logged, recover, remove_file, segment_files, write,
};
use super::*;
use crate::stored_log::{Cleanup, StoredLog, base_offsets};

mod identity;
mod unreadable;

const DIRECTORY: &str = "orders-0";
const SECOND_SEGMENT: &str = "orders-0/00000000000000000002.log";
/// A position inside a segment's first record.
const IN_RECORD: u64 = 70;
/// Long enough for a broker to be fenced, and for catalogues to be written.
const SETTLE: Duration = Duration::from_secs(12);

/// Every replica has segments at the offsets 0, 2 and 4.
fn three_segments(has_elr: bool) -> Run {
    let settings = ["log.initial.task.delay.ms=100", "log.retention.check.interval.ms=1000"];
    let mut run = Run::with_topology(World::new(1, false), Topology { has_elr, ..ONE_CONTROLLER }, &settings);
    run.world.end_outliers();
    run.wait_for_all();
    run.clients.create_topics(CONTROLLER, 3, &[("segment.ms", "100")]);
    run.elect(1);
    (0..3).for_each(|_| write(&run, 0, "key", 2, -1));
    run.world.run_for(SETTLE);
    run
}

fn intact_batches(run: &Run, at: usize, directory: &str) -> Vec<i64> {
    StoredLog::read(&run.nodes[at].disk, directory).batches.into_keys().collect()
}

fn kept_directory(run: &Run) -> Option<String> {
    run.nodes[0].disk.paths().into_iter().find(|it| it.ends_with("-stray"))
}

fn assert_healed(run: &mut Run) {
    run.wait_for_all();
    run.world.run_for(SETTLE);
    recover(run);
    run.world.run_for(SETTLE);
    for at in 0..3 {
        assert_eq!(intact_batches(run, at, DIRECTORY), [0, 2, 4], "replica {at}");
        assert_eq!(bounds(run, at), [0, 6], "replica {at}");
    }
    assert_eq!(kept_directory(run), None);
}

fn remove_catalogues(run: &Run, at: usize) {
    let catalogues =
        run.nodes[at].disk.paths().into_iter().filter(|it| it.starts_with("millstream-catalogue"));
    catalogues.for_each(|path| remove_file(run, at, &path));
}

fn restart(run: &mut Run, at: usize) {
    run.nodes[at].crash(Crash::PowerLoss);
    run.start(at);
    run.world.run_for(SETTLE);
}

#[test]
#[ignore = "slow"]
fn a_leader_without_its_oldest_segment_does_not_delete_the_other_copies() {
    for has_elr in [false, true] {
        let mut run = three_segments(has_elr);
        run.nodes[1..].iter_mut().for_each(|node| node.crash(Crash::Killed));
        run.world.run_for(SETTLE);
        run.nodes[0].crash(Crash::Killed);
        remove_file(&run, 0, FIRST_SEGMENT);
        // The second start has only what the first has saved.
        (0..2).for_each(|_| restart(&mut run, 0));
        assert_healed(&mut run);
    }
}

#[test]
#[ignore = "slow"]
fn only_records_that_no_replica_has_are_given_up() {
    for (has_elr, missing, start) in [(true, [1, 1, 1], 2), (false, [2, 2, 1], 2), (true, [1, 1, 0], 0)] {
        let mut run = three_segments(has_elr);
        run.nodes[1..].iter_mut().for_each(|node| node.crash(Crash::Killed));
        run.world.run_for(SETTLE);
        run.nodes[0].crash(Crash::Killed);
        for (at, files) in missing.into_iter().enumerate() {
            [FIRST_SEGMENT, SECOND_SEGMENT][..files].iter().for_each(|path| remove_file(&run, at, path));
        }
        let lines = logged(|| {
            for at in 0..3 {
                run.start(at);
                run.world.run_for(SETTLE);
            }
            recover(&mut run);
        });
        assert_eq!(count(&lines, &["no replica has"]), usize::from(start > 0), "{lines}");
        for at in 0..3 {
            assert_eq!(bounds(&run, at), [start, 6], "replica {at} of {missing:?}");
            assert_eq!(intact_batches(&run, at, DIRECTORY)[0], start, "replica {at} of {missing:?}");
        }
        assert_eq!(kept_directory(&run), None);
    }
}

#[test]
#[ignore = "slow"]
fn a_leader_without_its_oldest_segment_stays_online_after_a_clean_restart() {
    let mut run = three_segments(false);
    run.nodes[1..].iter_mut().for_each(|node| node.crash(Crash::Killed));
    run.world.run_for(SETTLE);
    run.nodes[0].crash(Crash::Killed);
    remove_file(&run, 0, FIRST_SEGMENT);
    restart(&mut run, 0);
    assert!(run.nodes[0].stop(TIMEOUT));
    restart(&mut run, 0);
    assert_eq!(bounds(&run, 0), [0, 6]);
    assert_healed(&mut run);
}

#[test]
#[ignore = "slow"]
fn a_truncation_does_not_hide_a_missing_segment() {
    let mut run = Run::healthy(1, &[("segment.ms", "100")]);
    (0..3).for_each(|_| write(&run, 0, "key", 2, -1));
    // The first periodic check of the files passes meanwhile.
    run.world.run_for(3 * SETTLE);
    run.nodes[1..].iter().for_each(|node| run.partition(node.address.ip(), run.nodes[0].address.ip(), 2));
    write(&run, 0, "unreplicated", 1, 1);
    remove_file(&run, 0, FIRST_SEGMENT);
    run.change_all(&PartitionChangeRecord { leader: 2, isr: Some(vec![2, 3]), ..Default::default() });
    run.world.run_for(Duration::from_secs(2));
    run.world.heal_network();
    assert_healed(&mut run);
}

#[test]
#[ignore = "slow"]
fn a_sole_replica_starts_at_its_oldest_file() {
    let mut run = three_segments(true);
    run.change_some(|_, _, partition| {
        let directories = partition.directory_of(1).map(|it| vec![it]);
        Some(PartitionChangeRecord {
            replicas: Some(vec![1]),
            isr: Some(vec![1]),
            directories,
            ..Default::default()
        })
    });
    run.nodes[0].crash(Crash::Killed);
    remove_file(&run, 0, FIRST_SEGMENT);
    restart(&mut run, 0);
    assert_eq!(bounds(&run, 0), [2, 6]);
}

#[test]
#[ignore = "slow"]
fn segments_that_are_deleted_just_before_a_crash_are_not_missing() {
    for cleanup in [("retention.bytes", "270"), ("retention.ms", "-1"), ("cleanup.policy", "compact,delete")]
    {
        let lines = logged(|| {
            let mut run = cleaning_cluster(1, &[("segment.ms", "100"), cleanup]);
            (0..3).for_each(|_| write(&run, 0, "key", 2, -1));
            run.world.run_for(SETTLE);
            run.nodes
                .iter()
                .for_each(|it| it.disk.fail(Fault::on(Operation::Write).path("catalogue").sticky()));
            write(&run, 0, "key", 2, -1);
            if cleanup.0 != "retention.bytes" {
                delete_before(&run, 6);
            }
            assert!(run.world.run_until(SETTLE, || segment_files(&run, 0)[0] != FIRST_SEGMENT));
            for node in &mut run.nodes {
                node.crash(Crash::Killed);
                node.disk.heal();
            }
            recover(&mut run);
        });
        assert_eq!(count(&lines, &["are missing"]) + count(&lines, &["corrupt"]), 0, "{lines}");
    }
}

#[test]
#[ignore = "slow"]
fn segments_that_a_follower_deletes_on_a_full_disk_are_not_missing() {
    let lines = logged(|| {
        let mut run = cleaning_cluster(1, &[("segment.ms", "100"), ("retention.bytes", "270")]);
        (0..3).for_each(|_| write(&run, 0, "key", 2, -1));
        run.world.run_for(SETTLE);
        // The follower's catalogue never lists the batch that exceeds the retention limit.
        run.nodes[1].disk.set_capacity(0);
        write(&run, 0, "key", 2, 1);
        assert!(run.world.run_until(SETTLE, || segment_files(&run, 1)[0] != FIRST_SEGMENT));
        // The second start has only what the first has kept.
        (0..2).for_each(|_| restart(&mut run, 1));
    });
    assert_eq!(count(&lines, &["missing"]), 0, "{lines}");
}

/// Neither running broker can write a repaired segment, so the leader is fetched again in full. Only its old log
/// has offset 2, so that cannot finish. Returns the directory that it keeps.
fn stuck_repair() -> (Run, String) {
    let mut run = three_segments(false);
    assert!(run.nodes[2].stop(TIMEOUT));
    for (at, path) in [(1, SECOND_SEGMENT), (0, FIRST_SEGMENT)] {
        assert!(run.nodes[at].stop(TIMEOUT));
        run.nodes[at].disk.flip_bit(path, IN_RECORD, 3);
        run.nodes[at].disk.fail(Fault::on(Operation::Write).path("millstream-repair-").sticky());
        run.start(at);
        run.world.run_for(SETTLE);
    }
    run.change_all(&PartitionChangeRecord { leader: 1, ..Default::default() });
    run.world.run_for(SETTLE);
    let lines = logged(|| {
        assert_eq!(run.fetch(0), Err(ErrorCode::KAFKA_STORAGE_ERROR));
        run.world.run_for(SETTLE);
    });
    let kept = kept_directory(&run).expect("the old log is kept");
    assert_eq!(count(&lines, &[&kept]), 1, "{lines}");
    assert_eq!(intact_batches(&run, 0, DIRECTORY), [0]);
    (run, kept)
}

#[test]
#[ignore = "slow"]
fn the_old_log_is_kept_until_its_replacement_is_in_sync() {
    let (mut run, kept) = stuck_repair();
    restart(&mut run, 0);
    let lines = logged(|| {
        run.nodes[0].crash(Crash::Killed);
        run.nodes[0].disk.damage(FIRST_SEGMENT, Damage::UnreadableSector(0));
        run.nodes[0].disk.fail(Fault::on(Operation::Write).path("millstream-repair-").sticky());
        run.start(0);
        run.world.run_for(SETTLE);
    });
    assert_eq!(count(&lines, &["replicating it again"]), 1, "a second repair: {lines}");
    assert!(run.nodes[0].stop(TIMEOUT));
    restart(&mut run, 0);
    assert_eq!(intact_batches(&run, 0, &kept), [2, 4]);

    // The old log supplies what the leader lacks.
    assert!(run.nodes[1].stop(TIMEOUT));
    run.nodes[1].disk.heal();
    restart(&mut run, 1);
    assert_eq!(intact_batches(&run, 1, DIRECTORY), [0, 2, 4]);
    assert_healed(&mut run);
}

#[test]
#[ignore = "slow"]
fn the_old_log_is_deleted_with_its_topic() {
    for is_down in [false, true] {
        let (mut run, _) = stuck_repair();
        if is_down {
            run.nodes[0].crash(Crash::Killed);
        }
        delete(&run, TOPIC);
        run.wait_for_all();
        run.world.run_for(SETTLE);
        assert_eq!(kept_directory(&run), None, "down: {is_down}");
    }
}

#[test]
#[ignore = "slow"]
fn without_space_only_replaced_segments_are_deleted_and_the_repair_waits() {
    let (mut run, kept) = stuck_repair();
    assert_eq!(base_offsets(&run.nodes[0].disk, &kept), [0, 2, 4]);
    let lines = logged(|| {
        run.nodes[0].disk.set_capacity(4096);
        run.world.run_for(SETTLE);
    });
    assert_eq!(count(&lines, &["the repair waits for disk space"]), 1, "{lines}");
    assert_eq!(base_offsets(&run.nodes[0].disk, &kept), [2, 4]);
    run.nodes[0].disk.set_capacity(1 << 40);
    assert_healed(&mut run);
}

#[test]
#[ignore = "slow"]
fn a_gap_is_accepted_only_once_all_replicas_show_it() {
    let mut run = three_segments(false);
    (0..2).for_each(|_| write(&run, 0, "key", 2, -1));
    run.world.run_for(SETTLE);
    for at in (0..3).rev() {
        assert!(run.nodes[at].stop(TIMEOUT));
        remove_catalogues(&run, at);
        remove_file(&run, at, SECOND_SEGMENT);
    }
    remove_file(&run, 0, "orders-0/00000000000000000006.log");
    let accepted = |run: &Run| {
        run.nodes.iter().filter(|it| it.disk.contents("orders-0/millstream-gap-2-3").is_some()).count()
    };
    (0..2).for_each(|at| restart(&mut run, at));
    let read = |run: &Run, offset: i64| {
        let response: FetchResponse = run.call(0, 12, fetch_request((TOPIC, 0), offset, 0));
        run.world.run_for(SETTLE);
        ErrorCode(response.responses[0].partitions[0].error_code)
    };
    assert_eq!(read(&run, 2), ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(accepted(&run), 0);
    assert!(run.nodes[0].reported_damage().is_some());
    let lines = logged(|| restart(&mut run, 2));
    assert!(count(&lines, &["the same gap", "first_offset=2"]) > 0, "{lines}");
    assert_eq!(read(&run, 2), ErrorCode::NONE);
    // That does not excuse a gap of its own.
    read(&run, 6);
    assert_eq!(intact_batches(&run, 0, DIRECTORY), [0, 4, 6, 8]);
    assert_eq!(run.nodes.iter().find_map(Node::reported_damage), None);
}

#[test]
#[ignore = "slow"]
fn damage_across_the_log_start_heals_from_replicas_that_start_there() {
    let mut run = Run::healthy(1, &[]);
    assert!(run.nodes[1].stop(TIMEOUT) && run.nodes[2].stop(TIMEOUT));
    (0..3).for_each(|_| write(&run, 0, "key", 2, -1));
    delete_before(&run, 2);
    recover(&mut run);
    run.world.run_for(SETTLE);
    assert!(run.nodes[0].stop(TIMEOUT));
    let batch_bytes = StoredLog::read(&run.nodes[0].disk, DIRECTORY).batches[&0].len() as u64;
    (0..2).for_each(|batch| run.nodes[0].disk.flip_bit(FIRST_SEGMENT, batch * batch_bytes + IN_RECORD, 3));
    recover(&mut run);
    let _: FetchResponse = run.call(0, 12, fetch_request((TOPIC, 0), 2, 0));
    run.world.run_for(2 * SETTLE);
    assert_eq!(intact_batches(&run, 0, DIRECTORY), [2, 4]);
}

#[test]
#[ignore = "slow"]
fn a_replica_that_ends_early_is_not_elected_while_another_may_have_more() {
    for policy in ["delete", "compact"] {
        let topology = Topology { has_elr: true, ..ONE_CONTROLLER };
        let mut run = Run::with_topology(World::new(1, false), topology, &[]);
        run.wait_for_all();
        run.clients.create_topics(CONTROLLER, 3, &[("cleanup.policy", policy), ("min.insync.replicas", "2")]);
        run.elect(1);
        (0..3).for_each(|_| write(&run, 0, "key", 2, -1));
        assert!(run.nodes[2].stop(TIMEOUT) && run.nodes[1].stop(TIMEOUT));
        let batch_bytes = StoredLog::read(&run.nodes[1].disk, DIRECTORY).batches[&0].len() as u64;
        run.nodes[1].disk.damage(FIRST_SEGMENT, Damage::Truncation(2 * batch_bytes));
        remove_catalogues(&run, 1);
        // The eligible replica returns while the metadata still names the leader.
        run.nodes[0].crash(Crash::Killed);
        run.start(1);
        run.world.run_for(2 * SETTLE);
        assert_healed(&mut run);
    }
}

#[test]
#[ignore = "slow"]
fn a_replica_that_ends_early_leads_without_one_that_is_gone_and_not_eligible() {
    let mut run = three_segments(true);
    run.nodes[1..].iter_mut().for_each(|node| node.crash(Crash::Killed));
    run.world.run_for(SETTLE);
    assert!(run.nodes[0].stop(TIMEOUT));
    run.nodes[0].disk.damage("orders-0/00000000000000000004.log", Damage::Truncation(0));
    remove_catalogues(&run, 0);
    let lines = logged(|| {
        restart(&mut run, 0);
        let _: FetchResponse = run.call(0, 12, fetch_request((TOPIC, 0), 0, 0));
        run.world.run_for(2 * SETTLE);
    });
    assert_eq!(bounds(&run, 0), [0, 4], "{lines}");
    assert!(count(&lines, &["the log ends early", "first_offset=4"]) > 0, "{lines}");
}

/// All brokers have crashed after offset 6, and their catalogues end at offset 4.
fn crashed_after_catalogue(has_elr: bool) -> Run {
    let mut run = Run::with_topology(World::new(1, false), Topology { has_elr, ..ONE_CONTROLLER }, &[]);
    run.wait_for_all();
    run.clients.create_topics(CONTROLLER, 3, &[("min.insync.replicas", "1")]);
    run.elect(1);
    (0..2).for_each(|_| write(&run, 0, "key", 2, -1));
    run.world.run_for(SETTLE);
    // A longer log would win in the same leader epoch.
    run.elect(2);
    write(&run, 1, "key", 2, -1);
    run.world.run_for(Duration::from_secs(2));
    run.nodes[..3].iter_mut().for_each(|node| node.crash(Crash::Killed));
    run.world.run_for(SETTLE);
    run
}

#[test]
#[ignore = "slow"]
fn a_candidate_repairs_its_last_batch_without_a_leader() {
    for damaged in 0..3 {
        let mut run = crashed_after_catalogue(true);
        let batches = StoredLog::read(&run.nodes[damaged].disk, DIRECTORY).batches;
        assert_eq!(batches.len(), 3);
        let position = (batches[&0].len() + batches[&2].len()) as u64 + IN_RECORD;
        run.nodes[damaged].disk.damage(FIRST_SEGMENT, Damage::FlippedBit(position, 0));
        assert_healed(&mut run);
    }
}

fn lost_end(damaged: usize, has_elr: bool) -> Run {
    let run = crashed_after_catalogue(has_elr);
    let files = run.nodes[damaged].disk.paths().into_iter();
    let lost = files.filter(|it| it == FIRST_SEGMENT || it.starts_with("millstream-commit-"));
    lost.for_each(|path| remove_file(&run, damaged, &path));
    run
}

#[test]
#[ignore = "slow"]
fn a_log_that_is_repaired_to_an_outdated_catalogue_is_not_elected_as_intact() {
    for (damaged, is_restarted) in [(0, false), (1, false), (2, false), (0, true), (1, true), (2, true)] {
        let mut run = lost_end(damaged, true);
        run.start(damaged);
        run.start((damaged + 1) % 3);
        for _ in 0..SETTLE.as_secs() * 200 {
            run.world.run_for(Duration::from_millis(10));
            if is_restarted && run.nodes[damaged].disk.paths().iter().any(|it| it == FIRST_SEGMENT) {
                restart(&mut run, damaged);
                break;
            }
        }
        assert_healed(&mut run);
    }
}

#[test]
#[ignore = "slow"]
fn without_a_comparison_a_log_with_a_lost_end_truncates_no_running_replica() {
    for damaged in 0..3 {
        let mut run = lost_end(damaged, false);
        run.wait_for_all();
        run.world.run_for(3 * SETTLE);
        for at in (0..3).filter(|at| *at != damaged) {
            assert_eq!(intact_batches(&run, at, DIRECTORY), [0, 2, 4], "replica {at}, beside {damaged}");
        }
    }
}
