//! Consumer groups, their consumers and assignments, and lag.

use std::collections::BTreeMap;

use client::Client;
use client::admin::groups::{Group, GroupListing, Member, SHARE, STREAMS};
use client::admin::{Isolation, LATEST, Topic};
use client::error::ClientError;
use cluster::groups::consumer_protocol::PROTOCOL_TYPE;
use protocol::error_code::ErrorCode;
use serde_json::json;

use super::object::{Location, Object};
use super::request::Request;
use crate::brokers::{Brokers, Log};
use crate::rest::error::RestError;

const GROUPS_PER_REQUEST: usize = 500;

/// The group that a path names, with only the selected consumers.
struct NamedGroup {
    name: String,
    at: Location,
    group: Group,
}

struct Lag<'g> {
    topic: String,
    partition: i32,
    committed: i64,
    end: i64,
    consumer: Option<&'g Member>,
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
    let describe = |lag: &Lag<'_>| {
        let fields = json!({
            "consumer_group_id": named.name,
            "topic_name": lag.topic,
            "partition_id": lag.partition,
            "current_offset": lag.committed,
            "log_end_offset": lag.end,
            "lag": lag.records(),
            "consumer_id": lag.consumer.map_or("", |it| &it.id),
            "instance_id": lag.consumer.map(|it| &it.instance),
            "client_id": lag.consumer.map_or("", |it| &it.client_id),
        });
        named.at.item("lag", &lag.topic).item("partition", lag.partition).object("KafkaConsumerLag", fields)
    };
    Ok(named.lags(request)?.iter().map(describe).collect())
}

pub(super) fn lag_summary(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let named = NamedGroup::find(request)?;
    let lags = named.lags(request)?;
    let max = lags.iter().max_by_key(|it| it.records());
    let consumer = max.and_then(|it| it.consumer);
    let fields = json!({
        "consumer_group_id": named.name,
        "max_lag_consumer_id": consumer.map_or("", |it| &it.id),
        "max_lag_instance_id": consumer.map(|it| &it.instance),
        "max_lag_client_id": consumer.map_or("", |it| &it.client_id),
        "max_lag_topic_name": max.map_or("", |it| &it.topic),
        "max_lag_partition_id": max.map_or(-1, |it| it.partition),
        "max_lag": max.map_or(0, Lag::records),
        "total_lag": lags.iter().map(Lag::records).fold(0, i64::saturating_add),
        "max_lag_consumer": consumer.map(|it| named.at.item("consumer", &it.id).link()),
        "max_lag_partition": max.map(|it| request.cluster.partition(&it.topic, it.partition).link()),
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

    /// The lag of each selected partition that is assigned or has a committed offset.
    fn lags(&self, request: &mut Request<'_, '_>) -> Result<Vec<Lag<'_>>, RestError> {
        let (owners, mut committed) =
            (self.owners(), request.caller.client.retry(|it| it.committed(&self.name))?);
        for (topic, index) in owners.keys() {
            committed.entry((*topic).to_owned()).or_default().entry(*index).or_insert(-1);
        }
        let topics = request.caller.client.topics_named(committed.keys().map(String::as_str))?;
        let topics: BTreeMap<&String, &Topic> =
            topics.iter().flatten().map(|(it, _)| (&it.name, it)).collect();
        let (mut logs, mut offsets) = (Vec::<Log<'_>>::new(), Vec::new());
        for (name, topic) in topics {
            for (&index, &offset) in committed.get(name).into_iter().flatten() {
                if topic.partition(index).is_some() && request.path.has_partition(name, index) {
                    logs.push((topic, index));
                    offsets.push(offset);
                }
            }
        }
        let mut brokers = Brokers::new(request.caller)?;
        let ends = brokers.offsets(&logs, LATEST, Isolation::ReadUncommitted);
        brokers.check()?;
        let lags =
            logs.into_iter().zip(offsets).zip(ends).filter_map(|(((topic, partition), committed), end)| {
                let consumer = owners.get(&(topic.name.as_str(), partition)).copied();
                Some(Lag { topic: topic.name.clone(), partition, committed, end: end?, consumer })
            });
        Ok(lags.collect())
    }
}

impl Lag<'_> {
    /// Zero without a committed offset, since only the consumer knows where it started.
    fn records(&self) -> i64 {
        if self.committed < 0 { 0 } else { (self.end - self.committed).max(0) }
    }
}
