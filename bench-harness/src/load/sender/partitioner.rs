//! Chooses the topic and partition of each of a producer's records.

use std::ops::Range;

use protocol::partitioner::partition_of_key;

use crate::client::admin::TopicSet;
use crate::random::Random;

/// How many partitions are weighed for a switch, so that its cost does not grow with the topic.
const CANDIDATES_MAX: usize = 32;

/// Takes a producer's topics or slots in turn.
#[derive(Debug)]
pub(crate) struct Rotation {
    topics: Range<u32>,
    partitions: u32,
    /// Counts through the slots of `topics`.
    position: u32,
}

impl Rotation {
    pub(crate) fn new(producer: u32, all: &TopicSet, per_topic: bool) -> Self {
        let count = all.names.len() as u32;
        let topics = if per_topic { producer % count..producer % count + 1 } else { 0..count };
        // Producers start at different partitions, so that they do not all hit the same one at once.
        let position = producer % (topics.len() as u32 * all.partitions);
        Self { topics, partitions: all.partitions, position }
    }

    /// The number of slots that the producer writes to.
    pub(super) fn slots(&self) -> u32 {
        self.topics.len() as u32 * self.partitions
    }

    #[inline]
    pub(crate) fn next_topic(&mut self) -> u32 {
        match self.topics.end - self.topics.start {
            1 => self.topics.start,
            count => self.topics.start + self.advance() % count,
        }
    }

    /// Returns the key's partition of the next topic, or without a key the next slot.
    #[inline]
    pub(crate) fn next_slot(&mut self, key: Option<&[u8]>) -> u32 {
        match key {
            None => self.topics.start * self.partitions + self.advance(),
            Some(key) => {
                self.next_topic() * self.partitions + partition_of_key(key, self.partitions as i32) as u32
            }
        }
    }

    fn advance(&mut self) -> u32 {
        let position = self.position;
        self.position = if position + 1 < self.slots() { position + 1 } else { 0 };
        position
    }
}

/// The partition to which a producer currently sends one topic's records without keys (KIP-794).
#[derive(Clone, Copy, Debug)]
pub(super) struct Sticky {
    pub(super) slot: u32,
    /// The bytes appended since the switch to this slot.
    pub(super) bytes: usize,
}

impl Sticky {
    /// Picks one of `slots` at random, and one with a short queue more often. `queued` returns the number of a
    /// slot's unsent batches, or `None` if it has no leader.
    pub(super) fn choose(
        slots: Range<u32>,
        random: &mut Random,
        queued: impl Fn(u32) -> Option<u64>,
    ) -> Self {
        let first = slots.start + random.below(slots.len() as u64) as u32;
        let candidates = (first..slots.end)
            .chain(slots.start..first)
            .filter_map(|slot| Some((slot, queued(slot)?)))
            .take(CANDIDATES_MAX);
        let longest = candidates.clone().map(|(_, length)| length).max().unwrap_or(0);
        let (mut chosen, mut total) = (first, 0);
        for (slot, length) in candidates {
            let weight = longest + 1 - length;
            total += weight;
            if random.below(total) < weight {
                chosen = slot;
            }
        }
        Self { slot: chosen, bytes: 0 }
    }

    /// Whether it is time to switch. That waits for the end of a batch, so that no fragment is left behind.
    #[inline]
    pub(super) fn is_spent(&self, batch_bytes: usize, is_between_batches: bool) -> bool {
        self.bytes >= if is_between_batches { batch_bytes } else { 2 * batch_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_covers_all_topics_or_only_that_of_the_producer() {
        let topics = TopicSet { names: vec!["a".into(), "b".into(), "c".into()], partitions: 2 };
        let take = |per_topic, next: fn(&mut Rotation) -> u32| {
            let mut rotation = Rotation::new(4, &topics, per_topic);
            [(); 6].map(|()| next(&mut rotation))
        };
        assert_eq!(take(false, |it| it.next_slot(None)), [4, 5, 0, 1, 2, 3]);
        assert_eq!(take(true, |it| it.next_slot(None)), [2, 3, 2, 3, 2, 3]);
        assert_eq!(take(false, |it| it.next_slot(Some(b"key")) / 2), [1, 2, 0, 1, 2, 0]);
        assert_eq!(take(true, |it| it.next_slot(Some(b"key")) / 2), [1; 6]);
    }

    #[test]
    fn a_switch_waits_for_the_end_of_a_batch_up_to_twice_its_size() {
        let is_spent =
            |bytes| [true, false].map(|is_between| Sticky { slot: 0, bytes }.is_spent(100, is_between));
        assert_eq!(
            [99, 100, 199, 200].map(is_spent),
            [[false, false], [true, false], [true, false], [true, true]]
        );
    }

    #[test]
    fn a_switch_prefers_short_queues_and_avoids_partitions_without_a_leader() {
        let queued = [Some(0), Some(3), None, Some(1)];
        let (mut random, mut hits) = (Random::new(1), [0u32; 4]);
        for _ in 0..8_000 {
            let sticky = Sticky::choose(10..14, &mut random, |slot| queued[slot as usize - 10]);
            hits[sticky.slot as usize - 10] += 1;
        }
        assert_eq!((hits.map(|hits| (hits + 250) / 500), hits[2]), ([8, 2, 0, 6], 0));
        assert!((10..14).contains(&Sticky::choose(10..14, &mut random, |_| None).slot));
    }
}
