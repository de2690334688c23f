//! EndTxn: decides the transaction. The markers that follow only announce the outcome.

use protocol::error_code::ErrorCode;

use super::transaction::{Transaction, TransactionState, is_exhausted};
use super::{ClientVersion, EndTxn, Name, PendingDecision, Reply, Transactions};

impl Transactions {
    /// Returns `None` if the request must wait for the previous transaction to complete.
    pub(super) fn end_txn(&mut self, request: &EndTxn, draft: &mut PendingDecision) -> Option<Reply> {
        let Some((id, current)) = self.ids.get_key_value(&*request.id) else {
            return Some(Reply::EndTxn(Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)));
        };
        let (id, current) = (id.clone(), current.clone());
        match request.client_version {
            ClientVersion::KeepsEpoch => Some(self.end_keeping_epoch(&id, current, request, draft)),
            // The client is aborting its next transaction before adding any partition.
            ClientVersion::RaisesEpoch
                if current.is_decided() && current.next_producer() == request.producer =>
            {
                None
            }
            ClientVersion::RaisesEpoch => Some(self.end_bumping_epoch(&id, current, request, draft)),
        }
    }

    /// EndTxn for a client that keeps its epoch. A retry is indistinguishable from the end of its next
    /// transaction.
    fn end_keeping_epoch(
        &mut self,
        id: &Name,
        current: Transaction,
        request: &EndTxn,
        draft: &mut PendingDecision,
    ) -> Reply {
        let producer = request.producer;
        if current.producer_id != producer.producer_id {
            return Reply::EndTxn(Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
        }
        if current.epoch != producer.epoch {
            return Reply::EndTxn(Err(ErrorCode::PRODUCER_FENCED));
        }
        match current.state {
            TransactionState::Ongoing => {
                // The markers carry the epoch of the records, whichever requests added the partitions.
                let client_version = ClientVersion::KeepsEpoch;
                let state = TransactionState::prepare(request.is_commit);
                self.write(id, Transaction { state, client_version, ..current }, draft);
                Reply::EndTxn(Ok(producer))
            }
            TransactionState::Empty => Reply::EndTxn(Err(ErrorCode::INVALID_TXN_STATE)),
            _ if current.is_commit() == request.is_commit => Reply::EndTxn(Ok(producer)),
            _ => Reply::EndTxn(Err(ErrorCode::INVALID_TXN_STATE)),
        }
    }

    /// EndTxn for a client whose epoch is bumped with every transaction (KIP-890).
    fn end_bumping_epoch(
        &mut self,
        id: &Name,
        current: Transaction,
        request: &EndTxn,
        draft: &mut PendingDecision,
    ) -> Reply {
        let producer = request.producer;
        // The client missed the response and retries with its previous epoch.
        let is_retry = current.producer_id == producer.producer_id
            && current.epoch.checked_sub(1) == Some(producer.epoch);
        let is_over = !matches!(current.state, TransactionState::Ongoing | TransactionState::Empty);
        let is_retry_of_last_epoch = is_over
            && current.previous_producer_id == producer.producer_id
            && is_exhausted(producer.epoch)
            && current.epoch == 0;
        if current.producer_id != producer.producer_id && !is_retry_of_last_epoch {
            return Reply::EndTxn(Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
        }
        if is_over && (is_retry || is_retry_of_last_epoch) {
            return Reply::EndTxn(match current.is_commit() == request.is_commit {
                true => Ok(current.next_producer()),
                false => Err(ErrorCode::INVALID_TXN_STATE),
            });
        }
        // The maximum epoch is used only for fencing; no producer gets it.
        if current.epoch != producer.epoch || current.is_decided() || current.epoch == i16::MAX {
            return Reply::EndTxn(Err(ErrorCode::PRODUCER_FENCED));
        }
        if current.state != TransactionState::Ongoing && request.is_commit {
            return Reply::EndTxn(Err(ErrorCode::INVALID_TXN_STATE));
        }
        let next_producer_id = match (current.is_exhausted(), request.fresh_producer_id) {
            (false, _) => -1,
            (true, Some(producer_id)) => producer_id,
            (true, None) => return Reply::NeedsProducerId,
        };
        let is_open = current.state == TransactionState::Ongoing;
        let decided = Transaction {
            epoch: current.epoch + 1,
            next_producer_id,
            state: TransactionState::prepare(request.is_commit),
            client_version: ClientVersion::RaisesEpoch,
            // Kafka: a transaction aborted before it started still gets a start time.
            started_ms: if is_open { current.started_ms } else { draft.now.wall.0 },
            ..current
        };
        self.set_last_epoch(id, producer.epoch);
        let next_producer = decided.next_producer();
        // A transaction without partitions needs no markers.
        let next = if is_open { decided } else { decided.completed() };
        self.write(id, next, draft);
        Reply::EndTxn(Ok(next_producer))
    }
}
