//! What the files hold beyond the layout is removed before recovery can trip over it, unless it may be records.

use super::*;

fn segment_path(base_offset: i64) -> String {
    format!("{DIRECTORY}/{base_offset:020}.log")
}

/// Opens the log, then writes the file and repairs without any source.
fn repair_with(log: &Original, path: &str, content: &[u8]) -> (World, Result<Vec<i64>, String>) {
    let world = World::on(log.copy(&[]), 1, config());
    let open = world.open(Some(log.entry.clone()));
    world.disk.put(path, content);
    assert_eq!(findings(&world, &open.layout()).len(), 1, "{path}");
    let repaired = world.executor.block_on(repair(&world.disk, &open.layout(), Some(&open), &[]));
    (world, repaired)
}

fn assert_recovers(log: &Original, world: World) {
    let world = world.crashed(1);
    let open = world.open(log.entries()[1].clone());
    assert_eq!((log.check_reads(&world, &open, true), findings(&world, &open.layout())), (Ok(()), vec![]));
}

#[test]
fn bytes_after_a_sealed_segment_are_cut_off() {
    let log = Original::new(EPOCHS);
    let [own, next] = [1, 2].map(|at| &log.files[&log.path(at, "log")][..]);
    let late = [vec![0; 200_000], vec![1]].concat();
    for surplus in [&[7][..], &late, own, next] {
        let (world, repaired) = repair_with(&log, &log.path(1, "log"), &[own, surplus].concat());
        assert_eq!((repaired, world.disk.contents(&log.path(1, "log")).unwrap()), (Ok(vec![]), own.to_vec()));
        assert_recovers(&log, world);
    }
}

#[test]
fn a_stray_segment_file_is_set_aside() {
    let log = Original::new(EPOCHS);
    let (inner, content) = (log.batches_of(1)[3], &log.files[&log.path(1, "log")][..]);
    let end_offset = log.entry.recovery.offset;
    let duplicate = (inner.offsets.start, &content[inner.positions.start..]);
    for (base_offset, content) in
        [(1, &[][..]), duplicate, (end_offset, content), (end_offset + 500, content)]
    {
        let path = segment_path(base_offset);
        let (world, repaired) = repair_with(&log, &path, content);
        assert_eq!((repaired, world.disk.contents(&path)), (Ok(vec![]), None));
        assert_eq!(world.disk.contents(&format!("{path}.1.stray")).as_deref(), Some(content));
        assert_recovers(&log, world);
    }
}

#[test]
fn a_file_that_continues_the_log_stays() {
    let log = Original::new(EPOCHS);
    let (end_offset, mut content) = (log.entry.recovery.offset, batch(1, 10, 0));
    content[..8].copy_from_slice(&end_offset.to_be_bytes());
    let (world, repaired) = repair_with(&log, &segment_path(end_offset), &content);
    assert_eq!(repaired, Err("nothing fits []".to_owned()));
    assert_eq!(world.disk.contents(&segment_path(end_offset)), Some(content));
}

#[test]
fn padding_and_temporary_or_deleted_files_raise_no_alarm() {
    let log = Original::new(EPOCHS);
    let world = World::on(log.copy(&[]), 1, config());
    let open = world.open(Some(log.entry.clone()));
    // Its files keep their names until the next maintenance.
    open.delete_before(log.entry.segments[1].base_offset, NOW_MS).unwrap();
    let (path, stray) = (log.path(2, "log"), segment_path(log.entry.segments[2].base_offset + 1));
    world.disk.put(&path, &[&log.files[&path][..], &[0; 3 * BLOCK_BYTES]].concat());
    for suffix in ["cleaned", "swap", "deleted", "tmp", "1.stray"] {
        world.disk.put(&format!("{stray}.{suffix}"), &[7]);
    }
    assert_eq!((open.layout().segments.len(), findings(&world, &open.layout())), (3, vec![]));
}
