//! Tracks transactions during compaction, to find the aborted batches and the markers that are still needed.

use std::collections::{BTreeMap, BTreeSet};

use protocol::records::batch::BatchView;

use crate::segment::aborted_index::AbortedTransaction;

/// Transaction state during one pass. Batches must be passed in offset order.
pub(crate) struct Transactions {
    /// Aborted transactions that the pass has not reached yet, in descending order of first offset.
    upcoming: Vec<AbortedTransaction>,
    /// Ongoing aborted transactions by producer id, until their marker is reached.
    aborted: BTreeMap<i64, Aborted>,
    /// Producers with a batch in an ongoing transaction that is not aborted.
    committed: BTreeSet<i64>,
}

struct Aborted {
    transaction: AbortedTransaction,
    /// At least one batch of the transaction is still in the log.
    has_batches: bool,
}

/// The state of a transaction when its marker is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionRemains {
    /// None of its batches remain, so the marker is no longer needed.
    Empty,
    /// At least one of its batches is still in the log.
    HasBatches,
    /// It still has batches and was aborted, so `read_committed` consumers must skip them.
    HasAbortedBatches(AbortedTransaction),
}

impl Transactions {
    /// `aborted` lists the aborted transactions that overlap the range of the pass.
    pub(crate) fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self { upcoming: aborted, aborted: BTreeMap::new(), committed: BTreeSet::new() }
    }

    /// Whether a data batch belongs to an aborted transaction.
    pub(crate) fn is_aborted(&mut self, batch: &BatchView<'_>) -> bool {
        self.advance_to(batch.last_offset());
        if !batch.is_transactional() {
            return false;
        }
        match self.aborted.get_mut(&batch.producer_id()) {
            Some(aborted) => {
                aborted.has_batches = true;
                true
            }
            None => {
                self.committed.insert(batch.producer_id());
                false
            }
        }
    }

    /// Completes the transaction that the marker `batch` ends.
    pub(crate) fn complete(&mut self, batch: &BatchView<'_>, is_commit: bool) -> TransactionRemains {
        self.advance_to(batch.last_offset());
        let producer_id = batch.producer_id();
        if is_commit {
            return if self.committed.remove(&producer_id) {
                TransactionRemains::HasBatches
            } else {
                TransactionRemains::Empty
            };
        }
        match self.aborted.remove(&producer_id) {
            Some(Aborted { transaction, has_batches: true }) => {
                TransactionRemains::HasAbortedBatches(transaction)
            }
            _ => TransactionRemains::Empty,
        }
    }

    fn advance_to(&mut self, offset: i64) {
        while let Some(next) = self.upcoming.pop_if(|next| next.first_offset <= offset) {
            let aborted = Aborted { transaction: next, has_batches: false };
            self.aborted.entry(next.producer_id).or_insert(aborted);
        }
    }
}
