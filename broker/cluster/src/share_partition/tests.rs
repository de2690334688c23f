//! Examples of the delivery rules. `3-7#2` means the offsets 3 to 7 at their second delivery.

use protocol::error_code::ErrorCode;

use super::AcquireMode::{BatchOptimized, RecordLimit};
use super::*;
use crate::group_settings::GroupDefaults;
use crate::metadata::Image;
use crate::share_state::{StateBatch, StoredState};

pub(super) const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;

pub(super) fn default_config() -> ShareGroupConfig {
    ShareGroupConfig::of(&GroupDefaults::default(), &Image::new("cluster"), "group")
}

fn stored(state_epoch: i32, start_offset: i64) -> StoredState {
    StoredState { state_epoch, start_offset, batches: Vec::new() }
}

struct Queue {
    partition: SharePartition,
    config: ShareGroupConfig,
    log: Vec<LogBatch>,
    range_len: i64,
}

impl Queue {
    fn of(batches: impl IntoIterator<Item = Range<i64>>) -> Self {
        let (config, batch) = (default_config(), |offsets| LogBatch { offsets, is_skipped: false });
        let log = batches.into_iter().map(batch).collect();
        Self { partition: SharePartition::load(&stored(1, 0), 0, &config), config, log, range_len: 500 }
    }

    fn with_batches_of(len: i64) -> Self {
        Self::of((0..20).map(|at| at * len..(at + 1) * len))
    }

    fn fetch(&mut self, mode: AcquireMode, records_max: i64) -> String {
        let Some(read) = self.partition.next_read(records_max, &self.config) else { return String::new() };
        let batches = &self.log[self.log.partition_point(|batch| batch.offsets.end <= read.start)..];
        let limits = AcquireLimits { mode, records_max, range_len: self.range_len };
        let ranges =
            self.partition.acquire(SessionId(1), (read.start, batches), limits, Uptime(0), &self.config);
        let text =
            |it: &AcquiredRange| format!("{}-{}#{}", it.offsets.start, it.offsets.end - 1, it.delivery_count);
        ranges.iter().map(text).collect::<Vec<_>>().join(" ")
    }

    fn acknowledge(&mut self, batches: &[(i64, i64, &[i8])]) -> Result<Version, ErrorCode> {
        let parsed = Acknowledgements::parse(batches.iter().copied(), false)?;
        self.partition.acknowledge(SessionId(1), &parsed, Uptime(0), &self.config)
    }

    fn store(&mut self) {
        self.partition.complete_write(self.partition.next_write(0).unwrap().1);
    }
}

#[test]
fn modes_and_range_sizes_shape_an_acquisition() {
    let mut queue = Queue::with_batches_of(10);
    assert_eq!(queue.fetch(BatchOptimized, 25), "0-29#1");
    queue.range_len = 10;
    assert_eq!(queue.fetch(BatchOptimized, 30), "30-39#1 40-49#1 50-59#1");
    assert_eq!(queue.fetch(RecordLimit, 3), "60-62#1");
    queue.acknowledge(&[(3, 3, &[RELEASE]), (15, 15, &[RELEASE])]).unwrap();
    assert_eq!(queue.partition.next_read(5, &queue.config), Some(3..66));
    assert_eq!(queue.fetch(BatchOptimized, 5), "3-3#2 15-15#2 63-69#1");
}

#[test]
fn one_open_record_stops_the_window() {
    let mut queue = Queue::with_batches_of(30);
    queue.config.max_record_locks = 100;
    assert_eq!(queue.fetch(BatchOptimized, 500), "0-119#1");
    queue.acknowledge(&[(1, 118, &[ACCEPT]), (119, 119, &[RELEASE])]).unwrap();
    assert_eq!(queue.fetch(BatchOptimized, 500), "119-119#2");
    assert_eq!(queue.fetch(BatchOptimized, 500), "");
    queue.acknowledge(&[(0, 0, &[ACCEPT])]).unwrap();
    assert_eq!(queue.fetch(RecordLimit, 500), "120-218#1");
    assert_eq!(Queue::with_batches_of(1_000_000).fetch(BatchOptimized, 1), "0-11999#1");
}

#[test]
fn suspects_go_out_in_smaller_numbers() {
    let mut queue = Queue::with_batches_of(40);
    for expected in ["0-39#1", "0-39#2", "0-39#3", "0-19#4", "0-0#5", "1-1#5"] {
        assert_eq!(queue.fetch(BatchOptimized, 40), expected);
        queue.partition.release_session(SessionId(1), &queue.config);
    }
    assert_eq!((queue.partition.start_offset(), queue.partition.take_tally().discarded), (2, 2));
}

#[test]
fn small_gaps_are_acquired_and_large_ones_archived() {
    let far = 1 << 40;
    let mut queue = Queue::of([5000..5010, 5020..5030, far..far + 1]);
    assert_eq!(queue.fetch(BatchOptimized, 500), "5000-5029#1");
    queue.acknowledge(&[(5000, 5009, &[ACCEPT]), (5010, 5019, &[GAP]), (5020, 5029, &[REJECT])]).unwrap();
    assert_eq!(queue.partition.start_offset(), far);
}

