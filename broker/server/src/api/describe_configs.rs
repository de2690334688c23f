//! DescribeConfigs (32), versions 1-4.
//!
//! Describes the configs of topics, brokers (an empty name means the cluster-wide defaults), broker loggers,
//! groups and client metrics subscriptions. The last two need not exist. v3: types and documentation
//! (KIP-569). v4: flexible encoding.
//!
//! Unlike Kafka, a broker has the further keys `origin:NAME`, which are returned only if they are requested.

use std::collections::HashSet;
use std::rc::Rc;

use cluster::access::Operation;
use cluster::controller::invalid_topic_name;
use cluster::metadata::{DescribedConfig, Layers, ResourceKind, Source};
use config::describe::{self, origins};
use protocol::error_code::ErrorCode;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use reactor::host;

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::loggers;
use crate::request::{Reply, Request, large};
use crate::shard::Shard;
use crate::workload::Workload;

/// A topic has about this many configs.
const ENTRIES_PER_RESOURCE: usize = 40;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeConfigsRequest>) -> Reply {
    let workload = Workload::of(request.body.resources.len() * ENTRIES_PER_RESOURCE);
    large::build_reply(
        shard,
        caller,
        workload,
        Box::pin(respond(shard.clone(), caller.clone(), request, workload)),
    )
}

async fn respond(
    shard: Rc<Shard>,
    caller: Caller,
    request: Request<DescribeConfigsRequest>,
    workload: Workload,
) -> Reply {
    let (header, body) = (request.header, request.body);
    // Unlike Kafka, describe a repeated resource only once, so that a small request cannot cause a huge
    // response.
    let permissions = shard.auth.permissions(&caller, header.key);
    let mut seen = HashSet::new();
    let unique = body.resources.iter().filter(|resource| seen.insert(dedup_key(resource)));
    let may_describe = |it: &DescribeConfigsResource| {
        let denial =
            permissions.allow_configs(Operation::DescribeConfigs, it.resource_type, &it.resource_name).err();
        denial.map_or(Ok(()), |error| Err((error, denial_message(error).unwrap_or_default())))
    };
    let mut results = Vec::new();
    for resource in unique {
        results.push(match may_describe(resource).and_then(|()| describe(&shard, &caller, resource)) {
            Ok(entries) => resource_result(&body, resource, entries),
            Err((error, message)) => DescribeConfigsResult {
                error_code: error.0,
                error_message: Some(message),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                configs: Vec::new(),
            },
        });
        workload.yield_if_spent().await;
    }
    workload.discard(body);
    header.reply_sized(workload, move || DescribeConfigsResponse { results, ..Default::default() }).await
}

/// The key by which resources are deduplicated. A broker id is parsed, because one number has many spellings.
fn dedup_key(resource: &DescribeConfigsResource) -> (i8, Result<i32, &str>) {
    let name = resource.resource_name.as_str();
    let is_broker = ResourceKind::from_code(resource.resource_type) == Some(ResourceKind::Broker);
    (resource.resource_type, if is_broker { name.parse().map_err(|_| name) } else { Err(name) })
}

fn describe(
    shard: &Shard,
    caller: &Caller,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribedConfig>, (ErrorCode, String)> {
    let image = caller.image(&shard.context);
    let (config, name) = (&shard.context.config, resource.resource_name.as_str());
    match ResourceKind::from_code(resource.resource_type) {
        Some(ResourceKind::Topic) => {
            if let Some(reason) = invalid_topic_name(name) {
                return Err((ErrorCode::INVALID_TOPIC_EXCEPTION, reason));
            }
            if image.topics.by_name(name).is_none() {
                return Err((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, String::new()));
            }
            Ok(image.topic_layers(name, config.node_id, &config.statics).describe_topic())
        }
        Some(ResourceKind::Broker) if name.is_empty() => Ok(describe::all_brokers(&image)),
        Some(ResourceKind::Broker) => {
            check_broker(name, config.node_id)?;
            let mut entries = describe::broker(config, &host().layout(), &image);
            if resource.configuration_keys.iter().flatten().any(|key| key.starts_with(origins::PREFIX)) {
                entries.extend(origins::describe(config));
            }
            Ok(entries)
        }
        Some(ResourceKind::BrokerLogger) => {
            check_broker(name, config.node_id)?;
            Ok(loggers::all().into_iter().map(logger).collect())
        }
        Some(ResourceKind::Group) if name.is_empty() => {
            Err((ErrorCode::INVALID_REQUEST, "Group name must not be empty".to_owned()))
        }
        Some(ResourceKind::Group) => {
            Ok(image.group_layers(name, config.node_id, &config.statics).describe_group())
        }
        Some(ResourceKind::ClientMetrics) if name.is_empty() => {
            Err((ErrorCode::INVALID_REQUEST, "Client metrics subscription name must not be empty".to_owned()))
        }
        Some(kind @ ResourceKind::ClientMetrics) => {
            let layers = Layers {
                own: image.configs.of(kind, name),
                own_source: Source::ClientMetrics,
                broker: None,
                all_brokers: None,
                statics: &config.statics,
            };
            Ok(layers.describe_client_metrics())
        }
        _ => Err((
            ErrorCode::INVALID_REQUEST,
            format!("Unsupported resource type: {}", resource.resource_type),
        )),
    }
}

fn check_broker(name: &str, node_id: i32) -> Result<(), (ErrorCode, String)> {
    let text = match name.parse::<i32>() {
        Ok(id) if id == node_id => return Ok(()),
        Ok(_) => format!("Unexpected broker id, expected {node_id} or empty string, but received {name}"),
        Err(_) => format!("Broker id must be an integer, but it is: {name}"),
    };
    Err((ErrorCode::INVALID_REQUEST, text))
}

fn logger((name, level): (String, String)) -> DescribedConfig {
    DescribedConfig {
        name,
        value: Some(level),
        source: Source::BrokerLogger,
        kind: None,
        is_sensitive: false,
        is_read_only: false,
        synonyms: Vec::new(),
        doc: "",
    }
}

fn resource_result(
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    entries: Vec<DescribedConfig>,
) -> DescribeConfigsResult {
    // Kafka: an empty key list selects all configs.
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    let wanted = |entry: &DescribedConfig| keys.is_empty() || keys.contains(&entry.name);
    DescribeConfigsResult {
        error_code: ErrorCode::NONE.0,
        // Kafka: on success the message is empty, not null.
        error_message: Some(String::new()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs: entries.into_iter().filter(wanted).map(|entry| config_result(request, entry)).collect(),
    }
}

fn config_result(request: &DescribeConfigsRequest, entry: DescribedConfig) -> DescribeConfigsResourceResult {
    let synonym = |it: cluster::metadata::configs::DescribedSynonym| DescribeConfigsSynonym {
        name: it.name,
        value: it.value,
        source: it.source.code(),
    };
    let synonyms = entry.synonyms.into_iter().filter(|_| request.include_synonyms);
    DescribeConfigsResourceResult {
        name: entry.name,
        value: entry.value,
        read_only: entry.is_read_only,
        config_source: entry.source.code(),
        is_sensitive: entry.is_sensitive,
        synonyms: synonyms.map(synonym).collect(),
        config_type: entry.kind.map_or(0, settings::setting::Kind::code),
        // Kafka: loggers always have an empty documentation string, even if none was requested.
        documentation: (request.include_documentation || entry.source == Source::BrokerLogger)
            .then(|| entry.doc.to_owned()),
    }
}
