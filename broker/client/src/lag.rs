//! How far a group is behind, in records and in time. It does no I/O: the caller supplies what the group's
//! coordinator and the partitions' leaders have reported. What is unknown is never 0.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use protocol::messages::describe_activity_response::SharePartitionActivity;
use schemars::JsonSchema;
use serde::Serialize;

use crate::admin::Topic;
use crate::admin::groups::{Group, GroupOffsets, SHARE};
use crate::omissions::{OmissionReason, Omissions};

mod age;

pub use age::{AgeSearch, NextRecord, first_timestamp};

#[derive(Clone, Debug, Default)]
pub struct GroupLag {
    /// Sorted by topic and partition.
    pub partitions: Vec<PartitionLag>,
}

/// A partition of a topic that a group consumes.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "GroupPartition")]
pub struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    /// In a share group, the offset before which all records are settled.
    pub committed_offset: Option<i64>,
    pub start_offset: Option<i64>,
    pub end_offset: Option<i64>,
    /// The end offset minus the committed offset. Null if either is unknown, or the latter is beyond the end.
    /// A share group's lag excludes the settled records in between.
    pub lag: Option<i64>,
    /// The offsets of the lag that were deleted before the group consumed them.
    pub deleted: i64,
    /// The age of the first unconsumed record by its timestamp; 0 if there is none. Null if it is unknown, as
    /// when the caller may not read the topic.
    pub lag_seconds: Option<f64>,
    /// How many members the partition is assigned to.
    pub member_count: usize,
    /// Null in a share group, as is `client_id`.
    pub member_id: Option<String>,
    pub client_id: Option<String>,
    /// Null unless this is a share group that has recently fetched from a Millstream leader.
    pub deliveries: Option<Deliveries>,
}

/// The totals start when a partition's leader loads the group's state.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct Deliveries {
    /// The records that members hold now.
    pub in_flight: i64,
    /// The deliveries that were not a record's first.
    pub redeliveries: i64,
    /// The records that were rejected or reached the delivery limit.
    pub discarded: i64,
    /// The discarded records that were written to the dead-letter queue.
    pub dead_letters: i64,
    /// The discarded records that could not be written to it.
    pub dead_letter_failures: i64,
}

/// A figure over all partitions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Total<T> {
    /// Over the partitions for which it is known. `None` if that would be a misleading 0.
    pub known: Option<T>,
    /// Whether it is unknown for some partition, so that `known` is a lower bound.
    pub is_partial: bool,
}

impl GroupLag {
    /// Starts with the partitions that are assigned or have an offset.
    pub fn new(group: Option<&Group>, offsets: &GroupOffsets) -> Self {
        let mut found: BTreeMap<(&String, i32), PartitionLag> = BTreeMap::new();
        for member in group.iter().flat_map(|group| &group.members) {
            for (topic, indexes) in member.partitions.iter().flatten() {
                for index in indexes {
                    let it = found.entry((topic, *index)).or_default();
                    it.member_count += 1;
                    if group.is_some_and(|group| group.kind != SHARE) {
                        (it.member_id, it.client_id) =
                            (Some(member.id.clone()), Some(member.client_id.clone()));
                    }
                }
            }
        }
        for (topic, positions) in &offsets.positions {
            for (index, offset) in positions {
                let it = found.entry((topic, *index)).or_default();
                (it.committed_offset, it.lag) =
                    ((*offset >= 0).then_some(*offset), offsets.share_lag(topic, *index));
            }
        }
        let named = found.into_iter().map(|((topic, partition), it)| PartitionLag {
            topic: topic.clone(),
            partition,
            ..it
        });
        Self { partitions: named.collect() }
    }

    pub fn topics(&self) -> BTreeSet<&str> {
        self.partitions.iter().map(|it| it.topic.as_str()).collect()
    }

    /// Adds the other partitions of its topics. The group may have died before its first commit in them.
    pub fn complete(&mut self, topics: &BTreeMap<String, Topic>) {
        let mut others = Vec::new();
        for topic in self.topics().into_iter().filter_map(|name| topics.get(name)) {
            let absent = topic.partitions.iter().filter(|it| self.find(&topic.name, it.index).is_none());
            others.extend(absent.map(|it| PartitionLag {
                topic: topic.name.clone(),
                partition: it.index,
                ..Default::default()
            }));
        }
        self.partitions.extend(others);
        self.partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    }

    /// Returns the index in `partitions`.
    pub fn find(&self, topic: &str, partition: i32) -> Option<usize> {
        self.partitions.binary_search_by_key(&(topic, partition), |it| (&it.topic, it.partition)).ok()
    }

    /// With `core_nodes`, every core of a broker reports the same partitions, so a report replaces the last.
    pub fn set_deliveries(&mut self, report: &SharePartitionActivity) {
        let SharePartitionActivity {
            in_flight,
            redeliveries,
            discarded,
            dead_letters,
            dead_letter_failures,
            ..
        } = *report;
        if let Some(at) = self.find(&report.topic, report.partition) {
            self.partitions[at].deliveries =
                Some(Deliveries { in_flight, redeliveries, discarded, dead_letters, dead_letter_failures });
        }
    }

