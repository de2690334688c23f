//! The state of a transactional id: its producer and its transaction.

use std::collections::{BTreeMap, BTreeSet};

use protocol::messages::TransactionLogValue;
use protocol::messages::transaction_log_value::PartitionsSchema;

use crate::machine::ProducerEpoch;

const NO_PRODUCER_ID: i64 = -1;

/// A transaction's state, with the codes of Kafka's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionState {
    /// No transaction since InitProducerId.
    Empty = 0,
    Ongoing = 1,
    /// Decided, but the markers are not yet written to all partitions.
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionState {
    const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether Kafka has a state of this name.
    pub fn is_name(name: &str) -> bool {
        matches!(name, "Dead" | "PrepareEpochFence")
            || Self::ALL.into_iter().any(|state| state.name() == name)
    }

    /// Kafka: the states `Dead` and `PrepareEpochFence` are never written to the log.
    fn from_code(code: i8) -> Self {
        Self::ALL.into_iter().find(|state| *state as i8 == code).unwrap_or(Self::Empty)
    }

    pub(super) fn prepare(is_commit: bool) -> Self {
        if is_commit { Self::PrepareCommit } else { Self::PrepareAbort }
    }
}

/// The client's transaction protocol version, with the codes of Kafka's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientVersion {
    /// One epoch for all transactions of a producer.
    KeepsEpoch = 0,
    /// KIP-890: each transaction has its own epoch, so a late request cannot become part of the next one.
    RaisesEpoch = 2,
}

impl ClientVersion {
    pub(super) fn from_code(code: i16) -> Self {
        if code >= Self::RaisesEpoch as i16 { Self::RaisesEpoch } else { Self::KeepsEpoch }
    }
}

/// Partition indexes by topic name.
pub type Partitions = BTreeMap<Box<str>, BTreeSet<i32>>;

/// The approximate size of the partitions in a record.
pub(super) fn partition_bytes(partitions: &Partitions) -> usize {
    partitions.iter().map(|(topic, indexes)| topic.len() + 4 * indexes.len() + 8).sum()
}

#[derive(Clone, Debug, PartialEq)]
pub struct Transaction {
    pub producer_id: i64,
    /// The producer id whose epochs were exhausted, or -1.
    pub previous_producer_id: i64,
    /// The producer id to switch to when the transaction completes, because the epochs are exhausted, or -1.
    pub next_producer_id: i64,
    pub epoch: i16,
    pub timeout_ms: i32,
    pub state: TransactionState,
    pub partitions: Partitions,
    /// -1 before the first transaction.
    pub started_ms: i64,
    pub updated_ms: i64,
    pub client_version: ClientVersion,
}

impl Transaction {
    /// The state right after InitProducerId.
    pub(super) fn empty(producer: ProducerEpoch, timeout_ms: i32) -> Self {
        Self {
            producer_id: producer.producer_id,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            epoch: producer.epoch,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: -1,
            client_version: ClientVersion::KeepsEpoch,
        }
    }

    /// Whether no epoch is left for another producer or transaction.
    pub(super) fn is_exhausted(&self) -> bool {
        is_exhausted(self.epoch)
    }

    pub(super) fn is_decided(&self) -> bool {
        matches!(self.state, TransactionState::PrepareCommit | TransactionState::PrepareAbort)
    }

    pub(super) fn is_commit(&self) -> bool {
        matches!(self.state, TransactionState::PrepareCommit | TransactionState::CompleteCommit)
    }

    /// Whether `next` is a valid successor. An open transaction ends only by a decision, a decision is final,
    /// and the epoch never falls, except that a new producer id starts at 0.
    pub(super) fn may_become(&self, next: &Self) -> bool {
        let is_valid_state = match self.state {
            TransactionState::Ongoing => next.state == TransactionState::Ongoing || next.is_decided(),
            TransactionState::PrepareCommit => next.state == TransactionState::CompleteCommit,
            TransactionState::PrepareAbort => next.state == TransactionState::CompleteAbort,
            TransactionState::Empty | TransactionState::CompleteCommit | TransactionState::CompleteAbort => {
                !next.is_decided()
            }
        };
        is_valid_state && (next.epoch >= self.epoch || next.epoch == 0)
    }

