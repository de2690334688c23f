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

pub mod call;
mod consume;
mod endpoint;
pub mod error;
mod gateway;
pub mod media;
pub mod metadata;
mod produce;
mod registry;

use call::Call;
pub use consume::ConsumerInstances;
use endpoint::Endpoint;
use error::RestError;
use gateway::Gateway;
pub use gateway::GatewaySettings;

/// Serves every path of the REST proxy's port. `admin` has the administration routes of v3.
pub fn rest_proxy(
    settings: GatewaySettings,
    upstream: Upstream,
    consumers: Arc<ConsumerInstances>,
    admin: Router,
) -> Router {
    let root = Endpoint::new(|call: Call| call.respond(|_, _| Ok(serde_json::Map::new())));
    let refuse = |status: StatusCode| Endpoint::new(move || async move { RestError::of_status(status) });
    let routes: Router = Router::new()
        .route("/", get(root))
        .merge(produce::routes())
        .merge(metadata::routes())
        .merge(consume::routes(consumers))
        .merge(admin)
        .method_not_allowed_fallback(refuse(StatusCode::METHOD_NOT_ALLOWED))
        .fallback(refuse(StatusCode::NOT_FOUND))
        .layer(from_fn_with_state(Arc::new(Gateway::new(settings, upstream)), admit))
        // Builds each route's service now, instead of for every request.
        .with_state(());
    // The layers of a router run after routing, which is too late to change the path.
    Router::new().fallback_service(routes).layer(axum::middleware::map_request(remove_trailing_slash))
}

/// Serves every path of the schema registry's port.
pub fn schema_registry(settings: GatewaySettings, upstream: Upstream) -> Router {
    let gateway = Arc::new(Gateway::new(settings, upstream));
    Router::new().fallback(Endpoint::new(registry::forward)).layer(from_fn_with_state(gateway, admit))
}

async fn admit(State(gateway): State<Arc<Gateway>>, mut request: Request, next: Next) -> Response {
    let mut response = match gateway.admit(request.headers()).await {
        Ok(user) => {
            let call = Call::new(gateway.clone(), user, &request);
            request.extensions_mut().insert(call);
            next.run(request).await
        }
        Err(error) => error.into_response(),
    };
    if response.status() == StatusCode::UNAUTHORIZED {
        gateway.add_challenges(response.headers_mut());
    }
    guards::add_data_headers(response.headers_mut());
    response
}

async fn remove_trailing_slash(mut request: Request) -> Request {
    if let Some(path) = request.uri().path().strip_suffix('/').filter(|path| !path.is_empty()) {
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        if let Ok(uri) = format!("{path}{query}").parse() {
            *request.uri_mut() = uri;
        }
    }
    request
}
