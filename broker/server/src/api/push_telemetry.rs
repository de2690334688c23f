//! PushTelemetry (72), version 0.
//!
//! Receives the client metrics that GetTelemetrySubscriptions requested (KIP-714). They are exposed on
//! `/metrics`.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<PushTelemetryRequest>) -> Reply {
    let (header, push) = (request.header, request.body);
    let response = |error: ErrorCode| PushTelemetryResponse { error_code: error.0, ..Default::default() };
    if [Uuid::ZERO, Uuid::ONE].contains(&push.client_instance_id) {
        return header.reply(&response(ErrorCode::INVALID_REQUEST));
    }
    let pushing = shard.monitoring.telemetry.push_metrics(caller, &request.client_id, push);
    Reply::Later(Box::pin(async move { header.reply(&response(pushing.await)) }))
}
