//! Chooses partitions for records without a key.

use std::hash::{BuildHasher, RandomState};

use crate::admin::Topic;

pub struct RoundRobin {
    last: usize,
}

impl RoundRobin {
    /// Starts anywhere, so that many producers with one record each spread them too.
    pub fn at_random() -> Self {
        Self { last: RandomState::new().hash_one(()) as u32 as usize }
    }

    /// Skips partitions without a leader, as Kafka's clients do.
    pub fn next_of(&mut self, topic: &Topic) -> i32 {
        let count = topic.partitions.len();
        let mut candidates = (1..=count).map(|step| (self.last + step) % count);
        self.last = candidates.find(|at| topic.partitions[*at].leader.is_some()).unwrap_or(0);
        topic.partitions.get(self.last).map_or(0, |partition| partition.index)
    }
}
