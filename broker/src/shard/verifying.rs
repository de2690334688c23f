//! Transaction verification on the produce path. A transaction's first batch in a partition waits until the
//! transaction coordinator knows the partition, because the coordinator must know where to write markers.
//! Newer clients leave adding the partition to the broker; older ones have added it themselves and are only
//! verified. Later batches of the same producer on this core queue behind it in order, and share one request
//! to the coordinator. Other producers do not wait.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::rc::Rc;
use std::sync::Arc;

use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, ClientVersion};
use foldhash::HashMap;
use protocol::error_code::ErrorCode;
use reactor::host;
use storage::disk::Class;

use super::{PartitionId, Shard};
use crate::partition::append::{Appending, Outcome, Produced};
use crate::partition::{Partition, error_code};
use crate::promise::{Promise, promise};

/// The first Produce version whose clients leave adding partitions to the broker.
const ADDS_FROM: i16 = 12;
/// The first Produce version whose clients understand TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// A batch that is part of a transaction.
pub(crate) struct TransactionalBatch {
    pub(crate) produced: Produced,
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer: ProducerEpoch,
}

impl TransactionalBatch {
    /// Whether one request to the coordinator can cover both batches.
    fn goes_with(&self, other: &Self) -> bool {
        (self.producer, self.produced.version) == (other.producer, other.produced.version)
            && self.transactional_id == other.transactional_id
    }
}

/// The batches that wait for verification, by producer id.
#[derive(Default)]
pub(crate) struct Verifying {
    queues: RefCell<HashMap<i64, VecDeque<Queued>>>,
    /// The watches of requests in flight to a coordinator, by producer id.
    watches: RefCell<HashMap<i64, Vec<Rc<Watched>>>>,
}

struct Queued {
    id: PartitionId,
    partition: Rc<Partition>,
    batch: TransactionalBatch,
    appended: Promise<Appending>,
}

/// While held, detects whether a producer's transaction ends in any of a set of partitions.
pub(crate) struct Watch<'a> {
    verifying: &'a Verifying,
    watched: Rc<Watched>,
}

struct Watched {
    /// Sorted, for binary search.
    partitions: Vec<PartitionId>,
    producer: ProducerEpoch,
    has_ended: Cell<bool>,
}

impl Watched {
    fn note_end(&self, id: PartitionId) {
        if self.partitions.binary_search(&id).is_ok() {
            self.has_ended.set(true);
        }
    }
}

impl Watch<'_> {
    pub(crate) fn has_ended(&self) -> bool {
        self.watched.has_ended.get()
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        let mut watches = self.verifying.watches.borrow_mut();
        let Entry::Occupied(mut of_producer) = watches.entry(self.watched.producer.producer_id) else {
            return;
        };
        of_producer.get_mut().retain(|other| !Rc::ptr_eq(other, &self.watched));
        if of_producer.get().is_empty() {
            of_producer.remove();
        }
    }
}

impl Verifying {
    /// Records that a transaction ended in a partition. The end of an earlier epoch's transaction is ignored;
    /// usually the coordinator was waiting for it.
    pub(super) fn note_end(&self, id: PartitionId, ended: ProducerEpoch) {
        let watches = self.watches.borrow();
        let of_producer = watches.get(&ended.producer_id).into_iter().flatten();
        of_producer.filter(|it| it.producer.epoch <= ended.epoch).for_each(|it| it.note_end(id));
    }

    /// Treats all watched transactions in a partition as ended: under another leader any of them may end, and
    /// its marker is replicated here unnoticed.
    pub(super) fn note_new_leader(&self, id: PartitionId) {
        self.watches.borrow().values().flatten().for_each(|it| it.note_end(id));
    }

    pub(crate) fn watch(&self, mut partitions: Vec<PartitionId>, producer: ProducerEpoch) -> Watch<'_> {
        partitions.sort_unstable();
        let watched = Rc::new(Watched { partitions, producer, has_ended: Cell::new(false) });
        self.watches.borrow_mut().entry(producer.producer_id).or_default().push(watched.clone());
        Watch { verifying: self, watched }
    }

    /// Takes a producer's first queued batch and those that can be verified with it. Returns `None` and
    /// removes the queue if it is empty.
    fn take_next(&self, producer_id: i64) -> Option<Vec<Queued>> {
        let mut queues = self.queues.borrow_mut();
        let queue = queues.get_mut(&producer_id)?;
        let Some(first) = queue.front() else {
            queues.remove(&producer_id);
            return None;
        };
        let count = queue.iter().take_while(|it| it.batch.goes_with(&first.batch)).count();
        Some(queue.drain(..count).collect())
    }
}

