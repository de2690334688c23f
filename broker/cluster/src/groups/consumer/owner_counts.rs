//! How many members own each partition, including those that are revoking it.

use std::collections::BTreeMap;

use protocol::ids::Uuid;

/// Consecutive partitions share an entry, because a group's first member gets and gives up thousands at once.
#[derive(Debug, Default, PartialEq)]
pub(super) struct OwnerCounts(BTreeMap<(Uuid, i32), [u32; BLOCK as usize]>);

impl OwnerCounts {
    pub(super) fn is_owned(&self, topic: Uuid, partition: i32) -> bool {
        self.0.get(&block((topic, partition))).is_some_and(|counts| counts[slot(partition)] > 0)
    }

    /// Whether no partition has two owners, and no entry is left without any.
    #[cfg(test)]
    pub(super) fn are_exclusive(&self) -> bool {
        self.0.values().all(|counts| counts.iter().max() == Some(&1))
    }

    pub(super) fn add(&mut self, partitions: &[(Uuid, i32)], owners: i32) {
        for run in partitions.chunk_by(|a, b| block(*a) == block(*b)) {
            let counts = self.0.entry(block(run[0])).or_default();
            for (_, partition) in run {
                counts[slot(*partition)] = counts[slot(*partition)].saturating_add_signed(owners);
            }
            if counts.iter().all(|count| *count == 0) {
                self.0.remove(&block(run[0]));
            }
        }
    }
}

fn block((topic, partition): (Uuid, i32)) -> (Uuid, i32) {
    (topic, partition.div_euclid(BLOCK))
}

fn slot(partition: i32) -> usize {
    partition.rem_euclid(BLOCK) as usize
}

const BLOCK: i32 = 16;
