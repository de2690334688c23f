//! One transactional producer, and the outcomes of its transactions.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::{
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest,
    InitProducerIdResponse,
};
use protocol::records::batch::BatchHeader;

use super::partition::{Batch, Partition, Record};
use super::session::Session;
use crate::client::CoordinatorType;

#[derive(Default)]
pub(super) struct Transactions {
    /// Whether each transaction is committed. `None` while it is open, or if a commit got no response.
    pub(super) outcomes: Vec<Option<bool>>,
    /// The producer id and epoch. `None` after any failure, until InitProducerId has succeeded.
    identity: Option<(i64, i16)>,
    /// The next sequence number of each partition in the open transaction.
    sequences: BTreeMap<String, i32>,
    /// Whether the coordinator may have a transaction that the producer has given up.
    is_abandoned: bool,
    /// Part of the transactional id.
    generation: u32,
}

/// Longer than any run, so that only the producer ends a transaction.
const TIMEOUT_MS: i32 = 900_000;

impl Transactions {
    /// Appends to the open transaction, or begins one.
    pub(super) fn append(
        &mut self,
        session: &mut Session,
        partition: &mut Partition,
        mut records: Vec<Record>,
    ) {
        if self.identity.is_none() {
            self.init(session);
        }
        let Some((producer_id, producer_epoch)) = self.identity else { return };
        if self.sequences.is_empty() {
            self.outcomes.push(None);
        }
        records.iter_mut().for_each(|record| record.transaction = Some(self.outcomes.len() - 1));
        let sequence = self.sequences.entry(partition.name()).or_default();
        let header = BatchHeader { transactional: true, producer_id, producer_epoch, ..Default::default() };
        let batch = Batch::new(BatchHeader { base_sequence: *sequence, ..header }, records);
        *sequence += batch.records.len() as i32;
        partition.has_transactions = true;
        if partition.append(session, &batch, Some(self.id())) != Some(Ok(())) {
            self.abandon(Some(false));
        }
    }

    /// Ends the open transaction, if there is one.
    pub(super) fn end(&mut self, session: &mut Session, committed: bool) {
        let Some((producer_id, producer_epoch)) = self.identity.filter(|_| !self.sequences.is_empty()) else {
            return;
        };
        let request = EndTxnRequest { transactional_id: self.id(), producer_id, producer_epoch, committed };
        let ended = retry_while_busy(session, |session| {
            let response: EndTxnResponse = session.call(5, request.clone())?;
            Some(
                session
                    .outcome(response.error_code)?
                    .map(|()| (response.producer_id, response.producer_epoch)),
            )
        });
        session.trace(format_args!(
            "transaction {} ends, committed: {committed}: {ended:?}",
            self.outcomes.len()
        ));
        match ended {
            Some(Ok(identity)) => {
                self.close(Some(committed));
                self.identity = Some(identity);
            }
            _ => self.abandon((!committed).then_some(false)),
        }
    }

    /// Ends every transaction that the coordinator may have. Returns whether that succeeded.
    pub(super) fn finish(&mut self, session: &mut Session, committed: bool) -> bool {
        self.end(session, committed);
        if self.is_abandoned {
            self.init(session);
        }
        !self.is_abandoned
    }

    /// Continues with another transactional id, of which the coordinator has lost nothing.
    pub(super) fn replace_producer(&mut self) {
        self.abandon(None);
        (self.generation, self.is_abandoned) = (self.generation + 1, false);
    }

    fn init(&mut self, session: &mut Session) {
        let key_type = CoordinatorType::Transaction as i8;
        let find = FindCoordinatorRequest { key: self.id(), key_type, ..Default::default() };
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..InitProducerIdRequest::default()
        };
        let identity = retry_while_busy(session, |session| {
            // It creates the coordinator's topic.
            let _: FindCoordinatorResponse = session.call(3, find.clone())?;
            let response: InitProducerIdResponse = session.call(5, request.clone())?;
            Some(
                session
                    .outcome(response.error_code)?
                    .map(|()| (response.producer_id, response.producer_epoch)),
            )
        });
        session.trace(format_args!("InitProducerId: {identity:?}"));
        self.identity = identity.and_then(Result::ok);
        self.is_abandoned &= self.identity.is_none();
    }

    fn abandon(&mut self, outcome: Option<bool>) {
        self.close(outcome);
        (self.identity, self.is_abandoned) = (None, true);
    }

    fn close(&mut self, outcome: Option<bool>) {
        if !std::mem::take(&mut self.sequences).is_empty() {
            *self.outcomes.last_mut().expect("a transaction is open") = outcome;
        }
    }

    fn id(&self) -> String {
        format!("transactional-{}", self.generation)
    }
}

/// Retries while the coordinator is loading, or is writing the markers of the last transaction.
fn retry_while_busy<T>(
    session: &mut Session,
    mut attempt: impl FnMut(&mut Session) -> Option<Result<T, ErrorCode>>,
) -> Option<Result<T, ErrorCode>> {
    let outcome = session.retry(|session| match attempt(session)? {
        Err(error) if error.is_retriable() || error == ErrorCode::CONCURRENT_TRANSACTIONS => Some(Err(error)),
        outcome => Some(Ok(outcome)),
    });
    outcome.map(|it| it.and_then(|outcome| outcome))
}
