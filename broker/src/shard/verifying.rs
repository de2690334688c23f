//! The first batch of a transaction in a partition waits until its coordinator knows of it: who ends the transaction must know whom to
//! tell. Newer clients leave it to the broker to say so; older ones have said it themselves, and are only checked. Batches that the same
//! producer sends meanwhile follow it in their order. Nobody else waits.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::ready;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, ClientVersion};
use foldhash::HashMap;
use protocol::error_code::ErrorCode;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::{PartitionId, Shard};
use crate::partition::Partition;
use crate::partition::append::{Outcome, Produced};
use crate::promise::{Promise, promise};

/// First version of Produce whose clients leave it to the broker to add partitions.
const ADDS_FROM: i16 = 12;
/// First version of Produce whose clients know that a transaction may have to be aborted.
const ABORTABLE_FROM: i16 = 11;

/// A batch of a transaction.
#[derive(Clone)]
pub(crate) struct TransactionalBatch {
    pub(crate) produced: Produced,
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer: ProducerEpoch,
}

/// Batches of producers whose first one waits, by partition and producer.
#[derive(Default)]
pub(crate) struct Verifying {
    queues: RefCell<HashMap<(PartitionId, i64), Queue>>,
    /// Others who ask a coordinator: few at a time.
    watches: RefCell<Vec<Weak<Watch>>>,
}

/// Notes whether a transaction of a producer ends in a partition.
pub(crate) struct Watch {
    partition: PartitionId,
    producer_id: i64,
    has_ended: Cell<bool>,
}

impl Watch {
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.get()
    }
}

#[derive(Default)]
struct Queue {
    batches: VecDeque<(TransactionalBatch, Promise<LocalFuture<'static, Outcome>>)>,
    /// A transaction of the producer ended here since its coordinator was asked.
    has_ended: bool,
}

impl Verifying {
    pub(super) fn note_end(&self, id: PartitionId, producer_id: i64) {
        if let Some(queue) = self.queues.borrow_mut().get_mut(&(id, producer_id)) {
            queue.has_ended = true;
        }
        for watch in self.watches.borrow().iter().filter_map(Weak::upgrade) {
            if watch.partition == id && watch.producer_id == producer_id {
                watch.has_ended.set(true);
            }
        }
    }

    /// Under another leader any transaction may end, and its marker comes here unseen.
    pub(super) fn note_new_leader(&self, id: PartitionId) {
        for (_, queue) in self.queues.borrow_mut().iter_mut().filter(|((of, _), _)| *of == id) {
            queue.has_ended = true;
        }
        for watch in self.watches.borrow().iter().filter_map(Weak::upgrade).filter(|it| it.partition == id) {
            watch.has_ended.set(true);
        }
    }

    /// From now on, for as long as it is held.
    pub(crate) fn watch(&self, partition: PartitionId, producer_id: i64) -> Rc<Watch> {
        let watch = Rc::new(Watch { partition, producer_id, has_ended: Cell::new(false) });
        let mut watches = self.watches.borrow_mut();
        watches.retain(|watch| watch.strong_count() > 0);
        watches.push(Rc::downgrade(&watch));
        watch
    }
}

impl Shard {
    /// As [`Partition::append`], of a batch that belongs to a transaction.
    pub(crate) fn append_in_transaction(
        self: &Rc<Self>,
        id: PartitionId,
        partition: Rc<Partition>,
        batch: TransactionalBatch,
    ) -> LocalFuture<'static, Outcome> {
        let key = (id, batch.producer.producer_id);
        let mut verifying = self.verifying.queues.borrow_mut();
        let is_first = !verifying.contains_key(&key);
        if is_first && partition.has_transaction_of(batch.producer) {
            return partition.append(batch.produced);
        }
        let (promise, promised) = promise();
        verifying.entry(key).or_default().batches.push_back((batch, promise));
        if is_first {
            host().spawn(Class::Append, Box::pin(self.clone().verify(key, partition)));
        }
        Box::pin(async move { promised.await.await })
    }

    async fn verify(self: Rc<Self>, key: (PartitionId, i64), partition: Rc<Partition>) {
        loop {
            let first = {
                let mut verifying = self.verifying.queues.borrow_mut();
                let queue = verifying.get_mut(&key).expect("only this task takes it out");
                queue.has_ended = false;
                queue.batches.front().map(|(batch, _)| batch.clone())
            };
            let Some(batch) = first else {
                self.verifying.queues.borrow_mut().remove(&key);
                return;
            };
            let admitted = self.admit(&partition, &batch).await;
            let (batch, promise) = {
                let mut verifying = self.verifying.queues.borrow_mut();
                let queue = verifying.get_mut(&key).expect("only this task takes it out");
                // What the coordinator said was of the transaction before.
                if queue.has_ended && admitted.is_ok() {
                    continue;
                }
                queue.batches.pop_front().expect("only this task takes out")
            };
            promise.fulfil(match admitted {
                Ok(()) => partition.append(batch.produced),
                Err(error) => Box::pin(ready(Outcome::refused(error))),
            });
        }
    }

    /// Whether a batch belongs to its producer's transaction.
    async fn admit(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        batch: &TransactionalBatch,
    ) -> Result<(), ErrorCode> {
        // Its log says more than the coordinator once it is open, and what is wrong with it the append finds out.
        if partition.opened().await.is_err() || partition.has_transaction_of(batch.producer) {
            return Ok(());
        }
        let is_added = batch.produced.version >= ADDS_FROM;
        if !is_added && !self.config.verifies_transactions {
            return Ok(());
        }
        let request = AddPartitions {
            id: batch.transactional_id.to_string(),
            producer: batch.producer,
            partitions: vec![(partition.topic.to_string(), partition.index)],
            client_version: if is_added { ClientVersion::RaisesEpoch } else { ClientVersion::KeepsEpoch },
        };
        let error = self.admit_partitions(request, !is_added).await[0];
        match told(error, batch.produced.version) {
            ErrorCode::NONE => Ok(()),
            error => Err(error),
        }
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
        let watch = verifying.watch(partition, 7);
        verifying.note_end(partition, 8);
        verifying.note_end(PartitionId { index: 1, ..partition }, 7);
        assert!(!watch.has_ended(), "others' transactions are others'");
        verifying.note_end(partition, 7);
        assert!(watch.has_ended());
        assert!(!verifying.watch(partition, 7).has_ended(), "it ended before");
    }
}
