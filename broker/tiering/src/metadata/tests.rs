use protocol::records::batch::{BatchHeader, batches};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Decompressor;
use storage::checkpoint::EpochStart;
use storage::leader_epochs::LeaderEpochs;

use super::*;
use crate::segment::SegmentState::{self, CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use crate::segment::{RemoteSegment, SegmentEpoch};

/// Starts where its first epoch does.
fn segment(id: u8, epochs: &[(i32, i64)], last_offset: i64, state: SegmentState) -> RemoteSegment {
    RemoteSegment {
        id: Uuid([id; 16]),
        state,
        start_offset: epochs[0].1,
        last_offset,
        max_timestamp_ms: 5,
        bytes: 1000,
        epochs: epochs.iter().map(|&(epoch, start_offset)| SegmentEpoch { epoch, start_offset }).collect(),
        is_txn_index_empty: true,
        broker_id: 1,
        event_ms: 7,
        custom_metadata: Some([id].into()),
    }
}

fn log_of(segments: impl IntoIterator<Item = RemoteSegment>) -> RemoteLog {
    let mut log = RemoteLog::default();
    segments.into_iter().for_each(|it| log.insert(it).unwrap());
    log
}

fn history(epochs: &[(i32, i64)]) -> LeaderEpochs {
    LeaderEpochs::new(epochs.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }))
}

fn record(event: Event) -> Record {
    Record { partition: RemotePartition { topic_id: Uuid([9; 16]), index: 3, topic: "t".into() }, event }
}

fn batch(base_offset: i64, values: &[Vec<u8>]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchHeader { base_offset, ..BatchHeader::default() });
    for value in values {
        batch.append(0, None, Some(value), &[]).unwrap();
    }
    batch.build().unwrap()
}

/// The records of one finished copy.
fn copy(id: u8) -> Vec<Vec<u8>> {
    let added = segment(id, &[(0, i64::from(id))], id.into(), CopyStarted);
    let finished = Event::update(&added, CopyFinished, 2, 8);
    [Event::Add(added), finished].map(|it| record(it).encode().unwrap()).into()
}

#[test]
fn states_only_move_forward() {
    for (from, valid) in [
        (CopyStarted, &[CopyStarted, CopyFinished, DeleteStarted][..]),
        (CopyFinished, &[CopyFinished, DeleteStarted]),
        (DeleteStarted, &[DeleteStarted, DeleteFinished]),
        (DeleteFinished, &[]),
    ] {
        for to in [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished] {
            let before = segment(1, &[(0, 0)], 9, from);
            let mut log = log_of([before.clone()]);
            assert_eq!(log.apply(Event::update(&before, to, 1, 8)).is_ok(), valid.contains(&to));
            let state = if valid.contains(&to) { to } else { from };
            assert_eq!(log.get(before.id).map_or(DeleteFinished, |it| it.state), state);
            let finished = u64::from(state == CopyFinished);
            assert_eq!(log.totals(), Totals { segments: finished, bytes: 1000 * finished });
        }
    }
}

#[test]
fn late_duplicates_and_malformed_segments_change_nothing() {
    let before = log_of([segment(1, &[(0, 0)], 9, CopyFinished)]);
    for rejected in [
        segment(1, &[(0, 0)], 9, CopyStarted),
        segment(2, &[(0, 0)], 9, CopyFinished),
        segment(2, &[(0, 10)], 9, CopyStarted),
        segment(2, &[(0, i64::MIN)], 9, CopyStarted),
        segment(2, &[(0, 0)], i64::MAX, CopyStarted),
        segment(2, &[(0, 5), (1, 4)], 9, CopyStarted),
        RemoteSegment { epochs: [].into(), ..segment(2, &[(0, 0)], 9, CopyStarted) },
    ] {
        let mut log = before.clone();
        assert!(log.apply(Event::Add(rejected.clone())).is_err(), "{rejected:?}");
        assert_eq!(log, before);
    }
}

