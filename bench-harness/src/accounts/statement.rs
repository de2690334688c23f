//! Accounting across generators. A record is often acknowledged to one generator and consumed by another, so
//! only their statements together show whether it was lost.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Ledger, RecordSet, SequenceSet, Stream};

/// The records that one generator wrote and read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Statement {
    acknowledged: RecordSet,
    /// The slots in which this generator must have received every acknowledged record.
    checked_slots: BTreeSet<u32>,
    /// The records that arrived at all of this generator's readers of their slot.
    received: RecordSet,
}

impl Statement {
    pub(crate) fn new<'a>(acknowledged: RecordSet, ledgers: impl IntoIterator<Item = &'a Ledger>) -> Self {
        let mut it = Self { acknowledged, ..Self::default() };
        let none = SequenceSet::default();
        for ledger in ledgers {
            for (stream, numbers) in &mut it.received.streams {
                if ledger.checks(stream.slot) {
                    *numbers = numbers.difference(&numbers.difference(ledger.seen(*stream).unwrap_or(&none)));
                }
            }
            for (stream, index) in &ledger.indexes {
                if ledger.checks(stream.slot) && !it.checked_slots.contains(&stream.slot) {
                    it.received.add(*stream, &ledger.seen[*index]);
                }
            }
            it.checked_slots.extend((0..ledger.slots.len() as u32).filter(|slot| ledger.checks(*slot)));
        }
        it
    }

    /// Counts, by slot, the records that were acknowledged to any generator and that any generator lacks.
    pub(crate) fn missing(all: &[&Self]) -> BTreeMap<u32, u64> {
        let mut by_slot = BTreeMap::new();
        let none = SequenceSet::default();
        for (stream, numbers) in all.iter().flat_map(|it| &it.acknowledged.streams) {
            let mut missing = SequenceSet::default();
            for reader in all.iter().filter(|it| it.checked_slots.contains(&stream.slot)) {
                missing.extend(&numbers.difference(reader.received.streams.get(stream).unwrap_or(&none)));
            }
            if !missing.is_empty() {
                *by_slot.entry(stream.slot).or_default() += missing.count();
            }
        }
        by_slot
    }
}

/// Writes each range as `SLOT:PRODUCER:FROM:TO`. There may be a million, too many for indented JSON arrays.
impl From<RecordSet> for String {
    fn from(set: RecordSet) -> Self {
        let ranges = set.streams.iter().flat_map(|(Stream { slot, producer }, numbers)| {
            numbers.spans.iter().map(move |(from, to)| format!("{slot}:{producer}:{from}:{to}"))
        });
        ranges.collect::<Vec<_>>().join(" ")
    }
}

impl TryFrom<String> for RecordSet {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut set = Self::default();
        for range in text.split_whitespace() {
            let (stream, from, to) = parse_range(range).ok_or_else(|| format!("invalid range `{range}`"))?;
            set.streams.entry(stream).or_default().insert_range(from, to);
        }
        Ok(set)
    }
}

fn parse_range(text: &str) -> Option<(Stream, u64, u64)> {
    let [slot, producer, from, to] = text.split(':').collect::<Vec<_>>()[..] else { return None };
    let stream = Stream { slot: slot.parse().ok()?, producer: producer.parse().ok()? };
    Some((stream, from.parse().ok()?, to.parse().ok()?))
}
