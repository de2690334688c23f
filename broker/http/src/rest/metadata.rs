//! The brokers, topics and partitions of v2.

use std::collections::BTreeMap;

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use client::Client;
use client::admin::{Partition, Resource, ResourceKind, Topic, log_offsets};
use cluster::access::Operation;
use serde_json::{Value, json};

use super::call::{Call, Path};
use super::endpoint::Endpoint;
use super::error::RestError;
use crate::brokers::find_topic;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/brokers", get(Endpoint::new(brokers)))
        .route("/topics", get(Endpoint::new(topics)))
        .route("/topics/{topic}", get(Endpoint::new(topic)))
        .route("/topics/{topic}/partitions", get(Endpoint::new(partitions)))
        .route("/topics/{topic}/partitions/{partition}", get(Endpoint::new(partition)))
        .route("/topics/{topic}/partitions/{partition}/offsets", get(Endpoint::new(offsets)))
}

pub(crate) fn find_partition(topic: &Topic, index: i32) -> Result<&Partition, RestError> {
    topic.partition(index).ok_or_else(|| RestError::no_such_partition(&topic.name, index))
}

async fn brokers(call: Call) -> Result<Response, RestError> {
    call.respond(|_, caller| {
        caller.client.retry(Client::refresh_brokers)?;
        Ok(json!({ "brokers": caller.client.broker_ids() }))
    })
    .await
}

async fn topics(call: Call) -> Result<Response, RestError> {
    call.respond(|_, caller| {
        let topics = caller.client.retry(Client::topics)?;
        Ok(topics.into_iter().filter(|it| !it.is_internal).map(|it| it.name).collect::<Vec<_>>())
    })
    .await
}

async fn topic(call: Call, Path(name): Path<String>) -> Result<Response, RestError> {
    call.respond(move |_, caller| {
        let (topic, operations) = find_topic(caller.client, &name)?;
        let mut configs = BTreeMap::new();
        if operations.allow(Operation::DescribeConfigs) {
            let settings =
                caller.client.describe_configs(&Resource { kind: ResourceKind::Topic, name }, &[])?;
            configs.extend(settings.into_iter().map(|it| (it.name, it.value)));
        }
        Ok(json!({ "name": topic.name, "configs": configs, "partitions": describe_all(&topic) }))
    })
    .await
}

async fn partitions(call: Call, Path(name): Path<String>) -> Result<Response, RestError> {
    call.respond(move |_, caller| Ok(describe_all(&find_topic(caller.client, &name)?.0))).await
}

async fn partition(call: Call, Path((name, index)): Path<(String, i32)>) -> Result<Response, RestError> {
    call.respond(move |_, caller| find_partition(&find_topic(caller.client, &name)?.0, index).map(describe))
        .await
}

async fn offsets(call: Call, Path((name, index)): Path<(String, i32)>) -> Result<Response, RestError> {
    call.respond(move |_, caller| {
        let (topic, _) = find_topic(caller.client, &name)?;
        find_partition(&topic, index)?;
        let log = &log_offsets::ranges(caller.client, &topic, &[index])?[&index];
        Ok(json!({ "beginning_offset": log.start, "end_offset": log.end }))
    })
    .await
}

fn describe_all(topic: &Topic) -> Value {
    topic.partitions.iter().map(describe).collect()
}

fn describe(Partition { index, leader, replicas, isr, .. }: &Partition) -> Value {
    let replica =
        |id: &i32| json!({ "broker": id, "leader": *leader == Some(*id), "in_sync": isr.contains(id) });
    let replicas: Value = replicas.iter().map(replica).collect();
    json!({ "partition": index, "leader": leader.unwrap_or(-1), "replicas": replicas })
}
