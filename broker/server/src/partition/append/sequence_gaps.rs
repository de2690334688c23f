//! Keeps an idempotent producer's batches in order across retriable errors, connections and leaders.
//!
//! A batch leaves a *gap* if it is ahead of its producer's sequence, or starts an unknown producer above 0.
//! Usually the batch before it was refused, perhaps by another broker, and is about to be retried. Kafka's
//! responses then do harm. Accepting the unknown producer's batch loses the earlier one, and
//! OUT_OF_ORDER_SEQUENCE_NUMBER makes librdkafka raise its epoch and write duplicates.
//!
//! So a gap gets a retriable error at first. Clients retry their oldest batch first: if the same batch comes
//! back without an earlier one, the gap is real, as for a producer that has expired, and Kafka's rules apply.
//! Refusing needs no state, so a new leader or core keeps the order too.

use std::cell::RefCell;
use std::mem;
use std::time::Duration;

use foldhash::HashMap;
use protocol::error_code::ErrorCode;
use protocol::records::batch::BatchView;
use storage::producers::{Producers, decrement, increment};

use crate::placement::PartitionId;

/// How long a known producer's gap is refused before it is reported. An unknown producer continues with its
/// first retry, because Sarama makes only three, without a backoff.
const KNOWN_PRODUCER_GRACE: Duration = Duration::from_millis(500);
/// A batch that is not retried for this long no longer holds back its successors.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// The limits of a generation of [`RefusedBatches`]. The time is Java's default `delivery.timeout.ms`.
const GENERATION_TIME: Duration = Duration::from_secs(120);
const GENERATION_ENTRIES_MAX: usize = 7000;
/// A full generation lasts this long and admits nobody, or too many producers would evict each other forever.
const GENERATION_TIME_MIN: Duration = Duration::from_secs(10);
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

    /// The first missing batch, if this one leaves a gap that may still be filled. `retried_for` is the
    /// result of [`RefusedBatches::record_arrival`].
    pub(super) fn awaited(self, producers: &Producers, retried_for: Duration) -> Option<Self> {
        let first = Self { sequence: 0, ..self };
        let Some(producer) = producers.get(self.producer_id) else {
            return (self != first && retried_for.is_zero()).then_some(first);
        };
        if self.epoch < producer.epoch || retried_for >= KNOWN_PRODUCER_GRACE {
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

    /// The last offset of this batch's producer, if the batch leaves a gap that is no longer awaited.
    pub(crate) fn offset_before_gap(self, producers: &Producers, retried_for: Duration) -> Option<i64> {
        self.awaited(producers, Duration::ZERO).filter(|_| retried_for >= KNOWN_PRODUCER_GRACE)?;
        Some(producers.get(self.producer_id)?.last_batch()?.last_offset)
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
}

impl Attempt {
    fn key(&self) -> (PartitionId, i64) {
        (self.partition, self.batch.producer_id)
    }
}

/// The oldest batch that each producer has yet to retry, for the partitions of one core. Entries age in two
/// generations, so that nothing has to scan them.
#[derive(Default)]
pub(crate) struct RefusedBatches {
    young: HashMap<(PartitionId, i64), Refusal>,
    old: HashMap<(PartitionId, i64), Refusal>,
    young_since: Duration,
}

struct Refusal {
    batch: BatchId,
    leader_epoch: i32,
    first: Duration,
    latest: Duration,
}

impl RefusedBatches {
    /// Returns for how long the producer has retried this batch and no earlier one.
    pub(crate) fn record_arrival(&mut self, attempt: Attempt, now: Duration) -> Duration {
        self.age(now);
        // Order: a pipelined successor arrives before this batch has an outcome, and must find it here.
        let Some(oldest) = self.take(&attempt) else { return Duration::ZERO };
        let oldest = oldest.updated(attempt, now);
        let retried_for =
            if oldest.batch == attempt.batch { now.saturating_sub(oldest.first) } else { Duration::ZERO };
        self.young.insert(attempt.key(), oldest);
        retried_for
    }

    pub(crate) fn record_outcome(&mut self, attempt: Attempt, error: ErrorCode, now: Duration) {
        self.age(now);
        let oldest = match self.take(&attempt) {
            Some(oldest) if error.is_retriable() => oldest.updated(attempt, now),
            None if error.is_retriable() && !self.is_full() => Refusal::new(attempt, now),
            Some(oldest) if oldest.batch != attempt.batch => oldest,
            _ => return,
        };
        self.young.insert(attempt.key(), oldest);
    }

    fn take(&mut self, attempt: &Attempt) -> Option<Refusal> {
        if self.young.is_empty() && self.old.is_empty() {
            return None;
        }
        self.young.remove(&attempt.key()).or_else(|| self.old.remove(&attempt.key()))
    }

    fn is_full(&self) -> bool {
        self.young.len() >= GENERATION_ENTRIES_MAX
            || self.young.len() + self.old.len() >= 2 * GENERATION_ENTRIES_MAX
    }

    fn age(&mut self, now: Duration) {
        let lifetime = if self.is_full() { GENERATION_TIME_MIN } else { GENERATION_TIME };
        if now >= self.young_since + lifetime {
            (self.old, self.young_since) = (mem::take(&mut self.young), now);
        }
    }
}

impl Refusal {
    fn new(Attempt { batch, leader_epoch, .. }: Attempt, now: Duration) -> Self {
        Self { batch, leader_epoch, first: now, latest: now }
    }

    fn updated(self, attempt: Attempt, now: Duration) -> Self {
        // After a change of leader, another broker may have got the earlier batch.
        if (self.batch, self.leader_epoch) == (attempt.batch, attempt.leader_epoch) {
            Self { latest: now, ..self }
        } else if self.batch.goes_before(attempt.batch) && now < self.latest + ABANDONED_AFTER {
            self
        } else {
            Self::new(attempt, now)
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use storage::producers::Batch;

    use super::*;

    const RETRY: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;

    fn attempt(sequence: i32) -> Attempt {
        let partition = PartitionId { topic: Uuid([1; 16]), index: 0 };
        Attempt { partition, leader_epoch: 0, batch: BatchId { producer_id: 7, epoch: 0, sequence } }
    }

    /// Refuses a batch at the given second, and returns for how many seconds it had been retried.
    fn refuse(refused: &mut RefusedBatches, attempt: Attempt, second: u64) -> u64 {
        let retried_for = refused.record_arrival(attempt, Duration::from_secs(second));
        refused.record_outcome(attempt, RETRY, Duration::from_secs(second));
        retried_for.as_secs()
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
                batch.awaited(&producers, Duration::ZERO).is_some(),
                is_early,
                "{producer_id} {epoch} {sequence}"
            );
            let wait = if producer_id == 7 { KNOWN_PRODUCER_GRACE } else { Duration::from_micros(1) };
            assert!(batch.awaited(&producers, wait).is_none());
        }
    }

    #[test]
    fn a_batch_waits_for_as_long_as_an_earlier_one_is_retried() {
        let refused = &mut RefusedBatches::default();
        for second in 0..=600 {
            assert_eq!([0, 1].map(|it| refuse(refused, attempt(it), second)), [second, 0]);
        }
        assert_eq!([601, 609, 610, 611].map(|second| refuse(refused, attempt(1), second)), [0, 0, 0, 1]);
    }

    #[test]
    fn an_earlier_batch_or_another_leader_epoch_restarts_the_wait() {
        let refused = &mut RefusedBatches::default();
        assert_eq!([0, 1].map(|second| refuse(refused, attempt(1), second)), [0, 1]);
        let second = Attempt { leader_epoch: 2, ..attempt(1) };
        assert_eq!([2, 3].map(|it| refuse(refused, second, it)), [0, 1]);
        refused.record_arrival(Attempt { leader_epoch: 2, ..attempt(0) }, Duration::from_secs(4));
        assert_eq!(refuse(refused, second, 4), 0);
    }

    #[test]
    fn entries_are_bounded_and_expire() {
        let refused = &mut RefusedBatches::default();
        for producer_id in 0..3 * GENERATION_ENTRIES_MAX as i64 {
            refuse(
                refused,
                Attempt { batch: BatchId { producer_id, epoch: 0, sequence: 0 }, ..attempt(0) },
                0,
            );
        }
        assert_eq!(refused.young.len() + refused.old.len(), GENERATION_ENTRIES_MAX);
        assert_eq!(refuse(refused, attempt(0), 1), 1, "the first producers are not evicted");
        for generation in [1, 2] {
            refused.age(GENERATION_TIME * generation);
        }
        assert_eq!(refused.young.capacity() + refused.old.capacity(), 0);
    }
}
