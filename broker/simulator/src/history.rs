//! Everything that clients have observed. An observation that contradicts an earlier one fails the run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// A record's unique value: the producer that wrote it and its sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Value {
    pub(crate) producer: u32,
    pub(crate) number: u32,
}

impl Value {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        [self.producer.to_be_bytes(), self.number.to_be_bytes()].concat()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        let word = |at: usize| {
            u32::from_be_bytes(*bytes[at..].first_chunk().expect("a value written by a simulated producer"))
        };
        Self { producer: word(0), number: word(4) }
    }
}

/// A partition's batches by their offsets: leader epoch and checksum.
type Batches = BTreeMap<i64, (i32, u32)>;

#[derive(Default)]
pub(crate) struct History {
    /// Batches by topic and partition, from whichever replica returned them.
    batches: RefCell<BTreeMap<(String, i32), Batches>>,
    /// The group member that owns each (partition, epoch).
    owners: RefCell<BTreeMap<(i32, i32), String>>,
    /// Observed records by partition.
    observed: RefCell<BTreeMap<i32, Observed>>,
    /// Whether the high watermark must never decrease. Kafka: in a cluster, a new leader's may lag briefly.
    pub(crate) is_end_monotonic: bool,
    /// Whether a replica may know a producer only from a snapshot, because its batches are remote.
    pub(crate) is_tiered: Cell<bool>,
}

#[derive(Default)]
struct Observed {
    /// The records that were acknowledged or fetched, by offset.
    records: BTreeMap<i64, Value>,
    /// The highest end offset implied by any observation.
    end: i64,
}

impl History {
    pub(crate) fn of_one_broker() -> Self {
        Self { is_end_monotonic: true, ..Self::default() }
    }

    pub(crate) fn of_a_cluster() -> Self {
        Self::default()
    }

    /// Records that a broker acknowledged or returned `value` at `offset`.
    pub(crate) fn observe_record(&self, partition: i32, offset: i64, value: Value) {
        let mut all = self.observed.borrow_mut();
        let observed = all.entry(partition).or_default();
        observed.end = observed.end.max(offset + 1);
        let known = *observed.records.entry(offset).or_insert(value);
        assert_eq!(known, value, "partition {partition} has another record at {offset} than it had");
    }

    /// Records a fetched batch. Checks that all replicas have the same one and that leader epochs rise with
    /// the offsets.
    pub(crate) fn observe_batch(&self, (topic, partition): (&str, i32), offset: i64, epoch: i32, crc: u32) {
        let mut all = self.batches.borrow_mut();
        let batches = all.entry((topic.to_owned(), partition)).or_default();
        let known = *batches.entry(offset).or_insert((epoch, crc));
        assert_eq!(known, (epoch, crc), "replicas of {topic}-{partition} differ at {offset}");
        let before = batches.range(..offset).next_back().map_or(epoch, |(_, (epoch, _))| *epoch);
        assert!(before <= epoch, "the leader epoch of {topic}-{partition} goes back at {offset}");
    }

    /// The leader epoch of the last fetched batch below `position`. Kafka: a consumer that is at this
    /// position ignores older metadata (KIP-320), which may name a leader whose log ends earlier.
    pub(crate) fn epoch_before(&self, (topic, partition): (&str, i32), position: i64) -> i32 {
        let all = self.batches.borrow();
        let last = all.get(&(topic.to_owned(), partition)).and_then(|it| it.range(..position).next_back());
        last.map_or(0, |(_, (epoch, _))| *epoch)
    }

    pub(crate) fn observe_owner(&self, partition: i32, epoch: i32, member: &str) {
        let mut owners = self.owners.borrow_mut();
        let known = owners.entry((partition, epoch)).or_insert_with(|| member.to_owned());
        assert_eq!(known, member, "partition {partition} has two owners in epoch {epoch}");
    }

    /// The highest observed end offset. No later response may report less.
    pub(crate) fn end(&self, partition: i32) -> i64 {
        self.observed.borrow().get(&partition).map_or(0, |observed| observed.end)
    }

    /// Records a high watermark from a response. `known` is the end offset observed before the request was
    /// sent.
    pub(crate) fn observe_end(&self, partition: i32, end: i64, known: i64) {
        assert!(
            end >= known || !self.is_end_monotonic,
            "partition {partition} ends at {end}, and ended at {known} before"
        );
        let mut all = self.observed.borrow_mut();
        let observed = all.entry(partition).or_default();
        observed.end = observed.end.max(end);
    }

    /// Compares a complete log with all observations of it. The `idempotent` producers must have no gaps or
    /// duplicates.
    pub(crate) fn check(&self, partition: i32, log: &[Value], idempotent: &[u32]) {
        let all = self.observed.borrow();
        let empty = Observed::default();
        let observed = all.get(&partition).unwrap_or(&empty);
        for (offset, value) in &observed.records {
            let found = log.get(*offset as usize);
            assert_eq!(found, Some(value), "partition {partition} has lost its record at {offset}");
        }
        for producer in idempotent {
            let sequence: Vec<u32> =
                log.iter().filter(|value| value.producer == *producer).map(|it| it.number).collect();
            let is_contiguous = sequence.iter().enumerate().all(|(at, number)| at as u32 == *number);
            assert!(
                is_contiguous,
                "producer {producer} wrote 0, 1, 2 and so on; partition {partition} has {sequence:?}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: [Value; 3] = [value(0), value(1), value(2)];

    const fn value(number: u32) -> Value {
        Value { producer: 7, number }
    }

    fn observed() -> History {
        let history = History::of_one_broker();
        (0..).zip(LOG).for_each(|(offset, value)| history.observe_record(0, offset, value));
        history
    }

    #[test]
    fn consistent_observations_pass() {
        observed().check(0, &LOG, &[7]);
        observed().observe_record(0, 1, value(1));
        observed().observe_end(0, 3, 3);
    }

    #[test]
    #[should_panic(expected = "lost its record at 2")]
    fn a_lost_record_is_detected() {
        observed().check(0, &LOG[..2], &[]);
    }

    #[test]
    #[should_panic(expected = "wrote 0, 1, 2")]
    fn a_duplicate_record_is_detected() {
        History::of_one_broker().check(0, &[value(0), value(1), value(1)], &[7]);
    }

    #[test]
    #[should_panic(expected = "another record at 1")]
    fn a_changed_record_is_detected() {
        observed().observe_record(0, 1, value(2));
    }

    #[test]
    #[should_panic(expected = "differ at 4")]
    fn replicas_have_the_same_batches() {
        let history = observed();
        [1, 2].into_iter().for_each(|epoch| history.observe_batch(("t", 0), 4, epoch, 99));
    }

    #[test]
    #[should_panic(expected = "two owners")]
    fn a_partition_has_one_owner() {
        let history = observed();
        ["a", "b"].into_iter().for_each(|member| history.observe_owner(0, 3, member));
    }

    #[test]
    #[should_panic(expected = "ended at 3 before")]
    fn a_decreasing_end_offset_is_detected() {
        observed().observe_end(0, 2, 3);
    }
}
