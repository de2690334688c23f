//! Consumer groups, their consumers and assignments, and lag. Lags include the partitions without a consumer,
//! and their `current_offset` is -1 if none is committed. Confluent's format has no unknown lag, so without a
//! committed offset within the log, all of the log counts.

use std::collections::BTreeMap;

use client::Client;
use client::admin::groups::{Group, GroupListing, Member, SHARE, STREAMS};
use client::error::ClientError;
use client::lag::{GroupLag, PartitionLag};
use cluster::groups::consumer_protocol::PROTOCOL_TYPE;
use protocol::error_code::ErrorCode;
use serde_json::json;

use super::object::{Location, Object};
use super::request::Request;
use crate::brokers::Brokers;
use crate::rest::error::{RETRIABLE, RestError};
use crate::routes::groups::lag::{self, Ages};

const GROUPS_PER_REQUEST: usize = 500;

/// The group that a path names, with only the selected consumers.
struct NamedGroup {
    name: String,
    at: Location,
    group: Group,
}

pub(super) fn select(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let client = &mut *request.caller.client;
    let mut listings = match &request.path.group {
        Some(name) => client.retry(|it| it.coordinator(name).and_then(|node| it.groups_of(node)))?,
        None => client.retry(Client::groups)?,
    };
    listings.retain(|it| request.path.group.as_ref().is_none_or(|name| *name == it.name));
    listings.retain(|it| it.protocol_type.is_empty() || it.protocol_type == PROTOCOL_TYPE);
    listings.sort_by_key(|it| it.coordinator);
    let mut objects = BTreeMap::new();
    for chunk in
        listings.chunk_by(|a, b| a.coordinator == b.coordinator).flat_map(|it| it.chunks(GROUPS_PER_REQUEST))
    {
        let names: Vec<String> = chunk.iter().map(|it| it.name.clone()).collect();
        let mut groups = client.describe_groups(chunk[0].coordinator, &names)?;
        // DESCRIBE on the cluster lists all groups, but does not describe them.
        groups.retain(|_, it| {
            it.as_ref().err().and_then(ClientError::code) != Some(ErrorCode::GROUP_AUTHORIZATION_FAILED)
        });
        for listing in chunk {
            let group = groups.remove(&listing.name).transpose()?;
            objects.extend(group.map(|group| (&listing.name, describe(&request.cluster, listing, &group))));
        }
    }
    Ok(objects.into_values().collect())
}

pub(super) fn consumers(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let NamedGroup { name, at, group } = NamedGroup::find(request)?;
    let describe = |member: &Member| {
        let at = at.item("consumer", &member.id);
        let fields = json!({
            "consumer_group_id": name,
            "consumer_id": member.id,
            "instance_id": member.instance,
            "client_id": member.client_id,
            "assignments": at.link_to("assignments"),
        });
        at.object("KafkaConsumer", fields)
    };
    Ok(group.members.iter().map(describe).collect())
}

pub(super) fn assignments(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let named = NamedGroup::find(request)?;
    if named.group.members.is_empty() {
        return Err(request.not_found());
    }
    let mut owners = named.owners();
    owners.retain(|(topic, index), _| request.path.has_partition(topic, *index));
    let describe = |((topic, index), member): ((&str, i32), &Member)| {
        let fields = json!({
            "consumer_group_id": named.name,
            "consumer_id": member.id,
            "topic_name": topic,
            "partition_id": index,
            "partition": request.cluster.partition(topic, index).link(),
            "lag": named.at.item("lag", topic).item("partition", index).link(),
        });
        let at = named.at.item("consumer", &member.id).item("assignment", topic).item("partition", index);
        at.object("KafkaConsumerAssignment", fields)
    };
    Ok(owners.into_iter().map(describe).collect())
}

pub(super) fn lags(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let named = NamedGroup::find(request)?;
    let describe = |(it, lag): &(PartitionLag, i64)| {
        let consumer = named.member(it);
        let fields = json!({
            "consumer_group_id": named.name,
            "topic_name": it.topic,
            "partition_id": it.partition,
            "current_offset": it.committed_offset.unwrap_or(-1),
            "log_end_offset": it.end_offset,
            "lag": lag,
            "consumer_id": consumer.map_or("", |it| &it.id),
            "instance_id": consumer.map(|it| &it.instance),
            "client_id": consumer.map_or("", |it| &it.client_id),
        });
        named.at.item("lag", &it.topic).item("partition", it.partition).object("KafkaConsumerLag", fields)
    };
    Ok(named.lags(request)?.iter().map(describe).collect())
}

