//! The gateways for applications: the REST proxy and the schema registry's port. Both have Confluent's APIs.
//!
//! `gateway` checks and authenticates a request. Its handler extracts the resulting `call`, through which it
//! reads the body and runs blocking code with the caller's Kafka connections.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::guards;
use crate::user::Upstream;

mod admin;
mod call;
mod consume;
mod converter;
mod cors;
mod endpoint;
mod error;
mod gateway;
mod media;
mod metadata;
mod monitor;
mod produce;
mod registry;
mod usage;

use call::Call;
pub use consume::ConsumerInstances;
use endpoint::Endpoint;
use error::RestError;
use gateway::Gateway;
pub use gateway::{GatewaySettings, Limits};
pub use monitor::Monitor;
pub use usage::Usage;

/// Serves every path of the REST proxy's port.
pub fn rest_proxy(
    settings: GatewaySettings,
    upstream: Upstream,
    consumers: Arc<ConsumerInstances>,
) -> (Router, Monitor) {
    let gateway = Arc::new(Gateway::new(settings, upstream));
    let root = Endpoint::new(|call: Call| call.respond(|_, _| Ok(serde_json::Map::new())));
    let refuse = |status: StatusCode| Endpoint::new(move || async move { RestError::of_status(status) });
    let routes: Router = Router::new()
        .route("/", get(root))
        .merge(produce::routes())
        .merge(metadata::routes())
        .merge(consume::routes(consumers))
        .merge(admin::routes())
        .method_not_allowed_fallback(refuse(StatusCode::METHOD_NOT_ALLOWED))
        .fallback(refuse(StatusCode::NOT_FOUND))
        .layer(from_fn_with_state(gateway.clone(), serve))
        // Builds each route's service now, instead of for every request.
        .with_state(());
    // The layers of a router run after routing, which is too late to change the path.
    (
        Router::new().fallback_service(routes).layer(axum::middleware::map_request(normalize_path)),
        Monitor(gateway),
    )
}

/// Serves every path of the schema registry's port.
pub fn schema_registry(settings: GatewaySettings, upstream: Upstream) -> (Router, Monitor) {
    let gateway = Arc::new(Gateway::new(settings, upstream));
    let routes = Router::new().fallback(Endpoint::new(registry::forward));
    (routes.layer(from_fn_with_state(gateway.clone(), serve)), Monitor(gateway))
}

async fn serve(State(gateway): State<Arc<Gateway>>, request: Request, next: Next) -> Response {
    let origin = cors::allowed_origin(request.headers(), &gateway.settings.origins);
    let mut response = match origin.as_ref().and_then(|_| cors::preflight_response(&request)) {
        Some(response) => response,
        None => admit(&gateway, request, next).await,
    };
    if response.status() == StatusCode::UNAUTHORIZED {
        gateway.add_challenges(response.headers_mut());
    }
    origin.into_iter().for_each(|origin| cors::allow(origin, response.headers_mut()));
    guards::add_data_headers(response.headers_mut());
    gateway.responses.count(response.status());
    response
}

async fn admit(gateway: &Arc<Gateway>, mut request: Request, next: Next) -> Response {
    match gateway.admit(request.headers()).await {
        Ok(user) => {
            let call = Call::new(gateway.clone(), user, &request);
            request.extensions_mut().insert(call);
            next.run(request).await
        }
        Err(error) => error.into_response(),
    }
}

/// Removes a trailing slash, and the prefix under which Confluent's brokers and its cloud serve v3.
async fn normalize_path(mut request: Request) -> Request {
    let given = request.uri().path();
    let path = given.strip_prefix("/kafka").filter(|rest| rest.starts_with("/v3/")).unwrap_or(given);
    let path = path.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(path);
    if path.len() < given.len() {
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        if let Ok(uri) = format!("{path}{query}").parse() {
            *request.uri_mut() = uri;
        }
    }
    request
}
