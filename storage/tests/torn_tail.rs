//! A torn end is truncated at the last valid batch. Corruption of fsynced data is reported and never
//! truncated.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a test failure")]

#[path = "logs/world.rs"]
mod world;

use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use storage::Error;
use storage::catalogue::Entry;
use storage::disk::memory::MemoryDisk;
use storage::log::LogConfig;
use storage::recovery::Reason;
use world::{World, batch, stamped};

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
fn file_cut_anywhere_keeps_the_whole_batches() {
    let batches = content(&[100, 700, 1]);
    let file = batches.concat();
    for len in 0..=file.len() {
        let mut end = 0;
        let whole = batches.iter().take_while(|batch| {
            end += batch.len();
            end <= len
        });
        assert_eq!(recovered(&file[..len], &batches, None).unwrap(), whole.count(), "{len} bytes");
    }
}

#[test]
fn zeros_behind_the_content_are_no_damage() {
    let batches = content(&[100, 700, 1]);
    for zeros in [1, 60, 61, 5000, 70_000] {
        let mut file = batches.concat();
        file.resize(file.len() + zeros, 0);
        assert_eq!(recovered(&file, &batches, None).unwrap(), 3);
    }
}

#[test]
fn sectors_that_did_not_arrive_end_the_log_before_their_batch() {
    let batches = content(&[100, 3000, 20, 5000, 20]);
    let whole = batches.concat();
    for sector in 0..whole.len().div_ceil(512) {
        let mut file = whole.clone();
        let range = sector * 512..((sector + 1) * 512).min(whole.len());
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
fn byte_that_changed_in_a_written_batch_is_damage_even_at_the_end() {
    let batches = content(&[100, 3000, 20]);
    let whole = batches.concat();
    let begin = batches[0].len();
    // Skip the length field, whose corruption can look like an incomplete longer batch.
    for position in (begin + 16..begin + batches[1].len()).step_by(97) {
        let mut file = whole.clone();
        file[position] ^= 4;
        match recovered(&file, &batches, None) {
            Err(Error::Corrupt { path, position, .. }) => {
                assert_eq!((path.as_str(), position), (LOG, begin as u64))
            }
            other => panic!("{other:?} with byte {position} changed"),
        }
    }
}

#[test]
fn nothing_is_cut_below_the_recovery_point() {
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
    for damaged in [&blank, &changed] {
        let world = world_with(damaged);
        let outcome = world.try_open(Some(known.clone())).and_then(|log| {
            assert_eq!(log.end_offset(), 4);
            world.read_all(&log, 1 << 20)
        });
        assert!(matches!(outcome, Err(Error::Corrupt { .. })));
        assert_eq!(&world.disk.contents(LOG).unwrap(), damaged, "the file must be unchanged");
    }
}

#[test]
fn log_that_ends_earlier_than_was_known_goes_on_from_its_end_and_says_what_is_missing() {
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
            let cuts = log.take_cuts();
            assert_eq!(cuts.len(), 1);
            let cut = &cuts[0];
            assert_eq!((cut.first_offset, cut.last_offset, cut.reason), (count as i64, 3, Reason::Missing));
            assert_eq!(cut.position as usize, ends(count));
            assert!(cut.bytes as usize <= bytes - ends(count), "trailing zeros are not counted");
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
fn nothing_that_a_later_flight_proves_durable_is_cut() {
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
fn what_is_cut_is_said_with_offsets_bytes_and_reason() {
    let batches = with_zeros(8, 5000);
    let whole = batches.concat();
    let begin: usize = batches[..3].iter().map(Vec::len).sum();
    let cut = |file: &[u8]| {
        let world = world_with(file);
        let log = world.open(None);
        assert_eq!(log.end_offset(), 3);
        let mut cuts = log.take_cuts();
        assert_eq!((cuts.len(), log.take_cuts().len()), (1, 0), "a truncation is reported once");
        cuts.remove(0)
    };
    let mut changed = whole.clone();
    changed[begin + 300] ^= 4;
    let found = cut(&changed);
    assert_eq!((found.first_offset, found.last_offset, found.reason), (3, 7, Reason::Doubtful));
    assert_eq!((found.position as usize, found.bytes as usize), (begin, whole.len() - begin - 1));
    assert!(found.may_be_loss() && found.path == LOG);
    let torn = cut(&whole[..begin + 2000]);
    assert_eq!((torn.first_offset, torn.bytes, torn.reason), (3, 2000, Reason::Torn));
    assert!(!torn.may_be_loss());
    let log = world_with(&whole).open(None);
    assert!(log.take_cuts().is_empty());
}

#[test]
fn batch_that_begins_at_the_end_of_a_sector_or_has_another_length_is_damage() {
    for in_sector in 1..8 {
        let mut batches = content(&[10, 900]);
        let bytes = batches[0].len();
        batches[0] = stamped(&batch(1, 10 + 512 - in_sector - bytes % 512, 0), 0);
        // A longer value may need a longer length varint.
        let begin = batches[0].len();
        let mut file = batches.concat();
        file[begin + 500] ^= 4;
        let opened = world_with(&file).try_open(None);
        assert!(matches!(opened, Err(Error::Corrupt { .. })), "{} bytes in the sector", 512 - begin % 512);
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
fn batch_far_behind_a_gap_proves_that_the_gap_is_damage() {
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
