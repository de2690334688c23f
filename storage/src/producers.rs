//! The producer state of one partition, for idempotence and transactions.
//!
//! Follows Kafka's rules: the last five batches of each producer are kept to detect retries, a known producer
//! must continue its sequence, and an unknown one may start at any sequence number. The state derives from
//! the log alone, so replaying batches through [`Producers::apply`] rebuilds it.

mod sequences;
pub(crate) mod snapshot;
mod table;

use std::collections::BTreeMap;

pub use self::sequences::{Sequence, decrement, increment};
pub use self::snapshot::{SnapshotEntry, decode_snapshot, encode_snapshot};
use self::table::Table;

/// The number of batches remembered per producer, which is as many as an idempotent client may have in
/// flight.
pub const WINDOW: usize = 5;
/// The maximum number of producers per partition. Beyond it, those idle for longest are evicted as if they
/// had expired.
pub(crate) const PRODUCERS_MAX: usize = 100_000;

/// How long a client may still retry a batch: five times the default `delivery.timeout.ms` of Kafka's.
const RETRY_MS: i64 = 600_000;
const EXPIRY_STEP_PRODUCERS: usize = 64;

const NO_SEQUENCE: i32 = -1;
const NO_EPOCH: i16 = -1;
const NO_COORDINATOR: i32 = -1;

/// The fields of a data batch that idempotence depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    pub producer_id: i64,
    pub epoch: i16,
    /// -1 if the batch has no sequence number, as when a group coordinator writes offsets into a producer's
    /// transaction.
    pub base_sequence: i32,
    pub last_offset_delta: i32,
    pub is_transactional: bool,
}

impl Batch {
    /// The sequence number of the last record. Sequence numbers wrap around to 0.
    pub(crate) fn last_sequence(&self) -> i32 {
        if self.has_sequence() { increment(self.base_sequence, self.last_offset_delta) } else { NO_SEQUENCE }
    }

    fn at(&self, base_offset: i64, timestamp: i64) -> Sequence {
        Sequence {
            last_sequence: self.last_sequence(),
            offset_delta: self.last_offset_delta,
            last_offset: base_offset.saturating_add(i64::from(self.last_offset_delta)),
            timestamp,
        }
    }

    fn has_sequence(&self) -> bool {
        self.base_sequence > NO_SEQUENCE
    }
}

/// Whether a batch may be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    Append,
    /// The batch is already in the log, at these offsets.
    Duplicate {
        base_offset: i64,
        last_offset: i64,
        timestamp: i64,
    },
    OutOfOrder,
    /// The producer was fenced by a newer epoch.
    InvalidEpoch,
    /// The batch is not transactional, but the producer has an open transaction.
    InvalidTransactionState,
}

/// A commit or abort marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer_id: i64,
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub is_commit: bool,
}

/// A transaction completed by a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the marker.
    pub last_offset: i64,
    pub is_aborted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckMarker {
    Append,
    InvalidEpoch,
    /// A coordinator with a newer epoch has already written a marker.
    CoordinatorFenced,
}

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer {
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub last_timestamp: i64,
    /// When the producer last wrote, by this broker's clock, or -1 if unknown. Its record timestamps may be
    /// far older.
    last_write_ms: i64,
    /// The open transaction's first offset.
    pub transaction_start: Option<i64>,
    window: Window,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Window {
    batches: [Sequence; WINDOW],
    len: u8,
}

/// All producers of one partition. Allocates nothing when empty, and a clone shares what stays unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Producers {
    entries: Table,
    /// When the log was opened, or 0. The times of earlier writes are not stored.
    opened_ms: i64,
    /// Open transactions: first offset -> producer.
    open: BTreeMap<i64, i64>,
    /// Completed transactions whose marker is not yet below the high watermark: first offset -> marker
    /// offset.
    unreplicated: BTreeMap<i64, i64>,
}

impl Producers {
    /// Checks whether a client's batch may be appended, without changing any state.
    #[inline]
    pub fn check(&self, batch: &Batch) -> Check {
        let Some(producer) = self.entries.get(batch.producer_id) else { return Check::Append };
        if !batch.has_sequence() {
            return if batch.epoch < producer.epoch { Check::InvalidEpoch } else { Check::Append };
        }
        if let Some(sequence) = producer.find(batch) {
            return Check::Duplicate {
                base_offset: sequence.base_offset(),
                last_offset: sequence.last_offset,
                timestamp: sequence.timestamp,
            };
        }
        if batch.epoch < producer.epoch {
            return Check::InvalidEpoch;
        }
        if !producer.is_next(batch) {
            return Check::OutOfOrder;
        }
        if producer.transaction_start.is_some() && !batch.is_transactional {
            return Check::InvalidTransactionState;
        }
        Check::Append
    }

