//! What became of each record.

use std::collections::VecDeque;
use std::sync::Arc;

use protocol::error_code::ErrorCode;

use crate::error::ClientError;

#[derive(Clone, Copy, Debug)]
pub struct Appended {
    pub partition: i32,
    /// -1 with `acks=0`.
    pub offset: i64,
    /// Set if the broker replaced the record's timestamp.
    pub log_append_time_ms: Option<i64>,
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}{}", if *.is_in_doubt { "; the record may have been written" } else { "" })]
pub struct ProduceError {
    pub code: ErrorCode,
    pub is_in_doubt: bool,
    pub cause: Arc<ClientError>,
}

/// The number of a record, in the order in which the producer got them.
pub(super) type Ticket = u64;

/// Puts the outcomes of all partitions back in the order of their tickets.
#[derive(Default)]
pub(super) struct Outcomes {
    first: Ticket,
    slots: VecDeque<Option<Result<Appended, ProduceError>>>,
    pub(super) has_failed: bool,
}

/// The capacity that an idle producer keeps.
const IDLE_SLOTS: usize = 64;

impl ProduceError {
    pub(super) fn of(error: ClientError) -> Self {
        let code = error.code().unwrap_or(match error {
            ClientError::NoSuchTopic(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            _ if error.is_retriable() => ErrorCode::NETWORK_EXCEPTION,
            _ => ErrorCode::UNKNOWN_SERVER_ERROR,
        });
        Self { code, is_in_doubt: may_be_written(&error), cause: Arc::new(error) }
    }
}

/// Whether the broker may have appended a batch despite the error.
fn may_be_written(error: &ClientError) -> bool {
    match error.code() {
        Some(ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::LEADER_NOT_AVAILABLE) => false,
        Some(ErrorCode::UNKNOWN_SERVER_ERROR | ErrorCode::DUPLICATE_SEQUENCE_NUMBER) | None => true,
        Some(code) => code.is_retriable(),
    }
}

impl Outcomes {
    pub(super) fn next_ticket(&mut self) -> Ticket {
        self.slots.push_back(None);
        self.first + self.slots.len() as u64 - 1
    }

    pub(super) fn set(&mut self, ticket: Ticket, outcome: Result<Appended, ProduceError>) {
        self.has_failed |= outcome.is_err();
        self.slots[(ticket - self.first) as usize] = Some(outcome);
    }

    pub(super) fn pop(&mut self) -> Option<Result<Appended, ProduceError>> {
        let outcome = self.slots.front_mut()?.take()?;
        self.slots.pop_front();
        self.first += 1;
        if self.slots.is_empty() {
            self.slots.shrink_to(IDLE_SLOTS);
        }
        Some(outcome)
    }
}
