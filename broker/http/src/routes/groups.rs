//! Lists, describes and deletes groups. Members, offsets and lag are collected only for one page.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::admin::groups::{Group, GroupListing};
use client::admin::offset_kind::OffsetKind;
use client::admin::transactions::now_ms;
use client::error::ClientError;
use client::lag::{GroupLag, PartitionLag};
use protocol::error_code::ErrorCode;

use crate::brokers::{Brokers, find_topic};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{SortKey, compare_known};
use crate::route::Route;

use lag::Ages;
use model::{
    Assignment, DescribeGroup, GroupDetail, GroupMember, GroupSummary, Groups, ListGroups, MemberTasks,
    NamedGroup, Trend,
};
use snapshot::Snapshot;
use trend::LagHistory;

mod ages;
mod deliveries;
pub(crate) mod lag;
mod model;
mod reset;
mod snapshot;
mod trend;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/groups", "List groups with their lag", list),
        Route::get("/v1/group", "Describe a group, its members and the lag of each partition", describe),
        Route::delete("/v1/group", "Delete a group that has no members, and its offsets", delete),
        Route::post("/v1/group/reset", "Reset a group's offsets, or preview that", reset::reset)
            .with_preview("preview"),
    ]
}

/// A group, and its lag if the list is sorted by that.
type Candidate<'g> = (&'g GroupListing, Option<i64>);

fn list(caller: &mut Caller<'_>, params: ListGroups) -> Result<Groups, ApiError> {
    let (paging, topic) = (&params.paging, params.topic.as_deref());
    if let Some(topic) = topic {
        find_topic(caller.client, topic)?;
    }
    let mut brokers = Brokers::new(caller)?;
    let all = match topic {
        Some(topic) => groups_of_topic(&mut brokers, topic)?,
        None => all_groups(&mut brokers)?,
    };
    paging.check_rows(brokers.omissions())?;
    let lags = match paging.sort.as_deref() {
        Some("lag") => all_lags(&mut brokers, &all, topic)?,
        _ => Arc::default(),
    };
    let is = |wanted: &Option<String>, value: &str| {
        wanted.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(value))
    };
    let wanted = all
        .iter()
        .filter(|it| paging.matches(&it.name) && is(&params.state, &it.state) && is(&params.kind, &it.kind));
    let mut groups: Vec<Candidate<'_>> = wanted.map(|it| (it, lags.get(&it.name).copied())).collect();
    paging.sort(
        &mut groups,
        &[
            ("id", |a, b| a.0.name.cmp(&b.0.name)),
            ("state", |a, b| a.0.state.cmp(&b.0.state)),
            ("lag", |a, b| a.1.cmp(&b.1)),
        ],
    )?;
    let page = paging.page(groups)?;
    let mut snapshots: Vec<Snapshot> = page.items.iter().map(|it| Snapshot::new(it.0.clone())).collect();
    snapshot::load(&mut brokers, &mut snapshots, topic, |_| true);
    snapshot::hide_forbidden_topics(&mut brokers, &mut snapshots)?;
    lag::measure(&mut brokers, snapshots.iter_mut().map(|it| &mut it.lag).collect(), Ages::Measure)?;
    snapshots.iter().for_each(|it| it.lag.add_omissions(&it.listing.name, brokers.omissions()));
    let (history, now_ms) = (LagHistory::of(brokers.caller.cache), now_ms());
    let mut summaries = snapshots.iter().map(|snapshot| summary(snapshot, topic, &history, now_ms));
    let page = page.map(|_| summaries.next().expect("each group of the page has a snapshot"));
    Ok(Groups { page, completeness: brokers.into_completeness() })
}