    /// Records a batch stored at `base_offset`. Does not validate it, because on replay the log is
    /// authoritative.
    pub fn apply(&mut self, batch: &Batch, base_offset: i64, timestamp: i64) {
        self.record_batch(batch, base_offset, timestamp);
    }

    /// [`Self::apply`] and [`Self::record_write`] with one lookup.
    pub(crate) fn apply_write(&mut self, batch: &Batch, base_offset: i64, timestamp: i64, now_ms: i64) {
        self.record_batch(batch, base_offset, timestamp).last_write_ms = now_ms;
    }

    fn record_batch(&mut self, batch: &Batch, base_offset: i64, timestamp: i64) -> &mut Producer {
        if self.entries.len() >= PRODUCERS_MAX && self.get(batch.producer_id).is_none() {
            self.evict_longest_idle();
        }
        let producer = self.entries.get_or_insert(batch.producer_id);
        producer.set_epoch(batch.epoch);
        producer.window.push(batch.at(base_offset, timestamp));
        producer.last_timestamp = timestamp;
        if batch.is_transactional && producer.transaction_start.is_none() {
            producer.transaction_start = Some(base_offset);
            self.open.insert(base_offset, batch.producer_id);
        }
        producer
    }

    /// Remembers a batch that precedes its producer's last one, so that a retry of it is detected. Call
    /// oldest first.
    pub(crate) fn add_earlier(&mut self, batch: &Batch, base_offset: i64, timestamp: i64) {
        if let Some(producer) = self.entries.get_mut(batch.producer_id)
            && producer.epoch == batch.epoch
            && let Some(last) = producer.last_batch().copied().filter(|last| base_offset < last.base_offset())
        {
            producer.window.len -= 1;
            producer.window.push(batch.at(base_offset, timestamp));
            producer.window.push(last);
        }
    }

    pub fn check_marker(&self, marker: &Marker) -> CheckMarker {
        let Some(producer) = self.entries.get(marker.producer_id) else { return CheckMarker::Append };
        if marker.epoch < producer.epoch {
            CheckMarker::InvalidEpoch
        } else if marker.coordinator_epoch < producer.coordinator_epoch {
            CheckMarker::CoordinatorFenced
        } else {
            CheckMarker::Append
        }
    }

    /// Records a marker stored at `offset`. Returns the transaction that it completed, if one was open.
    pub fn apply_marker(
        &mut self,
        marker: &Marker,
        offset: i64,
        timestamp: i64,
    ) -> Option<CompletedTransaction> {
        let producer = self.entries.get_or_insert(marker.producer_id);
        producer.set_epoch(marker.epoch);
        producer.coordinator_epoch = marker.coordinator_epoch;
        producer.last_timestamp = timestamp;
        let first_offset = producer.transaction_start.take()?;
        self.open.remove(&first_offset);
        self.unreplicated.insert(first_offset, offset);
        Some(CompletedTransaction {
            producer_id: marker.producer_id,
            first_offset,
            last_offset: offset,
            is_aborted: !marker.is_commit,
        })
    }

    /// The first offset of the earliest transaction that is open or whose marker is not yet replicated.
    /// `read_committed` consumers stop here.
    #[inline]
    pub fn first_unstable_offset(&self) -> Option<i64> {
        if self.open.is_empty() && self.unreplicated.is_empty() {
            return None;
        }
        let first = |transactions: &BTreeMap<i64, i64>| transactions.keys().next().copied();
        first(&self.open).into_iter().chain(first(&self.unreplicated)).min()
    }

    /// The last stable offset after `completed`, for the aborted transaction index.
    pub(crate) fn last_stable_offset_after(&self, completed: &CompletedTransaction) -> i64 {
        let others = self.open.iter().find(|(_, producer_id)| **producer_id != completed.producer_id);
        others.map_or(completed.last_offset.saturating_add(1), |(first_offset, _)| *first_offset)
    }

