//! What the coordinators know of groups: their members and their offsets.

use std::collections::BTreeMap;

use client::admin::groups::{Group, GroupListing, GroupOffsets, GroupResults};
use client::error::ClientError;
use client::lag::{GroupLag, PartitionLag};

use crate::brokers::Brokers;
use crate::error::ApiError;
use crate::routes::topics::listing;

pub(super) struct Snapshot {
    pub(super) listing: GroupListing,
    /// `None` if the group was not described.
    pub(super) group: Option<Group>,
    pub(super) lag: GroupLag,
}

/// Brokers limit the groups in one request.
const GROUPS_PER_REQUEST: usize = 10_000;
const ID_BYTES_MAX: usize = i16::MAX as usize;

impl Snapshot {
    pub(super) fn new(listing: GroupListing) -> Self {
        Self { listing, group: None, lag: GroupLag::default() }
    }

    /// Collects the partitions that are assigned or have an offset, of all topics or only of one.
    pub(super) fn fill(&mut self, group: Option<Group>, offsets: Option<&GroupOffsets>, only: Option<&str>) {
        self.lag = GroupLag::new(group.as_ref(), offsets.unwrap_or(&GroupOffsets::default()));
        self.lag.partitions.retain(|it| only.is_none_or(|only| only == it.topic));
        self.group = group;
    }
}

/// Loads the offsets of all the groups and the members of some, with a few requests per coordinator.
pub(super) fn load(
    brokers: &mut Brokers<'_, '_>,
    snapshots: &mut [Snapshot],
    topic: Option<&str>,
    needs_members: impl Fn(&GroupListing) -> bool,
) {
    for snapshots in snapshots.chunks_mut(GROUPS_PER_REQUEST) {
        let mut names: BTreeMap<i32, (Vec<GroupListing>, Vec<String>)> = BTreeMap::new();
        for Snapshot { listing, .. } in snapshots.iter() {
            let (all, described) = names.entry(listing.coordinator).or_default();
            all.push(listing.clone());
            described.extend(needs_members(listing).then(|| listing.name.clone()));
        }
        let responses = brokers.query(names.keys().copied(), |client, node| {
            let (all, described) = &names[&node];
            let groups = match described.is_empty() {
                true => GroupResults::new(),
                false => client.describe_groups(node, described)?,
            };
            Ok((groups, client.offsets_of(node, all)?))
        });
        let mut responses: BTreeMap<i32, _> = responses.into_iter().collect();
        for snapshot in snapshots {
            let Some((groups, offsets)) = responses.get_mut(&snapshot.listing.coordinator) else { continue };
            let group = successful(brokers, groups.remove(&snapshot.listing.name));
            let offsets = successful(brokers, offsets.remove(&snapshot.listing.name));
            snapshot.fill(group, offsets.as_ref(), topic);
        }
    }
}

/// The broker omits the offsets of topics that the caller may not describe, but not a classic group's
/// assignments of them. Looking up such a topic by name would write a denial to the audit log on every poll.
pub(super) fn hide_forbidden_topics(
    brokers: &mut Brokers<'_, '_>,
    snapshots: &mut [Snapshot],
) -> Result<(), ApiError> {
    let has_offset = |of_topic: &[PartitionLag]| of_topic.iter().any(|it| it.committed_offset.is_some());
    if snapshots.iter().all(|it| it.lag.partitions.chunk_by(|a, b| a.topic == b.topic).all(has_offset)) {
        return Ok(());
    }
    let topics = listing::all(brokers)?;
    for snapshot in snapshots {
        snapshot.lag.partitions.retain(|it| {
            it.committed_offset.is_some()
                || topics.binary_search_by(|topic| topic.name().cmp(&it.topic)).is_ok()
        });
    }
    Ok(())
}

pub(super) fn check_id(id: &str) -> Result<(), ApiError> {
    if id.len() > ID_BYTES_MAX {
        return Err(ApiError::bad_request(format!("a group ID has at most {ID_BYTES_MAX} bytes")));
    }
    Ok(())
}

pub(super) fn no_such_group(id: &str) -> ApiError {
    ApiError::not_found(format!("there is no group {id}"))
}

fn successful<T>(brokers: &mut Brokers<'_, '_>, result: Option<Result<T, ClientError>>) -> Option<T> {
    result?.map_err(|error| brokers.report(error)).ok()
}
