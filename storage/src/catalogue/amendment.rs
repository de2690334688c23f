//! A newer state of an entry, which does not repeat the unchanged segments.

use super::entry::Entry;

#[doc(hidden)]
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

    /// Turns any entry into `entry` that differs in no segment below `from_offset`.
    pub fn of(entry: &Entry, from_offset: i64) -> Self {
        let from = entry.segments.partition_point(|it| it.base_offset <= from_offset).saturating_sub(1);
        let rest = Entry {
            topic: entry.topic.clone(),
            segments: entry.segments[from..].to_vec(),
            epochs: entry.epochs.clone(),
            producers: entry.producers.clone(),
            ..*entry
        };
        Self::new(entry.segments.first().map_or(0, |it| it.base_offset), rest)
    }

    /// The segments below this offset are unchanged or deleted.
    pub fn changed_from(&self) -> i64 {
        self.entry.segments.first().map_or(i64::MIN, |it| it.base_offset)
    }

    /// Returns false and changes nothing if `entry` lacks the segments that this leaves out.
    #[must_use]
    pub fn apply(mut self, entry: &mut Entry) -> bool {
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
        *entry = self.entry;
        true
    }
}
