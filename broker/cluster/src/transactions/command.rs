//! The commands and replies of the transaction coordinator.

use protocol::error_code::ErrorCode;

use super::transaction::{ClientVersion, Partitions};
use super::{DecidedTransaction, Markers, PendingDecision, Transaction};
use crate::machine::{ProducerEpoch, Ticket};

/// Initializes a producer. The previous producer of the transactional id is fenced, and its transaction is
/// aborted.
#[derive(Clone, Debug, PartialEq)]
pub struct InitProducerId {
    pub id: String,
    pub timeout_ms: i32,
    /// The current id and epoch of a producer that is recovering from an error.
    pub expected: Option<ProducerEpoch>,
    /// An unused producer id. Only some requests need one; see [`Reply::NeedsProducerId`].
    pub fresh_producer_id: Option<i64>,
}

/// Partitions to add to a producer's transaction, or to verify.
#[derive(Clone, Debug, PartialEq)]
pub struct AddPartitions {
    pub id: String,
    pub producer: ProducerEpoch,
    pub partitions: Vec<(String, i32)>,
    pub client_version: ClientVersion,
}

#[derive(Clone, Debug, PartialEq)]
pub struct EndTxn {
    pub id: String,
    pub producer: ProducerEpoch,
    pub is_commit: bool,
    pub client_version: ClientVersion,
    /// As in [`InitProducerId`].
    pub fresh_producer_id: Option<i64>,
}

/// The filters of ListTransactions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListFilter {
    /// State names. An empty list matches all.
    pub states: Vec<String>,
    /// The request named unknown states. If it named no others, nothing is listed.
    pub is_of_unknown_states: bool,
    pub producer_ids: Vec<i64>,
    /// Matches transactions that have been open for longer than this. A negative value matches all.
    pub duration_ms: i64,
}

/// A request to the transaction coordinator of one partition.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    InitProducerId(Ticket, InitProducerId),
    AddPartitions(Ticket, AddPartitions),
    /// Checks whether the partitions are part of the transaction.
    VerifyPartitions(Ticket, AddPartitions),
    EndTxn(Ticket, EndTxn),
    Describe(Ticket, String),
    List(Ticket, ListFilter),
    /// Sent by the marker writer. The reply comes when there are markers to write.
    NextMarkers(Ticket),
    MarkersWritten(Ticket, Vec<DecidedTransaction>),
    Tick,
}

/// The reply to the command of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The command must be repeated with an unused producer id.
    NeedsProducerId,
    InitProducerId(Result<ProducerEpoch, ErrorCode>),
    AddPartitions(ErrorCode),
    /// One for each partition.
    VerifyPartitions(Vec<ErrorCode>),
    /// The producer id and epoch for the next transaction.
    EndTxn(Result<ProducerEpoch, ErrorCode>),
    Describe(Option<DescribedTransaction>),
    List(Vec<ListedTransaction>),
    NextMarkers(Vec<Markers>),
    MarkersWritten,
}

pub type TicketReply = crate::machine::TicketReply<Reply>;

/// The full state of a transactional id.
pub type DescribedTransaction = Transaction;

/// One entry of a ListTransactions response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    pub id: String,
    pub producer_id: i64,
    pub state: &'static str,
}

impl Command {
    /// The transactional id, if this is a command that may have to wait.
    pub(super) fn id(&self) -> Option<&str> {
        match self {
            Self::InitProducerId(_, it) => Some(&it.id),
            Self::AddPartitions(_, it) => Some(&it.id),
            Self::EndTxn(_, it) => Some(&it.id),
            _ => None,
        }
    }

    pub(super) fn reject(&self, error: ErrorCode, draft: &mut PendingDecision) {
        match self {
            Self::InitProducerId(ticket, _) => draft.respond(*ticket, Reply::InitProducerId(Err(error))),
            Self::AddPartitions(ticket, _) => draft.respond(*ticket, Reply::AddPartitions(error)),
            Self::EndTxn(ticket, _) => draft.respond(*ticket, Reply::EndTxn(Err(error))),
            other => unreachable!("{other:?} is never parked"),
        }
    }
}

impl AddPartitions {
    /// Whether all of them are in the transaction already.
    pub(super) fn are_in(&self, partitions: &Partitions) -> bool {
        self.partitions
            .iter()
            .all(|(topic, index)| partitions.get(&**topic).is_some_and(|of| of.contains(index)))
    }
}
