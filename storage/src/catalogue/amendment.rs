//! A newer state of an entry, which does not repeat the unchanged segments and producers.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::{Entry, OMITTED_PRODUCERS_ID, ProducerState};

/// Starts a list of only the changed producers, in which a blank state stands for a removal.
const CHANGED_PRODUCERS_ID: i64 = -2;

#[derive(Debug)]
pub struct Amendment {
    /// The base offset of the log's first segment.
    pub(super) first_offset: i64,
    /// Lacks the leading segments that the earlier entry has.
    pub(super) entry: Entry,
}

impl Amendment {
    pub(crate) fn new(first_offset: i64, entry: Entry) -> Self {
        Self { first_offset, entry }
    }

    /// Turns any entry into `entry` that differs in no segment below `from_offset`, and in no producer but
    /// those with `producer_ids`.
    pub fn of(entry: &Entry, from_offset: i64, producer_ids: &BTreeSet<i64>) -> Self {
        let from = entry.segments.partition_point(|it| it.base_offset <= from_offset).saturating_sub(1);
        let producers = if entry.omits_producers() && !producer_ids.contains(&OMITTED_PRODUCERS_ID) {
            let state = |id: &i64| find(entry, *id).cloned().unwrap_or_else(|| ProducerState::blank(*id));
            [CHANGED_PRODUCERS_ID].iter().chain(producer_ids).map(state).collect()
        } else {
            entry.producers.clone()
        };
        let rest = Entry {
            topic: entry.topic.clone(),
            segments: entry.segments[from..].to_vec(),
            epochs: entry.epochs.clone(),
            producers,
            ..*entry
        };
        Self::new(entry.segments.first().map_or(0, |it| it.base_offset), rest)
    }

    /// The segments below this offset are unchanged or deleted.
    pub fn changed_from(&self) -> i64 {
        self.entry.segments.first().map_or(i64::MIN, |it| it.base_offset)
    }

    /// The ids of the producers that a log's checkpoint adds to `entry`, changes or removes.
    pub fn changed_producers(&self, entry: &Entry) -> Vec<i64> {
        if !self.entry.omits_producers() || !entry.omits_producers() {
            // The whole list is replaced.
            return vec![OMITTED_PRODUCERS_ID];
        }
        let changed = self.entry.producers.iter().filter(|it| find(entry, it.producer_id) != Some(it));
        let removed = entry.producers.iter().filter(|it| find(&self.entry, it.producer_id).is_none());
        changed.chain(removed).map(|it| it.producer_id).collect()
    }

    /// Returns false and changes nothing if `entry` lacks what this leaves out.
    #[must_use]
    pub fn apply(mut self, entry: &mut Entry) -> bool {
        let keeps_producers = find(&self.entry, CHANGED_PRODUCERS_ID).is_some();
        if keeps_producers && !entry.omits_producers() {
            return false;
        }
        let changed_from = self.changed_from();
        if self.first_offset < changed_from {
            let index_of = |offset| entry.segments.partition_point(|it| it.base_offset < offset);
            let (from, to) = (index_of(self.first_offset), index_of(changed_from));
            let fits = from < to
                && entry.topic_id == self.entry.topic_id
                && entry.segments[from].base_offset == self.first_offset;
            if !fits {
                return false;
            }
            entry.segments.truncate(to);
            entry.segments.drain(..from);
            entry.segments.append(&mut self.entry.segments);
            self.entry.segments = std::mem::take(&mut entry.segments);
        }
        if keeps_producers {
            let mut listed: BTreeMap<_, _> =
                entry.producers.drain(..).map(|it| (it.producer_id, it)).collect();
            for state in self.entry.producers.drain(1..) {
                if state == ProducerState::blank(state.producer_id) {
                    listed.remove(&state.producer_id);
                } else {
                    listed.insert(state.producer_id, state);
                }
            }
            self.entry.producers = listed.into_values().collect();
        }
        *entry = self.entry;
        true
    }
}

fn find(entry: &Entry, producer_id: i64) -> Option<&ProducerState> {
    let at = entry.producers.binary_search_by_key(&producer_id, |it| it.producer_id).ok()?;
    Some(&entry.producers[at])
}
