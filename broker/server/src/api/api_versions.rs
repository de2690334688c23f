//! ApiVersions (18), versions 0-5.
//!
//! The first request of every client. v3: client software name and version (KIP-511), features (KIP-584). v4:
//! features with minimum level 0 (KIP-1022). v5: the cluster and node that the client expects to reach
//! (KIP-1242). An unsupported version gets a v0 response with UNSUPPORTED_VERSION and only this API's version
//! range.

use std::rc::Rc;

use bytes::Bytes;
use client::connection::SOFTWARE_NAME;
use cluster::metadata::features::{KRAFT_VERSION, supported};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, Message};
use protocol::primitives::Reader;

use super::{BROKER_APIS, CONTROLLER_APIS, controller_api, is_available};
use crate::connections::Caller;
use crate::request::{CloseReason, Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<Bytes>) -> Reply {
    let header = &request.header;
    if !ApiKey::ApiVersions.supports(header.version) {
        let response = ApiVersionsResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION.0,
            api_keys: vec![range_of(ApiKey::ApiVersions)],
            ..ApiVersionsResponse::default()
        };
        return header.reply_in(&response, 0);
    }
    let body = match ApiVersionsRequest::decode(&mut Reader::new(&request.body), header.version) {
        Ok(body) => body,
        Err(error) => return Reply::Close(CloseReason::Undecodable(error)),
    };
    let has_valid_software = is_valid_software_name(&body.client_software_name)
        && is_valid_software_name(&body.client_software_version);
    // Kafka: the expected cluster id and node id must be set together or not at all.
    let is_target_incomplete = body.cluster_id.is_some() != (body.node_id != NO_NODE);
    if header.version >= 3 && !has_valid_software || is_target_incomplete {
        let error_code = ErrorCode::INVALID_REQUEST.0;
        return header.reply(&ApiVersionsResponse { error_code, ..ApiVersionsResponse::default() });
    }
    if !is_expected_node(shard, caller, &body) {
        let error_code = ErrorCode::REBOOTSTRAP_REQUIRED.0;
        return header.reply(&ApiVersionsResponse { error_code, ..ApiVersionsResponse::default() });
    }
    if header.version >= 3 {
        let software = format!("{} {}", body.client_software_name, body.client_software_version);
        caller.client_info.borrow_mut().software = Some(software.into());
    }
    let mut response = build_response(shard, caller, header.version);
    // Other clients get exactly Kafka's APIs.
    if body.client_software_name != SOFTWARE_NAME {
        response.api_keys.retain(|api| !ApiKey::from_i16(api.api_key).is_some_and(ApiKey::is_private));
    }
    header.reply(&response)
}

const NO_NODE: i32 = -1;

/// Whether this is the cluster and node that the client expects.
fn is_expected_node(shard: &Shard, caller: &Caller, request: &ApiVersionsRequest) -> bool {
    let Some(cluster_id) = &request.cluster_id else { return true };
    let is_core = || {
        let cores = shard.context.core_nodes(&caller.listener);
        cores.is_some_and(|cores| (0..shard.context.cores).any(|core| cores.id(core) == request.node_id))
    };
    cluster::cluster_id::is_same(cluster_id, &shard.context.image.borrow().cluster_id)
        && (request.node_id == shard.context.config.node_id || is_core())
}

fn build_response(shard: &Shard, caller: &Caller, version: i16) -> ApiVersionsResponse {
    let image = caller.image(&shard.context);
    let (keys, kraft_version): (Vec<_>, _) = match &caller.controller {
        Some(connection) => {
            let private = CONTROLLER_APIS.iter().map(|api| api.key).filter(|key| key.is_private());
            let keys = ApiKey::all().filter(|key| controller_api(*key).is_some()).chain(private);
            (keys.collect(), connection.voter.status().kraft_version)
        }
        None => (
            BROKER_APIS.iter().map(|api| api.key).filter(|key| is_advertised(shard, *key)).collect(),
            shard.context.kraft_version.get(),
        ),
    };
    let levels = image.features.iter().map(|(name, level)| (name.as_str(), *level));
    let kraft = Some((KRAFT_VERSION.name, kraft_version)).filter(|(_, level)| *level > 0);
    let finalized = levels.chain(kraft);
    let finalized = finalized.map(|(name, level)| FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
    });
    let supported = supported().filter(|feature| version >= 4 || feature.min > 0);
    ApiVersionsResponse {
        api_keys: keys.into_iter().map(range_of).collect(),
        supported_features: supported
            .map(|feature| SupportedFeatureKey {
                name: feature.name.to_owned(),
                min_version: feature.min,
                max_version: feature.max,
            })
            .collect(),
        finalized_features_epoch: image.offset,
        finalized_features: finalized.collect(),
        ..ApiVersionsResponse::default()
    }
}

/// The telemetry APIs are advertised only if HTTP is enabled, because pushed metrics are exposed nowhere
/// else.
fn is_advertised(shard: &Shard, key: ApiKey) -> bool {
    let is_telemetry = matches!(key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry);
    is_available(shard, key) && (!is_telemetry || shard.context.config.http.is_some())
}

fn range_of(key: ApiKey) -> ApiVersion {
    let (min_version, max_version) = key.advertised_versions();
    ApiVersion { api_key: key as i16, min_version, max_version }
}

/// Kafka: a valid name consists of letters, digits, dots and hyphens, and starts and ends with a letter or
/// digit.
fn is_valid_software_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    let alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    alphanumeric(bytes.first())
        && alphanumeric(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_checked_as_kafka_does() {
        for good in ["librdkafka", "a", "v1.2-3"] {
            assert!(is_valid_software_name(good), "{good}");
        }
        for bad in ["", "a_b", "-x", "x-", "a b"] {
            assert!(!is_valid_software_name(bad), "{bad}");
        }
    }
}
