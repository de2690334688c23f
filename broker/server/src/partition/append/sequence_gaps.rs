//! Keeps an idempotent producer's batches in order across retriable errors, connections and leaders.
//!
//! A batch leaves a *gap* if it is ahead of its producer's sequence, or starts an unknown producer above 0.
//! If the batch before it was refused and is about to be retried, Kafka's responses do harm. Accepting the
//! unknown producer's batch loses the earlier one, and OUT_OF_ORDER_SEQUENCE_NUMBER makes librdkafka raise
//! its epoch and write duplicates. A needless error does harm too: KafkaJS then reuses the sequence numbers of
//! the request's other partitions.
//!
//! So a gap gets a retriable error only if an earlier batch can have been refused. Clients retry their oldest
//! batch first: if the same batch comes back without an earlier one, the gap is real after all.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::records::batch::BatchView;
use storage::producers::{Producers, decrement, increment};

use super::ProduceOutcome;
use crate::placement::PartitionId;

/// Stands for any partition that was not in the metadata when its batch was refused.
pub(crate) const UNKNOWN_PARTITION: PartitionId = PartitionId { topic: Uuid::ZERO, index: 0 };
const ANY_PRODUCER: i64 = -1;
/// For how long a refused batch may still be retried, however late its client finds the leader. This is
/// librdkafka's default `delivery.timeout.ms`, and Java's is shorter.
const RETRY_WINDOW: Duration = Duration::from_secs(300);
/// How long a known producer's gap is refused before it is reported. An unknown producer continues with its
/// first retry, because Sarama makes only three, without a backoff.
const KNOWN_PRODUCER_GRACE: Duration = Duration::from_millis(500);
/// A batch that is not retried for this long no longer holds back its successors.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// How often all cores are told of a producer that keeps writing to unknown partitions.
const UNKNOWN_PARTITION_INTERVAL: Duration = Duration::from_secs(10);
/// A full table admits nobody, or too many producers would evict each other forever.
const TABLE_ENTRIES_MAX: usize = 7000;
const REJECTED_BATCHES_MAX: usize = 64;

/// A batch's place in its producer's sequence.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchId {
    producer_id: i64,
    epoch: i16,
    sequence: i32,
}

impl BatchId {
    /// `None` unless the producer is idempotent.
    pub(crate) fn of(records: &[u8]) -> Option<Self> {
        let batch = BatchView::parse(records).ok()?;
        (batch.has_producer_id() && batch.base_sequence() >= 0).then(|| Self {
            producer_id: batch.producer_id(),
            epoch: batch.producer_epoch(),
            sequence: batch.base_sequence(),
        })
    }

    /// The first missing batch, if this one leaves a gap.
    pub(crate) fn first_missing(self, producers: &Producers) -> Option<Self> {
        let first = Self { sequence: 0, ..self };
        let Some(producer) = producers.get(self.producer_id) else {
            return (self != first).then_some(first);
        };
        if self.epoch < producer.epoch {
            return None;
        }
        match producer.last_batch() {
            Some(last) if self.epoch == producer.epoch => {
                let next = Self { sequence: increment(last.last_sequence, 1), ..self };
                next.goes_before(self).then_some(next)
            }
            _ => (self != first).then_some(first),
        }
    }

    /// Whether a client would send this batch first. A new epoch starts its sequence again.
    fn goes_before(self, other: Self) -> bool {
        if self.epoch == other.epoch {
            is_after(other.sequence, self.sequence)
        } else {
            self.epoch > other.epoch
        }
    }
}

/// Sequence numbers wrap around, so half of them count as later than any other.
fn is_after(sequence: i32, other: i32) -> bool {
    (1..=i32::MAX / 2).contains(&decrement(sequence, other))
}

/// A partition's latest transactional batches that failed for good, so that their gap is known to be real.
/// After a retriable error for a successor, librdkafka could not abort until that batch had timed out.
#[derive(Default)]
pub(crate) struct RejectedBatches(RefCell<Vec<BatchId>>);

