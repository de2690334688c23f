//! Topics, their partitions and replicas, and reassignments.

use std::collections::BTreeMap;

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::reassignments::Reassignment;
use client::admin::{IfMissing, Partition, Topic};
use cluster::access::Operation;
use cluster::controller::invalid_topic_name;
use protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use serde::Deserialize;
use serde_json::json;

use super::object::{Location, Object, Reply};
use super::request::Request;
use crate::rest::error::RestError;
use crate::rest::media::{lenient, required};

const INVALID_PAYLOAD: u32 = 42206;
pub(super) const BROKER_DEFAULT: i16 = -1;

#[derive(Deserialize)]
struct Query {
    #[serde(default, alias = "includeAuthorizedOperations", deserialize_with = "lenient")]
    include_authorized_operations: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Creation {
    topic_name: String,
    #[serde(deserialize_with = "lenient")]
    partitions_count: Option<i32>,
    #[serde(deserialize_with = "lenient")]
    replication_factor: Option<i16>,
    replicas_assignments: Option<Assignments>,
    configs: Option<Vec<Config>>,
    #[serde(deserialize_with = "lenient")]
    validate_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "`replicas_assignments` must be a list of `partition_id` and `broker_ids`")]
enum Assignments {
    List(Vec<Assignment>),
    ByPartition(BTreeMap<String, Vec<i32>>),
}

#[derive(Deserialize)]
struct Assignment {
    partition_id: i32,
    broker_ids: Vec<i32>,
}

#[derive(Deserialize)]
struct Config {
    name: String,
    #[serde(default, deserialize_with = "lenient")]
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Growth {
    #[serde(deserialize_with = "required")]
    partitions_count: i32,
}

#[derive(Default)]
struct Summary<'a> {
    name: &'a str,
    is_internal: bool,
    partitions: i32,
    replication_factor: i16,
    operations: Vec<&'static str>,
}

pub(super) fn select(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let has_operations = request.call.query::<Query>()?.include_authorized_operations == Some(true);
    let objects = request.topics()?.into_iter().map(|(topic, allowed)| {
        let operations = Operation::ALL.iter().filter(|it| has_operations && allowed.allow(**it));
        let operations = operations.map(|it| it.name()).collect();
        Summary { operations, ..Summary::of(&topic) }.object(&request.cluster)
    });
    Ok(objects.collect())
}

pub(super) fn create(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let creation: Creation = request.body()?;
    let (name, validate_only) = (&creation.topic_name, creation.validate_only == Some(true));
    if let Some(why) = invalid_topic_name(name) {
        return Err(RestError::new(INVALID_PAYLOAD, why));
    }
    let config = |Config { name, value }| CreatableTopicConfig { name, value };
    let topic = CreatableTopic {
        name: name.clone(),
        num_partitions: creation.partitions_count.unwrap_or(BROKER_DEFAULT.into()),
        replication_factor: creation.replication_factor.unwrap_or(BROKER_DEFAULT),
        assignments: creation.replicas_assignments.map_or(Ok(Vec::new()), Assignments::encode)?,
        configs: creation.configs.into_iter().flatten().map(config).collect(),
    };
    let created = request.caller.client.create_topic(topic, validate_only)?;
    let (partitions, replication_factor) = (created.num_partitions, created.replication_factor);
    let reported = Summary { name, partitions, replication_factor, ..Summary::default() };
    if validate_only {
        return Ok(Reply::of(&reported.object(&request.cluster)));
    }
    // This waits until the node knows the topic, so that the links resolve.
    let found = request.caller.client.topic(name, IfMissing::Fail);
    let object = found.as_ref().map_or(reported, Summary::of).object(&request.cluster);
    Ok(Reply::of(&object).created(request.cluster.item("topic", name)))
}

pub(super) fn add_partitions(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let (partitions, (topic, _)) = (request.body::<Growth>()?.partitions_count, request.topic()?);
    request.caller.client.create_partitions(&topic.name, partitions, None, false)?;
    Ok(Reply::of(&Summary { partitions, ..Summary::of(&topic) }.object(&request.cluster)))
}

