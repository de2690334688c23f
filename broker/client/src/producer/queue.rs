//! One partition's batches and sequence numbers. It does no I/O.
//!
//! A retry keeps its sequence numbers, so the broker recognizes a duplicate. A batch that is given up leaves
//! a gap, so the rest is renumbered in a new epoch (KIP-360), which also fences copies still on the network.
//! A batch that may have been written is never renumbered.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Instant;

use protocol::error_code::ErrorCode;
use protocol::messages::produce_response::PartitionProduceResponse;
use protocol::records::batch::sequence_after;

use super::batch::{Batch, NewRecord, OpenBatch};
use super::outcome::{Appended, Outcomes, ProduceError, Ticket};
use super::settings::ProducerSettings;
use crate::error::ClientError;

/// Kafka: a broker remembers this many batches of a producer.
const IN_FLIGHT_MAX: usize = 5;
/// Leaves a margin for the epochs that pass until a new producer ID is obtained.
const EPOCH_MAX: i16 = i16::MAX / 2;

pub(super) struct Queue {
    partition: i32,
    /// The producer ID and epoch.
    identity: (i64, i16),
    next_sequence: i32,
    /// Its batch size shrinks when the topic turns out to have a lower limit.
    settings: ProducerSettings,
    open: Option<OpenBatch>,
    waiting: VecDeque<Batch>,
    in_flight: usize,
    /// Set once a batch is acknowledged. A broker accepts any sequence number from a producer that it does
    /// not know, so until then a second batch could overtake a refused one.
    is_pipelining: bool,
    failed: Vec<(Batch, Failure)>,
}

/// Why an attempt failed.
pub(super) struct Failure {
    error: ProduceError,
    /// The records that the broker named, by their index in the batch.
    records: BTreeMap<usize, ProduceError>,
}

impl Failure {
    pub(super) fn of(error: ProduceError) -> Self {
        Self { error, records: BTreeMap::new() }
    }

    pub(super) fn of_response(
        topic: &str,
        partition: i32,
        result: Option<&PartitionProduceResponse>,
    ) -> Self {
        let error = |message: Option<&String>| {
            ProduceError::of(ClientError::Rejected {
                what: format!("cannot produce to {topic} [{partition}]"),
                code: result.map_or(ErrorCode::NETWORK_EXCEPTION, |it| ErrorCode(it.error_code)),
                message: message.or(result.and_then(|it| it.error_message.as_ref())).cloned(),
            })
        };
        let named = result.iter().flat_map(|it| &it.record_errors);
        let records = named.map(|it| (it.batch_index as usize, error(it.batch_index_error_message.as_ref())));
        Self { error: error(None), records: records.collect() }
    }
}

impl Queue {
    pub(super) fn new(partition: i32, identity: (i64, i16), settings: ProducerSettings) -> Self {
        Self {
            partition,
            identity,
            next_sequence: 0,
            settings,
            open: None,
            waiting: VecDeque::new(),
            in_flight: 0,
            is_pipelining: false,
            failed: Vec::new(),
        }
    }

    pub(super) fn push(
        &mut self,
        ticket: Ticket,
        record: &NewRecord<'_>,
        deadline: impl FnOnce() -> Instant,
    ) {
        if self.is_batch_full(record.bytes_max()) {
            self.waiting.extend(self.open.take().map(OpenBatch::close));
        }
        self.open.get_or_insert_with(|| OpenBatch::new(deadline(), self.settings.codec)).push(ticket, record);
    }

    pub(super) fn is_batch_full(&self, record_bytes: usize) -> bool {
        self.open.as_ref().is_some_and(|open| open.bytes() + record_bytes > self.settings.batch_bytes)
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.open.is_some() || !self.waiting.is_empty()
    }

    pub(super) fn expires_before(&self, time: Instant) -> bool {
        let deadline =
            self.waiting.front().map(|it| it.deadline).or(self.open.as_ref().map(|it| it.deadline));
        deadline.is_some_and(|deadline| deadline < time)
    }

    pub(super) fn stop_pipelining(&mut self) {
        self.is_pipelining = false;
    }

    pub(super) fn needs_identity(&self) -> bool {
        self.identity.1 >= EPOCH_MAX && !self.waiting.iter().any(|batch| batch.is_numbered)
    }

    pub(super) fn set_identity(&mut self, identity: (i64, i16)) {
        (self.identity, self.next_sequence, self.is_pipelining) = (identity, 0, false);
    }

    /// The batch is in flight until it is passed to [`Self::complete`] or [`Self::fail`].
    pub(super) fn next_batch(&mut self) -> Option<Batch> {
        if self.in_flight >= if self.is_pipelining { IN_FLIGHT_MAX } else { 1 } {
            return None;
        }
        let mut batch = self.waiting.pop_front().or_else(|| self.open.take().map(OpenBatch::close))?;
        if self.settings.is_idempotent && !batch.is_numbered {
            batch.number(self.identity, self.next_sequence);
            self.next_sequence = sequence_after(self.next_sequence, batch.view().count());
        }
        self.in_flight += 1;
        Some(batch)
    }

