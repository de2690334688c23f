//! Any lasting read error is damage, but a file that may be intact is never replaced by less.

use storage::disk::memory::Damage::NoPermission;
use storage::disk::memory::{Fault, Operation};

use super::*;

const EILSEQ: i32 = 84;

fn all_offsets(log: &Original, segment: usize) -> Vec<i64> {
    log.batches_of(segment).into_iter().flat_map(|it| it.offsets.clone()).collect()
}

#[test]
fn inaccessible_files_are_replaced() {
    let log = Original::new(EPOCHS);
    for kind in ["log", "index", "timeindex", "txnindex"] {
        let world = World::on(log.copy(&[(log.path(1, kind), Some(NoPermission))]), 1, config());
        let healed = log.heal(&world, Some(log.entry.clone()), &[log.copy(&[])]);
        assert_eq!(healed, Ok(if kind == "log" { all_offsets(&log, 1) } else { vec![] }), "{kind}");
        assert!(!world.disk.is_unreadable(&log.path(1, kind)), "{kind}");
    }
}

#[test]
fn every_read_error_but_a_shortage_is_damage() {
    let log = Original::new(EPOCHS);
    let layout = LogLayout::of_entry(&log.entry, Rc::new(config()));
    // EACCES, EISDIR, ELOOP, ETIMEDOUT; ENOMEM, EMFILE, ENOSPC.
    let lasting = [13, 21, 40, EILSEQ, 110];
    for errno in lasting.into_iter().chain([12, 24, 28]) {
        for operation in [Operation::Open, Operation::Read] {
            let world = World::on(log.copy(&[]), 1, config());
            world.disk.fail(Fault::on(operation).path(&log.path(1, "log")).errno(errno).sticky());
            let survey = world.executor.block_on(Survey::of(&world.disk, &layout, layout.segments[1], &()));
            let lost = survey.ok().map(|it| Vec::from_iter(it.damage.into_iter().flat_map(|it| it.offsets)));
            assert_eq!(
                lost,
                lasting.contains(&errno).then(|| all_offsets(&log, 1)),
                "{operation:?}: {errno}"
            );
        }
    }
}

#[test]
fn a_file_of_which_nothing_can_be_read_is_replaced_whole_or_not_at_all() {
    let log = Original::new(EPOCHS);
    let (path, lacking) = (log.path(1, "log"), log.batches_of(1)[9]);
    let layout = LogLayout::of_entry(&log.entry, Rc::new(config()));
    let sources = [log.copy(&[(path.clone(), Some(FlippedBit(lacking.positions.end as u64 - 1, 0)))])];
    for fault in [Fault::on(Operation::Open).errno(13), Fault::on(Operation::Read).errno(EILSEQ)] {
        let world = World::on(log.copy(&[]), 1, config());
        world.disk.fail(fault.path(&path).sticky());
        let repaired = world.executor.block_on(repair(&world.disk, &layout, None, &sources));
        assert_eq!(repaired, Err(format!("no source has {}", lacking.offsets.start)));
        assert_eq!(world.disk.contents(&path).as_ref(), Some(&log.files[&path]));
        assert!(!world.disk.paths().iter().any(|it| it.contains("repair")));
    }
}

#[test]
fn an_inaccessible_last_segment_is_not_cut_to_an_outdated_catalogue() {
    let log = Original::new(EPOCHS);
    let (path, listed) = (log.path(3, "log"), log.batches_of(3)[0]);
    let mut known = Entry { is_clean: false, segments: Vec::new(), ..log.entry.clone() };
    known.recovery.offset = listed.offsets.end;
    let world = World::on(log.copy(&[(path.clone(), Some(NoPermission))]), 1, config());
    let layout = LogLayout::of_files(&world.disk, DIRECTORY, TOPIC_ID, Some(known), Rc::new(config()));
    let layout = world.executor.block_on(layout).unwrap();
    assert!(world.executor.block_on(repair(&world.disk, &layout, None, &[log.copy(&[])])).is_err());
    assert_eq!(world.disk.contents(&path).as_ref(), Some(&log.files[&path]));
}

#[test]
fn a_source_does_not_claim_to_lack_what_it_may_not_read() {
    let log = Original::new(EPOCHS);
    let world = World::on(log.copy(&[(log.path(0, "log"), Some(NoPermission))]), 1, config());
    assert!(world.executor.block_on(salvage(&world.disk, DIRECTORY, TOPIC_ID, 0, 2000)).is_err());
}

#[test]
fn a_marker_that_cannot_be_opened_during_a_shortage_does_not_count_as_absent() {
    const EMFILE: i32 = 24;
    let log = Original::new(EPOCHS);
    let layout = LogLayout::of_entry(&log.entry, Rc::new(config()));
    let world = World::on(log.copy(&[]), 1, config());
    let marker = format!("{DIRECTORY}/{}", storage::format::GAPS);
    world.disk.put(&marker, &[]);
    world.disk.fail(Fault::on(Operation::Open).path(&marker).errno(EMFILE).sticky());
    let survey = world.executor.block_on(Survey::of(&world.disk, &layout, layout.segments[1], &()));
    assert!(survey.is_err_and(|it| it.is_transient()));
}