fn describe(caller: &mut Caller<'_>, params: DescribeGroup) -> Result<GroupDetail, ApiError> {
    let mut brokers = Brokers::new(caller)?;
    let mut snapshots = [find_group(&mut brokers, &params.id)?];
    snapshot::hide_forbidden_topics(&mut brokers, &mut snapshots)?;
    lag::measure(&mut brokers, snapshots.iter_mut().map(|it| &mut it.lag).collect(), Ages::Measure)?;
    let [mut snapshot] = snapshots;
    snapshot.lag.add_omissions(&params.id, brokers.omissions());
    let deliveries = deliveries::count(&mut brokers, &mut snapshot);
    let history = LagHistory::of(brokers.caller.cache);
    let summary = summary(&snapshot, None, &history, now_ms());
    let members = snapshot.group.as_ref().map(|group| members(group, &snapshot.lag)).unwrap_or_default();
    let mut partitions = snapshot.lag.partitions;
    partitions.retain(|it| params.paging.matches(&it.topic));
    params.paging.sort(&mut partitions, PARTITION_SORT_KEYS)?;
    Ok(GroupDetail {
        summary,
        assignor: snapshot.group.map(|group| group.assignor).unwrap_or_default(),
        members,
        deliveries,
        partitions: params.paging.page(partitions)?,
        history: history.samples(&params.id),
        completeness: brokers.into_completeness(),
    })
}

fn delete(caller: &mut Caller<'_>, params: NamedGroup) -> Result<NamedGroup, ApiError> {
    snapshot::check_id(&params.id)?;
    caller.client.retry(|client| client.delete_group(&params.id))?;
    LagHistory::of(caller.cache).forget(&params.id);
    Ok(params)
}

/// Returns the groups that the caller may describe, sorted by ID.
fn all_groups(brokers: &mut Brokers<'_, '_>) -> Result<Arc<Vec<GroupListing>>, ApiError> {
    brokers.cached("groups", |brokers| {
        let listings = brokers.query(brokers.ids(), |client, node| client.groups_of(node));
        if listings.is_empty() {
            brokers.check()?;
        }
        let mut groups: Vec<GroupListing> = listings.into_iter().flat_map(|(_, groups)| groups).collect();
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        // Two brokers list a group while its coordinator changes.
        groups.dedup_by(|a, b| a.name == b.name);
        Ok(groups)
    })
}

/// Kafka has no index from topics to groups, so this reads all groups' offsets, but no log.
fn groups_of_topic(brokers: &mut Brokers<'_, '_>, topic: &str) -> Result<Arc<Vec<GroupListing>>, ApiError> {
    brokers.cached(&format!("groups of {topic}"), |brokers| {
        let mut snapshots: Vec<Snapshot> = all_groups(brokers)?.iter().cloned().map(Snapshot::new).collect();
        snapshot::load(brokers, &mut snapshots, Some(topic), |group| group.state != "Empty");
        Ok(snapshots.into_iter().filter(|it| !it.lag.partitions.is_empty()).map(|it| it.listing).collect())
    })
}

/// Returns the lag in records of each group that has one, for sorting.
fn all_lags(
    brokers: &mut Brokers<'_, '_>,
    groups: &[GroupListing],
    topic: Option<&str>,
) -> Result<Arc<BTreeMap<String, i64>>, ApiError> {
    brokers.cached(&format!("group lags in {topic:?}"), |brokers| {
        let mut snapshots: Vec<Snapshot> = groups.iter().cloned().map(Snapshot::new).collect();
        snapshot::load(brokers, &mut snapshots, topic, |_| false);
        lag::measure(brokers, snapshots.iter_mut().map(|it| &mut it.lag).collect(), Ages::Skip)?;
        Ok(snapshots.into_iter().filter_map(|it| Some((it.listing.name, it.lag.records().known?))).collect())
    })
}

