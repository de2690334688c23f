//! Record accounting: compares acknowledged records with consumed records, by sequence number.
//!
//! A producer numbers its records per partition without gaps, so a few ranges describe everything that was
//! acknowledged or consumed, however many records there were.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

pub(crate) use self::faults::{PartitionFaults, Shortfall, find_faults};
pub(crate) use self::statement::Statement;
use crate::payload::{ANY_SLOT, Stamp};

mod faults;
mod statement;

/// A set of sequence numbers, stored as ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SequenceSet {
    /// Half-open ranges, in ascending order.
    spans: Vec<(u64, u64)>,
}

impl SequenceSet {
    /// Inserts a number. Returns whether it was new.
    #[inline]
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        if let Some(last) = self.spans.last_mut()
            && last.1 == number
        {
            last.1 += 1;
            return true;
        }
        if self.contains(number) {
            return false;
        }
        self.insert_range(number, number + 1);
        true
    }

    /// Inserts `from..to`.
    pub(crate) fn insert_range(&mut self, from: u64, to: u64) {
        if from >= to {
            return;
        }
        match self.spans.last_mut() {
            Some(last) if last.1 == from => last.1 = to,
            Some(last) if last.1 > from => self.merge(from, to),
            _ => self.spans.push((from, to)),
        }
    }

    fn merge(&mut self, from: u64, to: u64) {
        let first = self.spans.partition_point(|span| span.1 < from);
        let after = self.spans.partition_point(|span| span.0 <= to);
        let from = self.spans.get(first).map_or(from, |span| span.0.min(from));
        let to = if after > first { self.spans[after - 1].1.max(to) } else { to };
        self.spans.splice(first..after, [(from, to)]);
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        let at = self.spans.partition_point(|span| span.1 <= number);
        self.spans.get(at).is_some_and(|span| span.0 <= number)
    }

    /// One past the highest number in the set.
    pub(crate) fn end(&self) -> u64 {
        self.spans.last().map_or(0, |span| span.1)
    }

    pub(crate) fn count(&self) -> u64 {
        self.spans.iter().map(|(from, to)| to - from).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        for (from, to) in &other.spans {
            self.insert_range(*from, *to);
        }
    }

    /// Returns the numbers that are in this set and not in `other`.
    pub(crate) fn difference(&self, other: &Self) -> Self {
        let mut left = Self::default();
        let mut holes = other.spans.iter().peekable();
        for &(mut from, to) in &self.spans {
            while holes.next_if(|hole| hole.1 <= from).is_some() {}
            let mut ahead = holes.clone();
            while let Some(&(hole_from, hole_to)) = ahead.next_if(|hole| hole.0 < to) {
                left.insert_range(from, hole_from.max(from));
                from = hole_to;
            }
            left.insert_range(from.min(to), to);
        }
        left
    }
}

impl fmt::Display for SequenceSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 8;
        for (at, (from, to)) in self.spans.iter().take(SHOWN).enumerate() {
            let comma = if at > 0 { ", " } else { "" };
            match to - from {
                1 => write!(f, "{comma}{from}")?,
                _ => write!(f, "{comma}{from}-{}", to - 1)?,
            }
        }
        if self.spans.len() > SHOWN {
            write!(f, " and {} more ranges", self.spans.len() - SHOWN)
        } else {
            Ok(())
        }
    }
}

/// Identifies the records of one producer in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Stream {
    pub(crate) slot: u32,
    pub(crate) producer: u32,
}

/// A set of records, as sequence numbers by stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct RecordSet {
    streams: BTreeMap<Stream, SequenceSet>,
}

impl RecordSet {
    pub(crate) fn add(&mut self, stream: Stream, numbers: &SequenceSet) {
        if !numbers.is_empty() {
            self.streams.entry(stream).or_default().extend(numbers);
        }
    }
}

