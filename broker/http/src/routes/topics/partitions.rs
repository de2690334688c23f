//! Lists and adds the partitions of a topic.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::activity::placement_name;
use client::admin::cluster::TopicPartition;
use client::admin::{Isolation, Topic};
use client::error::ClientError;
use protocol::messages::DescribeActivityRequest;

use super::listing::Reassignments;
use super::model::{AddPartitions, ChangedTopic, ListPartitions, PartitionDetail};
use crate::brokers::{Brokers, Log, find_topic};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{PartialPage, SortKey, compare_known};

pub(super) fn list(
    caller: &mut Caller<'_>,
    params: ListPartitions,
) -> Result<PartialPage<PartitionDetail>, ApiError> {
    let (topic, _) = find_topic(caller.client, &params.topic)?;
    let mut brokers = Brokers::new(caller)?;
    let mut partitions = replicas(&topic, &Reassignments::of(&mut brokers, std::slice::from_ref(&topic)));
    partitions.retain(|index, _| params.paging.matches(&index.to_string()));
    let may_describe_cluster = add_activity(&mut brokers, &topic, &mut partitions);
    let mut partitions: Vec<PartitionDetail> = partitions.into_values().collect();
    params.paging.sort(&mut partitions, SORT_KEYS)?;
    let mut page = params.paging.page(partitions)?;
    let logs: Vec<Log<'_>> = page.items.iter().map(|it| (&topic, it.partition)).collect();
    for (it, range) in page.items.iter_mut().zip(brokers.ranges(&logs, Isolation::ReadUncommitted)) {
        (it.start_offset, it.end_offset) = range.map(|range| (range.start, range.end)).unzip();
    }
    if may_describe_cluster {
        add_sizes(&mut brokers, &topic, &mut page.items);
    }
    Ok(page.partial(brokers.into_completeness()))
}

pub(super) fn add(caller: &mut Caller<'_>, params: AddPartitions) -> Result<ChangedTopic, ApiError> {
    let (topic, _) = find_topic(caller.client, &params.topic)?;
    if topic.is_internal {
        let message =
            format!("{} is an internal topic; its coordinators depend on its partition count", topic.name);
        return Err(ApiError::conflict(message));
    }
    caller.client.create_partitions(&topic.name, params.count, None, false)?;
    Ok(ChangedTopic { name: topic.name, partitions: params.count })
}

fn replicas(topic: &Topic, reassignments: &Reassignments) -> BTreeMap<i32, PartitionDetail> {
    let under_replicated = reassignments.under_replicated(topic);
    let details = topic.partitions.iter().map(|it| PartitionDetail {
        partition: it.index,
        leader: it.leader,
        leader_epoch: it.leader_epoch,
        replicas: it.replicas.clone(),
        isr: it.isr.clone(),
        offline_replicas: it.offline.clone(),
        adding_replicas: reassignments.adding(topic, it).to_vec(),
        is_under_replicated: under_replicated.contains(&it.index),
        ..PartitionDetail::default()
    });
    details.map(|it| (it.partition, it)).collect()
}

/// Returns false if the caller is known not to be allowed to describe the cluster. An attempt on every poll
/// would flood the audit log.
fn add_activity(
    brokers: &mut Brokers<'_, '_>,
    topic: &Topic,
    partitions: &mut BTreeMap<i32, PartitionDetail>,
) -> bool {
    let request = DescribeActivityRequest {
        topics: Some(Vec::new()),
        partition_topics: Some(vec![topic.name.clone()]),
        ..Default::default()
    };
    let leaders: BTreeSet<i32> = partitions.values().filter_map(|it| it.leader).collect();
    let responses = brokers.query(leaders, |client, node| match client.activity_of(node, &request) {
        Err(ClientError::Unsupported { .. }) => Ok(None),
        response => response.map(Some),
    });
    let mut may_describe_cluster = true;
    for (node, response) in responses {
        let Some(response) = response else { continue };
        may_describe_cluster &= !response.cores.is_empty();
        for replica in response.partitions.iter().filter(|it| it.topic == topic.name) {
            let Some(it) = partitions.get_mut(&replica.partition).filter(|it| it.leader == Some(node)) else {
                continue;
            };
            (it.core, it.placement) = (Some(replica.core), Some(placement_name(replica.placement)));
            (it.load, it.records_in_rate) = (Some(replica.load), Some(replica.records_in_rate));
            (it.bytes_in_rate, it.bytes_out_rate) =
                (Some(replica.bytes_in_rate), Some(replica.bytes_out_rate));
        }
    }
    may_describe_cluster
}

fn add_sizes(brokers: &mut Brokers<'_, '_>, topic: &Topic, partitions: &mut [PartitionDetail]) {
    let mut led: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for it in partitions.iter() {
        if let Some(leader) = it.leader {
            led.entry(leader).or_default().push((topic.name.clone(), it.partition));
        }
    }
    let responses =
        brokers.query(led.keys().copied(), |client, node| client.log_dirs_of(node, Some(&led[&node])));
    let dirs = responses.iter().flat_map(|(_, dirs)| dirs);
    let replicas = dirs.flat_map(|dir| &dir.topics).flat_map(|topic| &topic.partitions);
    let sizes: BTreeMap<i32, i64> =
        replicas.filter(|it| !it.is_future_key).map(|it| (it.partition_index, it.partition_size)).collect();
    partitions.iter_mut().for_each(|it| it.size_bytes = sizes.get(&it.partition).copied());
}

const SORT_KEYS: &[SortKey<PartitionDetail>] = &[
    ("partition", |a, b| a.partition.cmp(&b.partition)),
    ("leader", |a, b| a.leader.cmp(&b.leader)),
    ("core", |a, b| (a.leader, a.core).cmp(&(b.leader, b.core))),
    ("load", |a, b| compare_known(a.load, b.load)),
    ("records_in_rate", |a, b| compare_known(a.records_in_rate, b.records_in_rate)),
    ("bytes_in_rate", |a, b| compare_known(a.bytes_in_rate, b.bytes_in_rate)),
    ("bytes_out_rate", |a, b| compare_known(a.bytes_out_rate, b.bytes_out_rate)),
];
