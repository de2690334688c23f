//! What the client knows about one partition, and the appends that extend it.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::{ProduceRequest, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::record::Header;

use super::corruption::Corruption;
use super::exceptions::{Claim, Past};
use super::session::{Session, TIMEOUT_MS};
use crate::producer::produce_request;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    None,
    /// Records expire after [`RETENTION_MS`].
    Retention,
    Compaction,
}

pub(super) struct Partition {
    pub(super) topic: &'static str,
    pub(super) index: i32,
    pub(super) cleanup: Cleanup,
    /// The records that were acknowledged or served, by offset, including those deleted since.
    pub(super) records: BTreeMap<i64, Record>,
    /// The records that were sent and may or may not have been written, by number.
    pub(super) unconfirmed: BTreeMap<u64, Record>,
    /// The log ends here or later.
    pub(super) end: i64,
    /// The highest offset of an acknowledged DeleteRecords, and of any DeleteRecords.
    pub(super) start_min: i64,
    pub(super) start_max: i64,
    /// As of the last check.
    pub(super) leader_epoch: i32,
    pub(super) producer: Producer,
    pub(super) corruption: Vec<Corruption>,
    pub(super) has_transactions: bool,
    /// Whether markers or the coordinator's records may be among the records of an accepted loss.
    pub(super) has_lost_markers: bool,
    pub(super) was_disk_full: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// Unique in a run. It is stored in a header, because a tombstone has no value.
    pub(super) number: u64,
    pub(super) key: u8,
    /// `None` for a tombstone.
    pub(super) value_bytes: Option<usize>,
    pub(super) timestamp: i64,
    pub(super) transaction: Option<usize>,
}

/// A partition's idempotent producer. Every partition begins with the same id, so that inherited producer
/// state shows.
#[derive(Default)]
pub(super) struct Producer {
    generation: i64,
    sequence: i32,
    last: Option<Batch>,
    is_last_acknowledged: bool,
}

#[derive(Clone)]
pub(super) struct Batch {
    pub(super) records: Vec<Record>,
    pub(super) bytes: Bytes,
}

pub(super) const RETENTION_MS: i64 = 700;
/// Far from the ids that the broker hands out.
const FIRST_PRODUCER_ID: i64 = 1 << 40;

impl Partition {
    pub(super) fn new(topic: &'static str, index: i32, cleanup: Cleanup) -> Self {
        Self {
            topic,
            index,
            cleanup,
            records: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
            end: 0,
            start_min: 0,
            start_max: 0,
            leader_epoch: 0,
            producer: Producer::default(),
            corruption: Vec::new(),
            has_transactions: false,
            has_lost_markers: false,
            was_disk_full: false,
        }
    }

    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    pub(super) fn is_excused(&self, claim: Claim) -> bool {
        let (is_compacted, has_lost_markers) = (self.cleanup == Cleanup::Compaction, self.has_lost_markers);
        let was_disk_full = self.was_disk_full;
        let needs_snapshot = self.start_max > 0 || self.cleanup == Cleanup::Retention;
        Past { corruption: &self.corruption, is_compacted, has_lost_markers, was_disk_full, needs_snapshot }
            .excuses(claim)
    }

    /// Fails the run.
    #[track_caller]
    pub(super) fn fail(&self, what: &str) -> ! {
        let corruption: Vec<_> = self.corruption.iter().map(Corruption::to_string).collect();
        panic!("{}: {what}; {:?}; corruption: {corruption:?}", self.name(), self.cleanup)
    }

    /// Sends a new batch once. `None` if the outcome is unknown.
    pub(super) fn append(
        &mut self,
        session: &mut Session,
        batch: &Batch,
        transactional_id: Option<String>,
    ) -> Option<Result<(), ErrorCode>> {
        self.unconfirmed.extend(batch.records.iter().map(|record| (record.number, *record)));
        let outcome = session.produce((self.topic, self.index), batch.bytes.clone(), transactional_id);
        self.record_append(session, batch, outcome)
    }

    /// Sends new batches once, each without waiting for the one before.
    pub(super) fn append_pipelined(&mut self, session: &mut Session, batches: &[Batch]) {
        self.unconfirmed.extend(batches.iter().flat_map(|it| &it.records).map(|it| (it.number, *it)));
        let request = |batch: &Batch| ProduceRequest {
            timeout_ms: TIMEOUT_MS,
            ..produce_request((self.topic, self.index), batch.bytes.clone())
        };
        let responses: Vec<ProduceResponse> = session.pipeline(12, batches.iter().map(request).collect());
        for (batch, response) in batches.iter().zip(responses) {
            let response = &response.responses[0].partition_responses[0];
            let outcome = session.outcome(response.error_code).map(|it| it.map(|()| response.base_offset));
            self.record_append(session, batch, outcome);
        }
    }