/// The records that one consumer received.
#[derive(Debug)]
pub(crate) struct Ledger {
    run: u32,
    /// Each stream's index in `seen`. A batch holds a single stream, so `last` caches the latest lookup.
    indexes: HashMap<Stream, usize>,
    last: Option<(Stream, usize)>,
    seen: Vec<SequenceSet>,
    slots: Vec<SlotCounts>,
    /// The offsets that were read, by slot.
    offsets: Vec<SequenceSet>,
    /// Their number, with repetitions.
    offsets_read: u64,
    /// By slot, where the consumer stopped and where the log ended.
    positions: Vec<i64>,
    end_offsets: Vec<i64>,
    /// The slots that the consumer has to read.
    assigned_slots: SequenceSet,
    /// Slots in which retention deleted unread records. Records missing there do not count as lost.
    ignored_slots: BTreeSet<u32>,
    pub(crate) delivered: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SlotCounts {
    duplicated: u64,
    reordered: u64,
    corrupted: u64,
}

/// The classification of one consumed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    First,
    Duplicate,
    Corrupted,
}

impl Ledger {
    pub(crate) fn new(run: u32, slots: u32) -> Self {
        let slots = vec![SlotCounts::default(); slots as usize];
        Self {
            run,
            indexes: HashMap::new(),
            last: None,
            seen: Vec::new(),
            offsets: vec![SequenceSet::default(); slots.len()],
            offsets_read: 0,
            positions: vec![0; slots.len()],
            end_offsets: vec![0; slots.len()],
            assigned_slots: SequenceSet { spans: vec![(0, slots.len() as u64)] },
            slots,
            ignored_slots: BTreeSet::new(),
            delivered: 0,
        }
    }

    /// Expects records only from `slots`.
    pub(crate) fn limited_to(self, slots: &Range<u32>) -> Self {
        Self { assigned_slots: SequenceSet { spans: vec![(slots.start.into(), slots.end.into())] }, ..self }
    }

    /// Records the next offset that the consumer would have read, by slot.
    pub(crate) fn stopped_at(self, positions: Vec<i64>) -> Self {
        Self { positions, ..self }
    }

    /// Records where the logs ended. If that is unknown, any number of records may be left in them.
    pub(crate) fn set_end_offsets(&mut self, end_offsets: Option<&[i64]>) {
        self.end_offsets = end_offsets.map_or_else(|| vec![i64::MAX; self.slots.len()], <[i64]>::to_vec);
    }

    /// Whether the consumer read all of its slots to their ends.
    pub(crate) fn is_complete(&self) -> bool {
        (0..self.slots.len() as u32)
            .all(|slot| !self.assigned_slots.contains(slot.into()) || self.unread_offsets(slot) == 0)
    }

    fn unread_offsets(&self, slot: u32) -> u64 {
        (self.end_offsets[slot as usize] - self.positions[slot as usize]).max(0) as u64
    }

    /// Whether this ledger should have every acknowledged record of `slot`.
    fn checks(&self, slot: u32) -> bool {
        self.assigned_slots.contains(slot.into()) && !self.ignored_slots.contains(&slot)
    }

    /// Records a value consumed from `slot`. `stamp` is `None` if the value is not one that a producer sent.
    #[inline]
    pub(crate) fn deliver(&mut self, slot: u32, stamp: Option<&Stamp>) -> Delivery {
        // Kafka: each partition is a separate log, so a record found in another partition than it was sent to
        // is corrupt.
        let Some(stamp) =
            stamp.filter(|stamp| stamp.run == self.run && [slot, ANY_SLOT].contains(&stamp.slot))
        else {
            self.corrupted(slot, 1);
            return Delivery::Corrupted;
        };
        let stream = Stream { slot, producer: stamp.producer };
        let index = match self.last {
            Some((last, index)) if last == stream => index,
            _ => {
                let index = self.index_of(stream);
                self.last = Some((stream, index));
                index
            }
        };
        let counts = &mut self.slots[slot as usize];
        let seen = &mut self.seen[index];
        let is_late = stamp.sequence < seen.end();
        if !seen.insert(stamp.sequence) {
            counts.duplicated += 1;
            return Delivery::Duplicate;
        }
        counts.reordered += u64::from(is_late);
        self.delivered += 1;
        Delivery::First
    }

