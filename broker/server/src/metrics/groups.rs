//! Metrics of the groups that one core coordinates, and their committed offsets.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cluster::groups::{Counts, GroupActivity, GroupCoordinator};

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
    /// Committed offsets and share groups' start offsets beyond [`EXPORTED_MAX`].
    pub(crate) omitted: usize,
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
    /// Counts the groups of one coordinator.
    pub(crate) fn add(&mut self, groups: &GroupCoordinator) {
        let Counts { groups: by_state, members, offsets, tally } = groups.counts();
        for (kind, count) in by_state {
            *self.groups.entry(kind).or_default() += count;
        }
        self.members += members;
        self.offsets += offsets;
        self.rebalances += groups.rebalances();
        self.offsets_expired += tally.offsets_expired;
    }

    /// Exports a group's offsets, as far as there is room.
    pub(crate) fn export(&mut self, groups: &GroupCoordinator, group: &str) {
        let remaining = EXPORTED_MAX - self.committed.len();
        self.committed.extend(groups.committed_by(group).take(remaining).map(|it| CommittedOffset {
            group: it.group.into(),
            position: Position { topic: it.topic.into(), partition: it.partition, offset: it.offset },
            settled: 0,
        }));
    }
}

/// Chooses the groups whose offsets are exported: first those with members, and then those that committed
/// last, whose consumers may assign partitions themselves or have just failed.
#[derive(Default)]
pub(crate) struct ExportedGroups {
    /// Each with the index of its coordinator and its number of offsets.
    chosen: BTreeMap<(Reverse<i64>, Box<str>), (usize, usize)>,
    offsets: usize,
}

impl ExportedGroups {
    pub(crate) fn offer(&mut self, coordinator: usize, activity: GroupActivity<'_>) {
        // Groups with members rank by name, so that their series do not come and go.
        let rank =
            Reverse(if activity.has_members { i64::MAX } else { activity.last_commit_ms.min(i64::MAX - 1) });
        if self.offsets >= EXPORTED_MAX && self.chosen.last_key_value().is_some_and(|(last, _)| last.0 < rank)
        {
            return;
        }
        self.chosen.insert((rank, activity.group.into()), (coordinator, activity.offsets));
        self.offsets += activity.offsets;
        while let Some(last) = self.chosen.last_entry()
            && self.offsets - last.get().1 >= EXPORTED_MAX
        {
            self.offsets -= last.remove().1;
        }
    }

    /// The groups with their coordinators, the most important first.
    pub(crate) fn into_groups(self) -> impl Iterator<Item = (usize, Box<str>)> {
        self.chosen.into_iter().map(|((_, group), (coordinator, _))| (coordinator, group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_groups_make_room_for_live_ones() {
        let mut exported = ExportedGroups::default();
        let groups = [("a", false, 5), ("b", false, 7), ("c", false, 6), ("d", false, 1), ("live", true, 0)];
        for (at, (group, has_members, last_commit_ms)) in groups.into_iter().enumerate() {
            exported.offer(at, GroupActivity { group, has_members, last_commit_ms, offsets: 4000 });
        }
        assert_eq!(
            Vec::from_iter(exported.into_groups()),
            [(4, "live".into()), (1, "b".into()), (2, "c".into())]
        );
    }
}
