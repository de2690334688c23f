//! The result of an append, with Kafka's error codes.

use protocol::error_code::ErrorCode;
use protocol::records::produced::BatchRejection;
use storage::log::{AppendError, Appended, Log};

use crate::partition::error_code;

/// The result of a produce request for one partition.
#[derive(Clone, Debug)]
pub(crate) struct ProduceOutcome {
    pub(crate) error: ErrorCode,
    pub(crate) base_offset: i64,
    pub(crate) log_append_time_ms: i64,
    pub(crate) log_start_offset: i64,
    /// Only an error has one.
    pub(crate) explanation: Option<Box<Explanation>>,
    /// Whether the batch was refused only because an earlier one is awaited.
    pub(crate) is_gap: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Explanation {
    pub(crate) message: Option<String>,
    pub(crate) record_errors: Vec<(i32, String)>,
}

impl ProduceOutcome {
    pub(crate) fn rejected(error: ErrorCode) -> Self {
        Self {
            error,
            base_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: -1,
            explanation: None,
            is_gap: false,
        }
    }

    pub(crate) fn explained(
        error: ErrorCode,
        message: Option<String>,
        record_errors: Vec<(i32, String)>,
    ) -> Self {
        Self { explanation: Some(Box::new(Explanation { message, record_errors })), ..Self::rejected(error) }
    }

    /// Kafka: clients retry NOT_ENOUGH_REPLICAS, and know that nothing was stored.
    pub(crate) fn retriable(message: String) -> Self {
        Self::explained(ErrorCode::NOT_ENOUGH_REPLICAS, Some(message), Vec::new())
    }

    pub(super) fn gap() -> Self {
        let message = "an earlier batch of this producer has not arrived yet".to_owned();
        Self { is_gap: true, ..Self::retriable(message) }
    }

    /// Adds the log start offset. Kafka: errors include it, except for oversized or corrupt batches and
    /// storage errors.
    pub(super) fn with_log_start(self, log: &Log) -> Self {
        let log_start_offset = match self.error {
            ErrorCode::CORRUPT_MESSAGE
            | ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::RECORD_LIST_TOO_LARGE
            | ErrorCode::KAFKA_STORAGE_ERROR => -1,
            _ => log.start_offset(),
        };
        Self { log_start_offset, ..self }
    }
}

impl From<BatchRejection> for ProduceOutcome {
    fn from(refusal: BatchRejection) -> Self {
        let record_errors = refusal.records().iter().map(|one| (one.index, one.reason.to_string())).collect();
        Self::explained(refusal.error_code(), Some(refusal.to_string()), record_errors)
    }
}

/// Converts an error of the log into a produce outcome with Kafka's error code.
pub(super) fn rejected(error: &AppendError, log: &Log) -> ProduceOutcome {
    let code = append_error_code(error);
    ProduceOutcome::explained(code, Some(error.to_string()), Vec::new()).with_log_start(log)
}

pub(crate) fn append_error_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::OutOfOrderSequence => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        AppendError::InvalidProducerEpoch => ErrorCode::INVALID_PRODUCER_EPOCH,
        AppendError::InvalidTransactionState => ErrorCode::INVALID_TXN_STATE,
        AppendError::CoordinatorFenced => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
        AppendError::TooLarge { .. } => ErrorCode::RECORD_LIST_TOO_LARGE,
        AppendError::NotNext { .. } | AppendError::NotABatch(_) => ErrorCode::INVALID_RECORD,
        AppendError::Storage(error) => error_code(error),
    }
}

pub(super) fn accepted(appended: &Appended) -> ProduceOutcome {
    ProduceOutcome {
        base_offset: appended.base_offset,
        log_append_time_ms: appended.log_append_time,
        log_start_offset: appended.log_start_offset,
        ..ProduceOutcome::rejected(ErrorCode::NONE)
    }
}