    /// Stops tracking transactions whose marker is below the high watermark and so can no longer be lost.
    #[inline]
    pub fn replicated_up_to(&mut self, high_watermark: i64) {
        if !self.unreplicated.is_empty() {
            self.unreplicated.retain(|_, marker| *marker >= high_watermark);
        }
    }

    /// Records that a producer wrote at `now_ms`.
    pub(crate) fn record_write(&mut self, producer_id: i64, now_ms: i64) {
        if let Some(producer) = self.entries.get_mut(producer_id) {
            producer.last_write_ms = now_ms;
        }
    }

    /// Restarts the idle time of all producers.
    pub(crate) fn reset_idle_times(&mut self, now_ms: i64) {
        self.entries.iter_mut().for_each(|(_, producer)| producer.last_write_ms = now_ms);
    }

    /// Producers without a known time of writing age by their record timestamps, as in Kafka. Those may
    /// be far older than the writes, so no producer expires before it has had time to retry.
    pub(crate) fn record_opening(&mut self, now_ms: i64) {
        self.opened_ms = now_ms;
    }

    /// After a truncation, copies from the `later` state what the log does not store: when each producer last
    /// wrote, and which markers are replicated.
    pub(crate) fn inherit_from(&mut self, later: &Self) {
        self.opened_ms = later.opened_ms;
        for (id, producer) in self.entries.iter_mut() {
            producer.last_write_ms = later.entries.get(id).map_or(-1, |later| later.last_write_ms);
        }
        self.unreplicated.retain(|first_offset, _| later.unreplicated.contains_key(first_offset));
    }

    /// One short step of removing the producers that have been idle for `expiry_ms` and have no open
    /// transaction. Returns the producer id at which the next one starts.
    pub fn expire(&mut self, from_id: i64, now_ms: i64, expiry_ms: i64) -> Option<i64> {
        let (mut expired, mut next) = (Vec::new(), None);
        for (visited, (id, producer)) in self.entries.iter_from(from_id).enumerate() {
            if visited == EXPIRY_STEP_PRODUCERS {
                next = Some(id);
                break;
            }
            if self.is_expired(producer, now_ms, expiry_ms) {
                expired.push(id);
            }
        }
        expired.into_iter().for_each(|id| _ = self.entries.remove(id));
        next
    }

    pub(crate) fn forget(&mut self, producer_id: i64) {
        if self.get(producer_id).is_some_and(|it| it.transaction_start.is_none()) {
            self.entries.remove(producer_id);
        }
    }

    fn is_expired(&self, producer: &Producer, now_ms: i64, expiry_ms: i64) -> bool {
        let is_restored = producer.last_write_ms < 0 && self.opened_ms > 0;
        let may_retry = is_restored && now_ms.saturating_sub(self.opened_ms) < RETRY_MS.min(expiry_ms);
        let idle_ms = now_ms.saturating_sub(self.last_activity_ms(producer));
        producer.transaction_start.is_none() && !may_retry && idle_ms >= expiry_ms
    }

    fn last_activity_ms(&self, producer: &Producer) -> i64 {
        if producer.last_write_ms >= 0 {
            producer.last_write_ms
        } else if self.opened_ms > 0 {
            producer.last_timestamp.min(self.opened_ms)
        } else {
            producer.last_timestamp
        }
    }

    /// The producers with an open transaction.
    pub(crate) fn in_transaction(&self) -> impl Iterator<Item = (i64, &Producer)> {
        self.open.values().filter_map(|id| Some((*id, self.get(*id)?)))
    }

    /// Takes over the `listed` producers of the same offset, which include all with an open transaction.
    pub(crate) fn overlay(&mut self, listed: &Self) {
        for id in std::mem::take(&mut self.open).into_values() {
            self.entries.get_or_insert(id).transaction_start = None;
        }
        self.unreplicated.clear();
        listed.iter().for_each(|(id, producer)| self.restore(id, producer.clone()));
    }

