//! GetTelemetrySubscriptions (71), version 0.
//!
//! Returns which metrics a client should push, how often, and under which client instance id (KIP-714).
//! Advertised only if HTTP is enabled, because pushed metrics are exposed nowhere else.

use std::rc::Rc;

use protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request, random_ids};
use crate::shard::Shard;
use crate::telemetry::CODECS;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<GetTelemetrySubscriptionsRequest>,
) -> Reply {
    let (header, requested_id) = (request.header, request.body.client_instance_id);
    let client_instance_id = if requested_id.is_zero() { random_ids(1)[0] } else { requested_id };
    let telemetry_max_bytes = shard.context.config.telemetry_max_bytes as i32;
    let pending = shard.monitoring.telemetry.subscription(caller, &request.client_id, client_instance_id);
    Reply::Later(Box::pin(async move {
        let response = match pending.await {
            Ok(subscription) => GetTelemetrySubscriptionsResponse {
                client_instance_id,
                subscription_id: subscription.subscription_id,
                accepted_compression_types: CODECS.map(|codec| codec as i8).to_vec(),
                push_interval_ms: subscription.interval_ms,
                telemetry_max_bytes,
                // Request cumulative values, as `/metrics` exposes them, so that a lost push loses no counts.
                delta_temporality: false,
                requested_metrics: subscription.metrics,
                ..GetTelemetrySubscriptionsResponse::default()
            },
            Err(error) => GetTelemetrySubscriptionsResponse { error_code: error.0, ..Default::default() },
        };
        header.reply(&response)
    }))
}