    pub(super) fn complete(
        &mut self,
        batch: &Batch,
        result: &PartitionProduceResponse,
        outcomes: &mut Outcomes,
    ) {
        self.in_flight -= 1;
        // New batches would push those that await a retry out of the broker's memory.
        self.is_pipelining =
            self.settings.is_idempotent && self.waiting.front().is_none_or(|next| !next.is_numbered);
        let log_append_time_ms = Some(result.log_append_time_ms).filter(|time| *time >= 0);
        for (ticket, offset) in batch.tickets.iter().zip(result.base_offset..) {
            let offset = if result.base_offset < 0 { -1 } else { offset };
            outcomes.set(*ticket, Ok(Appended { partition: self.partition, offset, log_append_time_ms }));
        }
    }

    pub(super) fn fail(&mut self, mut batch: Batch, failure: Failure) {
        self.in_flight -= 1;
        batch.is_in_doubt |= failure.error.is_in_doubt;
        self.failed.push((batch, failure));
    }

    /// Decides about the failed batches, once none is in flight. The oldest failure explains the others.
    /// Returns whether to back off and to refresh the metadata.
    pub(super) fn recover(&mut self, now: Instant, outcomes: &mut Outcomes) -> bool {
        self.failed.sort_by_key(|(batch, _)| batch.tickets[0]);
        let mut failed = mem::take(&mut self.failed).into_iter();
        let Some((first, failure)) = failed.next() else { return false };
        self.prepend(failed.map(|(batch, _)| batch).collect());
        self.is_pipelining = false;
        let (error, code) = (&failure.error, failure.error.code);
        let is_out_of_sequence = matches!(
            code,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                | ErrorCode::UNKNOWN_PRODUCER_ID
                | ErrorCode::INVALID_PRODUCER_EPOCH
        );
        if now >= first.deadline || (first.is_in_doubt && !code.is_retriable()) {
            // The broker's code may be about another record of the batch.
            let code = if code.is_retriable() { code } else { ErrorCode::REQUEST_TIMED_OUT };
            self.waiting.push_front(first);
            self.abandon(&ProduceError { code, ..error.clone() }, outcomes);
            return false;
        }
        let is_retried = code.is_retriable() || is_out_of_sequence;
        let rest = if is_retried { vec![first] } else { self.isolate(&first, &failure, outcomes) };
        self.prepend(rest);
        if !code.is_retriable() {
            self.start_epoch();
        }
        is_retried
    }

    /// Fails every record that is not in flight.
    pub(super) fn abandon(&mut self, error: &ProduceError, outcomes: &mut Outcomes) {
        let leaves_gap = self.waiting.iter().any(|batch| batch.is_numbered);
        for batch in self.waiting.drain(..).chain(self.open.take().map(OpenBatch::close)) {
            let error = ProduceError { is_in_doubt: batch.is_in_doubt, ..error.clone() };
            batch.tickets.iter().for_each(|ticket| outcomes.set(*ticket, Err(error.clone())));
        }
        if leaves_gap {
            self.start_epoch();
        }
    }

    /// Fails the records of a refused batch that are at fault, and returns the others. They are halved,
    /// because a broker may name none or only some of the faulty ones.
    fn isolate(&mut self, batch: &Batch, failure: &Failure, outcomes: &mut Outcomes) -> Vec<Batch> {
        let Failure { error, records } = failure;
        let is_too_large =
            matches!(error.code, ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE);
        let is_invalid = matches!(error.code, ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP);
        if is_too_large && batch.tickets.len() > 1 {
            self.settings.batch_bytes = self.settings.batch_bytes.min(batch.bytes.len() / 2);
        }
        let of_all = (batch.tickets.len() == 1 || !(is_too_large || is_invalid)).then_some(error);
        let own_error = |index: usize| records.get(&index).or(of_all);
        let mut failures = (0..batch.tickets.len()).filter_map(|index| Some((index, own_error(index)?)));
        let stop = failures.next().filter(|_| self.settings.stops_at_failure);
        if let Some((_, error)) = stop {
            // They cannot have been written, because the batch before them was refused.
            self.waiting.iter_mut().for_each(|batch| batch.is_in_doubt = false);
            self.abandon(error, outcomes);
        }
        let error_of =
            |index| own_error(index).or(stop.filter(|(at, _)| index > *at).map(|(_, error)| error));
        for (index, ticket) in batch.tickets.iter().enumerate() {
            if let Some(error) = error_of(index) {
                outcomes.set(*ticket, Err(error.clone()));
            }
        }
        batch.split(|index| error_of(index).is_none())
    }

    fn prepend(&mut self, batches: Vec<Batch>) {
        batches.into_iter().rev().for_each(|batch| self.waiting.push_front(batch));
    }

    /// No waiting batch has been written, because each follows one that certainly was not.
    fn start_epoch(&mut self) {
        self.set_identity((self.identity.0, self.identity.1.saturating_add(1)));
        self.waiting.iter_mut().for_each(|batch| (batch.is_numbered, batch.is_in_doubt) = (false, false));
    }
}

#[cfg(test)]
mod tests;
