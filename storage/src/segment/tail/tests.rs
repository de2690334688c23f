use super::*;
use crate::disk::memory::{MemoryDisk, Random};

fn tail_at(position: u32, offset: i64) -> Tail {
    Tail::new(0, Mark { end: BatchBoundary { position, offset }, latest: MaxTimestamp::NONE })
}

fn push(tail: &mut Tail, bytes: usize, fill: u8) {
    let offset = tail.end().end.offset;
    let (disk, batch) = (MemoryDisk::new(1), vec![0; bytes]);
    tail.push(&disk, &batch, offset..offset + 1, MaxTimestamp::NONE, |copy| copy.fill(fill));
}

fn write(tail: &mut Tail, file: &mut Vec<u8>) -> Option<SegmentWrite> {
    write_up_to(u32::MAX, true, tail, file)
}

/// Applies the next write to `file`, and checks that it writes no block twice.
fn write_up_to(limit: u32, is_direct: bool, tail: &mut Tail, file: &mut Vec<u8>) -> Option<SegmentWrite> {
    let write = tail.next_write(&MemoryDisk::new(1), limit)?;
    let mut written_to = 0;
    for (position, data) in &write.buffers {
        let from = usize::try_from(*position).unwrap();
        assert!(from >= written_to && (from | data.len()).is_multiple_of(BLOCK_BYTES));
        written_to = from + data.len();
        file.resize(file.len().max(written_to), 0);
        file[from..written_to].copy_from_slice(data);
    }
    for chunk in &write.chunks {
        assert_eq!(chunk.data, file[chunk.start as usize..chunk.end() as usize]);
    }
    tail.complete(&write, is_direct);
    Some(write)
}

#[test]
fn file_matches_the_appends_for_any_batch_size() {
    for sizes in [&[100; 200][..], &[5000, 1, 4095, 70_000, 3], &[4096, 4096, 8192], &[90, 2_000_000, 10]] {
        for every in [1, 2, 7, 1000] {
            let (mut tail, mut file, mut expected) = (tail_at(0, 0), Vec::new(), Vec::new());
            for (at, size) in sizes.iter().enumerate() {
                push(&mut tail, *size, at as u8 + 1);
                expected.extend(vec![at as u8 + 1; *size]);
                if (at + 1) % every == 0 {
                    write(&mut tail, &mut file).unwrap();
                }
            }
            while write(&mut tail, &mut file).is_some() {}
            expected.resize(expected.len().next_multiple_of(BLOCK_BYTES), 0);
            assert_eq!(file, expected);
        }
    }
}

#[test]
fn a_write_is_limited_and_the_next_continues_in_its_last_block() {
    let (mut tail, mut file) = (tail_at(0, 0), Vec::new());
    (0..60).for_each(|at| push(&mut tail, 100_001, at));
    assert_eq!(tail.next_write(&MemoryDisk::new(1), 250_000).unwrap().mark.end.offset, 2);
    assert_eq!(write(&mut tail, &mut file).unwrap().mark.end.offset, 41);
    assert_eq!(
        write(&mut tail, &mut file).unwrap().mark.end,
        BatchBoundary { position: 6_000_060, offset: 60 }
    );
    let (batches, _) = file.as_chunks::<100_001>();
    assert!(batches.iter().zip(0..).all(|(batch, at)| batch.iter().all(|it| *it == at)));
}

#[test]
fn block_that_was_on_disk_is_written_back_with_its_old_bytes() {
    let mut tail = tail_at(5000, 7);
    push(&mut tail, 100, 2);
    push(&mut tail, 9000, 3);
    assert_eq!(tail.missing(), Some(4096..5000));
    tail.fill(&[1; 904]);
    assert_eq!(tail.missing(), None);
    let mut file = vec![1; 5000];
    assert_eq!(write(&mut tail, &mut file).unwrap().chunks[0].first_position, 5000);
    assert_eq!((file[4999], file[5000], file[5100], file[14_099]), (1, 2, 3, 3));
}

/// A tail that has written one batch directly, and its file.
fn after_a_direct_write() -> (Tail, Vec<u8>) {
    let (mut tail, mut file) = (tail_at(0, 0), Vec::new());
    push(&mut tail, 100, 1);
    write(&mut tail, &mut file).unwrap();
    (tail, file)
}

#[test]
fn a_large_batch_is_written_and_cached_from_where_it_was_appended() {
    let (mut tail, mut file) = after_a_direct_write();
    let mut expected = vec![1; 100];
    // The sizes of a write's batches, and how many of them it does not copy.
    let writes: [(&[usize], _); 6] =
        [(&[16_000], 1), (&[600_000; 3], 3), (&[9000; 2], 0), (&[9000], 0), (&[9000], 1), (&[100, 9000], 0)];
    for (sizes, in_place) in writes {
        for bytes in sizes {
            let fill = tail.end().end.offset as u8 + 1;
            push(&mut tail, *bytes, fill);
            expected.extend(vec![fill; *bytes]);
        }
        let appended: Vec<_> = tail.batches.iter().map(|batch| batch.data.clone()).collect();
        let write = write(&mut tail, &mut file).unwrap();
        let is_shared = |data: &Bytes| appended.iter().any(|it| data.as_ptr_range().contains(&it.as_ptr()));
        assert_eq!(write.buffers.iter().filter(|(_, data)| is_shared(data)).count(), in_place, "{sizes:?}");
        assert_eq!(write.chunks.iter().filter(|chunk| is_shared(&chunk.data)).count(), in_place);
        let (content, padding) = file.split_at(expected.len());
        assert!(content == expected && padding.iter().all(|byte| *byte == 0));
        assert_eq!(tail.memory_bytes(), 0);
    }
}

