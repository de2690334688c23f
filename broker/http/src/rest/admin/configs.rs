//! The configs of the cluster, of brokers and of topics.

use client::Client;
use client::admin::{Alteration, Operation, Resource, ResourceKind};
use client::error::ClientError;
use cluster::access;
use cluster::metadata::Source;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Config;
use serde::Deserialize;
use serde_json::{Value, json};

use super::object::{Location, Object, Reply};
use super::request::Request;
use super::topics::BROKER_DEFAULT;
use crate::rest::error::RestError;
use crate::rest::media::lenient;

/// About as many as fit in a response.
const LISTED_MAX: usize = 100_000;

const SOURCES: [(Source, &str); 5] = [
    (Source::Topic, "DYNAMIC_TOPIC_CONFIG"),
    (Source::DynamicBroker, "DYNAMIC_BROKER_CONFIG"),
    (Source::DynamicDefault, "DYNAMIC_DEFAULT_BROKER_CONFIG"),
    (Source::Static, "STATIC_BROKER_CONFIG"),
    (Source::Default, "DEFAULT_CONFIG"),
];

enum Owner {
    Cluster,
    Broker(i32),
    Topic(String),
}

/// A misspelled `validate_only` must not apply the changes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch {
    data: Vec<Change>,
    #[serde(default, deserialize_with = "lenient")]
    validate_only: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Change {
    name: String,
    #[serde(deserialize_with = "lenient")]
    value: Option<String>,
    operation: Option<String>,
}

pub(super) fn of_cluster(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    select(request, vec![Owner::Cluster])
}

pub(super) fn of_brokers(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    request.caller.client.retry(Client::refresh_brokers)?;
    let owners = request.brokers().iter().map(|node| Owner::Broker(node.id)).collect();
    select(request, owners)
}

pub(super) fn of_topics(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let mut topics = request.topics()?;
    topics.retain(|(_, allowed)| {
        request.path.topic.is_some() || allowed.allow(access::Operation::DescribeConfigs)
    });
    select(request, topics.into_iter().map(|(topic, _)| Owner::Topic(topic.name)).collect())
}

/// The configs that the topic would have if it were created.
pub(super) fn of_new_topic(request: &mut Request<'_, '_>) -> Result<Vec<Object>, RestError> {
    let topic = CreatableTopic {
        name: request.path.topic.clone().unwrap_or_default(),
        num_partitions: BROKER_DEFAULT.into(),
        replication_factor: BROKER_DEFAULT,
        ..Default::default()
    };
    let result = request.caller.client.create_topic(topic, true)?;
    ClientError::check(result.topic_config_error_code, None, || {
        format!("the configs of topic {}", result.name)
    })?;
    let configs = result.configs.into_iter().flatten().map(|it| Config {
        name: it.name,
        value: it.value,
        read_only: it.read_only,
        config_source: it.config_source,
        is_sensitive: it.is_sensitive,
        ..Default::default()
    });
    let owner = Owner::Topic(result.name);
    Ok(configs.map(|it| owner.object(&request.cluster, &it)).collect())
}

pub(super) fn set(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let (name, Change { value, .. }) = (request.path.config.clone().unwrap_or_default(), request.body()?);
    apply(request, &[Alteration { name, operation: Operation::Set, value }], false)
}

pub(super) fn reset(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let name = request.path.config.clone().unwrap_or_default();
    apply(request, &[Alteration { name, operation: Operation::Delete, value: None }], false)
}

pub(super) fn alter(request: &mut Request<'_, '_>) -> Result<Reply, RestError> {
    let batch: Batch = request.body()?;
    let alteration = |Change { name, value, operation }| match operation.as_deref() {
        _ if name.is_empty() => Err(RestError::new(422, "missing field `name`")),
        None | Some("SET") => Ok(Alteration { name, operation: Operation::Set, value }),
        Some("DELETE") => Ok(Alteration { name, operation: Operation::Delete, value: None }),
        Some(_) => Err(RestError::bad_request("`operation` must be SET or DELETE")),
    };
    let changes = batch.data.into_iter().map(alteration).collect::<Result<Vec<_>, _>>()?;
    apply(request, &changes, batch.validate_only == Some(true))
}

fn select(request: &mut Request<'_, '_>, owners: Vec<Owner>) -> Result<Vec<Object>, RestError> {
    let (mut objects, names) = (Vec::new(), request.path.config.as_slice());
    for owner in owners {
        let mut configs = match request.caller.client.request_configs(&owner.resource(), names, true) {
            Err(ClientError::NoSuchTopic(_)) if request.path.topic.is_none() => continue,
            configs => configs?,
        };
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        objects.extend(configs.iter().map(|it| owner.object(&request.cluster, it)));
        if objects.len() > LISTED_MAX {
            return Err(RestError::bad_request(format!(
                "there are over {LISTED_MAX} configs; replace `-` with a name"
            )));
        }
    }
    Ok(objects)
}

fn apply(
    request: &mut Request<'_, '_>,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<Reply, RestError> {
    let owner = request.path.topic.clone().map(Owner::Topic).or(request.path.broker.map(Owner::Broker));
    request.caller.client.retry(Client::refresh_brokers)?;
    request.caller.client.alter_configs(
        &owner.unwrap_or(Owner::Cluster).resource(),
        changes,
        validate_only,
    )?;
    Ok(Reply::NO_CONTENT)
}

impl Owner {
    fn resource(&self) -> Resource {
        match self {
            Self::Cluster => Resource { kind: ResourceKind::Broker, name: String::new() },
            Self::Broker(id) => Resource { kind: ResourceKind::Broker, name: id.to_string() },
            Self::Topic(name) => Resource { kind: ResourceKind::Topic, name: name.clone() },
        }
    }

    fn object(&self, cluster: &Location, config: &Config) -> Object {
        let synonyms = config
            .synonyms
            .iter()
            .map(|it| json!({ "name": it.name, "value": it.value, "source": source_name(it.source) }));
        let mut fields = json!({
            "name": config.name,
            "value": config.value,
            "is_default": config.config_source == Source::Default.code(),
            "is_read_only": config.read_only,
            "is_sensitive": config.is_sensitive,
            "source": source_name(config.config_source),
            "synonyms": synonyms.collect::<Value>(),
        });
        match self {
            Self::Cluster => {
                fields["config_type"] = json!("BROKER");
                cluster.item("broker-config", &config.name).object("KafkaClusterConfig", fields)
            }
            Self::Broker(id) => {
                fields["broker_id"] = json!(id);
                cluster.item("broker", id).item("config", &config.name).object("KafkaBrokerConfig", fields)
            }
            Self::Topic(name) => {
                fields["topic_name"] = json!(name);
                cluster.item("topic", name).item("config", &config.name).object("KafkaTopicConfig", fields)
            }
        }
    }
}

fn source_name(code: i8) -> &'static str {
    SOURCES.iter().find(|(source, _)| source.code() == code).map_or("UNKNOWN", |(_, name)| name)
}
