//! A directory without a readable topic id is never taken for that of another topic of the same name.

use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::messages::{ReadReplicaRequest, ReadReplicaResponse};

use super::*;
use crate::clients::{create_topic, topic};

const TOPIC_ID_FILE: &str = "orders-0/partition.metadata";

#[test]
#[ignore = "slow"]
fn a_replica_without_segments_or_a_readable_topic_id_is_fetched_again() {
    let mut run = three_segments(false);
    run.nodes[1].crash(Crash::Killed);
    remove_catalogues(&run, 1);
    let files = run.nodes[1].disk.paths().into_iter().filter(|it| it.starts_with("orders-0/0"));
    files.for_each(|path| remove_file(&run, 1, &path));
    run.nodes[1].disk.damage(TOPIC_ID_FILE, Damage::UnreadableSector(0));
    assert_healed(&mut run);
    assert!(run.nodes[1].disk.paths().iter().any(|it| it.ends_with("-stray/partition.metadata")));
}

#[test]
#[ignore = "slow"]
fn the_last_in_sync_replica_stays_offline_without_its_topic_id() {
    for (has_elr, has_lease) in [(false, true), (true, true), (true, false)] {
        let mut run = three_segments(has_elr);
        let topic_id = run.nodes[0].disk.contents(TOPIC_ID_FILE).unwrap();
        [2, 1, 0].into_iter().for_each(|at| assert!(run.nodes[at].stop(TIMEOUT)));
        remove_catalogues(&run, 0);
        remove_file(&run, 0, TOPIC_ID_FILE);
        if !has_lease {
            let leases = run.nodes[0]
                .disk
                .paths()
                .into_iter()
                .filter(|it| it.starts_with("orders-0/millstream-lease"));
            leases.for_each(|path| remove_file(&run, 0, &path));
        }
        for _ in 0..2 {
            run.start(0);
            run.world.run_for(2 * SETTLE);
            assert_eq!(intact_batches(&run, 0, DIRECTORY), [0, 2, 4], "ELR: {has_elr}, lease: {has_lease}");
            assert!(run.nodes[0].stop(TIMEOUT));
        }
        run.nodes[0].disk.put(TOPIC_ID_FILE, &topic_id);
        assert_healed(&mut run);
    }
}

fn create(run: &Run, name: &str) {
    let assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1, 2, 3] }];
    let request = CreatableTopic { assignments, ..topic(name, -1, -1, &[]) };
    run.clients.wait_for("a new topic", create_topic(CONTROLLER, request));
    run.world.run_for(SETTLE);
}

/// The topic is recreated while broker 2 is down. Only the keys of the two logs differ, so replication finds no
/// divergence.
fn recreated_during_outage() -> Run {
    let mut run = Run::with_topology(World::new(1, false), ONE_CONTROLLER, &[]);
    run.world.end_outliers();
    run.wait_for_all();
    create(&run, TOPIC);
    (0..3).for_each(|_| write(&run, 0, "old", 2, -1));
    run.world.run_for(SETTLE);
    assert!(run.nodes[1].stop(TIMEOUT));
    delete(&run, TOPIC);
    create(&run, TOPIC);
    (0..3).for_each(|_| write(&run, 0, "new", 2, -1));
    run.world.run_for(SETTLE);
    run
}

#[test]
#[ignore = "slow"]
fn a_new_topic_does_not_adopt_a_directory_whose_topic_id_is_unreadable() {
    for damage in [Damage::ZeroedSector(0), Damage::UnreadableSector(0)] {
        let mut run = recreated_during_outage();
        run.nodes[1].disk.damage(TOPIC_ID_FILE, damage);
        recover(&mut run);
        run.world.run_for(SETTLE);
        let read = |at: usize| StoredLog::read(&run.nodes[at].disk, DIRECTORY);
        assert_eq!(read(1).difference(&read(0), Cleanup::None), None, "{damage:?}");
        let stray = run.nodes[1].disk.paths().into_iter().find(|it| it.ends_with("-stray"));
        assert_eq!(intact_batches(&run, 1, &stray.expect("the directory is kept")), [0, 2, 4]);
    }
}

#[test]
#[ignore = "slow"]
fn a_new_topic_does_not_adopt_a_directory_whose_topic_id_is_unreadable_at_times() {
    for failures in 1..8 {
        let mut run = recreated_during_outage();
        let fault = Fault::on(Operation::Read).path(TOPIC_ID_FILE);
        (0..failures).for_each(|_| run.nodes[1].disk.fail(fault.clone()));
        run.nodes[1].disk.fail(fault.after(failures + 1));
        run.start(1);
        run.world.run_for(SETTLE);
        run.nodes[1].disk.heal();
        recover(&mut run);
        run.world.run_for(SETTLE);
        let read = |at: usize| StoredLog::read(&run.nodes[at].disk, DIRECTORY);
        assert_eq!(read(1).difference(&read(0), Cleanup::None), None, "after {failures} failures");
    }
}

