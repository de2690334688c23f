//! Detects that a producer's transaction ends while a request to its coordinator is in flight, which makes
//! the response outdated.

use std::cell::{Cell, RefCell};
use std::collections::hash_map::Entry;
use std::rc::Rc;

use cluster::machine::ProducerEpoch;
use foldhash::HashMap;

use crate::placement::PartitionId;

/// The watches of one core, by producer id.
#[derive(Default)]
pub(crate) struct TxnEndWatches(RefCell<HashMap<i64, Vec<Rc<WatchState>>>>);

/// While held, detects whether a producer's transaction ends in any of a set of partitions.
pub(crate) struct TxnEndWatch<'a> {
    all: &'a TxnEndWatches,
    watched: Rc<WatchState>,
}

struct WatchState {
    /// Sorted, for binary search.
    partitions: Vec<PartitionId>,
    producer: ProducerEpoch,
    has_ended: Cell<bool>,
}

impl WatchState {
    fn record_txn_end(&self, id: PartitionId) {
        if self.partitions.binary_search(&id).is_ok() {
            self.has_ended.set(true);
        }
    }
}

impl TxnEndWatch<'_> {
    pub(crate) fn has_ended(&self) -> bool {
        self.watched.has_ended.get()
    }
}

impl Drop for TxnEndWatch<'_> {
    fn drop(&mut self) {
        let mut watches = self.all.0.borrow_mut();
        let Entry::Occupied(mut of_producer) = watches.entry(self.watched.producer.producer_id) else {
            return;
        };
        of_producer.get_mut().retain(|other| !Rc::ptr_eq(other, &self.watched));
        if of_producer.get().is_empty() {
            of_producer.remove();
        }
    }
}

impl TxnEndWatches {
    /// Records that a transaction ended in a partition. The end of an earlier epoch's transaction is ignored;
    /// usually the coordinator was waiting for it.
    pub(super) fn record_txn_end(&self, id: PartitionId, ended: ProducerEpoch) {
        let watches = self.0.borrow();
        let of_producer = watches.get(&ended.producer_id).into_iter().flatten();
        of_producer.filter(|it| it.producer.epoch <= ended.epoch).for_each(|it| it.record_txn_end(id));
    }

    /// Treats all watched transactions in a partition as ended: under another leader any of them may end, and
    /// its marker is replicated here unnoticed.
    pub(crate) fn record_leader_change(&self, id: PartitionId) {
        // Any order: each watch only sets its own flag.
        self.0.borrow().values().flatten().for_each(|it| it.record_txn_end(id));
    }

    pub(crate) fn watch(&self, mut partitions: Vec<PartitionId>, producer: ProducerEpoch) -> TxnEndWatch<'_> {
        partitions.sort_unstable();
        let watched = Rc::new(WatchState { partitions, producer, has_ended: Cell::new(false) });
        self.0.borrow_mut().entry(producer.producer_id).or_default().push(watched.clone());
        TxnEndWatch { all: self, watched }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;

    /// A coordinator's response is void once the transaction that it refers to has ended.
    #[test]
    fn watch_detects_a_transaction_that_ends_after_it_starts() {
        let watches = TxnEndWatches::default();
        let partition = PartitionId { topic: Uuid::from_u64_pair(1, 2), index: 0 };
        let producer = ProducerEpoch { producer_id: 7, epoch: 3 };
        let watch = watches.watch(vec![PartitionId { index: 2, ..partition }, partition], producer);
        watches.record_txn_end(partition, ProducerEpoch { producer_id: 8, ..producer });
        watches.record_txn_end(PartitionId { index: 1, ..partition }, producer);
        watches.record_txn_end(partition, ProducerEpoch { epoch: 2, ..producer });
        assert!(!watch.has_ended(), "those are other transactions");
        watches.record_txn_end(partition, producer);
        assert!(watch.has_ended());
        assert!(
            !watches.watch(vec![partition], producer).has_ended(),
            "the transaction ended before this watch was created"
        );
        drop(watch);
        assert!(watches.0.borrow().is_empty());
    }
}
