use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::ids::Uuid;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use storage::segment::offset_index::OffsetIndex;
use storage::segment::time_index::TimeIndex;

use super::{Chunk, SegmentMap};
use crate::layout::{LogChecksums, SegmentIndexes};
use crate::segment::{RemoteSegment, SegmentState};

struct Stored {
    segment: RemoteSegment,
    indexes: SegmentIndexes,
    log: Bytes,
    batches: Vec<(Range<i64>, Vec<u8>)>,
}

/// Rises, except that a batch's first record is its newest.
fn timestamp_of(offset: i64) -> i64 {
    offset * 10 + if offset % 5 == 0 { 25 } else { 0 }
}

impl Stored {
    /// A batch of three records per size, each followed by a gap of two offsets.
    fn new(value_sizes: &[usize], index_interval: usize, has_checksums: bool) -> Self {
        let (mut offsets, mut times) = (OffsetIndex::new(100, 1 << 20), TimeIndex::new(100, 1 << 20));
        let (mut log, mut batches, mut checksums) = (Vec::new(), Vec::new(), LogChecksums::default());
        for (base_offset, size) in (100..).step_by(5).zip(value_sizes) {
            let mut batch = BatchBuilder::new(BatchHeader { base_offset, ..BatchHeader::default() });
            for offset in base_offset..base_offset + 3 {
                batch.append(timestamp_of(offset), None, Some(&vec![7; *size]), &[]).unwrap();
            }
            if batches.len() % index_interval == 0 {
                offsets.append(base_offset + 2, log.len() as u32);
                times.append(timestamp_of(base_offset), base_offset + 2);
            }
            let batch = batch.build().unwrap();
            log.extend_from_slice(&batch);
            batches.push((base_offset..base_offset + 3, batch));
        }
        checksums.update(&log);
        let segment = RemoteSegment {
            id: Uuid::ZERO,
            state: SegmentState::CopyFinished,
            start_offset: 100,
            last_offset: 99 + 5 * batches.len() as i64,
            max_timestamp_ms: 0,
            bytes: log.len() as u64,
            epochs: Box::default(),
            is_txn_index_empty: true,
            broker_id: 1,
            event_ms: 0,
            custom_metadata: None,
        };
        let indexes = SegmentIndexes {
            offset_index: offsets.encode().into(),
            time_index: times.encode().into(),
            log_checksums: has_checksums.then(|| Arc::new(checksums)),
            ..SegmentIndexes::default()
        };
        Self { segment, indexes, log: log.into(), batches }
    }

    fn map(&self, chunk_bytes: u64) -> SegmentMap {
        SegmentMap::new(&self.segment, &self.indexes, chunk_bytes).unwrap()
    }

    /// Returns the chunks that a reader downloads to find `offset`.
    fn seek(&self, map: &SegmentMap, offset: i64) -> Result<Vec<Chunk>, String> {
        let (mut chunks, mut next) = (Vec::new(), map.chunk_at(map.position_of(offset)));
        while let Some(range) = next {
            let bytes = self.log.slice(range.download().start as usize..range.download().end as usize);
            let content = range.verify(&bytes)?;
            match range.assemble(&bytes, content) {
                Err(longer) => next = Some(longer),
                Ok(chunk) => {
                    map.learn(&chunk);
                    next = map.chunk_at(chunk.positions().end).filter(|_| chunk.offsets().end <= offset);
                    chunks.push(chunk);
                }
            }
        }
        Ok(chunks)
    }
}