pub(super) fn delete(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let (topic, _) = request.topic()?;
    if topic.is_internal {
        return Err(RestError::bad_request(format!("{} is an internal topic", topic.name)));
    }
    request.caller.client.delete_topic(&topic.name)?;
    Ok(Reply::NO_CONTENT)
}

pub(super) fn partitions(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let (topic, _) = request.topic()?;
    let describe = |partition: &Partition| {
        let at = request.cluster.partition(&topic.name, partition.index);
        let fields = json!({
            "topic_name": topic.name,
            "partition_id": partition.index,
            "leader": partition.leader.map(|id| at.item("replica", id).link()),
            "replicas": at.link_to("replicas"),
            "reassignment": at.link_to("reassignment"),
        });
        at.object("KafkaPartition", fields)
    };
    Ok(topic.partitions.iter().map(describe).collect())
}

pub(super) fn replicas(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let mut objects = Vec::new();
    for (topic, _) in request.topics()? {
        for partition in &topic.partitions {
            for id in partition.replicas.iter().filter(|id| request.path.broker.is_none_or(|it| it == **id)) {
                let fields = json!({
                    "topic_name": topic.name,
                    "partition_id": partition.index,
                    "broker_id": id,
                    "is_leader": partition.leader == Some(*id),
                    "is_in_sync": partition.isr.contains(id),
                    "broker": request.cluster.item("broker", id).link(),
                });
                let at = request.cluster.partition(&topic.name, partition.index).item("replica", id);
                objects.push(at.object("KafkaReplica", fields));
            }
        }
    }
    Ok(objects)
}

/// With `-` for the partition, or for the topic too, this lists the partitions that are moving.
pub(super) fn reassignments(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let named = request.path.topic.is_some().then(|| request.topic()).transpose()?;
    let mut all = request.caller.client.retry(Client::reassignments)?;
    all.retain(|(topic, index), _| request.path.has_partition(topic, *index));
    // Every partition links to its reassignment, so one that is not moving has an empty one.
    if let Some(((topic, _), index)) = named.zip(request.path.partition) {
        all.entry((topic.name, index)).or_insert(Reassignment { adding: Vec::new(), removing: Vec::new() });
    }
    let describe = |((topic, index), reassignment): (TopicPartition, Reassignment)| {
        let partition = request.cluster.partition(&topic, index);
        let fields = json!({
            "topic_name": topic,
            "partition_id": index,
            "adding_replicas": reassignment.adding,
            "removing_replicas": reassignment.removing,
            "replicas": partition.link_to("replicas"),
        });
        partition.child("reassignment", "reassignment").object("KafkaReassignment", fields)
    };
    Ok(all.into_iter().map(describe).collect())
}

impl Assignments {
    fn encode(self) -> Result<Vec<CreatableReplicaAssignment>, RestError> {
        let encode =
            |partition_index, broker_ids| Ok(CreatableReplicaAssignment { partition_index, broker_ids });
        let index = |text: String| {
            text.parse().map_err(|_| RestError::new(INVALID_PAYLOAD, format!("`{text}` is not a partition")))
        };
        match self {
            Self::List(all) => all.into_iter().map(|it| encode(it.partition_id, it.broker_ids)).collect(),
            Self::ByPartition(all) => all.into_iter().map(|(key, ids)| encode(index(key)?, ids)).collect(),
        }
    }
}

impl<'a> Summary<'a> {
    fn of(topic: &'a Topic) -> Self {
        Self {
            name: &topic.name,
            is_internal: topic.is_internal,
            partitions: topic.partitions.len() as i32,
            replication_factor: topic.replication_factor() as i16,
            operations: Vec::new(),
        }
    }

    fn object(&self, cluster: &Location) -> Object {
        let at = cluster.item("topic", self.name);
        let fields = json!({
            "topic_name": self.name,
            "is_internal": self.is_internal,
            "replication_factor": self.replication_factor,
            "partitions_count": self.partitions,
            "partitions": at.link_to("partitions"),
            "configs": at.link_to("configs"),
            "partition_reassignments": at.link_to("partitions/-/reassignment"),
            "authorized_operations": self.operations,
        });
        at.object("KafkaTopic", fields)
    }
}
