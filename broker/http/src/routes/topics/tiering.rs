//! Lists the sizes, backlog and last error of each partition of a tiered topic.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::Topic;
use client::admin::tiering::known;
use protocol::messages::describe_tiering_response::TieredPartition;

use super::model::{ListTiering, PartitionTiering};
use crate::brokers::{Brokers, find_topic};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{PartialPage, SortKey};

pub(super) fn list(
    caller: &mut Caller<'_>,
    params: ListTiering,
) -> Result<PartialPage<PartitionTiering>, ApiError> {
    let (topic, _) = find_topic(caller.client, &params.topic)?;
    let mut brokers = Brokers::new(caller)?;
    let mut reported = query(&mut brokers, &topic);
    if reported.is_empty() {
        brokers.check()?;
        return Ok(params.paging.page(Vec::new())?.partial(brokers.into_completeness()));
    }
    let wanted = topic.partitions.iter().filter(|it| params.paging.matches(&it.index.to_string()));
    let unknown = |partition| PartitionTiering { partition, ..PartitionTiering::default() };
    let mut partitions: Vec<_> =
        wanted.map(|it| reported.remove(&it.index).unwrap_or_else(|| unknown(it.index))).collect();
    params.paging.sort(&mut partitions, SORT_KEYS)?;
    topic.by_leader(&topic.indexes()).1.into_iter().for_each(|error| brokers.report(error));
    Ok(params.paging.page(partitions)?.partial(brokers.into_completeness()))
}

/// Returns the partitions that their leaders report as tiered.
pub(super) fn query(brokers: &mut Brokers<'_, '_>, topic: &Topic) -> BTreeMap<i32, PartitionTiering> {
    let leaders: BTreeSet<i32> = topic.partitions.iter().filter_map(|it| it.leader).collect();
    let responses = brokers.query(leaders, |client, node| client.tiering_of(node, &topic.name));
    let mut reported: Vec<_> = responses.into_iter().flat_map(|(_, partitions)| partitions).collect();
    // During an election two brokers may report a partition, and the newer leader wins.
    reported.sort_by_key(|it| it.leader_epoch);
    reported.into_iter().map(|it| (it.partition, it.into())).collect()
}

impl From<TieredPartition> for PartitionTiering {
    fn from(it: TieredPartition) -> Self {
        Self {
            partition: it.partition,
            start_offset: known(it.log_start_offset),
            local_start_offset: known(it.local_start_offset),
            last_tiered_offset: known(it.last_tiered_offset),
            local_bytes: known(it.local_bytes),
            remote_segments: known(it.remote_segments),
            remote_bytes: known(it.remote_bytes),
            copy_backlog_segments: known(it.copy_backlog_segments),
            copy_backlog_bytes: known(it.copy_backlog_bytes),
            delete_backlog_segments: known(it.delete_backlog_segments),
            last_error_ms: known(it.last_error_ms),
            last_error: it.last_error,
            is_failing: Some(it.is_failing),
        }
    }
}

const SORT_KEYS: &[SortKey<PartitionTiering>] = &[
    ("partition", |a, b| a.partition.cmp(&b.partition)),
    ("local_bytes", |a, b| a.local_bytes.cmp(&b.local_bytes)),
    ("remote_bytes", |a, b| a.remote_bytes.cmp(&b.remote_bytes)),
    ("copy_backlog_bytes", |a, b| a.copy_backlog_bytes.cmp(&b.copy_backlog_bytes)),
    ("last_error_ms", |a, b| a.last_error_ms.cmp(&b.last_error_ms)),
];