#[test]
#[ignore = "slow"]
fn every_offset_is_found_with_any_index_and_chunk_size() {
    let sizes = [10, 900, 0, 30_000, 5, 5, 2000, 2000, 2000, 1, 25_000, 40];
    for (interval, has_checksums) in [(1, true), (1, false), (4, true), (100, false), (100, true)] {
        let stored = Stored::new(&sizes, interval, has_checksums);
        for chunk_bytes in [100, 5000, 70_000, 1 << 20] {
            let used = stored.map(chunk_bytes);
            for offset in (0..60).map(|step| 100 + step * 7 % 60) {
                let expected = stored.batches.iter().find(|it| it.0.end > offset).map(|it| it.1.clone());
                for map in [&stored.map(chunk_bytes), &used] {
                    let chunk = stored.seek(map, offset).unwrap().pop();
                    let read = chunk.map(|it| it.read(offset..i64::MAX, 0, true).parts.concat());
                    assert!(
                        read.filter(|it| !it.is_empty()) == expected,
                        "{interval} {chunk_bytes} {offset}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_sequential_reader_downloads_each_chunk_once_even_without_an_index() {
    for interval in [1, 1000] {
        let stored = Stored::new(&[100; 50], interval, false);
        let (map, mut offset, mut read) = (stored.map(1000), 100, Vec::new());
        while let [chunk] = &stored.seek(&map, offset).unwrap()[..] {
            let slices = chunk.read(offset..i64::MAX, usize::MAX, false);
            assert!((1..=2000).contains(&slices.bytes));
            read.extend(slices.parts);
            offset = slices.next_offset;
        }
        assert_eq!(read.concat(), stored.log);
    }
}

#[test]
fn a_read_keeps_its_limits_and_shares_large_parts() {
    let stored = Stored::new(&[10_000; 4], 1, true);
    let (chunk, size) =
        (stored.seek(&stored.map(1 << 20), 100).unwrap().remove(0), stored.batches[0].1.len());
    for (offsets, bytes_max, at_least_one, expected) in [
        (101..200, size - 1, false, 101..101),
        (101..200, size - 1, true, 100..103),
        (103..200, 2 * size, true, 105..113),
        (100..112, usize::MAX, true, 100..108),
        (105..107, usize::MAX, true, 105..105),
    ] {
        let slices = chunk.read(offsets, bytes_max, at_least_one);
        assert_eq!(slices.first_offset..slices.next_offset, expected);
    }
    assert_eq!(chunk.read(100..200, usize::MAX, true).parts[0].as_ptr(), stored.log.as_ptr());
}

#[test]
fn a_changed_byte_is_detected() {
    for has_checksums in [true, false] {
        let mut stored = Stored::new(&[3; 3], 1, has_checksums);
        let (intact, size) = (stored.log.clone(), stored.batches[0].1.len());
        // Only the trailer's checksums cover a batch's leader epoch.
        for position in (0..intact.len()).filter(|at| has_checksums || !(12..16).contains(&(at % size))) {
            let mut changed = intact.to_vec();
            changed[position] ^= 0x40;
            stored.log = changed.into();
            assert!(stored.seek(&stored.map(1000), 100).is_err(), "byte {position}");
        }
    }
}

#[test]
fn an_index_that_points_too_far_does_not_skip_records() {
    let (mut stored, mut index) = (Stored::new(&[100; 4], 1, false), OffsetIndex::new(100, 100));
    index.append(105, 2 * stored.batches[0].1.len() as u32);
    stored.indexes.offset_index = index.encode().into();
    assert!(stored.seek(&stored.map(500), 106).unwrap_err().starts_with("unexpected offset 110"));
}

#[test]
fn lookups_by_time_ignore_records_outside_their_offsets() {
    let stored = Stored::new(&[100; 20], 1, true);
    let chunk = stored.seek(&stored.map(1 << 20), 100).unwrap().remove(0);
    let since = |offsets, timestamp| chunk.first_since(offsets, timestamp).unwrap().map(|it| it.offset);
    assert_eq!(
        [since(100..200, 1021), since(101..200, 1021), since(101..105, 1021)],
        [Some(100), Some(105), None]
    );
    let newest = |offsets| chunk.newest(offsets).unwrap().map(|it| it.offset);
    assert_eq!([newest(100..113), newest(111..113), newest(113..115)], [Some(110), Some(112), None]);
    let map = stored.map(1000);
    for timestamp in 900..=timestamp_of(195) {
        let found = since(100..200, timestamp).unwrap();
        assert!((found - 15..=found).contains(&map.offset_before(timestamp)), "{timestamp}");
    }
}
