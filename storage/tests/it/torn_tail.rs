//! A torn end is truncated at the last valid batch. Corruption of fsynced data is reported and never
//! truncated.

use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use storage::Error;
use storage::catalogue::Entry;
use storage::disk::memory::MemoryDisk;
use storage::log::LogConfig;
use storage::recovery::TruncationReason;

use crate::support::world::{World, batch, stamped};

const LOG: &str = "topic-3/00000000000000000000.log";

/// Builds consecutive batches as they are stored in a segment.
fn content(sizes: &[usize]) -> Vec<Vec<u8>> {
    sizes.iter().enumerate().map(|(at, bytes)| stamped(&batch(1, *bytes, at as i64), at as i64)).collect()
}

fn world_with(file: &[u8]) -> World {
    let disk = MemoryDisk::new(1).immediate();
    disk.put(LOG, file);
    World::on(disk, 1, LogConfig::default())
}

/// Recovers the file and returns its number of batches. Checks that the data after them never comes back.
fn recovered(file: &[u8], batches: &[Vec<u8>], known: Option<Entry>) -> Result<usize, Error> {
    let world = world_with(file);
    let log = world.try_open(known)?;
    let count = usize::try_from(log.end_offset()).unwrap();
    assert_eq!(world.read_all(&log, 1 << 20).unwrap(), batches[..count]);
    let kept: usize = batches[..count].iter().map(Vec::len).sum();
    assert_eq!(world.disk.contents(LOG).unwrap().len(), kept);
    // The next batch is appended directly after them, and the log is unchanged after another crash.
    let next = batch(1, 10, 0);
    world.append(&log, &next);
    let world = world.crashed(2);
    let log = world.open(None);
    let mut expected = batches[..count].to_vec();
    expected.push(stamped(&next, log.end_offset() - 1));
    assert_eq!(world.read_all(&log, 1 << 20).unwrap(), expected);
    Ok(count)
}

#[test]
#[ignore = "slow"]
fn file_truncated_anywhere_keeps_its_complete_batches() {
    let batches = content(&[100, 700, 1]);
    let file = batches.concat();
    for len in 0..=file.len() {
        let mut end = 0;
        let intact = batches.iter().take_while(|batch| {
            end += batch.len();
            end <= len
        });
        assert_eq!(recovered(&file[..len], &batches, None).unwrap(), intact.count(), "{len} bytes");
    }
}

#[test]
fn trailing_zeros_are_not_corruption() {
    let batches = content(&[100, 700, 1]);
    for zeros in [1, 60, 61, 5000, 70_000] {
        let mut file = batches.concat();
        file.resize(file.len() + zeros, 0);
        assert_eq!(recovered(&file, &batches, None).unwrap(), 3);
    }
}

#[test]
fn unwritten_sector_truncates_the_log_before_its_batch() {
    let batches = content(&[100, 3000, 20, 5000, 20]);
    let intact = batches.concat();
    for sector in 0..intact.len().div_ceil(512) {
        let mut file = intact.clone();
        let range = sector * 512..((sector + 1) * 512).min(intact.len());
        file[range.clone()].fill(0);
        let mut end = 0;
        let before = batches.iter().take_while(|batch| {
            end += batch.len();
            end <= range.start
        });
        assert_eq!(recovered(&file, &batches, None).unwrap(), before.count(), "sector {sector}");
    }
}

#[test]
fn changed_byte_is_corruption_even_near_the_end() {
    let batches = content(&[100, 3000, 20]);
    let intact = batches.concat();
    let start = batches[0].len();
    // Skip the length field, whose corruption can look like an incomplete longer batch.
    for position in (start + 16..start + batches[1].len()).step_by(97) {
        let mut file = intact.clone();
        file[position] ^= 4;
        match recovered(&file, &batches, None) {
            Err(Error::Corrupt { path, position, .. }) => {
                assert_eq!((path.as_str(), position), (LOG, start as u64))
            }
            other => panic!("{other:?} with byte {position} changed"),
        }
    }
}

