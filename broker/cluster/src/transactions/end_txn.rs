//! EndTxn: decides the transaction. The markers that follow only announce the outcome.

use protocol::error_code::ErrorCode;

use super::transaction::{Transaction, TransactionState, is_exhausted};
use super::{ClientVersion, Draft, EndTxn, Name, Reply, Transactions};

impl Transactions {
    /// Returns `None` if the request must wait for the previous transaction to complete.
    pub(super) fn end_txn(&mut self, request: &EndTxn, draft: &mut Draft) -> Option<Reply> {
        let Some((id, now)) = self.ids.get_key_value(&*request.id) else {
            return Some(Reply::EndTxn(Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)));
        };
        let (id, now) = (id.clone(), now.clone());
        match request.client_version {
            ClientVersion::KeepsEpoch => Some(self.end_in_epoch(&id, now, request, draft)),
            // The client is aborting its next transaction before adding any partition.
            ClientVersion::RaisesEpoch if now.is_decided() && now.following() == request.producer => None,
            ClientVersion::RaisesEpoch => Some(self.end_with_epoch(&id, now, request, draft)),
        }
    }

    /// EndTxn for a client that keeps its epoch. A retry is indistinguishable from the end of its next
    /// transaction.
    fn end_in_epoch(&mut self, id: &Name, now: Transaction, request: &EndTxn, draft: &mut Draft) -> Reply {
        let producer = request.producer;
        if now.producer_id != producer.producer_id {
            return Reply::EndTxn(Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
        }
        if now.epoch != producer.epoch {
            return Reply::EndTxn(Err(ErrorCode::PRODUCER_FENCED));
        }
        match now.state {
            TransactionState::Ongoing => {
                // The markers carry the epoch of the records, whichever requests added the partitions.
                let client_version = ClientVersion::KeepsEpoch;
                let state = TransactionState::prepare(request.is_commit);
                self.write(id, Transaction { state, client_version, ..now }, draft);
                Reply::EndTxn(Ok(producer))
            }
            TransactionState::Empty => Reply::EndTxn(Err(ErrorCode::INVALID_TXN_STATE)),
            _ if now.is_commit() == request.is_commit => Reply::EndTxn(Ok(producer)),
            _ => Reply::EndTxn(Err(ErrorCode::INVALID_TXN_STATE)),
        }
    }

    /// EndTxn for a client whose epoch is bumped with every transaction (KIP-890).
    fn end_with_epoch(&mut self, id: &Name, now: Transaction, request: &EndTxn, draft: &mut Draft) -> Reply {
        let producer = request.producer;
        // The client missed the response and retries with its previous epoch.
        let is_retry =
            now.producer_id == producer.producer_id && now.epoch.checked_sub(1) == Some(producer.epoch);
        let is_over = !matches!(now.state, TransactionState::Ongoing | TransactionState::Empty);
        let is_retry_of_last_epoch = is_over
            && now.previous_producer_id == producer.producer_id
            && is_exhausted(producer.epoch)
            && now.epoch == 0;
        if now.producer_id != producer.producer_id && !is_retry_of_last_epoch {
            return Reply::EndTxn(Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
        }
        if is_over && (is_retry || is_retry_of_last_epoch) {
            return Reply::EndTxn(match now.is_commit() == request.is_commit {
                true => Ok(now.following()),
                false => Err(ErrorCode::INVALID_TXN_STATE),
            });
        }
        // The maximum epoch is used only for fencing; no producer gets it.
        if now.epoch != producer.epoch || now.is_decided() || now.epoch == i16::MAX {
            return Reply::EndTxn(Err(ErrorCode::PRODUCER_FENCED));
        }
        if now.state != TransactionState::Ongoing && request.is_commit {
            return Reply::EndTxn(Err(ErrorCode::INVALID_TXN_STATE));
        }
        let next_producer_id = match (now.is_exhausted(), request.fresh_producer_id) {
            (false, _) => -1,
            (true, Some(producer_id)) => producer_id,
            (true, None) => return Reply::NeedsProducerId,
        };
        let is_open = now.state == TransactionState::Ongoing;
        let decided = Transaction {
            epoch: now.epoch + 1,
            next_producer_id,
            state: TransactionState::prepare(request.is_commit),
            client_version: ClientVersion::RaisesEpoch,
            // Kafka: a transaction aborted before it started still gets a start time.
            started_ms: if is_open { now.started_ms } else { draft.now.wall.0 },
            ..now
        };
        self.remember(id, producer.epoch);
        let following = decided.following();
        // A transaction without partitions needs no markers.
        let next = if is_open { decided } else { decided.completed() };
        self.write(id, next, draft);
        Reply::EndTxn(Ok(following))
    }
}