    fn index_of(&mut self, stream: Stream) -> usize {
        *self.indexes.entry(stream).or_insert_with(|| {
            self.seen.push(SequenceSet::default());
            self.seen.len() - 1
        })
    }

    /// Records that the offsets `from..to` were read.
    pub(crate) fn read_offsets(&mut self, slot: u32, from: u64, to: u64) {
        self.offsets[slot as usize].insert_range(from, to);
        self.offsets_read += to - from;
    }

    /// The duplicates that are in the log. The others come from reading an offset again, as a group may after
    /// a rebalance.
    pub(crate) fn stored_duplicates(&self) -> u64 {
        let reread = self.offsets_read - self.offsets.iter().map(SequenceSet::count).sum::<u64>();
        self.slots.iter().map(|counts| counts.duplicated).sum::<u64>().saturating_sub(reread)
    }

    /// Counts the records of an unreadable batch as corrupt.
    pub(crate) fn corrupted(&mut self, slot: u32, records: u64) {
        self.slots[slot as usize].corrupted += records;
    }

    /// Stops counting missing records of `slot` as lost.
    pub(crate) fn ignore_missing(&mut self, slot: u32) {
        self.ignored_slots.insert(slot);
    }

    pub(crate) fn ignored_slots(&self) -> usize {
        self.ignored_slots.len()
    }

    /// Merges the ledger of another group member. Returns the number of records that both members received.
    fn merge(&mut self, other: Self) -> u64 {
        let mut duplicates = 0;
        for (stream, index) in other.indexes {
            let theirs = &other.seen[index];
            let index = self.index_of(stream);
            let ours = &mut self.seen[index];
            let both = ours.count() + theirs.count();
            ours.extend(theirs);
            let twice = both - ours.count();
            self.slots[stream.slot as usize].duplicated += twice;
            duplicates += twice;
        }
        for (ours, theirs) in self.slots.iter_mut().zip(other.slots) {
            ours.duplicated += theirs.duplicated;
            ours.reordered += theirs.reordered;
            ours.corrupted += theirs.corrupted;
        }
        self.offsets.iter_mut().zip(&other.offsets).for_each(|(ours, theirs)| ours.extend(theirs));
        self.offsets_read += other.offsets_read;
        self.positions.iter_mut().zip(other.positions).for_each(|(ours, theirs)| *ours = theirs.max(*ours));
        self.assigned_slots.extend(&other.assigned_slots);
        self.ignored_slots.extend(other.ignored_slots);
        self.delivered += other.delivered - duplicates;
        duplicates
    }

    fn seen(&self, stream: Stream) -> Option<&SequenceSet> {
        self.indexes.get(&stream).map(|index| &self.seen[*index])
    }

    /// What was received of a stream and the offsets left to read, if this ledger should have the stream.
    fn reading(&self, stream: Stream) -> Option<(Option<&SequenceSet>, u64)> {
        self.checks(stream.slot).then(|| (self.seen(stream), self.unread_offsets(stream.slot)))
    }
}

/// Merges ledgers into one per group and one per standalone consumer. Records that several members of a group
/// received count as duplicates. Their number is returned too, because each member counted them as first
/// deliveries.
pub(crate) fn by_group(ledgers: Vec<(Option<usize>, Ledger)>) -> (Vec<Ledger>, u64) {
    let mut groups: BTreeMap<usize, Ledger> = BTreeMap::new();
    let (mut standalone, mut duplicates) = (Vec::new(), 0);
    for (group, ledger) in ledgers {
        match group.map(|group| groups.entry(group)) {
            None => standalone.push(ledger),
            Some(Entry::Vacant(index)) => drop(index.insert(ledger)),
            Some(Entry::Occupied(mut first)) => duplicates += first.get_mut().merge(ledger),
        }
    }
    standalone.extend(groups.into_values());
    (standalone, duplicates)
}

#[cfg(test)]
#[path = "accounts/tests.rs"]
mod tests;