    /// The producer id and epoch that the client uses next.
    pub(super) fn next_producer(&self) -> ProducerEpoch {
        match self.next_producer_id {
            NO_PRODUCER_ID => ProducerEpoch { producer_id: self.producer_id, epoch: self.epoch },
            producer_id => ProducerEpoch { producer_id, epoch: 0 },
        }
    }

    /// The state after all markers are written.
    pub(super) fn completed(self) -> Self {
        let ProducerEpoch { producer_id, epoch } = self.next_producer();
        let previous_producer_id =
            if producer_id == self.producer_id { self.previous_producer_id } else { self.producer_id };
        let state = match self.is_commit() {
            true => TransactionState::CompleteCommit,
            false => TransactionState::CompleteAbort,
        };
        let next_producer_id = NO_PRODUCER_ID;
        let partitions = Partitions::new();
        Self { producer_id, previous_producer_id, next_producer_id, epoch, state, partitions, ..self }
    }

    pub(super) fn to_value(&self) -> TransactionLogValue {
        let partitions = self.partitions.iter().map(|(topic, partitions)| PartitionsSchema {
            topic: topic.to_string(),
            partition_ids: partitions.iter().copied().collect(),
        });
        // Kafka: null in the state `Empty`.
        let partitions = (self.state != TransactionState::Empty).then(|| partitions.collect());
        TransactionLogValue {
            producer_id: self.producer_id,
            previous_producer_id: self.previous_producer_id,
            next_producer_id: self.next_producer_id,
            producer_epoch: self.epoch,
            transaction_timeout_ms: self.timeout_ms,
            transaction_status: self.state as i8,
            transaction_partitions: partitions,
            transaction_last_update_timestamp_ms: self.updated_ms,
            transaction_start_timestamp_ms: self.started_ms,
            client_transaction_version: self.client_version as i16,
            ..TransactionLogValue::default()
        }
    }
}

impl From<&TransactionLogValue> for Transaction {
    fn from(value: &TransactionLogValue) -> Self {
        let partitions = value.transaction_partitions.iter().flatten();
        let partitions =
            partitions.map(|it| (it.topic.as_str().into(), it.partition_ids.iter().copied().collect()));
        Self {
            producer_id: value.producer_id,
            previous_producer_id: value.previous_producer_id,
            next_producer_id: value.next_producer_id,
            epoch: value.producer_epoch,
            timeout_ms: value.transaction_timeout_ms,
            state: TransactionState::from_code(value.transaction_status),
            partitions: partitions.collect(),
            started_ms: value.transaction_start_timestamp_ms,
            updated_ms: value.transaction_last_update_timestamp_ms,
            client_version: ClientVersion::from_code(value.client_transaction_version),
        }
    }
}

// Kafka: the last epoch is reserved for the coordinator to fence a producer.
pub(super) fn is_exhausted(epoch: i16) -> bool {
    epoch >= i16::MAX - 1
}

#[cfg(test)]
mod tests {
    use super::TransactionState::{
        CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit,
    };
    use super::*;

    #[test]
    fn a_decision_is_final_and_the_epoch_never_falls() {
        let at = |state, epoch| Transaction {
            state,
            ..Transaction::empty(ProducerEpoch { producer_id: 7, epoch }, 1000)
        };
        assert!(at(Ongoing, 3).may_become(&at(PrepareCommit, 4)));
        assert!(at(PrepareCommit, i16::MAX).may_become(&at(CompleteCommit, 0)));
        assert!(!at(PrepareCommit, 3).may_become(&at(CompleteAbort, 3)));
        assert!(!at(PrepareAbort, 3).may_become(&at(Ongoing, 3)));
        assert!(!at(Ongoing, 3).may_become(&at(Empty, 4)));
        assert!(!at(Empty, 3).may_become(&at(PrepareCommit, 3)));
        assert!(!at(Empty, 3).may_become(&at(Empty, 2)));
    }
}
