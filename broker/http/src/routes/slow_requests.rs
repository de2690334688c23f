//! The slowest recent requests and the longest events of all brokers, from their flight recorders.

use client::Client;
use client::admin::core_events::{self, RecordedEvent};
use client::admin::slow_requests::{REQUESTS_MAX, SlowRequests, parse_api};
use client::error::ClientError;
use client::omissions::Omissions;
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
    vec![
        Route::get(
            "/v1/slow-requests",
            "The slowest requests of the last ten minutes, with their causes",
            list,
        ),
        Route::get("/v1/core-events", "Each core's longest events of the last ten minutes", list_events),
    ]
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
    let (responses, missing) =
        read_recorders(caller, params.broker, |client, node| client.slow_requests_of(node, &request))?;
    let slowest = SlowRequests::merge(responses, limit);
    let silent = unresponsive(slowest.unresponsive_cores.iter().map(|it| (it.broker, it.core)));
    Ok(SlowRequestList { completeness: Completeness::of_missing(&missing, silent), slowest, missing })
}

#[derive(Deserialize, JsonSchema)]
struct EventParams {
    /// How many to return. By default all: up to three of each kind for each core.
    limit: Option<u16>,
    /// Only those that ended at or after this time.
    since_ms: Option<i64>,
    broker: Option<i32>,
    core: Option<u16>,
}

#[derive(Serialize, JsonSchema)]
struct EventList {
    /// Longest first.
    events: Vec<RecordedEvent>,
    missing: Vec<MissingBroker>,
    #[serde(flatten)]
    completeness: Completeness,
}

fn list_events(caller: &mut Caller<'_>, params: EventParams) -> Result<EventList, ApiError> {
    let (since_ms, mut omissions) = (params.since_ms.unwrap_or(-1), Omissions::default());
    let (responses, missing) =
        read_recorders(caller, params.broker, |client, node| client.core_events_of(node, since_ms))?;
    let mut events = core_events::merge(responses, &mut omissions);
    events.retain(|it| params.core.is_none_or(|core| it.event.core == i32::from(core)));
    events.truncate(params.limit.map_or(usize::MAX, usize::from));
    Ok(EventList { completeness: Completeness::of_missing(&missing, omissions), events, missing })
}

/// Returns the response of `broker`, or those of all brokers.
fn read_recorders<T: Send>(
    caller: &mut Caller<'_>,
    broker: Option<i32>,
    read: impl Fn(&mut Client, i32) -> Result<T, ClientError> + Sync,
) -> Result<(Vec<T>, Vec<MissingBroker>), ApiError> {
    // A denial fails the whole request, so that it does not look like a fast cluster.
    let BrokerResults { mut results, mut missing } =
        caller.each_broker(|client, node| match read(client, node) {
            Err(denial @ ClientError::Rejected { code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED, .. }) => {
                Ok(Err(denial))
            }
            response => response.map(Ok),
        })?;
    if let Some(broker) = broker {
        results.retain(|(id, _)| *id == broker);
        missing.retain(|it| it.broker == broker);
        if results.is_empty() && missing.is_empty() {
            return Err(ApiError::not_found(format!("there is no broker {broker}")));
        }
    }
    let responses = results.into_iter().map(|(_, response)| response).collect::<Result<_, ClientError>>()?;
    Ok((responses, missing))
}