#[test]
fn aborted_and_deleted_records_are_not_acquired() {
    let mut queue = Queue::of([0..3, 3..4, 4..7, 7..8, 8..11, 11..12, 12..20]);
    queue.log[2].is_skipped = true;
    assert_eq!(queue.fetch(BatchOptimized, 9), "0-3#1 7-11#1");
    queue.partition.skip_deleted(15);
    assert_eq!(queue.fetch(BatchOptimized, 500), "15-19#1");
}

#[test]
fn a_deleted_record_stays_with_its_holder_and_is_counted_if_nobody_settles_it() {
    let mut queue = Queue::with_batches_of(10);
    queue.fetch(BatchOptimized, 10);
    queue.partition.skip_deleted(15);
    queue.acknowledge(&[(0, 3, &[ACCEPT]), (4, 6, &[REJECT]), (7, 9, &[RELEASE])]).unwrap();
    queue.partition.skip_deleted(15);
    let Tally { accepted, discarded, deleted, .. } = queue.partition.take_tally();
    assert_eq!((accepted, discarded, deleted, queue.partition.start_offset()), (4, 3, 5 + 3, 15));
}

#[test]
fn a_last_delivery_is_alone_at_the_lowest_limit() {
    let mut queue = Queue::with_batches_of(20);
    queue.config.delivery_count_limit = 2;
    for expected in ["0-19#1", "0-0#2", "1-1#2"] {
        assert_eq!(queue.fetch(BatchOptimized, 20), expected);
        queue.partition.release_session(SessionId(1), &queue.config);
    }
    let limits = AcquireLimits { mode: BatchOptimized, records_max: 20, range_len: 20 };
    let more = queue.partition.acquire_more(SessionId(1), (2, &queue.log), limits, Uptime(0), &queue.config);
    assert_eq!(more, []);
}

#[test]
fn malformed_acknowledgements_change_nothing() {
    let mut queue = Queue::with_batches_of(10);
    queue.fetch(BatchOptimized, 10);
    for bad in [
        (0, 0, &[ACCEPT][..]),
        (5, 4, &[ACCEPT]),
        (4, 5, &[]),
        (4, 6, &[ACCEPT, ACCEPT]),
        (4, 4, &[5]),
        (4, 4, &[-1]),
        (4, 4, &[RENEW]),
        (4, 10, &[ACCEPT]),
        (4, i64::MAX, &[ACCEPT]),
        (i64::MIN, i64::MAX, &[]),
    ] {
        assert_eq!(queue.acknowledge(&[(1, 2, &[ACCEPT]), bad]), Err(ErrorCode::INVALID_REQUEST), "{bad:?}");
    }
    let twice = queue.acknowledge(&[(1, 2, &[ACCEPT]), (2, 3, &[RELEASE])]);
    assert_eq!(twice, Err(ErrorCode::INVALID_RECORD_STATE));
    assert_eq!((queue.partition.in_flight(), queue.partition.needs_write()), (10, false));
}

#[test]
fn nothing_is_delivered_before_the_start_is_stored() {
    let mut queue = Queue::with_batches_of(10);
    queue.partition = SharePartition::load(&stored(1, -1), 20, &queue.config);
    assert_eq!(queue.fetch(BatchOptimized, 10), "");
    let (update, _) = queue.partition.next_write(0).unwrap();
    assert_eq!((update.start_offset, update.delivery_complete_count), (20, 0));
    queue.store();
    assert_eq!(queue.fetch(BatchOptimized, 10), "20-29#1");
}

#[test]
fn a_reset_or_a_recreated_group_is_recognized() {
    let mut queue = Queue::with_batches_of(10);
    queue.fetch(BatchOptimized, 10);
    queue.acknowledge(&[(0, 2, &[ACCEPT]), (5, 6, &[ACCEPT])]).unwrap();
    queue.store();
    let batches = vec![StateBatch { first_offset: 5, last_offset: 6, delivery_state: 2, delivery_count: 1 }];
    let current = StoredState { batches, ..stored(1, 3) };
    assert!(queue.partition.continues(&current));
    for other in [StoredState { state_epoch: 2, ..current }, stored(1, -1), stored(1, 3), stored(1, 50)] {
        assert!(!queue.partition.continues(&other), "{other:?}");
    }
}

#[test]
fn any_number_can_be_the_start_offset() {
    let mut queue = Queue::with_batches_of(10);
    queue.partition = SharePartition::load(&stored(1, i64::MAX), i64::MAX, &queue.config);
    assert_eq!(queue.fetch(BatchOptimized, 10), "");
    queue.partition = SharePartition::load(&stored(1, i64::MIN), i64::MIN, &queue.config);
    queue.store();
    assert_eq!(queue.fetch(BatchOptimized, 10), "0-9#1");
}
