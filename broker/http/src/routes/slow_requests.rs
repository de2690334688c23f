//! The slowest recent requests of all brokers, from their flight recorders.

use client::admin::slow_requests::{REQUESTS_MAX, SlowRequests, parse_api};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::DescribeSlowRequestsRequest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::activity::unresponsive;
use crate::brokers::Completeness;
use crate::caller::{BrokerResults, Caller, MissingBroker};
use crate::error::ApiError;
use crate::route::Route;

const LIMIT_DEFAULT: u8 = 20;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(
        "/v1/slow-requests",
        "The slowest requests of the last ten minutes, with their causes",
        list,
    )]
}

#[derive(Deserialize, JsonSchema)]
struct SlowRequestParams {
    /// How many to return; 20 by default, and at most 100.
    limit: Option<u8>,
    /// Only those that ended at or after this time.
    since_ms: Option<i64>,
    /// Only those of this API, such as `Produce`.
    api: Option<String>,
    broker: Option<i32>,
    /// Only those of this core's connections.
    core: Option<u16>,
}

#[derive(Serialize, JsonSchema)]
struct SlowRequestList {
    #[serde(flatten)]
    slowest: SlowRequests,
    missing: Vec<MissingBroker>,
    #[serde(flatten)]
    completeness: Completeness,
}

fn list(caller: &mut Caller<'_>, params: SlowRequestParams) -> Result<SlowRequestList, ApiError> {
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT).min(REQUESTS_MAX);
    let api_key = params.api.as_deref().map_or(Ok(-1), parse_api);
    let request = DescribeSlowRequestsRequest {
        max_requests: limit.into(),
        since_ms: params.since_ms.unwrap_or(-1),
        api_key: api_key.map_err(|problem| ApiError::bad_request(format!("api: {problem}")))?,
        core: params.core.map_or(-1, i32::from),
    };
    // A denial fails the whole request, so that it does not look like a fast cluster.
    let BrokerResults { mut results, mut missing } =
        caller.each_broker(|client, node| match client.slow_requests_of(node, &request) {
            Err(denial @ ClientError::Rejected { code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED, .. }) => {
                Ok(Err(denial))
            }
            response => response.map(Ok),
        })?;
    if let Some(broker) = params.broker {
        results.retain(|(id, _)| *id == broker);
        missing.retain(|it| it.broker == broker);
        if results.is_empty() && missing.is_empty() {
            return Err(ApiError::not_found(format!("there is no broker {broker}")));
        }
    }
    let responses = results.into_iter().map(|(_, response)| response).collect::<Result<_, ClientError>>()?;
    let slowest = SlowRequests::merge(responses, limit);
    let silent = unresponsive(slowest.unresponsive_cores.iter().map(|it| (it.broker, it.core)));
    Ok(SlowRequestList { completeness: Completeness::of_missing(&missing, silent), slowest, missing })
}