#[test]
fn an_unclean_election_leaves_the_start_of_a_segment_readable() {
    let mut log =
        log_of([segment(1, &[(0, 0)], 199, CopyFinished), segment(2, &[(0, 200)], 299, CopyFinished)]);
    let history = history(&[(0, 0), (2, 150)]);
    let found =
        |log: &RemoteLog, offset| log.find(offset, &history).map(|it| (it.segment.id.0[0], it.end_offset));
    assert_eq!([149, 150, 200].map(|it| found(&log, it)), [Some((1, 150)), None, None]);
    assert_eq!(log.last_tiered_offset(&history), Some(149));

    // Kafka lists epochs that have no records.
    log.insert(segment(3, &[(0, 100), (1, 150), (2, 150)], 249, CopyFinished)).unwrap();
    assert_eq!([99, 100, 200].map(|it| found(&log, it)), [Some((1, 150)), Some((3, 250)), Some((3, 250))]);
    assert_eq!(log.last_tiered_offset(&LeaderEpochs::default()), None);
}

#[test]
fn contiguous_copies_end_at_the_first_gap() {
    let copies = [(0, 9, CopyFinished), (5, 19, CopyFinished), (20, 29, CopyStarted), (30, 39, CopyFinished)];
    let log =
        log_of((1..).zip(copies).map(|(id, (start, last, state))| segment(id, &[(0, start)], last, state)));
    assert_eq!(
        [0, 19, 25, 30].map(|offset| log.contiguous_end(offset, &history(&[(0, 0)]))),
        [20, 20, 25, 40]
    );
}

#[test]
fn a_segment_may_start_before_the_history() {
    let log = log_of([segment(1, &[(0, 0), (1, 50)], 99, CopyFinished)]);
    assert!(log.find(70, &history(&[(1, 70)])).unwrap().is_whole());
    assert_eq!(log.find(70, &history(&[(1, 100)])), None);
}

#[test]
fn lookups_agree_with_a_comparison_of_each_record() {
    let branches = [history(&[(0, 0), (2, 15), (3, 30)]), history(&[(0, 0), (1, 22)])];
    let (own, mut rng) = (&branches[0], fastrand::Rng::with_seed(1));
    let mut random = |below: i64| rng.i64(0..below);
    for _ in 0..200 {
        let (mut log, mut copies) = (RemoteLog::default(), vec![Vec::new(); 60]);
        for id in 0..8 {
            let (branch, start) = (&branches[random(2) as usize], random(40));
            let (last, state) = (start + random(15), if random(4) == 0 { CopyStarted } else { CopyFinished });
            let mut epochs: Vec<_> = (start..=last).map(|it| (branch.epoch_at(it).unwrap(), it)).collect();
            epochs.dedup_by_key(|it| it.0);
            log.insert(segment(id, &epochs, last, state)).unwrap();
            let valid = (start..=last)
                .filter(|it| state == CopyFinished && branch.epoch_at(*it) == own.epoch_at(*it));
            valid.for_each(|offset| copies[offset as usize].push(Uuid([id; 16])));
        }
        let is_copied = |offset: &i64| !copies[*offset as usize].is_empty();
        assert_eq!(log.last_tiered_offset(own), (0..60).rfind(is_copied));
        for offset in 0..60 {
            assert_eq!(log.find(offset, own).is_some(), is_copied(&offset));
            let (mut read, mut next) = (Vec::new(), offset);
            for Extent { segment, end_offset } in log.extents(offset, own) {
                let offsets = segment.start_offset.max(next)..end_offset;
                read.extend(offsets.inspect(|it| assert!(copies[*it as usize].contains(&segment.id))));
                next = end_offset;
            }
            assert_eq!(read, Vec::from_iter((offset..60).filter(is_copied)));
        }
    }
}

#[test]
fn every_event_survives_encoding_and_the_last_removes_the_partition() {
    let added = segment(1, &[(0, 0), (4, 5)], 9, CopyStarted);
    let deletion = |state| Event::DeletePartition(PartitionDeletion { state, broker_id: 1, event_ms: 2 });
    let mut metadata = RemoteMetadata::default();
    let events =
        [Event::Add(added.clone()), Event::update(&added, CopyFinished, 2, 8), deletion(1), deletion(2)];
    for (record, partitions) in events.map(record).into_iter().zip([1, 1, 1, 0]) {
        let value = record.encode().unwrap();
        assert_eq!(Record::decode(&value).unwrap(), record);
        assert!((0..value.len()).all(|len| Record::decode(&value[..len]).is_err()));
        metadata.apply(record).unwrap();
        assert_eq!(metadata.iter().count(), partitions);
    }
    assert!(record(Event::Add(RemoteSegment { bytes: 1 << 31, ..added })).encode().is_err());
    let mut misnamed = record(deletion(1));
    misnamed.partition.topic = "a/b".into();
    assert!(Record::decode(&misnamed.encode().unwrap()).is_err());
}