impl Shard {
    /// Like [`Partition::append`], for a batch that is part of a transaction.
    pub(crate) fn append_in_transaction(
        self: &Rc<Self>,
        id: PartitionId,
        partition: Rc<Partition>,
        batch: TransactionalBatch,
    ) -> Appending {
        let producer_id = batch.producer.producer_id;
        let mut queues = self.verifying.queues.borrow_mut();
        let is_first = !queues.contains_key(&producer_id);
        if is_first && partition.has_transaction_of(batch.producer) {
            return partition.append(batch.produced);
        }
        let (appended, promised) = promise();
        queues.entry(producer_id).or_default().push_back(Queued { id, partition, batch, appended });
        if is_first {
            host().spawn(Class::Append, Box::pin(self.clone().verify(producer_id)));
        }
        Appending::deferred(promised)
    }

    async fn verify(self: Rc<Self>, producer_id: i64) {
        while let Some(next) = self.verifying.take_next(producer_id) {
            let errors = loop {
                let ends =
                    self.verifying.watch(next.iter().map(|it| it.id).collect(), next[0].batch.producer);
                let errors = self.admit(&next).await;
                // If the transaction ended meanwhile, the coordinator's response was about the previous one,
                // so verify again.
                if !ends.has_ended() {
                    break errors;
                }
            };
            for (Queued { partition, batch, appended, .. }, error) in next.into_iter().zip(errors) {
                appended.fulfil(match error {
                    ErrorCode::NONE => partition.append(batch.produced),
                    error => Appending::refused(Outcome::refused(error)),
                });
            }
        }
    }

    /// Verifies a group of batches with one request. Returns one error code per batch.
    async fn admit(self: &Rc<Self>, queued: &[Queued]) -> Vec<ErrorCode> {
        let TransactionalBatch { produced, transactional_id, producer } = &queued[0].batch;
        let mut errors = vec![ErrorCode::NONE; queued.len()];
        let (mut places, mut partitions) = (Vec::new(), Vec::new());
        for (at, Queued { partition, .. }) in queued.iter().enumerate() {
            // Open the log first; it may already know the transaction, which makes the request unnecessary.
            if let Err(error) = partition.opened().await {
                errors[at] = error_code(&error);
            } else if !partition.has_transaction_of(*producer) {
                places.push(at);
                partitions.push((partition.topic.to_string(), partition.index));
            }
        }
        let is_added = produced.version >= ADDS_FROM;
        if places.is_empty() || !(is_added || self.live.get().verifies_transactions) {
            return errors;
        }
        let request = AddPartitions {
            id: transactional_id.to_string(),
            producer: *producer,
            partitions,
            client_version: if is_added { ClientVersion::RaisesEpoch } else { ClientVersion::KeepsEpoch },
        };
        for (at, error) in places.into_iter().zip(self.admit_partitions(request, !is_added).await) {
            errors[at] = told(error, produced.version);
        }
        errors
    }
}

/// Maps a coordinator's error to the error for the Produce response.
fn told(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if version < ABORTABLE_FROM => ErrorCode::INVALID_TXN_STATE,
        ErrorCode::CONCURRENT_TRANSACTIONS if version >= ADDS_FROM => error,
        // Kafka: clients retry NOT_ENOUGH_REPLICAS without looking for another leader.
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => ErrorCode::NOT_ENOUGH_REPLICAS,
        // The coordinator failed on another partition of the request.
        ErrorCode::OPERATION_NOT_ATTEMPTED => ErrorCode::NOT_ENOUGH_REPLICAS,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;

    /// A coordinator's response is void once the transaction that it refers to has ended.
    #[test]
    fn who_asked_hears_of_an_end_since() {
        let verifying = Verifying::default();
        let partition = PartitionId { topic: Uuid::from_u64_pair(1, 2), index: 0 };
        let producer = ProducerEpoch { producer_id: 7, epoch: 3 };
        let watch = verifying.watch(vec![PartitionId { index: 2, ..partition }, partition], producer);
        verifying.note_end(partition, ProducerEpoch { producer_id: 8, ..producer });
        verifying.note_end(PartitionId { index: 1, ..partition }, producer);
        verifying.note_end(partition, ProducerEpoch { epoch: 2, ..producer });
        assert!(!watch.has_ended(), "those are other transactions");
        verifying.note_end(partition, producer);
        assert!(watch.has_ended());
        assert!(!verifying.watch(vec![partition], producer).has_ended(), "the transaction ended before this watch was created");
        drop(watch);
        assert!(verifying.watches.borrow().is_empty());
    }
}
