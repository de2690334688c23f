//! SchemaRegistry (32002), version 0.
//!
//! Millstream's own: carries one request of the schema registry's HTTP API. Only the leader of `_schemas-0`
//! makes changes; other brokers name it.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use cluster::access::{ClientIdentity, Resource};
use cluster::controller::ApiError;
use config::schema_registry::SCHEMAS_TOPIC;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{SchemaRegistryRequest, SchemaRegistryResponse};
use reactor::host;
use reactor::timeout::with_timeout;
use registry::{BODY_BYTES_MAX, Response};

use crate::auth::authorization::audit;
use crate::connections::Caller;
use crate::fair_work::StopFlag;
use crate::promise::spawn_task;
use crate::request::{Reply, Request};
use crate::schemas::{Call, Outcome};
use crate::shard::Shard;

const TIMEOUT_MS_MAX: i32 = 60_000;
const DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const TOO_LARGE: u32 = 42209;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<SchemaRegistryRequest>) -> Reply {
    let (shard, caller, header) = (shard.clone(), caller.clone(), request.header);
    // A task of its own, so that a change completes and is audited even if the client disconnects.
    Reply::Later(Box::pin(spawn_task(async move {
        header.reply(&match execute(&shard, &caller, request.body).await {
            Ok(Response { status, body }) => {
                SchemaRegistryResponse { status: status as i16, body: body.into(), ..Default::default() }
            }
            Err(ApiError { code, message }) => {
                let id = shard.context.partition_id(SCHEMAS_TOPIC, 0).ok();
                let leader_id = id.and_then(|id| shard.context.remote_leader(id)).unwrap_or(-1);
                SchemaRegistryResponse {
                    error_code: code.0,
                    error_message: message,
                    leader_id,
                    ..Default::default()
                }
            }
        })
    })))
}

async fn execute(
    shard: &Shard,
    caller: &Caller,
    request: SchemaRegistryRequest,
) -> Result<Response, ApiError> {
    let config = &shard.context.config;
    if !config.schema_registry.is_enabled {
        let message = format!(
            "the schema registry is not enabled on broker {}; set `schema_registry=true` on every broker",
            config.node_id
        );
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    let SchemaRegistryRequest { method, target, body, timeout_ms } = request;
    if body.len() > BODY_BYTES_MAX {
        return Ok(Response::error(TOO_LARGE, &format!("The request is larger than {BODY_BYTES_MAX} bytes")));
    }
    let request = match registry::Request::parse(&method, &target) {
        Ok(request) => request,
        Err(response) => return Ok(response),
    };
    let deadline_ns =
        host().now_ns() + u64::from(timeout_ms.clamp(0, TIMEOUT_MS_MAX).unsigned_abs()) * 1_000_000;
    let (principal, groups, address) =
        (caller.principal(), caller.user_groups(), caller.peer.ip().to_canonical());
    let call = Call {
        request,
        body,
        principal: principal.clone(),
        groups: groups.clone(),
        address,
        deadline_ns,
        abandoned: StopFlag::default(),
    };
    let Outcome { result, trace } = execute_while_connected(shard, caller, call).await;
    caller.quota_state.add_cpu_time(trace.helper_time_ns + shard.context.mailbox.take_spent_ns());

    let (requester, api) =
        (ClientIdentity { principal: &principal, groups: &groups, address }, ApiKey::SchemaRegistry.name());
    for it in trace.authorizations.iter().filter(|it| config.audit_log.logs(it.rule.allows(), true)) {
        audit::record(&shard.auth, requester, api, it.operation, Resource::topic(&it.resource), it.rule);
    }
    if trace.has_written {
        audit::record_registry_change(&shard.auth, requester, &format!("{method} {target}"), result.is_ok());
    }
    result
}

/// A disconnection stops a long decision, but not a write.
async fn execute_while_connected(shard: &Shard, caller: &Caller, call: Call) -> Outcome {
    let abandoned = call.abandoned.clone();
    let mut executing = pin!(shard.schemas.execute(call));
    loop {
        match with_timeout(DISCONNECT_CHECK_INTERVAL, executing.as_mut()).await {
            Some(outcome) => return outcome,
            None if caller.fetch_state.is_disconnected() => abandoned.set(),
            None => {}
        }
    }
}