#[test]
fn a_truncated_batch_is_not_written_in_place_of_its_successor() {
    let (mut tail, mut file) = after_a_direct_write();
    push(&mut tail, 9000, 2);
    tail.truncate(100);
    push(&mut tail, 9000, 3);
    write(&mut tail, &mut file).unwrap();
    assert_eq!(file[100..9100], [3; 9000]);
}

#[test]
fn batches_that_wait_for_a_background_write_are_not_padded() {
    let (mut tail, mut file) = after_a_direct_write();
    push(&mut tail, 9000, 2);
    write_up_to(u32::MAX, false, &mut tail, &mut file).unwrap();
    push(&mut tail, 9000, 3);
    assert!(tail.memory_bytes() < 9500);
}

#[test]
fn a_busy_log_is_written_back_from_where_it_was_appended() {
    let (mut tail, mut file) = (tail_at(0, 0), Vec::new());
    let in_place = [(); 2].map(|()| {
        (0..65).for_each(|fill| push(&mut tail, 16_000, fill));
        let appended: Vec<_> = tail.batches.iter().map(|batch| batch.data.clone()).collect();
        let chunks = write_up_to(u32::MAX, false, &mut tail, &mut file).unwrap().chunks;
        let is_cached =
            |batch: &&Piece| chunks.iter().any(|it| it.data.as_ptr_range().contains(&batch.as_ptr()));
        appended.iter().filter(is_cached).count()
    });
    // The first two batches are too few to reserve a run for, and the last run is one batch short of its 16.
    assert_eq!(in_place, [0, 63]);
}

#[test]
fn file_matches_the_appends_through_partial_failed_and_truncated_writes() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let (mut tail, mut file, mut expected) = (tail_at(0, 0), Vec::new(), Vec::new());
        for _ in 0..8 {
            let bytes_max = [3000, 20_000, 100_000, 700_000][random.below(4) as usize];
            let end = expected.len() + random.below(1_500_000) as usize;
            while expected.len() <= end {
                let (bytes, fill) = (1 + random.below(bytes_max) as usize, 1 + random.below(255) as u8);
                push(&mut tail, bytes, fill);
                expected.extend(vec![fill; bytes]);
            }
            let middle = tail.batches[random.below(tail.batches.len() as u64) as usize].mark.end.position;
            match random.below(6) {
                0 => {
                    tail.truncate(middle);
                    expected.truncate(middle as usize);
                }
                1 => drop(tail.next_write(&MemoryDisk::new(1), middle)),
                2 | 3 => drop(write_up_to(middle, false, &mut tail, &mut file)),
                kind => drop(write_up_to(u32::MAX, kind == 4, &mut tail, &mut file)),
            }
        }
        while write(&mut tail, &mut file).is_some() {}
        expected.resize(expected.len().next_multiple_of(BLOCK_BYTES), 0);
        assert!(file == expected, "seed {seed}");
    }
}

#[test]
fn batches_of_alternating_sizes_do_not_leave_empty_runs() {
    let mut tail = tail_at(0, 0);
    push(&mut tail, 1 << 20, 1);
    write_up_to(u32::MAX, false, &mut tail, &mut Vec::new()).unwrap();
    [280_000, 5000].repeat(10).into_iter().for_each(|bytes| push(&mut tail, bytes, 2));
    assert!(tail.memory_bytes() < 2_850_000 + 2 * RUN_BYTES, "{}", tail.memory_bytes());
}

#[test]
fn chunk_records_its_first_batch() {
    let (mut tail, mut file) = (tail_at(0, 0), Vec::new());
    [3000, 3000, 50].into_iter().for_each(|bytes| push(&mut tail, bytes, 1));
    write(&mut tail, &mut file).unwrap();
    push(&mut tail, 50, 2);
    let chunk = write(&mut tail, &mut file).unwrap().chunks.remove(0);
    // The second batch ends in this block; the third is the first that starts in it.
    assert_eq!((chunk.start, chunk.first_position, chunk.first_offset), (4096, 6000, 2));
    assert_eq!((chunk.end(), chunk.next_offset), (6100, 4));
}

#[test]
fn tail_memory_is_proportional_to_its_content() {
    let mut tail = tail_at(0, 0);
    assert_eq!(tail.memory_bytes(), 0);
    push(&mut tail, 100, 1);
    assert!(tail.memory_bytes() < 512);
    (0..1000).for_each(|_| push(&mut tail, 1000, 1));
    assert!((1_000_100..1_200_000).contains(&tail.memory_bytes()));
    write(&mut tail, &mut Vec::new()).unwrap();
    assert_eq!(tail.memory_bytes(), 0);
}