    /// Clears all state before a replay.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub fn get(&self, producer_id: i64) -> Option<&Producer> {
        self.entries.get(producer_id)
    }

    /// Iterates in order of producer id.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Producer)> {
        self.entries.iter_from(i64::MIN)
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Inserts a producer's saved state. Saved state is treated as being below the high watermark.
    pub(crate) fn restore(&mut self, producer_id: i64, producer: Producer) {
        if let Some(first_offset) = producer.transaction_start {
            self.open.insert(first_offset, producer_id);
        }
        *self.entries.get_or_insert(producer_id) = producer;
    }

    /// Undoes a producer's last append after a rollback. `before` is its state before that append.
    pub(crate) fn roll_back(&mut self, producer_id: i64, before: Option<Producer>) {
        if let Some(now) = self.entries.remove(producer_id)
            && let Some(first_offset) = now.transaction_start
        {
            self.open.remove(&first_offset);
        }
        let Some(before) = before else { return };
        if let Some(first_offset) = before.transaction_start {
            // If the undone batch was a marker, the transaction is open again.
            self.unreplicated.remove(&first_offset);
        }
        self.restore(producer_id, before);
    }

    /// Builds the state from a snapshot file, omitting expired producers as Kafka does.
    pub fn from_snapshot(entries: &[SnapshotEntry], now_ms: i64, expiry_ms: i64) -> Self {
        let mut producers = Self::default();
        for entry in entries {
            let producer = Producer::from(entry);
            if !producers.is_expired(&producer, now_ms, expiry_ms) {
                producers.restore(entry.producer_id, producer);
            }
        }
        producers
    }

    /// Encodes a snapshot file. Like Kafka's, it holds only each producer's last batch.
    pub fn to_snapshot(&self) -> Vec<u8> {
        let entries: Vec<SnapshotEntry> =
            self.iter().map(|(id, producer)| SnapshotEntry::of(id, producer)).collect();
        encode_snapshot(&entries)
    }

    /// Evicts many producers at once, to amortize the search for those idle for longest.
    fn evict_longest_idle(&mut self) {
        let mut idle: Vec<(i64, i64)> = self
            .iter()
            .filter(|(_, producer)| producer.transaction_start.is_none())
            .map(|(id, producer)| (self.last_activity_ms(producer), id))
            .collect();
        let count = PRODUCERS_MAX / 16;
        if idle.len() > count {
            idle.select_nth_unstable(count);
        }
        for (_, id) in idle.into_iter().take(count) {
            self.entries.remove(id);
        }
    }
}

impl Default for Producer {
    fn default() -> Self {
        Self {
            epoch: NO_EPOCH,
            coordinator_epoch: NO_COORDINATOR,
            last_timestamp: -1,
            last_write_ms: -1,
            transaction_start: None,
            window: Window::default(),
        }
    }
}

impl Producer {
    /// Builds a producer from saved state. Only the last five batches are kept.
    pub(crate) fn saved(
        epoch: i16,
        coordinator_epoch: i32,
        last_timestamp: i64,
        transaction_start: Option<i64>,
        batches: impl IntoIterator<Item = Sequence>,
    ) -> Self {
        let mut window = Window::default();
        batches.into_iter().for_each(|batch| window.push(batch));
        Self { epoch, coordinator_epoch, last_timestamp, last_write_ms: -1, transaction_start, window }
    }

    /// The producer's most recent batches, oldest first.
    pub fn batches(&self) -> &[Sequence] {
        &self.window.batches[..usize::from(self.window.len)]
    }

    pub fn last_batch(&self) -> Option<&Sequence> {
        self.batches().last()
    }

    fn find(&self, batch: &Batch) -> Option<&Sequence> {
        let last_sequence = batch.last_sequence();
        let is_same = |held: &&Sequence| {
            held.last_sequence == last_sequence && held.base_sequence() == batch.base_sequence
        };
        if batch.epoch == self.epoch { self.batches().iter().find(is_same) } else { None }
    }

    fn is_next(&self, batch: &Batch) -> bool {
        if self.epoch == NO_EPOCH {
            return true;
        }
        if batch.epoch != self.epoch {
            return batch.base_sequence == 0;
        }
        // Kafka: after a marker that bumped the epoch there is no previous batch, and the next sequence
        // number is 0.
        let last = self.last_batch().map_or(NO_SEQUENCE, |batch| batch.last_sequence);
        batch.base_sequence == increment(last, 1)
    }

    /// Switches to `epoch`, discarding the batches of any other epoch.
    fn set_epoch(&mut self, epoch: i16) {
        if epoch != self.epoch {
            self.epoch = epoch;
            self.window = Window::default();
        }
    }
}

impl Window {
    fn push(&mut self, batch: Sequence) {
        if usize::from(self.len) == WINDOW {
            self.batches.copy_within(1.., 0);
        } else {
            self.len += 1;
        }
        self.batches[usize::from(self.len) - 1] = batch;
    }
}

#[cfg(test)]
mod tests;
