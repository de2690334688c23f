//! The control thread, which serves HTTP (metrics and health checks) and feeds systemd's watchdog outside the
//! cores. It queries each core through its mailbox, so a stuck core makes the broker unhealthy.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use reactor::Handle;
use reactor::runtime::thread_spawn_error;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::config::{Config, HttpListener};
use crate::metrics::Snapshot;
use crate::promise::spawn_task;
use crate::shard::{current_shard, gauges};
use security::tls::key::TlsKey;

mod accept_header;
mod auth;
mod connection_limit;
mod https;
mod prometheus;
pub(crate) mod systemd;

use auth::Peer;
use connection_limit::LimitedListener;
use https::HttpsListener;

/// A core that does not respond within this time is considered stuck.
const CORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The running control thread.
pub(crate) struct ControlThread {
    address: Option<SocketAddr>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl ControlThread {
    /// The bound HTTP address, if HTTP is enabled.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    pub(crate) fn stop(mut self) {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts the control thread if HTTP or systemd's watchdog is enabled.
pub(crate) fn start(config: &Config, handle: Handle) -> io::Result<ControlThread> {
    let watchdog_timeout = systemd::watchdog_timeout();
    if config.http.is_none() && watchdog_timeout.is_none() {
        return Ok(ControlThread { address: None, stop: None, thread: None });
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = config.http.as_ref().map(|http| runtime.block_on(listen(http))).transpose()?;
    let address = listener.as_ref().map(TcpListener::local_addr).transpose()?;
    let key = (config.http_tls && listener.is_some())
        .then(|| runtime.block_on(https::load_key(&handle)))
        .transpose();
    let key = key.map_err(|error| io::Error::other(format!("cannot serve HTTP: {error}")))?;
    let requires_auth = config.http_login;
    let (stop, stopped) = oneshot::channel();
    let thread = thread::Builder::new().name("control".to_owned()).spawn(move || {
        if let Some(watchdog_timeout) = watchdog_timeout {
            runtime.spawn(systemd::feed_watchdog(handle.clone(), watchdog_timeout));
        }
        if let Some(listener) = listener {
            runtime.spawn(serve(LimitedListener::new(listener), key, requires_auth, handle));
        }
        // Do not wait for HTTP requests in flight: the cores have stopped, and any client could hold a
        // request open.
        let _ = runtime.block_on(stopped);
        runtime.shutdown_timeout(Duration::from_millis(100));
    });
    let thread = thread.map_err(thread_spawn_error)?;
    Ok(ControlThread { address, stop: Some(stop), thread: Some(thread) })
}

async fn listen(http: &HttpListener) -> io::Result<TcpListener> {
    let bound = async { TcpListener::bind(&http.addresses()?[..]).await };
    bound.await.map_err(|error| io::Error::new(error.kind(), format!("cannot serve HTTP on {http}: {error}")))
}

async fn serve(listener: LimitedListener, key: Option<TlsKey>, requires_auth: bool, handle: Handle) {
    let metrics = if requires_auth { get(authenticated_metrics) } else { get(metrics) };
    let routes = Router::new()
        .route("/metrics", metrics)
        .route("/livez", get(health))
        .route("/readyz", get(health))
        .with_state(handle.clone())
        .into_make_service_with_connect_info::<Peer>();
    let served = match key {
        None => axum::serve(listener, routes).await,
        Some(key) => match HttpsListener::new(listener, key, handle) {
            Ok(listener) => axum::serve(listener, routes).await,
            Err(error) => Err(error),
        },
    };
    if let Err(error) = served {
        tracing::error!(%error, "the HTTP server failed");
    }
}

async fn authenticated_metrics(
    State(handle): State<Handle>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Response {
    match auth::check(&handle, &headers, peer).await {
        Ok(()) => metrics(State(handle), headers).await.into_response(),
        Err(rejection) => rejection,
    }
}

async fn metrics(State(handle): State<Handle>, headers: HeaderMap) -> impl IntoResponse {
    let cores = collect_snapshots(&handle).await;
    let end_offsets = end_offsets(&handle, &cores).await;
    let text = prometheus::encode(&cores, &end_offsets);
    let accept: Vec<_> = headers.get_all(header::ACCEPT).iter().filter_map(|it| it.to_str().ok()).collect();
    let accept = accept.join(",");
    // Browsers accept HTML, and would download an unknown media type instead of displaying it.
    let is_plain = ["text/plain", "text/html"]
        .iter()
        .any(|it| accept_header::prefers(&accept, it, "application/openmetrics-text"));
    let (content_type, text) = match is_plain {
        true => ("text/plain; version=0.0.4; charset=utf-8", prometheus::to_prometheus_text(&text)),
        false => ("application/openmetrics-text; version=1.0.0; charset=utf-8", text),
    };
    ([(header::CONTENT_TYPE, content_type)], text)
}

async fn health(State(handle): State<Handle>) -> (StatusCode, String) {
    match unresponsive_core(&handle).await {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(core) => (StatusCode::SERVICE_UNAVAILABLE, format!("core {core} does not respond\n")),
    }
}

/// The first core that does not respond in time.
async fn unresponsive_core(handle: &Handle) -> Option<usize> {
    query_cores(handle, 0..handle.cores(), || ()).await.iter().position(Option::is_none)
}

/// Collects each core's metrics; `None` for a core that does not respond in time.
async fn collect_snapshots(handle: &Handle) -> Vec<Option<Snapshot>> {
    query_cores(handle, 0..handle.cores(), || gauges::collect_metrics(&current_shard())).await
}

/// Collects the end offsets of the partitions for which groups have committed offsets.
async fn end_offsets(handle: &Handle, cores: &[Option<Snapshot>]) -> prometheus::EndOffsets {
    let committed = cores.iter().flatten().flat_map(|core| &core.groups.committed);
    let wanted: BTreeSet<_> = committed.map(|it| (it.topic.clone(), it.partition)).collect();
    if wanted.is_empty() {
        return prometheus::EndOffsets::new();
    }
    let wanted: Arc<[_]> = wanted.into_iter().collect();
    // Skip cores that already timed out, or the scrape itself would time out.
    let responsive = (0..handle.cores()).filter(|core| cores[*core].is_some());
    let partitions = wanted.clone();
    let found =
        query_cores(handle, responsive, move || current_shard().coordinators.local_end_offsets(&partitions))
            .await;
    let by_partition = |(topic, index, end)| ((topic, index), end);
    let mut end_offsets: prometheus::EndOffsets =
        found.into_iter().flatten().flatten().map(by_partition).collect();
    let missing: Vec<_> = wanted.iter().filter(|it| !end_offsets.contains_key(*it)).cloned().collect();
    if let Some(core) = cores.iter().position(Option::is_some).filter(|_| !missing.is_empty()) {
        let (sender, receiver) = oneshot::channel();
        let query_leaders = move || {
            drop(spawn_task(async move {
                drop(sender.send(current_shard().coordinators.clone().remote_end_offsets(missing).await))
            }))
        };
        handle.send(core, Box::new(query_leaders));
        if let Ok(Ok(found)) = tokio::time::timeout(CORE_TIMEOUT, receiver).await {
            end_offsets.extend(found.into_iter().map(by_partition));
        }
    }
    end_offsets
}

/// Runs `query` on each of `cores` and returns the results; `None` for a core that does not respond in time.
async fn query_cores<T: Send + 'static>(
    handle: &Handle,
    cores: impl Iterator<Item = usize>,
    query: impl Fn() -> T + Clone + Send + 'static,
) -> Vec<Option<T>> {
    let mut pending = Vec::new();
    for core in cores {
        let (sender, receiver) = oneshot::channel();
        let query = query.clone();
        handle.send(core, Box::new(move || drop(sender.send(query()))));
        pending.push(tokio::time::timeout(CORE_TIMEOUT, receiver));
    }
    let mut results = Vec::new();
    for receiver in pending {
        results.push(receiver.await.ok().and_then(Result::ok));
    }
    results
}
