use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use protocol::ids::Uuid;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use storage::checkpoint::{EpochStart, print_epochs};
use storage::producers::encode_snapshot;

use super::*;
use crate::backup;
use crate::layout::{IndexObjects, SegmentIndexes};
use crate::segment::{SegmentEpoch, SegmentState};
use crate::store::ErrorKind;
use crate::store::memory::MemoryStore;
use crate::verify::check_contents;

struct Bucket {
    store: MemoryStore,
    partition: RemotePartition,
    copies: Cell<u64>,
}

fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().unwrap()
}

fn history(epochs: &[(i32, i64)]) -> LeaderEpochs {
    LeaderEpochs::new(epochs.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }))
}

impl Bucket {
    fn new() -> Self {
        let partition = RemotePartition { topic_id: Uuid::from_u64_pair(7, 7), index: 0, topic: "t".into() };
        Self { store: MemoryStore::new(), partition, copies: Cell::new(0) }
    }

    /// Copies a segment as Apache Kafka does, from a log with the history `epochs`.
    fn copy(&self, offsets: Range<i64>, epochs: &[(i32, i64)]) -> RemoteSegment {
        let leader_epoch = history(epochs).epoch_at(offsets.start).unwrap_or(-1);
        let mut batch = BatchBuilder::new(BatchHeader {
            base_offset: offsets.start,
            leader_epoch,
            ..BatchHeader::default()
        });
        offsets.clone().for_each(|_| _ = batch.append(0, None, Some(b"value"), &[]).unwrap());
        let (bytes, mut own) = (batch.build().unwrap(), history(epochs));
        own.truncate_start(offsets.start);
        let entry = |it: &EpochStart| SegmentEpoch { epoch: it.epoch, start_offset: it.start_offset };
        let segment = RemoteSegment {
            id: Uuid::from_u64_pair(1, self.copies.replace(self.copies.get() + 1)),
            state: SegmentState::CopyFinished,
            start_offset: offsets.start,
            last_offset: offsets.end - 1,
            max_timestamp_ms: 0,
            bytes: bytes.len() as u64,
            epochs: own.entries().iter().map(entry).collect(),
            is_txn_index_empty: true,
            broker_id: 1,
            event_ms: 0,
            custom_metadata: None,
        };
        let indexes = SegmentIndexes {
            producer_snapshot: encode_snapshot(&[]).into(),
            leader_epochs: print_epochs(history(epochs).entries()).into(),
            ..SegmentIndexes::default()
        };
        self.store.insert(&self.key(&segment, ObjectKind::Log), bytes);
        let objects = IndexObjects::encode(&self.partition, &segment, &indexes);
        now(objects.put(&self.store, &self.partition, &segment)).unwrap();
        segment
    }

    fn lead(&self, epoch: i32, offsets: Range<i64>, epochs: &[(i32, i64)]) {
        let history = history(&[epochs, &[(epoch, offsets.end)]].concat());
        let state = PartitionState { leader_epoch: epoch, start_offset: offsets.start, history };
        now(state.write(&self.store, &self.partition, Some(Duration::ZERO))).unwrap();
    }

    fn key(&self, segment: &RemoteSegment, kind: ObjectKind) -> String {
        object_key(&self.partition, segment, kind)
    }

    fn restore(&self) -> Result<RestoredPartition, StoreError> {
        self.restore_with(Branch::Latest, None)
    }

    fn restore_with(&self, branch: Branch, until_ms: Option<i64>) -> Result<RestoredPartition, StoreError> {
        let inventory = now(Inventory::list(&self.store, until_ms))?;
        now(RestoredPartition::read(
            &self.store,
            &inventory,
            self.partition.clone(),
            &RemoteLog::default(),
            branch,
        ))
    }

    #[track_caller]
    fn check(&self, offsets: Range<i64>, segments: &[&RemoteSegment]) -> RestoredPartition {
        let restored = self.restore().unwrap();
        assert_eq!(restored.prefix.offsets, offsets);
        assert_eq!(Vec::from_iter(restored.segments.iter().map(|it| &**it)), segments);
        restored
    }
}

#[test]
fn deleted_records_stay_deleted_whatever_a_deposed_leader_writes() {
    let bucket = Bucket::new();
    let [_, second] = [0..10, 10..20].map(|offsets| bucket.copy(offsets, &[(0, 0)]));
    bucket.lead(1, 15..25, &[(0, 15)]);
    (0..5).for_each(|start_offset| bucket.lead(0, start_offset..25, &[(0, start_offset)]));
    assert!(bucket.check(15..20, &[&second]).is_start_known);
    assert_eq!(bucket.store.keys().iter().filter(|key| key.starts_with(backup::PREFIX)).count(), 2);

    bucket.lead(1, 23..25, &[(0, 23)]);
    bucket.check(23..23, &[]);
}