#[test]
fn nothing_is_truncated_below_the_recovery_point() {
    let batches = content(&[100, 3000, 20, 40]);
    let file = batches.concat();
    let known = {
        let world = world_with(&file);
        world.open(None).checkpoint()
    };
    assert_eq!((known.recovery.offset, known.recovery.position as usize), (4, file.len()));
    assert_eq!(recovered(&file, &batches, Some(known.clone())).unwrap(), 4);
    // Zero a sector in the middle, or change one byte.
    let (mut blank, mut changed) = (file.clone(), file.clone());
    blank[512..1024].fill(0);
    changed[file.len() - 30] ^= 1;
    for corrupt in [&blank, &changed] {
        let world = world_with(corrupt);
        let outcome = world.try_open(Some(known.clone())).and_then(|log| {
            assert_eq!(log.end_offset(), 4);
            world.read_all(&log, 1 << 20)
        });
        assert!(matches!(outcome, Err(Error::Corrupt { .. })));
        assert_eq!(&world.disk.contents(LOG).unwrap(), corrupt, "the file must be unchanged");
    }
}

#[test]
fn log_shorter_than_its_catalogue_continues_and_reports_missing_offsets() {
    let batches = content(&[100, 3000, 20, 40]);
    let file = batches.concat();
    let known = world_with(&file).open(None).checkpoint();
    let ends = |count: usize| batches[..count].iter().map(Vec::len).sum::<usize>();
    for (bytes, count) in [(0, 0), (ends(1), 1), (ends(2), 2), (ends(2) + 30, 2), (file.len() - 1, 3)] {
        // Also with preallocated zeros, which extend to the catalogued end and beyond.
        for len in [bytes, bytes.next_multiple_of(4096) + 8192] {
            if len > bytes && ends(count) != bytes {
                continue;
            }
            let mut copy = file[..bytes].to_vec();
            copy.resize(len, 0);
            let world = world_with(&copy);
            let log = world.open(Some(known.clone()));
            assert_eq!(log.end_offset(), count as i64, "{bytes} of {len} bytes");
            let truncations = log.take_truncations();
            assert_eq!(truncations.len(), 1);
            let truncation = &truncations[0];
            assert_eq!(
                (truncation.first_offset, truncation.last_offset, truncation.reason),
                (count as i64, 3, TruncationReason::Missing)
            );
            assert_eq!(truncation.position as usize, ends(count));
            assert!(truncation.bytes as usize <= bytes - ends(count), "trailing zeros are not counted");
            assert_eq!(world.read_all(&log, 1 << 20).unwrap(), batches[..count]);
            assert_eq!(world.append(&log, &batch(1, 10, 0)).base_offset, count as i64);
        }
    }
}

/// Builds batches like images or database pages, with runs of zeros longer than a sector.
fn with_zeros(count: usize, bytes: usize) -> Vec<Vec<u8>> {
    let one = |at: usize| {
        let mut value = vec![1; bytes];
        value[bytes / 2..][..1100].fill(0);
        let mut builder = BatchBuilder::new(BatchHeader::default());
        builder.append(at as i64, None, Some(&value), &[]).unwrap();
        stamped(&builder.build().unwrap(), at as i64)
    };
    (0..count).map(one).collect()
}

#[test]
fn data_that_a_later_write_proves_durable_is_not_truncated() {
    // At most 4 MiB are written between fsyncs, whatever the segment size.
    let batches = with_zeros(8, 1_000_000);
    let mut file = batches.concat();
    file[1_500_000] ^= 4;
    match world_with(&file).try_open(None) {
        Err(Error::Corrupt { found, .. }) => assert!(found.contains("a later batch"), "{found}"),
        other => panic!("{:?}", other.map(|log| log.end_offset())),
    }
}

