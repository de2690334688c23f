//! The path of a request: guards, authentication, parameters, a worker and the response. This code runs on
//! the runtime that also serves health checks, so it never blocks and leaves all parsing to the workers.

use std::sync::{Arc, Mutex, MutexGuard, Once, OnceLock};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts, Query, RawPathParams, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use bytes::Bytes;
use security::sasl::settings::SingleSignOn;
use serde_json::{Map, Value};

use crate::authentication::{FailedSignIn, INVALID_CREDENTIALS};
use crate::caller::Caller;
use crate::delivery::Delivery;
use crate::error::ApiError;
use crate::provider::Provider;
use crate::route::{Action, Download, ErasedHandler, Output, Route};
use crate::sessions::Sessions;
use crate::user::{Connector, Upstream, User};
use crate::workers::Workers;
use crate::{csv, guards, openapi, routes, static_files};

mod sign_in;

const WORKERS_MAX: usize = 8;
const QUEUED_MAX: usize = 32;
/// Clients that are not authenticated yet have workers of their own, so they cannot keep out the others.
const SIGN_IN_WORKERS_MAX: usize = 2;
const SIGN_INS_QUEUED_MAX: usize = 16;
const IDLE_CONNECTIONS_MAX: usize = 32;
const BODY_BYTES_MAX: usize = 4 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
const JSON: &str = "application/json";

#[derive(Default)]
pub struct Settings {
    pub node_id: i32,
    pub allows_writes: bool,
    pub is_optimized: bool,
    /// The names of this server, besides `localhost` and IP addresses.
    pub own_hosts: Vec<String>,
    /// Further names. These may be a reverse proxy's, and so appear in `Origin` but not in `Host`.
    pub public_hosts: Vec<String>,
    pub has_authorizer: bool,
    pub uses_tls: bool,
    pub single_sign_on: Option<SingleSignOn>,
    /// The memory for unsent responses.
    pub response_bytes: usize,
}

/// The API and the console of one node.
#[derive(Clone)]
pub struct HttpApi(Arc<Server>);

struct Server {
    settings: Settings,
    /// Set once the broker accepts clients.
    backend: OnceLock<Backend>,
    sessions: Mutex<Sessions>,
    workers: Workers,
    sign_in_workers: Workers,
    provider: Option<Arc<Provider>>,
    delivery: Delivery,
    expiry_task: Once,
}

#[derive(Clone)]
struct Backend {
    connector: Arc<Connector>,
    /// Everybody, if the listener has no authentication.
    anonymous: Option<Arc<User>>,
}

/// A response body with its headers.
struct Content {
    content_type: &'static str,
    file_name: Option<String>,
    bytes: Vec<u8>,
}

impl HttpApi {
    /// Until [`Self::open`], requests to the API fail with status 503.
    pub fn new(settings: Settings) -> Self {
        Self(Arc::new(Server {
            provider: settings.single_sign_on.clone().map(|it| Arc::new(Provider::new(it))),
            delivery: Delivery::new(settings.response_bytes),
            settings,
            backend: OnceLock::new(),
            sessions: Mutex::default(),
            workers: Workers::new(WORKERS_MAX, QUEUED_MAX),
            sign_in_workers: Workers::new(SIGN_IN_WORKERS_MAX, SIGN_INS_QUEUED_MAX),
            expiry_task: Once::new(),
        }))
    }

    pub fn open(&self, upstream: Upstream) {
        let anonymous = upstream.anonymous_user();
        let backend =
            Backend { connector: Arc::new(Connector::new(upstream, IDLE_CONNECTIONS_MAX)), anonymous };
        assert!(self.0.backend.set(backend).is_ok(), "the API is opened once");
    }

