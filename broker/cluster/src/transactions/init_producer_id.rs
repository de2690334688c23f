//! InitProducerId for a transactional id.

use protocol::error_code::ErrorCode;

use super::transaction::{Transaction, TransactionState, is_exhausted};
use super::{Draft, InitProducerId, Name, Reply, Transactions};
use crate::machine::ProducerEpoch;

/// Strings in records have 16-bit lengths, and replacing invalid UTF-8 can make an id longer than it was on
/// the wire.
const ID_BYTES_MAX: usize = i16::MAX as usize;

impl Transactions {
    /// Returns `None` if the request must wait for the previous transaction to complete.
    pub(super) fn init_producer_id(&mut self, request: &InitProducerId, draft: &mut Draft) -> Option<Reply> {
        if request.id.len() > ID_BYTES_MAX {
            return Some(Reply::InitProducerId(Err(ErrorCode::INVALID_REQUEST)));
        }
        if !(1..=self.settings.max_timeout_ms).contains(&request.timeout_ms) {
            return Some(Reply::InitProducerId(Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT)));
        }
        let Some((id, now)) = self.ids.get_key_value(&*request.id) else {
            let Some(producer_id) = request.fresh_producer_id else { return Some(Reply::NeedsProducerId) };
            let id = Name::from(&*request.id);
            return Some(self.introduce(&id, ProducerEpoch { producer_id, epoch: 0 }, -1, request, draft));
        };
        let (id, now) = (id.clone(), now.clone());
        if request.expected.is_some_and(|expected| !is_known(expected, &now)) {
            return Some(Reply::InitProducerId(Err(ErrorCode::PRODUCER_FENCED)));
        }
        match now.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => None,
            TransactionState::Ongoing => {
                self.abort(&id, now, draft);
                None
            }
            _ => Some(self.succeed(&id, &now, request, draft)),
        }
    }

    /// Aborts an open transaction and fences its producer. The producer gets the new epoch if it
    /// reinitializes with its old one before another producer does.
    pub(super) fn abort(&mut self, id: &Name, now: Transaction, draft: &mut Draft) {
        let epoch = now.epoch.saturating_add(1);
        self.remember(id, now.epoch);
        self.write(id, Transaction { epoch, state: TransactionState::PrepareAbort, ..now }, draft);
    }

    /// With no transaction open, assigns the next epoch, or a new producer id if the epochs are exhausted.
    fn succeed(
        &mut self,
        id: &Name,
        now: &Transaction,
        request: &InitProducerId,
        draft: &mut Draft,
    ) -> Reply {
        const NONE: i16 = -1;
        let expected = request.expected.map(|expected| expected.epoch);
        if now.is_exhausted() && expected.is_none_or(|epoch| epoch == now.epoch) {
            let Some(producer_id) = request.fresh_producer_id else { return Reply::NeedsProducerId };
            let last = expected.map_or(NONE, |_| now.epoch);
            self.remember(id, last);
            return self.introduce(
                id,
                ProducerEpoch { producer_id, epoch: 0 },
                now.producer_id,
                request,
                draft,
            );
        }
        let last = self.last_epochs.get(id).copied().unwrap_or(NONE);
        let (epoch, last) = match expected {
            None => (now.epoch + 1, NONE),
            Some(epoch) if epoch == now.epoch => (now.epoch + 1, now.epoch),
            // A retry after a lost response.
            Some(epoch) if epoch == last => (now.epoch, last),
            Some(_) => return Reply::InitProducerId(Err(ErrorCode::PRODUCER_FENCED)),
        };
        self.remember(id, last);
        let producer = ProducerEpoch { producer_id: now.producer_id, epoch };
        self.introduce(id, producer, now.previous_producer_id, request, draft)
    }

    fn introduce(
        &mut self,
        id: &Name,
        producer: ProducerEpoch,
        previous_producer_id: i64,
        request: &InitProducerId,
        draft: &mut Draft,
    ) -> Reply {
        let transaction =
            Transaction { previous_producer_id, ..Transaction::empty(producer, request.timeout_ms) };
        self.write(id, transaction, draft);
        Reply::InitProducerId(Ok(producer))
    }

    pub(super) fn remember(&mut self, id: &Name, last_epoch: i16) {
        match last_epoch {
            -1 => _ = self.last_epochs.remove(id),
            last_epoch => _ = self.last_epochs.insert(id.clone(), last_epoch),
        }
    }
}

/// Whether the expected producer id is the current one, or the previous one with exhausted epochs. The epoch
/// is compared later.
fn is_known(expected: ProducerEpoch, now: &Transaction) -> bool {
    expected.producer_id == now.producer_id
        || (expected.producer_id == now.previous_producer_id && is_exhausted(expected.epoch))
}
