//! AddPartitionsToTxn, and the verification that a partition leader requests before a producer's first batch.

use protocol::error_code::ErrorCode;

use super::transaction::{Transaction, TransactionState, partition_bytes};
use super::{AddPartitions, PendingDecision, Reply, Transactions};

/// Kafka: the size limit of a record in this log. Exceeding it gives UNKNOWN_SERVER_ERROR.
const PARTITION_BYTES_MAX: usize = 1 << 20;

impl Transactions {
    /// Returns `None` if the request must wait for the previous transaction to complete.
    pub(super) fn add_partitions(
        &mut self,
        request: &AddPartitions,
        draft: &mut PendingDecision,
    ) -> Option<Reply> {
        let error = |error: ErrorCode| Some(Reply::AddPartitions(error));
        let Some((id, current)) = self.ids.get_key_value(&*request.id) else {
            return error(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        };
        // While markers are being written, the client already uses its next producer id and epoch.
        let producer = current.next_producer();
        if producer.producer_id != request.producer.producer_id {
            return error(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        }
        // A transaction in the last epoch could not be aborted with a higher one.
        if producer.epoch != request.producer.epoch || producer.epoch == i16::MAX {
            return error(ErrorCode::PRODUCER_FENCED);
        }
        if current.is_decided() {
            return None;
        }
        if current.state == TransactionState::Ongoing && request.are_in(&current.partitions) {
            return error(ErrorCode::NONE);
        }
        let (id, mut next) = (id.clone(), current.clone());
        if next.state != TransactionState::Ongoing {
            next.started_ms = draft.now.wall.0;
        }
        for (topic, index) in &request.partitions {
            next.partitions.entry(topic.as_str().into()).or_default().insert(*index);
        }
        if partition_bytes(&next.partitions) > PARTITION_BYTES_MAX {
            return error(ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        let next =
            Transaction { state: TransactionState::Ongoing, client_version: request.client_version, ..next };
        self.write(&id, next, draft);
        error(ErrorCode::NONE)
    }

    /// Checks that the partitions are in the transaction, without changing any state.
    pub(super) fn verify_partitions(&self, request: &AddPartitions) -> Reply {
        let all = |error: ErrorCode| vec![error; request.partitions.len()];
        Reply::VerifyPartitions(match self.ids.get(&*request.id) {
            None => all(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
            Some(current) if current.producer_id != request.producer.producer_id => {
                all(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
            }
            Some(current) if current.epoch != request.producer.epoch => all(ErrorCode::PRODUCER_FENCED),
            Some(current) if current.is_decided() => all(ErrorCode::CONCURRENT_TRANSACTIONS),
            Some(current) => {
                let is_in = |(topic, index): &(String, i32)| {
                    current.partitions.get(&**topic).is_some_and(|of| of.contains(index))
                };
                let error = |it| if is_in(it) { ErrorCode::NONE } else { ErrorCode::TRANSACTION_ABORTABLE };
                request.partitions.iter().map(error).collect()
            }
        })
    }
}
