//! The markers that decided transactions still need in their partitions.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;

use super::transaction::{Partitions, Transaction};
use super::{ClientVersion, Name, PendingDecision, Reply, Transactions};
use crate::machine::{ProducerEpoch, Ticket};

/// The markers to write to a transaction's partitions.
#[derive(Clone, Debug, PartialEq)]
pub struct Markers {
    pub ended: DecidedTransaction,
    pub is_commit: bool,
    pub client_version: ClientVersion,
    pub partitions: Partitions,
}

/// A decided transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecidedTransaction {
    pub id: String,
    /// The producer id and epoch that the markers carry.
    pub producer: ProducerEpoch,
}

/// The marker writer's parked request, and the markers that are waiting for it.
#[derive(Debug, Default)]
pub(super) struct MarkerQueue {
    writer: Option<Ticket>,
    due: BTreeMap<Name, Markers>,
}

impl MarkerQueue {
    /// Queues a transaction's markers if it is decided.
    pub(super) fn enqueue_if_decided(&mut self, id: &Name, transaction: &Transaction) {
        if !transaction.is_decided() {
            return;
        }
        let producer = ProducerEpoch { producer_id: transaction.producer_id, epoch: transaction.epoch };
        let markers = Markers {
            ended: DecidedTransaction { id: id.to_string(), producer },
            is_commit: transaction.is_commit(),
            client_version: transaction.client_version,
            partitions: transaction.partitions.clone(),
        };
        self.due.insert(id.clone(), markers);
    }

    pub(super) fn wait(&mut self, ticket: Ticket) {
        self.writer = Some(ticket);
    }

    /// Passes the queued markers to the writer. Each is passed once, and the writer retries until it is
    /// written.
    pub(super) fn dispatch(&mut self, draft: &mut PendingDecision) {
        if self.due.is_empty() {
            return;
        }
        if let Some(ticket) = self.writer.take() {
            let due = std::mem::take(&mut self.due).into_values().collect();
            draft.respond(ticket, Reply::NextMarkers(due));
        }
    }
}

impl Transactions {
    /// Completes transactions whose markers are durable in every partition, and resumes the requests that
    /// waited for them.
    pub(super) fn complete(&mut self, ended: &[DecidedTransaction], draft: &mut PendingDecision) {
        for DecidedTransaction { id, producer } in ended {
            let Some((name, current)) = self.ids.get_key_value(&**id) else { continue };
            let is_same_producer =
                current.producer_id == producer.producer_id && current.epoch == producer.epoch;
            if !is_same_producer || !current.is_decided() {
                continue;
            }
            let (name, completed) = (name.clone(), current.clone().completed());
            match completed.is_commit() {
                true => self.tally.committed += 1,
                false => self.tally.aborted += 1,
            }
            self.write(&name, completed, draft);
            for (_, command) in self.waiting.release(id) {
                match draft.is_full() {
                    true => command.reject(ErrorCode::CONCURRENT_TRANSACTIONS, draft),
                    false => self.execute(command, draft),
                }
            }
        }
    }
}