#[test]
fn a_snapshot_stops_at_the_high_watermark_and_recognizes_its_log() {
    let mut batches = [batch(0, &copy(1)), batch(2, &copy(2))].concat();
    let snapshot = Snapshot::new(0, 1, 0).apply_batches(&batches, 2).unwrap();
    assert_eq!((snapshot.offset, snapshot.metadata.segment_count()), (2, 1));
    assert!(snapshot.is_prefix_of(&batches));
    assert!(!snapshot.is_prefix_of(&batch(0, &copy(3))) && !snapshot.is_prefix_of(&[]));
    assert!(snapshot.clone().apply_batches(&[], 4).is_err());
    batches[100] ^= 1;
    assert!(snapshot.apply_batches(&batches, 4).is_err());
}

#[test]
fn unreadable_records_are_skipped_and_a_later_version_reads_them_again() {
    let batches = [batch(0, &[b"text".to_vec(), Vec::new(), vec![1, 0, 1]]), batch(3, &copy(1))].concat();
    let read = |index| Snapshot::new(index, 2, 0).apply_batches(&batches, 5).unwrap();
    let counts = |it: Snapshot| (it.metadata.segment_count(), it.invalid_records, it.unsupported_records);
    let index = metadata_partition(Uuid([9; 16]), 3, 2);
    assert_eq!([index, 1 - index].map(read).map(counts), [(1, 2, 1), (0, 2, 3)]);
    let file = SnapshotFile { topic_id: Uuid::ONE, snapshots: vec![read(0), read(1)] }.encode().unwrap();
    assert_eq!(SnapshotFile::decode(&file).unwrap().snapshots, [0, 1].map(|it| Snapshot::new(it, 2, 0)));
}

#[test]
fn the_file_is_restored_exactly_or_not_at_all() {
    let batches = [batch(0, &copy(1)), batch(2, &copy(2)[..1])].concat();
    let snapshots = vec![Snapshot::new(0, 1, 0).apply_batches(&batches, 3).unwrap()];
    let file = SnapshotFile { topic_id: Uuid::ONE, snapshots };
    let mut bytes = file.encode().unwrap();
    assert_eq!(SnapshotFile::decode(&bytes).unwrap(), file);
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(SnapshotFile::decode(&changed).is_err() && SnapshotFile::decode(&bytes[..at]).is_err());
    }
    bytes.truncate(bytes.len() - 4);
    bytes[5] = 2;
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    assert!(matches!(SnapshotFile::decode(&bytes), Err(SnapshotError::Version(2))));
}

#[test]
fn records_are_encoded_and_partitioned_as_by_kafka() {
    let (mut metadata, mut decompressor) = (RemoteMetadata::default(), Decompressor::new());
    for (index, bytes) in [
        (1, &include_bytes!("../../tests/fixtures/kafka-4.4/metadata-1.log")[..]),
        (4, include_bytes!("../../tests/fixtures/kafka-4.4/metadata-4.log")),
    ] {
        for batch in batches(bytes).map(Result::unwrap) {
            for stored in batch.records(&mut decompressor, 1 << 20).unwrap() {
                let value = stored.unwrap().value.unwrap();
                let record = Record::decode(value).unwrap();
                assert_eq!(record.encode().unwrap(), value);
                assert_eq!(metadata_partition(record.partition.topic_id, record.partition.index, 5), index);
                metadata.apply(record).unwrap();
            }
        }
    }
    let history = history(&[(0, 0)]);
    let ends =
        metadata.iter().map(|(_, log)| Vec::from_iter(log.extents(0, &history).map(|it| it.end_offset)));
    assert_eq!(Vec::from_iter(ends), [vec![10, 20, 30], vec![20, 30]]);
}