pub(super) fn lag_summary(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let named = NamedGroup::find(request)?;
    let lags = named.lags(request)?;
    let (max, max_lag) = lags.iter().max_by_key(|(_, lag)| lag).ok_or_else(|| {
        RestError::new(404, format!("group {} has neither offsets nor assigned partitions", named.name))
    })?;
    let consumer = named.member(max);
    let fields = json!({
        "consumer_group_id": named.name,
        "max_lag_consumer_id": consumer.map_or("", |it| &it.id),
        "max_lag_instance_id": consumer.map(|it| &it.instance),
        "max_lag_client_id": consumer.map_or("", |it| &it.client_id),
        "max_lag_topic_name": max.topic,
        "max_lag_partition_id": max.partition,
        "max_lag": max_lag,
        "total_lag": lags.iter().map(|(_, lag)| *lag).fold(0, i64::saturating_add),
        "max_lag_consumer": consumer.map(|it| named.at.item("consumer", &it.id).link()),
        "max_lag_partition": request.cluster.partition(&max.topic, max.partition).link(),
    });
    Ok(vec![named.at.child("lag-summary", "lag-summary").object("KafkaConsumerGroupLagSummary", fields)])
}

fn describe(cluster: &Location, listing: &GroupListing, group: &Group) -> Object {
    let at = cluster.item("consumer-group", &listing.name);
    let fields = json!({
        "consumer_group_id": listing.name,
        "is_simple": listing.protocol_type.is_empty(),
        "partition_assignor": group.assignor,
        "state": group.state.replace("Rebalance", "_Rebalance").to_uppercase(),
        "type": group.kind.to_uppercase(),
        "coordinator": cluster.item("broker", group.coordinator).link(),
        "consumers": at.link_to("consumers"),
        "lag_summary": at.link_to("lag-summary"),
    });
    at.object("KafkaConsumerGroup", fields)
}

impl NamedGroup {
    fn find(request: &mut Request<'_, '_>) -> Result<Self, RestError> {
        let name = request.path.group.clone().unwrap_or_default();
        let group = request.caller.client.retry(|it| it.group(&name))?;
        let group = group.filter(|it| ![SHARE, STREAMS].contains(&it.kind));
        let mut group = group.ok_or_else(|| RestError::new(404, format!("there is no group {name}")))?;
        group.members.retain(|it| request.path.consumer.as_ref().is_none_or(|id| *id == it.id));
        group.members.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(Self { at: request.cluster.item("consumer-group", &name), name, group })
    }

    fn owners(&self) -> BTreeMap<(&str, i32), &Member> {
        let mut owners = BTreeMap::new();
        for member in &self.group.members {
            for (topic, indexes) in member.partitions.iter().flatten() {
                owners.extend(indexes.iter().map(|index| ((topic.as_str(), *index), member)));
            }
        }
        owners
    }

    fn member(&self, partition: &PartitionLag) -> Option<&Member> {
        let id = partition.member_id.as_ref()?;
        self.group.members.get(self.group.members.binary_search_by_key(&id, |it| &it.id).ok()?)
    }

    /// The selected partitions, each with its lag. Fails if it cannot be measured for one of them.
    fn lags(&self, request: &mut Request<'_, '_>) -> Result<Vec<(PartitionLag, i64)>, RestError> {
        let committed = request.caller.client.retry(|it| it.committed(&self.name))?;
        let mut lag = GroupLag::new(Some(&self.group), &committed.into());
        lag.partitions.retain(|it| request.path.topic.as_ref().is_none_or(|name| *name == it.topic));
        let mut topics = BTreeMap::new();
        for found in request.caller.client.topics_named(lag.topics())? {
            if !matches!(found, Err(ClientError::NoSuchTopic(_))) {
                let (topic, _) = found?;
                topics.insert(topic.name.clone(), topic);
            }
        }
        lag.partitions
            .retain(|it| topics.get(&it.topic).is_some_and(|topic| topic.partition(it.partition).is_some()));
        let mut brokers = Brokers::new(request.caller)?;
        lag::measure(&mut brokers, vec![&mut lag], Ages::Skip)?;
        lag.partitions.retain(|it| request.path.has_partition(&it.topic, it.partition));
        let with_lag = |it: PartitionLag| {
            let Some((start, end)) = it.start_offset.zip(it.end_offset) else {
                brokers.check()?;
                let why = format!("the offsets of {} [{}] are unknown", it.topic, it.partition);
                return Err(RestError::new(RETRIABLE, why));
            };
            let lag = it.lag.unwrap_or(end - start);
            Ok((it, lag))
        };
        lag.partitions.into_iter().map(with_lag).collect()
    }
}
