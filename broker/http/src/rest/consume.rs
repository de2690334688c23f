//! Consuming: the consumer instances of v2, and the stateless read of a `partition`.
//!
//! An instance is a `consumer` on a thread of its own, on the node that created it. A request reaches it as a
//! `command` through that node's `instances`, and from other nodes by `forwarding`.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use protocol::messages::RestConsumerRequest;
use serde::Deserialize;
use serde_json::json;

use super::call::{Call, Path};
use super::endpoint::Endpoint;
use super::error::RestError;
use super::media::{self, percent_encode};
use crate::guards;
use command::BODY_BYTES_MAX;
use consumer::{Consumer, Origin};
use forwarding::Forwarder;
pub use instances::ConsumerInstances;
use instances::Key;
use options::Options;

mod command;
mod consumer;
mod format;
mod forwarding;
mod instances;
mod membership;
mod offsets;
mod options;
mod page;
mod partition;
mod reader;

struct Service {
    instances: Arc<ConsumerInstances>,
    forwarder: Arc<Forwarder>,
}

#[derive(Deserialize)]
struct InstancePath {
    group: String,
    instance: String,
    #[serde(default)]
    resource: String,
}

pub(super) fn routes(instances: Arc<ConsumerInstances>) -> Router {
    let reads = Endpoint::new(partition::read);
    let service = Arc::new(Service { instances, forwarder: Arc::default() });
    let instance = Endpoint::with_state(use_instance, service.clone());
    Router::new()
        .route("/consumers/{group}", post(Endpoint::with_state(create, service)))
        .route("/consumers/{group}/instances/{instance}", any(instance.clone()))
        .route("/consumers/{group}/instances/{instance}/{*resource}", any(instance))
        .route("/topics/{topic}/partitions/{partition}/records", get(reads))
}

async fn create(
    State(service): State<Arc<Service>>,
    call: Call,
    Path(group): Path<String>,
    body: Body,
) -> Result<Response, RestError> {
    let body = call.read_at_most(body, BODY_BYTES_MAX).await?;
    call.respond(move |call, caller| {
        let options: Options = media::parse(&body)?;
        let (key, settings) = (Key::new(call, group, options.name()?)?, options.settings()?);
        // This needs DESCRIBE on the group, so a user without permissions cannot use up the instances.
        caller.client.retry(|client| client.coordinator(&key.group))?;
        // Order: of two nodes that create the same name at once, at least one finds the other's reservation.
        let reservation = service.instances.reserve(key.clone(), take_place(call)?)?;
        if forwarding::is_taken_elsewhere(call, caller, &key)? {
            return Err(key.taken());
        }
        reservation.start(Consumer::new(call.detached(), caller, key.group.clone(), settings))?;
        let (group, name) = (percent_encode(&key.group), percent_encode(&key.name));
        let base_uri = format!("{}/consumers/{group}/instances/{name}", call.base_url());
        Ok(json!({ "instance_id": key.name, "base_uri": base_uri }))
    })
    .await
}

fn take_place(call: &Call) -> Result<fairness::Reservation, RestError> {
    call.gateway().consumers.reserve(call.owner().user, 1).ok_or_else(|| {
        let limits =
            format!("{} consumer instances, half of them of one user", call.settings().limits.consumers);
        RestError::new(429, format!("a node holds at most {limits}; delete the unused ones"))
    })
}

async fn use_instance(
    State(service): State<Arc<Service>>,
    call: Call,
    method: Method,
    Path(path): Path<InstancePath>,
    body: Body,
) -> Result<Response, RestError> {
    let key = Key::new(&call, path.group, path.instance)?;
    let request = RestConsumerRequest {
        target: format!("/{}?{}", path.resource, call.uri.query().unwrap_or_default()),
        accept: guards::text(&call.headers, "accept").unwrap_or_default().to_owned(),
        body: call.read_at_most(body, BODY_BYTES_MAX).await?,
        ..key.request(method.as_str())
    };
    let response = match service.instances.execute(&key, &request, Origin::Direct(call.clone())).await {
        Some(response) => response,
        None => service.forwarder.forward(call, key, request).await?,
    };
    let status = StatusCode::from_u16(response.status as u16).unwrap_or(StatusCode::BAD_GATEWAY);
    // `Call::response` may refuse a body, but the consumer has already moved past these records.
    Ok((status, [(header::CONTENT_TYPE, response.content_type)], response.body).into_response())
}
