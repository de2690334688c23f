//! Runs a queue against a model of a partition's leader that loses requests and responses.

use std::iter;
use std::time::Duration;

use protocol::messages::produce_response::BatchIndexAndErrorMessage;
use protocol::records::compression::{Codec, Decompressor};

use super::*;

const RECORDS: i64 = 300;
const LEADER_BYTES_MAX: usize = 150;

/// Records are identified by their timestamps.
#[derive(Default)]
struct Leader {
    log: Vec<i64>,
    epoch: i16,
    /// The first and the last sequence number and the offset of each batch of the epoch.
    batches: Vec<(i32, i32, i64)>,
}

fn is_invalid(number: i64) -> bool {
    number % 37 < 2
}

fn refusal(code: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse { error_code: code.0, ..Default::default() }
}

impl Leader {
    fn append(&mut self, batch: &Batch) -> PartitionProduceResponse {
        let view = batch.view();
        view.verify_crc().unwrap();
        let mut decompressor = Decompressor::new();
        let numbers: Vec<i64> = view
            .records(&mut decompressor, 1 << 20)
            .unwrap()
            .map(|it| view.timestamp_of(&it.unwrap()))
            .collect();
        if batch.bytes.len() > LEADER_BYTES_MAX {
            return refusal(ErrorCode::MESSAGE_TOO_LARGE);
        }
        if let Some(index) = numbers.iter().position(|it| is_invalid(*it)) {
            let named = BatchIndexAndErrorMessage { batch_index: index as i32, ..Default::default() };
            return PartitionProduceResponse {
                record_errors: vec![named],
                ..refusal(ErrorCode::INVALID_RECORD)
            };
        }
        let (epoch, first, last) = (view.producer_epoch(), view.base_sequence(), view.last_sequence());
        let mut known = if epoch == self.epoch { self.batches.clone() } else { Vec::new() };
        if let Some(earlier) = known.iter().rev().take(5).find(|it| (it.0, it.1) == (first, last)) {
            return PartitionProduceResponse { base_offset: earlier.2, ..Default::default() };
        }
        if !self.log.is_empty() && first != known.last().map_or(0, |it| it.1 + 1) {
            return refusal(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
        let base_offset = self.log.len() as i64;
        known.push((first, last, base_offset));
        (self.epoch, self.batches) = (epoch, known);
        self.log.extend(numbers);
        PartitionProduceResponse { base_offset, ..Default::default() }
    }
}

/// Returns the log and the outcomes. `is_lost` decides about each request and each response.
fn produce(
    settings: ProducerSettings,
    mut is_lost: impl FnMut() -> bool,
) -> (Vec<i64>, Vec<Result<Appended, ProduceError>>) {
    let (mut queue, mut outcomes) = (Queue::new(0, (7, 0), settings), Outcomes::default());
    let (mut leader, mut now, mut numbers) = (Leader::default(), Instant::now(), 0..RECORDS);
    while !numbers.is_empty() || queue.has_unsent() {
        for timestamp_ms in numbers.by_ref().take(if queue.has_unsent() { 0 } else { 25 }) {
            let record = NewRecord { timestamp_ms, ..NewRecord::default() };
            queue.push(outcomes.next_ticket(), &record, || now + Duration::from_secs(100));
        }
        for batch in iter::from_fn(|| queue.next_batch()).collect::<Vec<_>>() {
            match (!is_lost()).then(|| leader.append(&batch)).filter(|_| !is_lost()) {
                Some(result) if result.error_code == 0 => queue.complete(&batch, &result, &mut outcomes),
                result => queue.fail(batch, Failure::of_response("t", 0, result.as_ref())),
            }
        }
        now += Duration::from_secs(1);
        queue.recover(now, &mut outcomes);
    }
    let outcomes: Vec<_> = iter::from_fn(|| outcomes.pop()).collect();
    assert_eq!(outcomes.len() as i64, RECORDS);
    (leader.log, outcomes)
}

#[test]
fn refused_records_fail_alone_and_the_others_keep_their_order() {
    let (log, outcomes) = produce(ProducerSettings::default(), || false);
    assert_eq!(log, (0..RECORDS).filter(|it| !is_invalid(*it)).collect::<Vec<_>>());
    for (number, outcome) in (0..).zip(outcomes) {
        let expected = if is_invalid(number) { Err(ErrorCode::INVALID_RECORD) } else { Ok(number) };
        assert_eq!(outcome.map(|it| log[it.offset as usize]).map_err(|it| it.code), expected);
    }
}

#[test]
#[ignore = "slow"]
fn losses_cause_no_duplicate_and_no_false_outcome() {
    for seed in 0..300_u64 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (log, outcomes) = produce(ProducerSettings::default(), || rng.u8(..8) == 0);
        assert!(log.len() > 50 && log.is_sorted_by(|a, b| a < b), "seed {seed}: {log:?}");
        for (number, outcome) in (0..).zip(outcomes) {
            match outcome {
                Ok(appended) => assert_eq!(log[appended.offset as usize], number, "seed {seed}"),
                Err(error) => assert!(error.is_in_doubt || !log.contains(&number), "seed {seed}"),
            }
        }
    }
}

#[test]
fn nothing_is_written_after_a_refused_record_if_that_is_chosen() {
    let settings = ProducerSettings { stops_at_failure: true, codec: Codec::Lz4, ..Default::default() };
    let (mut queue, mut outcomes) = (Queue::new(0, (7, 0), settings), Outcomes::default());
    let (mut leader, now) = (Leader::default(), Instant::now());
    for timestamp_ms in 2..100 {
        let record = NewRecord { timestamp_ms, ..NewRecord::default() };
        queue.push(outcomes.next_ticket(), &record, || now + Duration::from_secs(1));
    }
    while let Some(batch) = queue.next_batch() {
        match leader.append(&batch) {
            result if result.error_code == 0 => queue.complete(&batch, &result, &mut outcomes),
            result => queue.fail(batch, Failure::of_response("t", 0, Some(&result))),
        }
        queue.recover(now, &mut outcomes);
    }
    assert_eq!(leader.log, Vec::from_iter(2..37));
    let failed = iter::from_fn(|| outcomes.pop()).map(|it| it.is_err());
    assert_eq!(Vec::from_iter(failed), Vec::from_iter((2..100).map(|it| it >= 37)));
}

#[test]
fn retries_end_at_the_deadline() {
    let (_, outcomes) = produce(ProducerSettings::default(), || true);
    assert!(outcomes.into_iter().all(|it| it.unwrap_err().to_string().ends_with("may have been written")));
}
