//! InitProducerId for a transactional id.

use protocol::error_code::ErrorCode;

use super::transaction::{Transaction, TransactionState, is_exhausted};
use super::{InitProducerId, Name, PendingDecision, Reply, Transactions};
use crate::machine::ProducerEpoch;

/// Strings in records have 16-bit lengths, and replacing invalid UTF-8 can make an id longer than it was on
/// the wire.
const ID_BYTES_MAX: usize = i16::MAX as usize;

impl Transactions {
    /// Returns `None` if the request must wait for the previous transaction to complete.
    pub(super) fn init_producer_id(
        &mut self,
        request: &InitProducerId,
        draft: &mut PendingDecision,
    ) -> Option<Reply> {
        if request.id.len() > ID_BYTES_MAX {
            return Some(Reply::InitProducerId(Err(ErrorCode::INVALID_REQUEST)));
        }
        if !(1..=self.settings.max_timeout_ms).contains(&request.timeout_ms) {
            return Some(Reply::InitProducerId(Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT)));
        }
        let Some((id, current)) = self.ids.get_key_value(&*request.id) else {
            let Some(producer_id) = request.fresh_producer_id else { return Some(Reply::NeedsProducerId) };
            let id = Name::from(&*request.id);
            return Some(self.register_producer(
                &id,
                ProducerEpoch { producer_id, epoch: 0 },
                -1,
                request,
                draft,
            ));
        };
        let (id, current) = (id.clone(), current.clone());
        if request.expected.is_some_and(|expected| !is_known(expected, &current)) {
            return Some(Reply::InitProducerId(Err(ErrorCode::PRODUCER_FENCED)));
        }
        match current.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => None,
            TransactionState::Ongoing => {
                self.abort(&id, current, draft);
                None
            }
            _ => Some(self.bump_epoch(&id, &current, request, draft)),
        }
    }

    /// Aborts an open transaction and fences its producer. The producer gets the new epoch if it
    /// reinitializes with its old one before another producer does.
    pub(super) fn abort(&mut self, id: &Name, current: Transaction, draft: &mut PendingDecision) {
        let epoch = current.epoch.saturating_add(1);
        self.set_last_epoch(id, current.epoch);
        self.write(id, Transaction { epoch, state: TransactionState::PrepareAbort, ..current }, draft);
    }

    /// With no transaction open, assigns the next epoch, or a new producer id if the epochs are exhausted.
    fn bump_epoch(
        &mut self,
        id: &Name,
        current: &Transaction,
        request: &InitProducerId,
        draft: &mut PendingDecision,
    ) -> Reply {
        const NONE: i16 = -1;
        let expected = request.expected.map(|expected| expected.epoch);
        if current.is_exhausted() && expected.is_none_or(|epoch| epoch == current.epoch) {
            let Some(producer_id) = request.fresh_producer_id else { return Reply::NeedsProducerId };
            let last = expected.map_or(NONE, |_| current.epoch);
            self.set_last_epoch(id, last);
            return self.register_producer(
                id,
                ProducerEpoch { producer_id, epoch: 0 },
                current.producer_id,
                request,
                draft,
            );
        }
        let last = self.last_epochs.get(id).copied().unwrap_or(NONE);
        let (epoch, last) = match expected {
            None => (current.epoch + 1, NONE),
            Some(epoch) if epoch == current.epoch => (current.epoch + 1, current.epoch),
            // A retry after a lost response.
            Some(epoch) if epoch == last => (current.epoch, last),
            Some(_) => return Reply::InitProducerId(Err(ErrorCode::PRODUCER_FENCED)),
        };
        self.set_last_epoch(id, last);
        let producer = ProducerEpoch { producer_id: current.producer_id, epoch };
        self.register_producer(id, producer, current.previous_producer_id, request, draft)
    }

    fn register_producer(
        &mut self,
        id: &Name,
        producer: ProducerEpoch,
        previous_producer_id: i64,
        request: &InitProducerId,
        draft: &mut PendingDecision,
    ) -> Reply {
        let transaction =
            Transaction { previous_producer_id, ..Transaction::empty(producer, request.timeout_ms) };
        self.write(id, transaction, draft);
        Reply::InitProducerId(Ok(producer))
    }

    pub(super) fn set_last_epoch(&mut self, id: &Name, last_epoch: i16) {
        match last_epoch {
            -1 => _ = self.last_epochs.remove(id),
            last_epoch => _ = self.last_epochs.insert(id.clone(), last_epoch),
        }
    }
}

/// Whether the expected producer id is the current one, or the previous one with exhausted epochs. The epoch
/// is compared later.
fn is_known(expected: ProducerEpoch, current: &Transaction) -> bool {
    expected.producer_id == current.producer_id
        || (expected.producer_id == current.previous_producer_id && is_exhausted(expected.epoch))
}
