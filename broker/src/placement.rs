//! Which core owns a partition. This is a pure function of the partition's id and the number of cores, so it
//! is stable while the core count is, and no file or directory name contains a core.

use protocol::ids::Uuid;

/// Identifies a partition by its topic's id, which unlike the name is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct PartitionId {
    pub(crate) topic: Uuid,
    pub(crate) index: i32,
}

/// Consecutive partitions of a topic go to consecutive cores. That spreads each topic evenly, and the random
/// topic id spreads single-partition topics evenly.
pub(crate) fn owner(id: PartitionId, cores: usize) -> usize {
    let [a, b, c, d, e, f, g, h, ..] = id.topic.0;
    let start = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
    (start.wrapping_add(id.index.unsigned_abs().into()) % cores as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_of_a_topic_spread_evenly() {
        let mut counts = [0; 4];
        for index in 0..64 {
            counts[owner(PartitionId { topic: Uuid([7; 16]), index }, 4)] += 1;
        }
        assert_eq!(counts, [16; 4]);
    }
}
