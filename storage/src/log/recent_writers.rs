//! Tracks which of a log's many producers wrote last. A snapshot has only each producer's last batch, so the
//! catalogue entry keeps the earlier ones that these producers may retry.

use std::cmp::Reverse;

use crate::producers::{Producer, Producers};

const WRITERS_MAX: usize = 1024;

pub(super) struct RecentWriters {
    /// May have duplicates and surplus until the next trim.
    ids: Vec<i64>,
    /// The log end offset at the last trim. A producer is added once after it, not for every batch.
    trimmed_offset: i64,
}

impl RecentWriters {
    pub(super) fn of(producers: &Producers, end_offset: i64) -> Self {
        Self { ids: latest(producers.iter()), trimmed_offset: end_offset }
    }

    pub(super) fn ids(&self) -> &[i64] {
        &self.ids
    }

    /// Call before the producer's batch is appended at `end_offset`.
    pub(super) fn record(&mut self, id: i64, before: &Producer, producers: &Producers, end_offset: i64) {
        if matches!(before.batches(), [_, .., last] if last.last_offset >= self.trimmed_offset) {
            return;
        }
        if self.ids.len() >= 2 * WRITERS_MAX {
            self.trim(producers, end_offset);
        }
        self.ids.push(id);
    }

    pub(super) fn trim(&mut self, producers: &Producers, end_offset: i64) {
        self.ids.sort_unstable();
        self.ids.dedup();
        self.ids = latest(self.ids.iter().filter_map(|id| Some((*id, producers.get(*id)?))));
        self.trimmed_offset = end_offset;
    }
}

/// Of the producers that could retry a batch before their last, those that wrote last.
fn latest<'a>(producers: impl Iterator<Item = (i64, &'a Producer)>) -> Vec<i64> {
    let mut found: Vec<_> = producers.filter(|(_, it)| it.batches().len() > 1).collect();
    if found.len() > WRITERS_MAX {
        found.select_nth_unstable_by_key(WRITERS_MAX, |(_, it)| {
            Reverse(it.last_batch().map(|it| it.last_offset))
        });
    }
    found.iter().take(WRITERS_MAX).map(|(id, _)| *id).collect()
}