    /// Serves every path.
    pub fn router(&self) -> Router {
        let mut router = Router::new().route("/v1/openapi.json", get(openapi_document));
        for route in all_routes().into_iter().map(Arc::new) {
            let method = MethodFilter::try_from(route.method.clone()).expect("routes have standard methods");
            let path = route.path;
            let handler =
                move |State(server): State<Arc<Server>>, request: Request| server.handle(route, request);
            router = router.route(path, on(method, handler));
        }
        let wrong_method = || async {
            ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", "see the Allow header")
        };
        router
            .method_not_allowed_fallback(wrong_method)
            .fallback(static_files::serve)
            .layer(middleware::from_fn_with_state(self.0.clone(), guard))
            .with_state(self.0.clone())
    }
}

fn all_routes() -> Vec<Route> {
    sign_in::routes().into_iter().chain(routes::all()).collect()
}

async fn guard(State(server): State<Arc<Server>>, request: Request, next: Next) -> Response {
    let Settings { own_hosts, public_hosts, .. } = &server.settings;
    let checked = guards::check_host(request.headers(), &[own_hosts, public_hosts]).and_then(|()| {
        // Other sites may link to the console's page.
        match request.uri().path().starts_with("/v1/") {
            true => guards::check_origin(request.method(), request.headers(), public_hosts),
            false => Ok(()),
        }
    });
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    };
    guards::add_security_headers(response.headers_mut());
    response
}

async fn openapi_document(State(server): State<Arc<Server>>) -> Result<Response, ApiError> {
    static DOCUMENT: OnceLock<String> = OnceLock::new();
    let generate = || Ok(DOCUMENT.get_or_init(|| openapi::document(&all_routes())).as_str());
    Ok(([(header::CONTENT_TYPE, JSON)], server.sign_in_workers.run(generate).await?).into_response())
}

impl Server {
    async fn handle(self: Arc<Self>, route: Arc<Route>, request: Request) -> Response {
        // An unused API has no timer.
        self.expiry_task.call_once(|| drop(tokio::spawn(self.clone().expire_periodically())));
        let Some(backend) = self.backend.get() else {
            return ApiError::unavailable("the broker is starting").into_response();
        };
        let (parts, body) = request.into_parts();
        let result = match route.action {
            Action::Call(_) => self.call(backend, route, parts, body).await,
            Action::ShowSession => self.show_session(backend, &parts.headers).await,
            Action::StartSingleSignOn => self.start_single_sign_on(&parts.headers).await,
            Action::SignIn => self.sign_in(backend, &parts.headers, body).await,
            Action::SignOut => Ok(self.sign_out(backend, &parts.headers).await),
        };
        result.unwrap_or_else(|error| {
            let is_failed_sign_in = error.code == INVALID_CREDENTIALS;
            (is_failed_sign_in.then_some(axum::Extension(FailedSignIn)), error).into_response()
        })
    }

    async fn call(
        &self,
        backend: &Backend,
        route: Arc<Route>,
        mut parts: Parts,
        body: Body,
    ) -> Result<Response, ApiError> {
        let (key, user) = self.identify(backend, &parts.headers).await?;
        let allows_writes = self.settings.allows_writes;
        if route.is_write && route.preview.is_none() && !allows_writes {
            return Err(read_only());
        }
        let texts = path_and_query(&mut parts).await?;
        let body = match route.has_body() {
            true => read_body(&parts.headers, body, BODY_BYTES_MAX).await?,
            false => Bytes::new(),
        };
        let connector = backend.connector.clone();
        let result = self.workers.run(move || {
            let Action::Call(handler) = &route.action else {
                unreachable!("the caller has matched the action")
            };
            let params = route.fields.collect(texts, &body)?;
            let is_preview = route.preview.is_some_and(|name| params.get(name) == Some(&Value::Bool(true)));
            let run = |caller: &mut Caller<'_>| render(&route, handler, caller, params);
            match route.is_write && !is_preview {
                false => user.read(&connector, run),
                true if allows_writes => user.write(&connector, run),
                true => Err(read_only()),
            }
        });
        let Content { content_type, file_name, bytes } = self.end_if_revoked(key, result.await)?;
        let headers = [
            (header::CONTENT_TYPE, content_type.to_owned()),
            (header::CONTENT_LENGTH, bytes.len().to_string()),
        ];
        let mut response = (headers, self.delivery.body(bytes)?).into_response();
        response.headers_mut().extend(file_name.map(|name| (header::CONTENT_DISPOSITION, attachment(&name))));
        Ok(response)
    }