#[test]
fn truncation_is_reported_with_offsets_bytes_and_reason() {
    let batches = with_zeros(8, 5000);
    let intact = batches.concat();
    let start: usize = batches[..3].iter().map(Vec::len).sum();
    let recover_truncated = |file: &[u8]| {
        let world = world_with(file);
        let log = world.open(None);
        assert_eq!(log.end_offset(), 3);
        let mut truncations = log.take_truncations();
        assert_eq!(
            (truncations.len(), log.take_truncations().len()),
            (1, 0),
            "a truncation is reported once"
        );
        truncations.remove(0)
    };
    let mut changed = intact.clone();
    changed[start + 300] ^= 4;
    let found = recover_truncated(&changed);
    assert_eq!((found.first_offset, found.last_offset, found.reason), (3, 7, TruncationReason::Doubtful));
    assert_eq!((found.position as usize, found.bytes as usize), (start, intact.len() - start - 1));
    assert!(found.may_be_loss() && found.path == LOG);
    let torn = recover_truncated(&intact[..start + 2000]);
    assert_eq!((torn.first_offset, torn.bytes, torn.reason), (3, 2000, TruncationReason::Torn));
    assert!(!torn.may_be_loss());
    let log = world_with(&intact).open(None);
    assert!(log.take_truncations().is_empty());
}

#[test]
fn corruption_at_a_sector_end_or_in_the_length_is_detected() {
    for in_sector in 1..8 {
        let mut batches = content(&[10, 900]);
        let bytes = batches[0].len();
        batches[0] = stamped(&batch(1, 10 + 512 - in_sector - bytes % 512, 0), 0);
        // A longer value may need a longer length varint.
        let start = batches[0].len();
        let mut file = batches.concat();
        file[start + 500] ^= 4;
        let opened = world_with(&file).try_open(None);
        assert!(matches!(opened, Err(Error::Corrupt { .. })), "{} bytes in the sector", 512 - start % 512);
    }
    let batches = content(&[100, 900, 900]);
    let mut file = batches.concat();
    file[batches[0].len() + 8] ^= 1;
    match world_with(&file).try_open(None) {
        Err(Error::Corrupt { found, .. }) => assert!(found.contains("a wrong length"), "{found}"),
        other => panic!("{:?}", other.map(|log| log.end_offset())),
    }
}

#[test]
fn batch_far_after_a_gap_proves_corruption() {
    let config = LogConfig { segment_bytes: 8 << 20, ..LogConfig::default() };
    let batches = content(&[1_000_000; 16]);
    let mut file = batches.concat();
    file[3000 * 512..3200 * 512].fill(0);
    let world = World { config, ..world_with(&file) };
    match world.try_open(None) {
        Err(Error::Corrupt { found, .. }) => assert!(found.contains("a later batch"), "{found}"),
        other => panic!("{:?}", other.map(|log| log.end_offset())),
    }
    // Within one write's size limit, the gap may be a torn write.
    let near: Vec<u8> = file[..4_000_000].to_vec();
    let config = world.config.clone();
    let world = World { config, ..world_with(&near) };
    assert_eq!(world.open(None).end_offset(), 1);
}

#[test]
fn only_the_last_segment_may_be_torn() {
    let batches = content(&[100, 700, 50]);
    let first = batches[..2].concat();
    let second = &batches[2];
    let open = |first: &[u8], second: &[u8]| {
        let world = world_with(first);
        world.disk.put("topic-3/00000000000000000002.log", second);
        world.try_open(None).map(|log| {
            let all = world.read_all(&log, 1 << 20).unwrap();
            (log.end_offset(), all.len())
        })
    };
    assert_eq!(open(&first, second).unwrap(), (3, 3));
    assert_eq!(open(&first, &second[..70]).unwrap(), (2, 2));
    let padded = [first.clone(), vec![0; 9000]].concat();
    assert_eq!(open(&padded, second).unwrap(), (3, 3), "preallocated zeros had not been trimmed yet");
    let torn = &first[..first.len() - 1];
    assert!(matches!(open(torn, second), Err(Error::Corrupt { .. })));
    let dirty = [first, vec![0; 100], vec![1]].concat();
    assert!(matches!(open(&dirty, second), Err(Error::Corrupt { .. })));
}