fn find_group(brokers: &mut Brokers<'_, '_>, id: &str) -> Result<Snapshot, ApiError> {
    snapshot::check_id(id)?;
    let (kind, state, coordinator, group) = match brokers.caller.client.retry(|client| client.group(id)) {
        Ok(Some(group)) => (group.kind.to_owned(), group.state.clone(), group.coordinator, Some(group)),
        Ok(None) => return Err(snapshot::no_such_group(id)),
        // Kafka: a group is not described if it has a topic that the caller may not describe.
        Err(error @ ClientError::Rejected { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
            brokers.report(error);
            let listed = all_groups(brokers)?.iter().find(|it| it.name == id).map(|it| it.kind.clone());
            let kind = listed.unwrap_or_else(|| "consumer".to_owned());
            (kind, "Unknown".to_owned(), brokers.caller.client.coordinator(id)?, None)
        }
        Err(error) => return Err(error.into()),
    };
    let offsets = OffsetKind::of_type(&kind).read(brokers.caller.client, id)?;
    let name = id.to_owned();
    let mut snapshot =
        Snapshot::new(GroupListing { name, kind, protocol_type: String::new(), state, coordinator });
    snapshot.fill(group, Some(&offsets), None);
    Ok(snapshot)
}

/// Also records a sample of the group's offsets.
fn summary(snapshot: &Snapshot, topic: Option<&str>, history: &LagHistory, now_ms: i64) -> GroupSummary {
    let Snapshot { listing, group, lag } = snapshot;
    let (records, seconds, deleted) = (lag.records(), lag.seconds(), lag.deleted());
    let rates = history.record(&listing.name, topic, &lag.partitions, now_ms);
    // Only transaction markers remain if the age is 0.
    let left = if seconds.exact() == Some(0.0) { Some(0) } else { records.known };
    let (trend, catch_up_seconds) = match trend::assess(left, seconds.exact(), rates) {
        _ if deleted > 0 => (Some(Trend::RecordsLost), None),
        // The partitions whose lag is unknown may be worse.
        (Some(Trend::CatchingUp | Trend::Steady), _) if records.is_partial => (None, None),
        assessed => assessed,
    };
    GroupSummary {
        id: listing.name.clone(),
        kind: group.as_ref().map_or(listing.kind.as_str(), |it| it.kind).to_owned(),
        state: group.as_ref().map_or(&listing.state, |it| &it.state).clone(),
        coordinator: listing.coordinator,
        member_count: group.as_ref().map(|it| it.members.len()),
        topics: lag.topics().into_iter().map(str::to_owned).collect(),
        lag: records.known,
        is_lag_partial: records.is_partial,
        deleted,
        lag_seconds: seconds.known,
        is_lag_seconds_partial: seconds.is_partial,
        trend,
        consume_rate: rates.map(|it| it.consume),
        produce_rate: rates.map(|it| it.produce),
        catch_up_seconds,
    }
}

/// Takes the assignments from `lag`, which lacks the topics that the caller may not describe.
fn members(group: &Group, lag: &GroupLag) -> Vec<GroupMember> {
    let members = group.members.iter().map(|member| {
        let assigned = member.partitions.iter().flatten();
        let found: BTreeSet<usize> =
            assigned.flat_map(|(topic, it)| it.iter().filter_map(|index| lag.find(topic, *index))).collect();
        let own: Vec<&PartitionLag> = found.into_iter().map(|at| &lag.partitions[at]).collect();
        let topics = own.chunk_by(|a, b| a.topic == b.topic).map(|of_topic| Assignment {
            topic: of_topic[0].topic.clone(),
            partitions: of_topic.iter().map(|it| it.partition).collect(),
        });
        GroupMember {
            id: member.id.clone(),
            instance_id: member.instance.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            assignment: member.partitions.is_some().then(|| topics.collect()),
            lag: own.iter().filter_map(|it| it.lag).reduce(i64::saturating_add),
            tasks: member.tasks.clone().map(|it| MemberTasks {
                process_id: it.process,
                active: it.active,
                standby: it.standby,
            }),
        }
    });
    members.collect()
}

const PARTITION_SORT_KEYS: &[SortKey<PartitionLag>] = &[
    ("partition", |a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition))),
    ("lag", |a, b| a.lag.cmp(&b.lag)),
    ("lag_seconds", |a, b| compare_known(a.lag_seconds, b.lag_seconds)),
];
