//! Batches that were on their way behind one that has to be sent again are refused as that one was.
//!
//! Kafka says that their sequence is out of order. To that librdkafka answers with a new epoch, under which it sends again whatever
//! is not acknowledged, to all partitions: and what of it was in a log already is there twice.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use storage::producers::WINDOW;

use super::PartitionId;
use crate::partition::append::Outcome;

/// Of one connection. Beyond it answers are Kafka's.
const PARTITIONS_MAX: usize = 10_000;

/// Partitions that refused a connection's last batch for a reason that passes. They go along when another core goes on with it.
#[derive(Default)]
pub(crate) struct Setbacks(BTreeMap<PartitionId, Setback>);

struct Setback {
    error: ErrorCode,
    /// Batches that may have been sent before the client knew.
    behind: usize,
}

impl Setbacks {
    /// What the client is to hear. Asked in the order of its requests.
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

/// Nothing is wrong with the batch.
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
