//! The first batch of a transaction in a partition waits until its coordinator knows of it: who ends the transaction must know whom to
//! tell. Newer clients leave it to the broker to say so; older ones have said it themselves, and are only checked. Batches that the same
//! producer sends to this core meanwhile follow it in their order, and one question is for all that are there. Nobody else waits.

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

/// First version of Produce whose clients leave it to the broker to add partitions.
const ADDS_FROM: i16 = 12;
/// First version of Produce whose clients know that a transaction may have to be aborted.
const ABORTABLE_FROM: i16 = 11;

/// A batch of a transaction.
pub(crate) struct TransactionalBatch {
    pub(crate) produced: Produced,
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer: ProducerEpoch,
}

impl TransactionalBatch {
    /// Whether one question to a coordinator does for both.
    fn goes_with(&self, other: &Self) -> bool {
        (self.producer, self.produced.version) == (other.producer, other.produced.version)
            && self.transactional_id == other.transactional_id
    }
}

/// Batches of producers whose first one waits, by producer.
#[derive(Default)]
pub(crate) struct Verifying {
    queues: RefCell<HashMap<i64, VecDeque<Queued>>>,
    /// Those who ask a coordinator, by producer.
    watches: RefCell<HashMap<i64, Vec<Rc<Watched>>>>,
}

struct Queued {
    id: PartitionId,
    partition: Rc<Partition>,
    batch: TransactionalBatch,
    appended: Promise<Appending>,
}

/// Notes whether a producer's transaction ends in one of some partitions, for as long as it is held.
pub(crate) struct Watch<'a> {
    verifying: &'a Verifying,
    watched: Rc<Watched>,
}

struct Watched {
    /// In order.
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
    /// The end of an earlier epoch's transaction concerns nobody; mostly it is what the coordinator waited for.
    pub(super) fn note_end(&self, id: PartitionId, ended: ProducerEpoch) {
        let watches = self.watches.borrow();
        let of_producer = watches.get(&ended.producer_id).into_iter().flatten();
        of_producer.filter(|it| it.producer.epoch <= ended.epoch).for_each(|it| it.note_end(id));
    }

    /// Under another leader any transaction may end, and its marker comes here unseen.
    pub(super) fn note_new_leader(&self, id: PartitionId) {
        self.watches.borrow().values().flatten().for_each(|it| it.note_end(id));
    }

    pub(crate) fn watch(&self, mut partitions: Vec<PartitionId>, producer: ProducerEpoch) -> Watch<'_> {
        partitions.sort_unstable();
        let watched = Rc::new(Watched { partitions, producer, has_ended: Cell::new(false) });
        self.watches.borrow_mut().entry(producer.producer_id).or_default().push(watched.clone());
        Watch { verifying: self, watched }
    }

    /// The first of a producer's batches and those that go with it. None: its queue is no more.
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
    /// As [`Partition::append`], of a batch that belongs to a transaction.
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
                // Else what the coordinator said was of the transaction before.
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

    /// For each of some batches that go together: why it does not belong to its producer's transaction.
    async fn admit(self: &Rc<Self>, queued: &[Queued]) -> Vec<ErrorCode> {
        let TransactionalBatch { produced, transactional_id, producer } = &queued[0].batch;
        let mut errors = vec![ErrorCode::NONE; queued.len()];
        let (mut places, mut partitions) = (Vec::new(), Vec::new());
        for (at, Queued { partition, .. }) in queued.iter().enumerate() {
            // Its log says more than the coordinator once it is open.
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

/// What a producer is told of what its coordinator said.
fn told(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if version < ABORTABLE_FROM => ErrorCode::INVALID_TXN_STATE,
        ErrorCode::CONCURRENT_TRANSACTIONS if version >= ADDS_FROM => error,
        // Kafka: clients retry this one without looking for another leader.
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => ErrorCode::NOT_ENOUGH_REPLICAS,
        // It is another partition that the coordinator does not know.
        ErrorCode::OPERATION_NOT_ATTEMPTED => ErrorCode::NOT_ENOUGH_REPLICAS,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;

    /// What a coordinator said counts no longer once the transaction it spoke of is over.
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
        assert!(!verifying.watch(vec![partition], producer).has_ended(), "it ended before");
        drop(watch);
        assert!(verifying.watches.borrow().is_empty());
    }
}
