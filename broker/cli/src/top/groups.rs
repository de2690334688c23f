//! Measures the lag of all groups, with a few requests per broker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::{EARLIEST, Isolation, LATEST, Topic};
use client::error::ClientError;
use client::lag::GroupLag;
use client::omissions::{OmissionReason, Omissions};

use super::snapshot::GroupRow;
use crate::group::lag_figures::LagFigures;

const GROUPS_PER_REQUEST: usize = 1_000;

/// A group as its coordinator describes it. What the coordinator refused to describe is missing.
pub(super) struct ListedGroup {
    state: String,
    members: Option<usize>,
    lag: Result<GroupLag, ClientError>,
}

/// Groups by name.
pub(super) type Groups = BTreeMap<String, ListedGroup>;
type Topics = BTreeMap<String, Topic>;
type Logs = BTreeMap<TopicPartition, Range<i64>>;

pub(super) fn of_coordinator(client: &mut Client, node: i32) -> Result<Groups, ClientError> {
    let mut groups = Groups::new();
    for listings in client.groups_of(node)?.chunks(GROUPS_PER_REQUEST) {
        let names: Vec<String> = listings.iter().map(|it| it.name.clone()).collect();
        let mut described = client.describe_groups(node, &names)?;
        let mut offsets = client.offsets_of(node, listings)?;
        for (name, listing) in names.into_iter().zip(listings) {
            let group = described.remove(&name).and_then(Result::ok);
            let offsets = offsets.remove(&name).unwrap_or(Ok(Default::default()));
            let lag = offsets.map(|offsets| GroupLag::new(group.as_ref(), &offsets));
            let members = group.map(|it| it.members.len());
            groups.insert(name, ListedGroup { state: listing.state.clone(), members, lag });
        }
    }
    Ok(groups)
}

/// Describes the groups' topics, as far as they exist and the user may.
pub(super) fn consumed_topics(client: &mut Client, groups: &Groups) -> Result<Topics, ClientError> {
    // Naming a forbidden topic would write a denial to the audit log at every refresh.
    let names: BTreeSet<&str> = groups.values().flat_map(|it| &it.lag).flat_map(GroupLag::topics).collect();
    let topics = client.topics()?.into_iter().filter(|it| names.contains(it.name.as_str()));
    Ok(topics.map(|topic| (topic.name.clone(), topic)).collect())
}

/// Returns the offsets of the topics' partitions that `node` leads, without those that have an error.
pub(super) fn logs(client: &mut Client, node: i32, topics: &Topics) -> Result<Logs, ClientError> {
    let all = topics.values().flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.as_str(), it)));
    let led: Vec<_> =
        all.filter(|(_, it)| it.leader == Some(node)).map(|(name, it)| (name, it.index)).collect();
    let mut at = |timestamp| {
        let queries: Vec<_> = led.iter().map(|&(name, index)| (name, index, timestamp)).collect();
        client.offsets_from(node, &queries, Isolation::ReadUncommitted)
    };
    let offsets = at(EARLIEST)?.into_iter().zip(at(LATEST)?);
    let logs = led.iter().zip(offsets).filter_map(|(&(name, index), (start, end))| {
        Some(((name.to_owned(), index), start.ok()?..end.ok()?))
    });
    Ok(logs.collect())
}

/// Returns the groups that have lost records first, then by their lag and by name.
pub(super) fn with_lag(
    groups: Groups,
    topics: &Topics,
    logs: &Logs,
    omissions: &mut Omissions,
) -> Vec<GroupRow> {
    let mut rows = Vec::new();
    for (name, ListedGroup { state, members, lag }) in groups {
        let Ok(mut lag) = lag.map_err(|error| omissions.add_error(&error)) else {
            rows.push(GroupRow { name, state, members, topics: Vec::new(), lag: LagFigures::unknown() });
            continue;
        };
        lag.partitions.retain(|it| it.committed_offset.is_some() || topics.contains_key(&it.topic));
        lag.complete(topics);
        for it in &mut lag.partitions {
            match logs.get(&(it.topic.clone(), it.partition)) {
                Some(log) => it.measure(log),
                None if !topics.contains_key(&it.topic) => {
                    let text = format!("some lags are unknown: there is no topic {}", it.topic);
                    omissions.add(OmissionReason::Deleted, text);
                }
                None => {
                    let text =
                        format!("some lags are unknown: {} [{}] is not available", it.topic, it.partition);
                    omissions.add(OmissionReason::Unavailable, text);
                }
            }
        }
        lag.add_omissions(&name, omissions);
        let topics = lag.topics().into_iter().map(str::to_owned).collect();
        rows.push(GroupRow { name, state, members, topics, lag: LagFigures::of(&lag) });
    }
    rows.sort_by_key(|row| Reverse((row.lag.deleted > 0, row.lag.lag_at_least)));
    rows
}
