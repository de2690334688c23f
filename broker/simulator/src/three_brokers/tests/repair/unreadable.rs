//! A segment that cannot be read stops no consumer while another replica can read it, and is never given up.

use super::*;

const EACCES: i32 = 13;
const LAST_SEGMENT: &str = "orders-0/00000000000000000004.log";

/// Restarts broker 1 as the leader, without any open file.
fn restart_leader(run: &mut Run, meanwhile: impl Fn(&MemoryDisk)) {
    assert!(run.nodes[0].stop(TIMEOUT));
    meanwhile(&run.nodes[0].disk);
    recover(run);
    run.elect(1);
}

fn fetch_from(run: &Run, offset: i64) -> ErrorCode {
    let response: FetchResponse = run.call(0, 12, fetch_request((TOPIC, 0), offset, 0));
    ErrorCode(response.responses[0].partitions[0].error_code)
}

#[test]
fn a_leader_that_may_not_read_a_segment_steps_down_and_repairs_it_in_place() {
    let mut run = three_segments(true);
    restart_leader(&mut run, |disk| disk.damage(FIRST_SEGMENT, Damage::NoPermission));
    let lines = logged(|| {
        assert_eq!(run.fetch(0), Err(ErrorCode::KAFKA_STORAGE_ERROR));
        run.world.run_for(SETTLE);
    });
    let counts =
        ["for another leader", "repaired damaged", "replicating it again"].map(|it| count(&lines, &[it]));
    assert_eq!(counts, [1, 1, 0], "{lines}");
    assert_ne!(run.metadata().leader_of(TOPIC), 1);
    assert!(!run.nodes[0].disk.is_unreadable(FIRST_SEGMENT));
    assert_healed(&mut run);
}

#[test]
#[ignore = "slow"]
fn what_cannot_be_checked_or_replaced_is_fetched_again_in_full() {
    type Harm = fn(&MemoryDisk);
    let harms: [(i64, Harm); 4] = [
        (2, |disk| {
            let files =
                disk.paths().into_iter().filter(|it| it.starts_with(SECOND_SEGMENT.trim_end_matches("log")));
            files.for_each(|path| disk.damage(&path, Damage::NoPermission));
        }),
        (2, |disk| {
            let disk = disk.clone();
            Executor::new(0).block_on(async move {
                disk.remove(SECOND_SEGMENT).await.unwrap();
                disk.create_dir(SECOND_SEGMENT).await.unwrap();
            });
        }),
        (4, |disk| disk.damage(LAST_SEGMENT, Damage::NoPermission)),
        (4, |disk| disk.put(LAST_SEGMENT, &[disk.contents(LAST_SEGMENT).unwrap(), vec![7]].concat())),
    ];
    for (at, (offset, harm)) in harms.into_iter().enumerate() {
        let mut run = three_segments(true);
        let lines = logged(|| {
            restart_leader(&mut run, harm);
            fetch_from(&run, offset);
            run.world.run_for(2 * SETTLE);
        });
        assert_eq!(count(&lines, &["replicating it again"]), 1, "harm {at}: {lines}");
        assert_healed(&mut run);
        run.elect(1);
        assert_eq!((fetch_from(&run, offset), run.nodes[0].reported_damage()), (ErrorCode::NONE, None));
    }
}

#[test]
#[ignore = "slow"]
fn the_same_error_on_all_replicas_changes_nothing_and_is_reported_until_it_ends() {
    for (offset, path) in [(0, FIRST_SEGMENT), (4, LAST_SEGMENT)] {
        let mut run = three_segments(true);
        [2, 1, 0].into_iter().for_each(|at| assert!(run.nodes[at].stop(TIMEOUT)));
        run.nodes
            .iter()
            .for_each(|it| it.disk.fail(Fault::on(Operation::Open).path(path).errno(EACCES).sticky()));
        recover(&mut run);
        run.elect(1);
        let lines = logged(|| {
            assert_eq!(fetch_from(&run, offset), ErrorCode::KAFKA_STORAGE_ERROR);
            run.world.run_for(3 * SETTLE);
            assert!(
                run.nodes.iter().all(|it| it.reported_damage().is_some_and(|it| it.contains("cannot be")))
            );
            run.nodes.iter().for_each(|it| it.disk.heal());
            run.eventually(|run| run.nodes.iter().find_map(Node::reported_damage));
        });
        for change in ["another leader", "taken offline", "repaired damaged"] {
            assert_eq!(count(&lines, &[change]), 0, "{lines}");
        }
        assert_eq!(fetch_from(&run, offset), ErrorCode::NONE);
        assert_healed(&mut run);
    }
}

#[test]
#[ignore = "slow"]
fn a_single_error_or_a_shortage_changes_nothing() {
    const EMFILE: i32 = 24;
    let fault = Fault::on(Operation::Open).path(FIRST_SEGMENT);
    for fault in [fault.clone().errno(EACCES), fault.errno(EMFILE).sticky()] {
        let mut run = three_segments(true);
        restart_leader(&mut run, |_| {});
        run.nodes[0].disk.fail(fault);
        let lines = logged(|| {
            assert_eq!(run.fetch(0), Err(ErrorCode::KAFKA_STORAGE_ERROR));
            run.world.run_for(2 * SETTLE);
        });
        assert_eq!(count(&lines, &["damaged"]) + count(&lines, &["another leader"]), 0, "{lines}");
        assert_eq!(run.nodes[0].reported_damage(), None);
    }
}