    async fn expire_periodically(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let mut users = self.sessions().expire(Instant::now());
            users.extend(self.backend.get().and_then(|backend| backend.anonymous.clone()));
            // Freeing a large cached listing takes a while. If the workers are busy, the next round does it.
            let close = move || {
                users.iter().for_each(|user| user.close_expired());
                Ok(())
            };
            let _ = self.workers.run(close).await;
        }
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().expect("no holder of this lock panics")
    }
}

fn read_only() -> ApiError {
    ApiError::forbidden("read_only", "the console is read-only; set `console_writes=true` to allow changes")
}

async fn path_and_query(parts: &mut Parts) -> Result<Vec<(String, String)>, ApiError> {
    let query = Query::<Vec<(String, String)>>::try_from_uri(&parts.uri);
    let Query(mut texts) = query.map_err(|error| ApiError::bad_request(error.body_text()))?;
    let path = RawPathParams::from_request_parts(parts, &()).await;
    let path = path.map_err(|error| ApiError::bad_request(error.body_text()))?;
    texts.extend(path.iter().map(|(name, text)| (name.to_owned(), text.to_owned())));
    Ok(texts)
}

async fn read_body(headers: &HeaderMap, body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let too_large = || {
        let message = format!("the body is incomplete, or exceeds {} KiB", bytes_max >> 10);
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", message)
    };
    if guards::text(headers, "content-length").and_then(|it| it.parse::<usize>().ok()) > Some(bytes_max) {
        return Err(too_large());
    }
    let Ok(read) = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, bytes_max)).await else {
        let message = format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs());
        return Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, "body_timed_out", message));
    };
    read.map_err(|_| too_large())
}

/// Runs the handler, and converts its response to the requested format.
fn render(
    route: &Route,
    handler: &ErasedHandler,
    caller: &mut Caller<'_>,
    params: Map<String, Value>,
) -> Result<Content, ApiError> {
    let is_csv = params.get("format").is_some_and(|format| format == "csv");
    Ok(match handler(caller, params)? {
        Output::Download(Download { file_name, bytes }) => {
            Content { content_type: "application/octet-stream", file_name: Some(file_name), bytes }
        }
        Output::Json(json) if is_csv => Content {
            content_type: "text/csv; charset=utf-8",
            file_name: route.path.rsplit('/').next().map(|name| format!("{name}.csv")),
            bytes: csv::from_json(&json, route.rows, &|| route.columns())?,
        },
        Output::Json(bytes) => Content { content_type: JSON, file_name: None, bytes },
    })
}

fn attachment(file_name: &str) -> HeaderValue {
    let name = file_name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
    HeaderValue::try_from(format!("attachment; filename=\"{name}\"")).expect("the name is printable ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_openapi_file_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
        let document = openapi::document(&all_routes());
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, &document).unwrap();
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|file| file == document);
        assert!(is_current, "run `UPDATE_DOCS=1 cargo test -p http-api`");
    }

    #[test]
    fn routes_do_not_conflict_and_declare_their_path_parameters() {
        drop(HttpApi::new(Settings::default()).router());
        for route in all_routes() {
            for name in route.path.split('/').filter_map(|it| it.strip_prefix('{')?.strip_suffix('}')) {
                assert!(route.fields.contains(name), "{} {}", route.method, route.path);
            }
        }
    }

    #[test]
    fn every_csv_file_has_a_header_row() {
        // A group pages its partitions, but has no CSV.
        let has_csv = |it: &&Route| it.fields.contains("format") && !it.has_body() && it.path != "/v1/group";
        for route in all_routes().iter().filter(has_csv) {
            assert!(!route.columns().is_empty(), "{}", route.path);
        }
    }

    #[test]
    fn a_file_name_cannot_leave_its_header() {
        assert_eq!(attachment("../a\"\r\nb é.bin"), "attachment; filename=\".._a___b__.bin\"");
    }
}