    fn record_append(
        &mut self,
        session: &Session,
        batch: &Batch,
        outcome: Option<Result<i64, ErrorCode>>,
    ) -> Option<Result<(), ErrorCode>> {
        session.trace(format_args!("{}: append of {}: {outcome:?}", self.name(), batch.records.len()));
        if let Some(Ok(offset)) = outcome
            && offset < self.end
        {
            self.fail(&format!("offset {offset} is used again, below the end {}", self.end));
        }
        Some(outcome?.map(|offset| self.confirm(offset, batch)))
    }

    /// Appends as the idempotent producer, which first repeats a batch that was not acknowledged.
    pub(super) fn append_idempotently(
        &mut self,
        session: &mut Session,
        records: Vec<Record>,
    ) -> Option<Result<(), ErrorCode>> {
        if !self.producer.is_last_acknowledged
            && let Err(error) = self.repeat_last_batch(session)?
        {
            return Some(Err(error));
        }
        let (producer_id, base_sequence) =
            (FIRST_PRODUCER_ID + self.producer.generation, self.producer.sequence);
        let header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..BatchHeader::default() };
        let batch = Batch::new(header, records);
        self.producer.sequence += batch.records.len() as i32;
        let outcome = self.append(session, &batch, None);
        (self.producer.last, self.producer.is_last_acknowledged) = (Some(batch), outcome == Some(Ok(())));
        self.check_producer_error(outcome)
    }

    /// Sends the idempotent producer's last batch again, which must not write it twice.
    pub(super) fn repeat_last_batch(&mut self, session: &mut Session) -> Option<Result<(), ErrorCode>> {
        let Some(batch) = self.producer.last.clone() else { return Some(Ok(())) };
        let outcome = session.produce((self.topic, self.index), batch.bytes.clone(), None);
        session.trace(format_args!("{}: the last idempotent batch again: {outcome:?}", self.name()));
        if let Some(Ok(offset)) = outcome {
            let first = self.records.iter().find(|(_, it)| **it == batch.records[0]).map(|(at, _)| *at);
            if first.is_some_and(|first| first != offset) && !self.is_excused(Claim::ProducerState) {
                self.fail(&format!("a repeated batch is written twice, at {first:?} and {offset}"));
            }
            self.confirm(offset, &batch);
            self.producer.is_last_acknowledged = true;
        }
        self.check_producer_error(outcome.map(|it| it.map(drop)))
    }

    /// Its repetition could be acknowledged at offsets that were deleted without the model's knowledge.
    pub(super) fn give_up_unacknowledged_batch(&mut self) {
        if self.producer.last.is_some() && !self.producer.is_last_acknowledged {
            self.replace_producer();
        }
    }

    /// As an application does after a fatal error.
    pub(super) fn replace_producer(&mut self) {
        self.producer = Producer { generation: self.producer.generation + 1, ..Producer::default() };
    }

    fn check_producer_error(
        &mut self,
        outcome: Option<Result<(), ErrorCode>>,
    ) -> Option<Result<(), ErrorCode>> {
        if let Some(Err(error)) = outcome
            && !error.is_retriable()
        {
            if !self.is_excused(Claim::ProducerState) {
                self.fail(&format!("the idempotent producer cannot continue: {error}"));
            }
            self.replace_producer();
        }
        outcome
    }

    fn confirm(&mut self, base_offset: i64, batch: &Batch) {
        for (offset, record) in (base_offset..).zip(&batch.records) {
            self.unconfirmed.remove(&record.number);
            if self.records.insert(offset, *record).is_some_and(|earlier| earlier != *record) {
                self.fail(&format!("offset {offset} is acknowledged for two records"));
            }
            self.end = self.end.max(offset + 1);
        }
    }
}

impl Batch {
    pub(super) fn new(header: BatchHeader, records: Vec<Record>) -> Self {
        let mut builder = BatchBuilder::new(header);
        for record in &records {
            let (number, value) = (record.number.to_string(), record.value_bytes.map(|it| vec![b'.'; it]));
            let headers = [Header { key: b"n", value: Some(number.as_bytes()) }];
            let appended = builder.append(record.timestamp, Some(&[record.key]), value.as_deref(), &headers);
            appended.expect("a small batch");
        }
        Self { records, bytes: builder.build().expect("a small batch").into() }
    }
}