impl RejectedBatches {
    pub(super) fn record(&self, records: &[u8], error: ErrorCode) {
        // The successors must not displace the cause.
        let is_cause = !error.is_retriable() && error != ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        if is_cause && BatchView::parse(records).is_ok_and(|it| it.is_transactional()) {
            let mut latest = self.0.borrow_mut();
            latest.splice(..0, BatchId::of(records));
            latest.truncate(REJECTED_BATCHES_MAX);
        }
    }

    pub(super) fn contains(&self, batch: BatchId) -> bool {
        self.0.borrow().contains(&batch)
    }
}

/// One arrival of a batch.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    pub(crate) partition: PartitionId,
    pub(crate) leader_epoch: i32,
    pub(crate) batch: BatchId,
    /// A batch is judged as of this time, however long it then waits for its log.
    pub(crate) arrived: Duration,
}

/// A partition and a producer id.
type Key = (PartitionId, i64);

impl Attempt {
    fn key(&self) -> Key {
        (self.partition, self.batch.producer_id)
    }
}

/// The batches that producers may yet retry, for the partitions of one core.
#[derive(Default)]
pub(crate) struct RefusedBatches(RefCell<Tables>);

#[derive(Default)]
struct Tables {
    /// Until when a gap may be due to a refused batch.
    windows: BTreeMap<Key, Duration>,
    /// Likewise for all partitions and producers, because a table was full.
    overflow_until: Duration,
    /// The oldest batch that each producer has yet to retry.
    oldest: BTreeMap<Key, Refusal>,
    next_expiry: Duration,
}

#[derive(Clone, Copy)]
struct Refusal {
    first: Attempt,
    latest: Duration,
}

impl RefusedBatches {
    /// The first missing batch, if the attempt leaves a gap that may still be filled.
    #[inline]
    pub(crate) fn awaited(&self, attempt: Attempt, producers: &Producers) -> Option<BatchId> {
        let tables = self.0.borrow();
        let missing = attempt.batch.first_missing(producers)?;
        let is_awaited = match tables.oldest.get(&attempt.key()) {
            Some(oldest) if oldest.is_retried_by(attempt) => {
                producers.get(attempt.batch.producer_id).is_some()
                    && attempt.arrived < oldest.first.arrived + KNOWN_PRODUCER_GRACE
            }
            Some(oldest) if oldest.holds_back(attempt) => true,
            _ => tables.is_in_window(attempt),
        };
        is_awaited.then_some(missing)
    }

    /// If so, no batch is awaited, and an accepted one need not be recorded.
    pub(crate) fn is_empty(&self) -> bool {
        let tables = self.0.borrow();
        tables.oldest.is_empty() && tables.windows.is_empty() && tables.overflow_until.is_zero()
    }

    /// Records that a batch was appended, or else its `failure`. Call before its successor is judged.
    pub(crate) fn record(&self, attempt: Attempt, failure: Option<&ProduceOutcome>) {
        let mut tables = self.0.borrow_mut();
        tables.expire(attempt.arrived);
        if failure.is_none() && tables.oldest.is_empty() {
            return;
        }
        let refusal = failure.filter(|it| it.error.is_retriable());
        // Gaps must not keep their own window open.
        if refusal.is_some_and(|it| !it.is_gap) {
            tables.open_window(attempt.key(), attempt.arrived + RETRY_WINDOW);
        }
        // No gap is judged under this key, so an entry would only take another producer's place.
        if attempt.partition == UNKNOWN_PARTITION {
            return;
        }
        let oldest = match tables.oldest.remove(&attempt.key()) {
            Some(oldest) if oldest.holds_back(attempt) => oldest,
            _ if refusal.is_none() => return,
            Some(oldest) if oldest.is_retried_by(attempt) => Refusal { latest: attempt.arrived, ..oldest },
            _ => Refusal { first: attempt, latest: attempt.arrived },
        };
        tables.set_oldest(oldest);
    }

