//! GetTelemetrySubscriptions (71), version 0.
//!
//! Returns which metrics a client should push, how often, and under which client instance id (KIP-714).
//! Advertised only if HTTP is enabled, because pushed metrics are exposed nowhere else.

use std::rc::Rc;

use protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};

use super::{Caller, Reply, Request, random_ids};
use crate::shard::Shard;
use crate::telemetry::CODECS;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<GetTelemetrySubscriptionsRequest>,
) -> Reply {
    let (header, asked) = (request.header, request.body.client_instance_id);
    let client_instance_id = if asked.is_zero() { random_ids(1)[0] } else { asked };
    let telemetry_max_bytes = shard.config.telemetry_max_bytes as i32;
    let asking = shard.ask_for_metrics(caller, &request.client_id, client_instance_id);
    Reply::Later(Box::pin(async move {
        let answer = match asking.await {
            Ok(wanted) => GetTelemetrySubscriptionsResponse {
                client_instance_id,
                subscription_id: wanted.subscription_id,
                accepted_compression_types: CODECS.map(|codec| codec as i8).to_vec(),
                push_interval_ms: wanted.interval_ms,
                telemetry_max_bytes,
                // Request cumulative values, as `/metrics` exposes them, so that a lost push loses no counts.
                delta_temporality: false,
                requested_metrics: wanted.metrics,
                ..GetTelemetrySubscriptionsResponse::default()
            },
            Err(refused) => GetTelemetrySubscriptionsResponse { error_code: refused.0, ..Default::default() },
        };
        header.reply(&answer)
    }))
}
