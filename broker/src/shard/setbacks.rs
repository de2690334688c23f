//! After a batch fails with a retriable error, the batches that were in flight behind it get the same error.
//!
//! Kafka returns OUT_OF_ORDER_SEQUENCE_NUMBER for them. librdkafka reacts by bumping its epoch and resending
//! every unacknowledged batch to all partitions, which duplicates those that were already in a log.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use storage::producers::WINDOW;

use super::PartitionId;
use crate::partition::append::Outcome;

/// The maximum number of partitions tracked per connection. Beyond it, responses are the same as Kafka's.
const PARTITIONS_MAX: usize = 10_000;

/// The partitions that rejected a connection's last batch with a retriable error. This state moves with the
/// connection to another core.
#[derive(Default)]
pub(crate) struct Setbacks(BTreeMap<PartitionId, Setback>);

struct Setback {
    error: ErrorCode,
    /// How many more batches the client may have sent before it learned of the error.
    behind: usize,
}

impl Setbacks {
    /// Returns the outcome to send to the client. Must be called in the order of the client's requests.
    pub(crate) fn told(&mut self, id: PartitionId, outcome: Outcome) -> Outcome {
        let setbacks = &mut self.0;
        match (outcome.error, setbacks.remove(&id)) {
            (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, Some(Setback { error, behind: behind @ 1.. })) => {
                setbacks.insert(id, Setback { error, behind: behind - 1 });
                return Outcome::refused(error);
            }
            (error, _) if passes(error) && setbacks.len() < PARTITIONS_MAX => {
                setbacks.insert(id, Setback { error, behind: WINDOW - 1 });
            }
            _ => {}
        }
        outcome
    }
}

/// Whether the error is transient and not caused by the batch.
fn passes(error: ErrorCode) -> bool {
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
    fn a_true_gap_is_still_told() {
        const GAP: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        const FEW: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;
        let mut setbacks = Setbacks::default();
        let mut told = |index, error| {
            setbacks.told(PartitionId { topic: Uuid([1; 16]), index }, Outcome::refused(error)).error
        };
        assert_eq!([told(0, FEW), told(1, GAP)], [FEW, GAP]);
        assert_eq!([GAP; 5].map(|error| told(0, error)), [FEW, FEW, FEW, FEW, GAP]);
        assert_eq!([FEW, ErrorCode::NONE, GAP].map(|error| told(0, error)), [FEW, ErrorCode::NONE, GAP]);
    }
}
