//! ListConfigResources (74), versions 0-1.
//!
//! Lists the configurable resources: topics, brokers, broker loggers, groups that have config overrides, and
//! client metrics subscriptions. v0: client metrics only. v1: the requested resource types, or all if none is
//! listed (KIP-1142).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::metadata::{Image, ResourceKind};
use protocol::error_code::ErrorCode;
use protocol::messages::list_config_resources_response::ConfigResource;
use protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ListConfigResourcesRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::DescribeConfigs, Resource::CLUSTER) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&ListConfigResourcesResponse { error_code, ..Default::default() });
    }
    let Some(kinds) = kinds(header.version, &body.resource_types) else {
        let error_code = ErrorCode::UNSUPPORTED_VERSION.0;
        return header.reply(&ListConfigResourcesResponse { error_code, ..Default::default() });
    };
    let image = shard.context.image.borrow();
    let config_resources = kinds.into_iter().flat_map(|kind| resources(&image, kind)).collect();
    header.reply(&ListConfigResourcesResponse { config_resources, ..Default::default() })
}

/// The requested resource types without duplicates; `None` if one is unknown.
fn kinds(version: i16, codes: &[i8]) -> Option<Vec<ResourceKind>> {
    if version == 0 {
        return Some(vec![ResourceKind::ClientMetrics]);
    }
    if codes.is_empty() {
        return Some(ResourceKind::ALL.to_vec());
    }
    let mut kinds = Vec::new();
    for code in codes {
        let kind = ResourceKind::from_code(*code)?;
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    Some(kinds)
}

fn resources(image: &Image, kind: ResourceKind) -> Vec<ConfigResource> {
    let resource = |resource_name: String| ConfigResource { resource_name, resource_type: kind.code() };
    match kind {
        ResourceKind::Topic => image.topics.iter().map(|topic| resource(topic.name.to_string())).collect(),
        ResourceKind::Broker | ResourceKind::BrokerLogger => {
            image.brokers.keys().map(|id| resource(id.to_string())).collect()
        }
        ResourceKind::Group | ResourceKind::ClientMetrics => {
            image.configs.names(kind).map(|name| resource(name.to_owned())).collect()
        }
    }
}
