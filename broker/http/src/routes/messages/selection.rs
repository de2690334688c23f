//! Keeps the first messages of a scan in the order of the response, within its limits, whatever the order in
//! which partitions deliver them.

use std::collections::BTreeMap;

use super::model::Message;

/// A message's place in the response. A backward scan negates times and offsets. Within a partition, ranks
/// grow in the order of the scan, so a partition's rejected messages all follow its selected ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) time: i64,
    pub(super) offset: i64,
    pub(super) partition: i32,
}

#[derive(Default)]
pub(super) struct Selection {
    messages_max: usize,
    bytes_max: usize,
    messages: BTreeMap<Rank, Message>,
    bytes: usize,
    /// The lowest rank that was rejected.
    boundary: Option<Rank>,
    /// The `offset` of each partition's lowest rejected rank, where the next call must resume.
    rejected: BTreeMap<i32, i64>,
}

impl Selection {
    pub(super) fn new(messages_max: usize, bytes_max: usize) -> Self {
        Self { messages_max, bytes_max, ..Self::default() }
    }

    pub(super) fn admits(&self, rank: Rank) -> bool {
        let precedes_last = || self.messages.last_key_value().is_some_and(|(last, _)| rank < *last);
        self.boundary.is_none_or(|boundary| rank < boundary)
            && (self.messages.len() < self.messages_max || precedes_last())
    }

    pub(super) fn offer(&mut self, rank: Rank, message: impl FnOnce() -> Message) {
        if !self.admits(rank) {
            return self.reject(rank);
        }
        let message = message();
        self.bytes += message.bytes();
        self.messages.insert(rank, message);
        // One message of any size is kept, so that the scan advances.
        while (self.messages.len() > self.messages_max
            || (self.bytes > self.bytes_max && self.messages.len() > 1))
            && let Some((rank, message)) = self.messages.pop_last()
        {
            self.bytes -= message.bytes();
            self.reject(rank);
        }
    }

    pub(super) fn finish(self) -> (Vec<Message>, BTreeMap<i32, i64>) {
        (self.messages.into_values().collect(), self.rejected)
    }

    fn reject(&mut self, rank: Rank) {
        self.boundary = Some(self.boundary.map_or(rank, |boundary| boundary.min(rank)));
        let first = self.rejected.entry(rank.partition).or_insert(rank.offset);
        *first = rank.offset.min(*first);
    }
}
