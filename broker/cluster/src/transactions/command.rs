//! What the transactional ids of a partition can be asked, and what they answer.

use protocol::error_code::ErrorCode;

use super::transaction::{ClientVersion, Partitions};
use super::{Draft, Ended, Markers, Transaction};
use crate::machine::{ProducerEpoch, Ticket};

/// A producer introduces itself. Whoever had the id before is shut out, and its transaction is aborted.
#[derive(Clone, Debug, PartialEq)]
pub struct InitProducerId {
    pub id: String,
    pub timeout_ms: i32,
    /// Of a producer that goes on after an error.
    pub expected: Option<ProducerEpoch>,
    /// An id that no producer has had. Only some requests need one; see [`Reply::NeedsProducerId`].
    pub fresh_producer_id: Option<i64>,
}

/// Partitions become part of the producer's transaction, or are part of it.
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

/// Which transactional ids are to be listed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListFilter {
    /// Names of states; none: all.
    pub states: Vec<String>,
    /// States were named that there are not. With no other, nothing is listed.
    pub is_of_unknown_states: bool,
    pub producer_ids: Vec<i64>,
    /// Transactions that have been open for longer; negative: all.
    pub duration_ms: i64,
}

/// One thing asked of the transactional ids of a partition.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    InitProducerId(Ticket, InitProducerId),
    AddPartitions(Ticket, AddPartitions),
    /// Whether they are part of the transaction.
    VerifyPartitions(Ticket, AddPartitions),
    EndTxn(Ticket, EndTxn),
    Describe(Ticket, String),
    List(Ticket, ListFilter),
    /// By who writes markers: answered when there are some to write.
    NextMarkers(Ticket),
    MarkersWritten(Ticket, Vec<Ended>),
    Tick,
}

/// The answer to the command of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To be asked again with an id that no producer has had.
    NeedsProducerId,
    InitProducerId(Result<ProducerEpoch, ErrorCode>),
    AddPartitions(ErrorCode),
    /// One for each partition.
    VerifyPartitions(Vec<ErrorCode>),
    /// As whom the producer goes on.
    EndTxn(Result<ProducerEpoch, ErrorCode>),
    Describe(Option<Described>),
    List(Vec<Listed>),
    NextMarkers(Vec<Markers>),
    MarkersWritten,
}

pub type Answer = crate::machine::Answer<Reply>;

/// One transactional id in full.
pub type Described = Transaction;

/// One transactional id in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: String,
    pub producer_id: i64,
    pub state: &'static str,
}

impl Command {
    /// The transactional id that it is about, if it is one that may have to wait.
    pub(super) fn id(&self) -> Option<&str> {
        match self {
            Self::InitProducerId(_, it) => Some(&it.id),
            Self::AddPartitions(_, it) => Some(&it.id),
            Self::EndTxn(_, it) => Some(&it.id),
            _ => None,
        }
    }

    pub(super) fn refuse(&self, error: ErrorCode, draft: &mut Draft) {
        match self {
            Self::InitProducerId(ticket, _) => draft.answer(*ticket, Reply::InitProducerId(Err(error))),
            Self::AddPartitions(ticket, _) => draft.answer(*ticket, Reply::AddPartitions(error)),
            Self::EndTxn(ticket, _) => draft.answer(*ticket, Reply::EndTxn(Err(error))),
            other => unreachable!("nobody waits with {other:?}"),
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