/// What happens to a topic id while broker 2 is down.
type IdLoss = fn(&Run);

fn damage_id(run: &Run) {
    run.nodes[1].disk.damage(TOPIC_ID_FILE, Damage::ZeroedSector(0));
}

fn remove_id(run: &Run) {
    remove_file(run, 1, TOPIC_ID_FILE);
}

/// Broker 2 has an empty new topic on its second disk, and the deleted topic's directory on its first, where it
/// looks as if it had been moved by hand.
fn recreated_on_another_disk(lose_id: IdLoss) -> Run {
    let mut run = Run::with_topology(World::new(1, false), ONE_CONTROLLER, &[]);
    run.world.end_outliers();
    run.wait_for_all();
    [TOPIC, "bystander"].into_iter().for_each(|name| create(&run, name));
    (0..3).for_each(|_| write(&run, 0, "old", 2, -1));
    assert!(run.nodes[1].stop(TIMEOUT));
    run.nodes[1].add_disk();
    recover(&mut run);
    assert!(run.nodes[1].stop(TIMEOUT));
    lose_id(&run);
    delete(&run, TOPIC);
    create(&run, TOPIC);
    recover(&mut run);
    assert_eq!(intact_batches(&run, 1, DIRECTORY), [0, 2, 4]);
    run
}

fn rename_directory(disk: &MemoryDisk, from: &'static str, to: &'static str) {
    let disk = disk.clone();
    Executor::new(0).block_on(async move { disk.rename(from, to).await }).unwrap();
}

fn assert_first_disk_has_leaders_log(run: &mut Run, case: &str) {
    run.world.run_for(SETTLE);
    recover(run);
    run.world.run_for(SETTLE);
    let read = |at: usize| StoredLog::read(&run.nodes[at].disk, DIRECTORY);
    assert_eq!(read(1).difference(&read(0), Cleanup::None), None, "{case}");
}

fn write_and_kill_second(run: &mut Run) {
    (0..3).for_each(|_| write(run, 0, "new", 2, 1));
    run.nodes[1].crash(Crash::Killed);
}

#[test]
#[ignore = "slow"]
fn an_empty_topic_does_not_adopt_an_unidentified_directory_on_another_disk() {
    for (case, lose_id) in [("damaged", damage_id as IdLoss), ("missing", remove_id)] {
        let mut run = recreated_on_another_disk(lose_id);
        assert!(run.nodes[1].stop(TIMEOUT));
        recover(&mut run);
        write_and_kill_second(&mut run);
        assert_first_disk_has_leaders_log(&mut run, case);
    }
}

#[test]
#[ignore = "slow"]
fn a_directory_with_a_damaged_id_on_another_disk_does_not_replace_a_removed_one() {
    let mut run = recreated_on_another_disk(damage_id);
    (0..3).for_each(|_| write(&run, 0, "new", 2, -1));
    assert!(run.nodes[1].stop(TIMEOUT));
    rename_directory(&run.nodes[1].disks()[1], DIRECTORY, "removed");
    assert_first_disk_has_leaders_log(&mut run, "damaged");
}

#[test]
#[ignore = "slow"]
fn an_empty_topic_does_not_adopt_a_directory_that_is_put_in_its_place() {
    for (case, lose_id) in [("damaged", damage_id as IdLoss), ("missing", remove_id), ("intact", |_| ())] {
        let mut run = Run::with_topology(World::new(1, false), ONE_CONTROLLER, &[]);
        run.world.end_outliers();
        run.wait_for_all();
        create(&run, TOPIC);
        (0..3).for_each(|_| write(&run, 0, "old", 2, -1));
        assert!(run.nodes[1].stop(TIMEOUT));
        rename_directory(&run.nodes[1].disk, DIRECTORY, "saved");
        delete(&run, TOPIC);
        create(&run, TOPIC);
        recover(&mut run);
        assert!(run.nodes[1].stop(TIMEOUT));
        rename_directory(&run.nodes[1].disk, "saved", DIRECTORY);
        lose_id(&run);
        recover(&mut run);
        write_and_kill_second(&mut run);
        assert_first_disk_has_leaders_log(&mut run, case);
    }
}

#[test]
#[ignore = "slow"]
fn a_directory_whose_topic_id_is_unreadable_supplies_no_repair() {
    let mut run = recreated_during_outage();
    run.nodes[1].disk.damage(TOPIC_ID_FILE, Damage::ZeroedSector(0));
    [2, 0].into_iter().for_each(|at| assert!(run.nodes[at].stop(TIMEOUT)));
    // Without a leader, the directory stays in its place.
    run.start(1);
    run.world.run_for(SETTLE);
    let topic_id = run.metadata().image().topics.by_name(TOPIC).unwrap().id;
    let response: ReadReplicaResponse =
        run.call(1, 0, ReadReplicaRequest { topic_id, partition: 0, offset: 0 });
    assert_eq!((ErrorCode(response.error_code), response.records.len()), (ErrorCode::KAFKA_STORAGE_ERROR, 0));
}
