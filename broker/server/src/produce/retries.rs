//! After a batch fails with a retriable error, the batches that were in flight behind it get the same error.
//!
//! Kafka returns OUT_OF_ORDER_SEQUENCE_NUMBER for them. librdkafka reacts by bumping its epoch and resending
//! every unacknowledged batch to all partitions, which duplicates those that were already in a log.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use storage::producers::WINDOW;

use crate::partition::append::ProduceOutcome;
use crate::placement::PartitionId;

/// The maximum number of partitions tracked per connection. Beyond it, responses are the same as Kafka's.
const PARTITIONS_MAX: usize = 10_000;

/// The partitions that rejected a connection's last batch with a retriable error. This state moves with the
/// connection to another core.
#[derive(Default)]
pub(crate) struct RetriableErrors(BTreeMap<PartitionId, RetriableError>);

struct RetriableError {
    error: ErrorCode,
    /// How many more batches the client may have sent before it learned of the error.
    in_flight: usize,
}

impl RetriableErrors {
    /// Returns the outcome to send to the client. Must be called in the order of the client's requests.
    pub(crate) fn adjust_outcome(&mut self, id: PartitionId, outcome: ProduceOutcome) -> ProduceOutcome {
        let errors = &mut self.0;
        match (outcome.error, errors.remove(&id)) {
            (
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
                Some(RetriableError { error, in_flight: in_flight @ 1.. }),
            ) => {
                errors.insert(id, RetriableError { error, in_flight: in_flight - 1 });
                return ProduceOutcome::rejected(error);
            }
            (error, _) if is_retriable(error) && errors.len() < PARTITIONS_MAX => {
                errors.insert(id, RetriableError { error, in_flight: WINDOW - 1 });
            }
            _ => {}
        }
        outcome
    }
}

/// Whether the error is transient and not caused by the batch.
fn is_retriable(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::CONCURRENT_TRANSACTIONS
    )
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;

    #[test]
    fn real_sequence_gap_is_still_reported() {
        const GAP: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        const FEW: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;
        let mut errors = RetriableErrors::default();
        let mut adjust = |index, error| {
            errors
                .adjust_outcome(PartitionId { topic: Uuid([1; 16]), index }, ProduceOutcome::rejected(error))
                .error
        };
        assert_eq!([adjust(0, FEW), adjust(1, GAP)], [FEW, GAP]);
        assert_eq!([GAP; 5].map(|error| adjust(0, error)), [FEW, FEW, FEW, FEW, GAP]);
        assert_eq!([FEW, ErrorCode::NONE, GAP].map(|error| adjust(0, error)), [FEW, ErrorCode::NONE, GAP]);
    }
}