    pub fn records(&self) -> Total<i64> {
        self.total(|it| it.lag, i64::saturating_add)
    }

    /// The age of the oldest record that the group has not consumed.
    pub fn seconds(&self) -> Total<f64> {
        self.total(|it| it.lag_seconds, f64::max)
    }

    pub fn deleted(&self) -> i64 {
        self.partitions.iter().map(|it| it.deleted).fold(0, i64::saturating_add)
    }

    /// Names the partitions whose leaders responded, but whose lag is unknown all the same.
    pub fn add_omissions(&self, group: &str, omissions: &mut Omissions) {
        let unknown = self
            .partitions
            .iter()
            .filter(|it| it.end_offset.is_some() && it.lag.is_none() && !it.is_unused());
        let (beyond, uncommitted): (Vec<_>, Vec<_>) = unknown.partition(|it| it.committed_offset.is_some());
        for (partitions, why) in
            [(beyond, "its committed offset is beyond the end"), (uncommitted, "it has no committed offset")]
        {
            let Some(PartitionLag { topic, partition, .. }) = partitions.first() else { continue };
            let more = if partitions.len() > 1 {
                format!(" and {} more", partitions.len() - 1)
            } else {
                String::new()
            };
            let text = format!("the lag of group {group} is unknown in {topic} [{partition}]{more}: {why}");
            omissions.add(OmissionReason::NoCommit, text);
        }
    }

    fn total<T: Copy + Default + PartialOrd>(
        &self,
        of: fn(&PartitionLag) -> Option<T>,
        combine: fn(T, T) -> T,
    ) -> Total<T> {
        let is_partial = self.partitions.iter().any(|it| of(it).is_none() && !it.is_unused());
        let total = self.partitions.iter().filter_map(of).fold(T::default(), combine);
        let is_known = total > T::default() || !(is_partial || self.partitions.is_empty());
        Total { known: is_known.then_some(total), is_partial }
    }
}

impl<T> Total<T> {
    pub fn exact(self) -> Option<T> {
        self.known.filter(|_| !self.is_partial)
    }
}

impl PartitionLag {
    /// Order: the log must be queried after the committed offset, or that may seem to be beyond its end.
    pub fn measure(&mut self, log: &Range<i64>) {
        (self.start_offset, self.end_offset) = (Some(log.start), Some(log.end));
        let Some(committed) = self.committed_offset else { return };
        // A share group's lag has come with its offsets.
        self.lag = self.lag.or(records_behind(committed, log.end));
        self.deleted = (log.start - committed).clamp(0, self.lag.unwrap_or(0).max(0));
        self.lag_seconds = (self.lag.is_some() && self.first_unread().is_none()).then_some(0.0);
    }

    /// Where to look for the record whose age is the lag in seconds.
    pub fn first_unread(&self) -> Option<i64> {
        let first = self.committed_offset?.max(self.start_offset?);
        (first < self.end_offset? && self.lag != Some(0)).then_some(first)
    }

    pub fn set_age(&mut self, search: &AgeSearch, now_ms: i64) {
        self.lag_seconds = match self.first_unread().and_then(|offset| search.result(offset)) {
            Some(NextRecord::None) => Some(0.0),
            // An age of 0 is reserved for a group that has consumed everything.
            Some(NextRecord::Timestamp(time_ms @ 0..)) => Some((now_ms - time_ms).max(1) as f64 / 1e3),
            Some(NextRecord::Timestamp(_)) | None => self.lag_seconds,
        };
    }

    /// Consumers commit no offset for an empty partition.
    pub(crate) fn is_unused(&self) -> bool {
        self.committed_offset.is_none() && self.end_offset.is_some() && self.start_offset == self.end_offset
    }
}

/// Returns the number of offsets from `committed` to the end. It is unknown if the committed offset is beyond
/// the end, as after an unclean leader election: the consumer will then reset its position.
pub fn records_behind(committed: i64, end: i64) -> Option<i64> {
    (committed <= end).then_some(end - committed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_lag_makes_a_total_a_lower_bound_and_never_zero() {
        for (partitions, known, is_partial, deleted) in [
            (&[][..], None, false, 0),
            (&[(Some(5), 0..7), (Some(1), 4..6), (None, 3..3)], Some(7), false, 3),
            (&[(Some(5), 0..5), (None, 3..3)], Some(0), false, 0),
            (&[(Some(5), 0..7), (None, 3..4)], Some(2), true, 0),
            (&[(Some(5), 0..5), (Some(9), 0..5)], None, true, 0),
        ] {
            let measured = |(committed_offset, log): &(Option<i64>, Range<i64>)| {
                let mut it = PartitionLag { committed_offset: *committed_offset, ..Default::default() };
                it.measure(log);
                it
            };
            let (lag, mut omissions) =
                (GroupLag { partitions: partitions.iter().map(measured).collect() }, Omissions::default());
            lag.add_omissions("g", &mut omissions);
            assert_eq!((lag.records(), lag.deleted()), (Total { known, is_partial }, deleted));
            assert_eq!(omissions.is_empty(), !is_partial);
        }
    }
}
