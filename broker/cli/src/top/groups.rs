//! Measures the lag of all groups, with a few requests per broker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::admin::groups::{CommittedOffsets, GroupOffsets};
use client::admin::lag::records_behind;
use client::admin::{LATEST, Target, Topic};
use client::error::ClientError;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::snapshot::GroupRow;

const GROUPS_PER_REQUEST: usize = 1_000;

/// A group as its coordinator describes it. What the coordinator refused to describe is `None`.
pub(super) struct ListedGroup {
    state: String,
    members: Option<usize>,
    committed: Option<CommittedOffsets>,
    /// A share group's lag does not follow from its offsets, because later records may be settled too.
    share_lag: Option<i64>,
}

/// Groups by name.
pub(super) type Groups = BTreeMap<String, ListedGroup>;
/// Log end offsets, by topic and partition.
type LogEnds = BTreeMap<(String, i32), i64>;

pub(super) fn of_coordinator(client: &mut Client, node: i32) -> Result<Groups, ClientError> {
    let mut groups = Groups::new();
    for listings in client.groups_of(node)?.chunks(GROUPS_PER_REQUEST) {
        let names: Vec<String> = listings.iter().map(|it| it.name.clone()).collect();
        let mut described = client.describe_groups(node, &names)?;
        let mut offsets = client.offsets_of(node, listings)?;
        for (name, listing) in names.into_iter().zip(listings) {
            let members = described.remove(&name).and_then(Result::ok).map(|it| it.members.len());
            let offsets = offsets.remove(&name).and_then(Result::ok);
            let share_lag = offsets.as_ref().and_then(GroupOffsets::total_share_lag);
            let (state, committed) = (listing.state.clone(), offsets.map(|it| it.positions));
            groups.insert(name, ListedGroup { state, members, committed, share_lag });
        }
    }
    Ok(groups)
}

/// Describes the topics for which the groups have committed offsets, as far as they still exist.
pub(super) fn consumed_topics(client: &mut Client, groups: &Groups) -> Result<Vec<Topic>, ClientError> {
    let names: BTreeSet<&String> =
        groups.values().flat_map(|it| &it.committed).flat_map(BTreeMap::keys).collect();
    let described = client.topics_named(names.into_iter().map(String::as_str))?;
    Ok(described.into_iter().flatten().map(|(topic, _)| topic).collect())
}

/// Returns the ends of the topics' partitions that `node` leads, without those that have an error.
pub(super) fn log_ends(client: &mut Client, node: i32, topics: &[Topic]) -> Result<LogEnds, ClientError> {
    let latest = |partition_index| ListOffsetsPartition {
        partition_index,
        current_leader_epoch: -1,
        timestamp: LATEST,
    };
    let led = |topic: &Topic| {
        let partitions = topic.partitions.iter().filter(|it| it.leader == Some(node));
        ListOffsetsTopic {
            name: topic.name.clone(),
            partitions: partitions.map(|it| latest(it.index)).collect(),
        }
    };
    let topics = topics.iter().map(led).filter(|it| !it.partitions.is_empty()).collect();
    let request =
        ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics, timeout_ms: client.timeout_ms() };
    let response: ListOffsetsResponse = client.request(Target::Node(node), &request, i16::MAX)?;
    let mut ends = LogEnds::new();
    for topic in response.topics {
        let found = topic.partitions.iter().filter(|it| it.error_code == 0);
        ends.extend(found.map(|it| ((topic.name.clone(), it.partition_index), it.offset)));
    }
    Ok(ends)
}

/// Describes the first partition whose end is unknown.
pub(super) fn find_missing_end(topics: &[Topic], ends: &LogEnds) -> Option<String> {
    let mut all =
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.clone(), it.index)));
    let (topic, index) = all.find(|partition| !ends.contains_key(partition))?;
    Some(format!("some lags are unknown: {topic} [{index}] is not available"))
}

/// Returns the groups with the largest lag first, and then by name.
pub(super) fn with_lag(groups: Groups, ends: &LogEnds) -> Vec<GroupRow> {
    let row = |(name, group): (String, ListedGroup)| GroupRow {
        lag: group.share_lag.or_else(|| total_lag(group.committed.as_ref()?, ends)),
        topics: group.committed.unwrap_or_default().into_keys().collect(),
        members: group.members,
        name,
        state: group.state,
    };
    let mut rows: Vec<GroupRow> = groups.into_iter().map(row).collect();
    rows.sort_by_key(|row| Reverse(row.lag));
    rows
}

fn total_lag(committed: &CommittedOffsets, ends: &LogEnds) -> Option<i64> {
    let mut total = 0;
    for (topic, partitions) in committed {
        for (index, offset) in partitions.iter().filter(|(_, offset)| **offset >= 0) {
            total += records_behind(*offset, &(0..*ends.get(&(topic.clone(), *index))?))?;
        }
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_unknown_if_any_partition_is() {
        let of_orders =
            |offsets: &[(i32, i64)]| [("orders".to_owned(), offsets.iter().copied().collect())].into();
        let ends = [(0, 10), (1, 20)].map(|(index, end)| (("orders".to_owned(), index), end)).into();
        assert_eq!(total_lag(&of_orders(&[(0, 4), (1, 19), (2, -1)]), &ends), Some(7));
        assert_eq!(total_lag(&of_orders(&[(0, 4), (2, 0)]), &ends), None, "partition 2 has no leader");
        assert_eq!(total_lag(&of_orders(&[(0, 11)]), &ends), None, "the offset is beyond the end");
    }
}