    /// Whether a refusal for [`UNKNOWN_PARTITION`] has recently been recorded for this batch's producer.
    pub(crate) fn has_recent_unknown_partition(&self, batch: BatchId, now: Duration) -> bool {
        let until = self.0.borrow().windows.get(&(UNKNOWN_PARTITION, batch.producer_id)).copied();
        until.is_some_and(|until| now + RETRY_WINDOW < until + UNKNOWN_PARTITION_INTERVAL)
    }

    /// Records that any producer's batch may have been refused: by another leader, before a restart, or by a
    /// rollback of the log.
    pub(crate) fn record_interruption(&self, partition: PartitionId, now: Duration) {
        let mut tables = self.0.borrow_mut();
        tables.expire(now);
        tables.open_window((partition, ANY_PRODUCER), now + RETRY_WINDOW);
    }

    /// Hands over what the next core of a partition must know.
    pub(crate) fn export(&self, partition: PartitionId) -> Self {
        let mut tables = self.0.borrow_mut();
        let keys = (partition, i64::MIN)..=(partition, i64::MAX);
        let windows = tables.windows.range(keys.clone()).map(|(key, it)| (*key, *it)).collect();
        let oldest = tables.oldest.range(keys).map(|(key, it)| (*key, *it)).collect();
        tables.oldest.retain(|key, _| key.0 != partition);
        Self(RefCell::new(Tables { windows, oldest, ..*tables }))
    }

    pub(crate) fn import(&self, exported: Self) {
        let exported = exported.0.into_inner();
        let mut tables = self.0.borrow_mut();
        tables.overflow_until = tables.overflow_until.max(exported.overflow_until);
        exported.windows.into_iter().for_each(|(key, until)| tables.open_window(key, until));
        exported.oldest.into_values().for_each(|oldest| tables.set_oldest(oldest));
    }
}

impl Tables {
    fn is_in_window(&self, attempt: Attempt) -> bool {
        let keys = [
            attempt.key(),
            (attempt.partition, ANY_PRODUCER),
            (UNKNOWN_PARTITION, attempt.batch.producer_id),
        ];
        attempt.arrived < self.overflow_until
            || keys.iter().filter_map(|key| self.windows.get(key)).any(|until| attempt.arrived < *until)
    }

    fn open_window(&mut self, key: Key, until: Duration) {
        let has_room = self.windows.len() < TABLE_ENTRIES_MAX || self.windows.contains_key(&key);
        let end = if has_room { self.windows.entry(key).or_default() } else { &mut self.overflow_until };
        *end = until.max(*end);
    }

    fn set_oldest(&mut self, oldest: Refusal) {
        if self.oldest.len() < TABLE_ENTRIES_MAX {
            self.oldest.insert(oldest.first.key(), oldest);
        } else {
            self.overflow_until = self.overflow_until.max(oldest.latest + ABANDONED_AFTER);
        }
    }

    #[inline]
    fn expire(&mut self, now: Duration) {
        if now < self.next_expiry {
            return;
        }
        self.next_expiry = now + ABANDONED_AFTER;
        let lifetime = if self.oldest.len() < TABLE_ENTRIES_MAX { RETRY_WINDOW } else { ABANDONED_AFTER };
        self.oldest.retain(|_, oldest| now < oldest.latest + lifetime);
        self.windows.retain(|_, until| now < *until);
    }
}

impl Refusal {
    /// After a change of leader, another broker may have got an earlier batch.
    fn is_retried_by(&self, attempt: Attempt) -> bool {
        self.first.batch == attempt.batch && self.first.leader_epoch == attempt.leader_epoch
    }

