//! Metrics of the groups that one core coordinates, and their committed offsets.

use std::collections::BTreeMap;

use cluster::groups::{Counts, GroupCoordinator};

/// Most committed offsets per core that are exported with their lag. Further ones are available only through
/// the Kafka API.
pub(crate) const EXPORTED_MAX: usize = 10_000;

/// A snapshot of one core's groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupMetrics {
    /// Group counts by type and state, named as in ListGroups.
    pub(crate) groups: BTreeMap<(&'static str, &'static str), usize>,
    pub(crate) members: usize,
    pub(crate) offsets: usize,
    pub(crate) rebalances: u64,
    pub(crate) offsets_expired: u64,
    pub(crate) committed: Vec<CommittedOffset>,
    /// `__consumer_offsets` partitions that are still loading.
    pub(crate) loading: usize,
    /// Requests that wait for other members or for a timeout.
    pub(crate) parked: usize,
}

/// A group's committed offset for one partition, or a share group's start offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommittedOffset {
    pub(crate) group: Box<str>,
    pub(crate) position: Position,
    /// How many records after the position a share group has settled.
    pub(crate) settled: u64,
}

/// The offset of the next record that a consumer reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub(crate) topic: Box<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// How far a position is behind the end of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    pub(crate) records: u64,
    /// The age of the record at the position; 0 if there is none, and `None` if it is unknown.
    pub(crate) age_ms: Option<u64>,
}

impl GroupMetrics {
    /// Adds the groups of one coordinator.
    pub(crate) fn add(&mut self, groups: &GroupCoordinator) {
        let Counts { groups: by_state, members, offsets, tally } = groups.counts();
        for (kind, count) in by_state {
            *self.groups.entry(kind).or_default() += count;
        }
        self.members += members;
        self.offsets += offsets;
        self.rebalances += groups.rebalances();
        self.offsets_expired += tally.offsets_expired;
        let remaining = EXPORTED_MAX - self.committed.len();
        self.committed.extend(groups.committed().take(remaining).map(|it| CommittedOffset {
            group: it.group.into(),
            position: Position { topic: it.topic.into(), partition: it.partition, offset: it.offset },
            settled: 0,
        }));
    }
}