#[test]
fn an_abandoned_branch_is_left_out() {
    for has_state in [false, true] {
        let bucket = Bucket::new();
        let [first, second, _] = [0..10, 10..20, 20..30].map(|offsets| bucket.copy(offsets, &[(0, 0)]));
        if has_state {
            bucket.lead(2, 0..15, &[(0, 0)]);
            bucket.check(0..10, &[&first]);
        }
        let later = bucket.copy(15..18, &[(0, 0), (2, 15)]);
        let restored = bucket.check(0..18, &[&first, &later, &second]);
        assert_eq!(restored.prefix.epochs, history(&[(0, 0), (2, 15)]));
        assert_eq!((restored.highest_epoch, restored.gaps.len()), (2, 0));
    }
}

#[test]
fn a_branch_that_a_later_leader_lacked_is_named_and_can_be_chosen() {
    let bucket = Bucket::new();
    bucket.lead(0, 0..20, &[(0, 0)]);
    let old = [0..10, 10..20].map(|offsets| bucket.copy(offsets, &[(0, 0)]));
    bucket.store.set_now_ms(1000);
    bucket.lead(1, 0..0, &[]);
    let new = bucket.copy(0..1, &[(1, 0)]);
    let latest = bucket.check(0..1, &[&new]);
    assert!(latest.has_longer_branch() && latest.other_branches.len() == 2);
    for (branch, until_ms, others) in [(Branch::Longest, None, 1), (Branch::Latest, Some(999), 0)] {
        let restored = bucket.restore_with(branch, until_ms).unwrap();
        assert!(restored.segments.iter().map(|it| &**it).eq(&old) && !restored.has_longer_branch());
        assert_eq!((restored.prefix.offsets, restored.other_branches.len()), (0..20, others));
    }

    let abandoned = AbandonedSegments { ids: old.iter().map(|it| it.id).collect(), since_ms: 1000 };
    now(abandoned.write(&bucket.store, &bucket.partition)).unwrap();
    let restored = bucket.check(0..1, &[&new]);
    assert_eq!((restored.has_longer_branch(), restored.abandoned), (false, 2));
}

#[test]
fn after_a_kafka_leader_the_log_starts_where_it_did_at_the_last_copy() {
    let bucket = Bucket::new();
    bucket.lead(0, 0..20, &[(0, 0)]);
    let first = bucket.copy(10..20, &[(0, 0)]);
    let second = bucket.copy(20..30, &[(0, 12), (1, 20)]);
    let restored = bucket.check(12..30, &[&first, &second]);
    assert!(!restored.is_start_known && restored.gaps.is_empty());
}

#[test]
fn unusable_segments_are_reported() {
    let bucket = Bucket::new();
    let copies = [0..10, 10..20, 20..30, 30..40, 40..50].map(|offsets| bucket.copy(offsets, &[(0, 0)]));
    bucket.store.remove(&bucket.key(&copies[4], ObjectKind::Manifest));
    let restored = bucket.restore().unwrap();
    assert_eq!((restored.errors, restored.unfinished), (Vec::new(), 1));

    bucket.store.remove(&bucket.key(&copies[1], ObjectKind::Log));
    bucket.store.insert(&bucket.key(&copies[3], ObjectKind::Indexes), "short");
    let restored = bucket.check(0..30, &[&copies[0], &copies[2]]);
    assert_eq!(restored.gaps, [Range { start: 10, end: 20 }]);
    assert_eq!(
        Vec::from_iter(restored.errors.iter().map(|it| it.kind)),
        [ErrorKind::NotFound, ErrorKind::Corrupt]
    );
}

#[test]
fn a_corrupt_state_is_not_replaced_by_an_older_one() {
    let bucket = Bucket::new();
    [0, 5].into_iter().for_each(|start_offset| bucket.lead(0, start_offset..9, &[(0, start_offset)]));
    bucket.store.insert(bucket.store.keys().iter().max().unwrap(), "");
    assert_eq!(bucket.restore().unwrap_err().kind, ErrorKind::Corrupt);

    now(backup::mark_deleted(&bucket.store, &bucket.partition)).unwrap();
    assert!(now(Inventory::list(&bucket.store, None)).unwrap().is_deleted(bucket.partition.topic_id));
    assert_eq!(bucket.store.keys().len(), 1);
}

#[test]
fn without_a_trailer_the_batches_reveal_corruption() {
    let bucket = Bucket::new();
    let segment = bucket.copy(4..6, &[(0, 0)]);
    let check = || now(check_contents(&bucket.store, &bucket.partition, &segment)).map_err(|it| it.kind);
    assert_eq!(check(), Ok(()));
    let key = bucket.key(&segment, ObjectKind::Log);
    let original = bucket.store.contents(&key).unwrap();
    for at in 0..original.len() {
        let mut bytes = original.to_vec();
        bytes[at] ^= 1;
        bucket.store.insert(&key, bytes);
        assert_eq!(check(), Err(ErrorKind::Corrupt), "byte {at}");
    }
}