    fn holds_back(&self, attempt: Attempt) -> bool {
        self.first.batch.goes_before(attempt.batch) && attempt.arrived < self.latest + ABANDONED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use storage::producers::Batch;

    use super::*;

    const PARTITION: PartitionId = PartitionId { topic: Uuid([1; 16]), index: 0 };

    fn attempt(producer_id: i64, sequence: i32, second: u64) -> Attempt {
        let batch = BatchId { producer_id, epoch: 0, sequence };
        Attempt { partition: PARTITION, leader_epoch: 0, batch, arrived: Duration::from_secs(second) }
    }

    fn refuse(refused: &RefusedBatches, attempt: Attempt) {
        refused.record(attempt, Some(&ProduceOutcome::rejected(ErrorCode::NOT_ENOUGH_REPLICAS)));
    }

    /// Whether the batch of an unknown producer is accepted.
    fn send(refused: &RefusedBatches, attempt: Attempt) -> bool {
        let failure = refused.awaited(attempt, &Producers::default()).map(|_| ProduceOutcome::gap());
        refused.record(attempt, failure.as_ref());
        failure.is_none()
    }

    #[test]
    fn only_a_batch_ahead_of_the_sequence_is_early() {
        let mut producers = Producers::default();
        let base_sequence = i32::MAX - 1;
        let stored =
            Batch { producer_id: 7, epoch: 1, base_sequence, last_offset_delta: 0, is_transactional: false };
        producers.apply(&stored, 0, 0);
        for (producer_id, epoch, sequence, is_early) in [
            (8, 0, 0, false),
            (8, 0, 1, true),
            (8, 0, i32::MAX, true),
            (7, 1, i32::MAX - 9, false),
            (7, 1, i32::MAX, false),
            (7, 1, 0, true),
            (7, 0, 5, false),
            (7, 2, 0, false),
            (7, 2, 1, true),
        ] {
            let batch = BatchId { producer_id, epoch, sequence };
            assert_eq!(
                batch.first_missing(&producers).is_some(),
                is_early,
                "{producer_id} {epoch} {sequence}"
            );
        }
    }

    #[test]
    fn a_batch_waits_for_as_long_as_an_earlier_one_is_retried() {
        let refused = &RefusedBatches::default();
        for second in 0..=600 {
            refuse(refused, attempt(7, 0, second));
            assert!(!send(refused, attempt(7, 1, second)));
        }
        assert_eq!([609, 610, 611].map(|second| send(refused, attempt(7, 1, second))), [false, false, true]);
    }

    #[test]
    fn an_earlier_batch_or_another_leader_epoch_restarts_the_wait() {
        let refused = &RefusedBatches::default();
        refuse(refused, attempt(7, 1, 0));
        let retry = Attempt { leader_epoch: 2, ..attempt(7, 1, 1) };
        assert!(!send(refused, retry));
        assert!(send(refused, attempt(7, 0, 1)));
        assert_eq!([retry; 2].map(|it| send(refused, it)), [false, true]);
    }

    #[test]
    fn a_refused_gap_holds_back_its_successors_without_extending_the_window() {
        let refused = &RefusedBatches::default();
        refused.record_interruption(PARTITION, Duration::ZERO);
        assert_eq!((1..400).find(|second| send(refused, attempt(7, *second as i32, *second))), Some(301));
    }

    #[test]
    fn full_tables_refuse_every_gap_until_they_expire() {
        let refused = &RefusedBatches::default();
        let entries = || refused.0.borrow().windows.len() + refused.0.borrow().oldest.len();
        (10..)
            .take(2 * TABLE_ENTRIES_MAX)
            .for_each(|producer_id| refuse(refused, attempt(producer_id, 0, 0)));
        assert_eq!(entries(), 2 * TABLE_ENTRIES_MAX);
        assert_eq!([1, 2, 10, 11].map(|it| send(refused, attempt(7, 1, it))), [false, false, false, true]);
        assert!(send(refused, attempt(8, 1, 300)));
        assert_eq!(entries(), 0);
    }
}
