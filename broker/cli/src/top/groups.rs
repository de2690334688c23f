//! Measures the lag of all groups, with a few requests per coordinator and one per consumed topic and leader.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use client::admin::groups::{CommittedOffsets, GroupListing};
use client::admin::lag::records_behind;
use client::admin::log_offsets::available_offsets;
use client::admin::{Client, LATEST};
use client::error::ClientError;

use super::snapshot::GroupRow;

const GROUPS_PER_REQUEST: usize = 1_000;

/// A group as its coordinator describes it. What the coordinator refused to describe is `None`.
pub(super) struct ListedGroup {
    listing: GroupListing,
    members: Option<usize>,
    committed: Option<CommittedOffsets>,
}

/// Log end offsets, by topic and partition.
type LogEnds = BTreeMap<String, BTreeMap<i32, i64>>;

pub(super) fn of_coordinator(client: &mut Client, node: i32) -> Result<Vec<ListedGroup>, ClientError> {
    let mut groups = Vec::new();
    for listings in client.groups_of(node)?.chunks(GROUPS_PER_REQUEST) {
        let names: Vec<String> = listings.iter().map(|it| it.name.clone()).collect();
        let mut described = client.describe_groups(node, &names)?;
        let mut committed = client.committed_of(node, &names)?;
        groups.extend(listings.iter().map(|listing| ListedGroup {
            members: described.remove(&listing.name).and_then(Result::ok).map(|it| it.members.len()),
            committed: committed.remove(&listing.name).and_then(Result::ok),
            listing: listing.clone(),
        }));
    }
    Ok(groups)
}

/// Returns the groups with the largest lag first. Order: the log ends are read after the committed offsets, so
/// that no lag is negative.
pub(super) fn with_lag(
    client: &mut Client,
    groups: Vec<ListedGroup>,
    problems: &mut Vec<String>,
) -> Result<Vec<GroupRow>, ClientError> {
    let consumed: BTreeSet<&String> =
        groups.iter().flat_map(|it| &it.committed).flat_map(BTreeMap::keys).collect();
    let (mut ends, mut errors) = (LogEnds::new(), Vec::new());
    for (topic, _) in client.topics_named(consumed.into_iter().map(String::as_str))?.into_iter().flatten() {
        let indexes: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
        ends.insert(topic.name.clone(), available_offsets(client, &topic, &indexes, LATEST, &mut errors));
    }
    problems.extend(errors.first().map(|error| format!("some lags are unknown: {error}")));
    let row = |group: ListedGroup| GroupRow {
        lag: group.committed.as_ref().and_then(|committed| total_lag(committed, &ends)),
        topics: group.committed.unwrap_or_default().into_keys().collect(),
        members: group.members,
        name: group.listing.name,
        state: group.listing.state,
    };
    let mut rows: Vec<GroupRow> = groups.into_iter().map(row).collect();
    rows.sort_by(|a, b| (Reverse(a.lag), &a.name).cmp(&(Reverse(b.lag), &b.name)));
    Ok(rows)
}

fn total_lag(committed: &CommittedOffsets, ends: &LogEnds) -> Option<i64> {
    let mut total = 0;
    for (topic, partitions) in committed {
        for (index, offset) in partitions.iter().filter(|(_, offset)| **offset >= 0) {
            total += records_behind(*offset, &(0..*ends.get(topic)?.get(index)?))?;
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
        let ends = of_orders(&[(0, 10), (1, 20)]);
        assert_eq!(total_lag(&of_orders(&[(0, 4), (1, 19), (2, -1)]), &ends), Some(7));
        assert_eq!(total_lag(&of_orders(&[(0, 4), (2, 0)]), &ends), None, "partition 2 has no leader");
        assert_eq!(total_lag(&of_orders(&[(0, 11)]), &ends), None, "the offset is beyond the end");
    }
}
