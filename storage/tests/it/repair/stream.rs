//! An export's verifier refuses exactly what a survey finds, so that a refused segment is always repaired.

use storage::Error;

use super::*;

/// Returns the position of the refused batch, and how many bytes were read until then.
fn refusal(world: &World, log: &Rc<Log>, base_offset: i64, part_bytes: usize) -> Option<(u64, u64)> {
    let exported = world.executor.block_on(log.export(base_offset)).unwrap();
    let mut verifier = exported.verifier();
    for position in (0..exported.info.bytes.into()).step_by(part_bytes) {
        let confirmed = world.executor.block_on(exported.confirm_length(&verifier));
        let part = world.executor.block_on(exported.read(position, part_bytes)).unwrap();
        match confirmed.and_then(|()| verifier.update(&part).map_err(|it| it.at(""))) {
            Err(Error::Corrupt { position: refused, .. }) => return Some((refused, position)),
            checked => checked.unwrap(),
        }
    }
    assert_eq!(verifier.next_offset(), exported.info.next_offset);
    None
}

#[test]
fn changed_headers_are_refused_wherever_the_parts_end() {
    let log = Original::new(EPOCHS);
    let (segment, base_offset) = (log.batches_of(1), log.entry.segments[1].base_offset);
    let world = World::on(log.copy(&[]), 1, config());
    let open = world.open(Some(log.entry.clone()));
    for part_bytes in [5, 61, 1000, 100_000] {
        assert_eq!(refusal(&world, &open, base_offset, part_bytes), None);
    }
    for batch in [segment[0], &log.batches[38], segment[segment.len() - 1]] {
        for (byte, bit) in (0..28).flat_map(|byte| [(byte, 0), (byte, 7)]) {
            let flip = || world.disk.flip_bit(&batch.path, batch.positions.start as u64 + byte, bit);
            flip();
            let refused = refusal(&world, &open, base_offset, 300).map(|(position, _)| position);
            let layout = open.layout();
            let survey = world.executor.block_on(Survey::of(&world.disk, &layout, layout.segments[1], &()));
            let found = survey.unwrap().damage.first().map(|it| u64::from(it.positions.start));
            assert!(refused.is_some() && refused == found, "byte {byte}, bit {bit}: {refused:?}, {found:?}");
            flip();
        }
    }
}

#[test]
fn a_changed_length_does_not_make_the_segment_be_buffered() {
    let world = World::with(1, LogConfig::default());
    let log = world.open(None);
    for bytes in [100, 17 << 20, 100] {
        world.append(&log, &batch(1, bytes, 0));
    }
    world.executor.block_on(log.roll_soon(NOW_MS)).unwrap();
    world.settle(&log);
    assert_eq!(refusal(&world, &log, 0, 1 << 20), None);
    world.disk.flip_bit(&format!("{DIRECTORY}/{:020}.log", 0), 8, 0);
    assert_eq!(refusal(&world, &log, 0, 1 << 20), Some((0, 1 << 20)));
}
