//! The control thread, which serves HTTP (metrics and health checks) and feeds systemd's watchdog outside the
//! cores. It queries each core through its mailbox, so a stuck core makes the broker unhealthy.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use reactor::Handle;
use reactor::machine::no_thread;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::config::{Config, HttpListener};
use crate::metrics::Snapshot;
use crate::promise::begun;
use crate::shard::{chores, here};
use crate::transport::key::Key;

mod accepted;
mod encrypted;
mod limited;
mod login;
mod prometheus;
pub(crate) mod systemd;

use encrypted::Encrypted;
use limited::Limited;
use login::Peer;

/// A core that does not respond within this time is considered stuck.
const CORE_ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// The running control thread.
pub(crate) struct Control {
    address: Option<SocketAddr>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Control {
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
pub(crate) fn start(config: &Config, handle: Handle) -> io::Result<Control> {
    let patience = systemd::patience();
    if config.http.is_none() && patience.is_none() {
        return Ok(Control { address: None, stop: None, thread: None });
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = config.http.as_ref().map(|wanted| runtime.block_on(listen(wanted))).transpose()?;
    let address = listener.as_ref().map(TcpListener::local_addr).transpose()?;
    let key = (config.http_tls && listener.is_some())
        .then(|| runtime.block_on(encrypted::key(&handle)))
        .transpose();
    let key = key.map_err(|error| io::Error::other(format!("cannot serve HTTP: {error}")))?;
    let wants_login = config.http_login;
    let (stop, stopped) = oneshot::channel();
    let thread = thread::Builder::new().name("control".to_owned()).spawn(move || {
        if let Some(patience) = patience {
            runtime.spawn(systemd::show_life(handle.clone(), patience));
        }
        if let Some(listener) = listener {
            runtime.spawn(serve(Limited::new(listener), key, wants_login, handle));
        }
        // Do not wait for HTTP requests in flight: the cores have stopped, and any client could hold a
        // request open.
        let _ = runtime.block_on(stopped);
        runtime.shutdown_timeout(Duration::from_millis(100));
    });
    let thread = thread.map_err(no_thread)?;
    Ok(Control { address, stop: Some(stop), thread: Some(thread) })
}

async fn listen(wanted: &HttpListener) -> io::Result<TcpListener> {
    let bound = async { TcpListener::bind(&wanted.addresses()?[..]).await };
    bound
        .await
        .map_err(|error| io::Error::new(error.kind(), format!("cannot serve HTTP on {wanted}: {error}")))
}

async fn serve(listener: Limited, key: Option<Key>, wants_login: bool, handle: Handle) {
    let metrics = if wants_login { get(metrics_of_users) } else { get(metrics) };
    let routes = Router::new()
        .route("/metrics", metrics)
        .route("/livez", get(alive))
        .route("/readyz", get(alive))
        .with_state(handle.clone())
        .into_make_service_with_connect_info::<Peer>();
    let served = match key {
        None => axum::serve(listener, routes).await,
        Some(key) => match Encrypted::new(listener, key, handle) {
            Ok(listener) => axum::serve(listener, routes).await,
            Err(error) => Err(error),
        },
    };
    if let Err(error) = served {
        tracing::error!(%error, "the HTTP server failed");
    }
}

async fn metrics_of_users(
    State(handle): State<Handle>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    asked: HeaderMap,
) -> Response {
    match login::check(&handle, &asked, peer).await {
        Ok(()) => metrics(State(handle), asked).await.into_response(),
        Err(refused) => refused,
    }
}

async fn metrics(State(handle): State<Handle>, asked: HeaderMap) -> impl IntoResponse {
    let cores = measured(&handle).await;
    let ends = ends(&handle, &cores).await;
    let text = prometheus::text(&cores, &ends);
    let accept: Vec<_> = asked.get_all(header::ACCEPT).iter().filter_map(|it| it.to_str().ok()).collect();
    let accept = accept.join(",");
    // Browsers accept HTML, and would download an unknown media type instead of displaying it.
    let is_plain = ["text/plain", "text/html"]
        .iter()
        .any(|it| accepted::prefers(&accept, it, "application/openmetrics-text"));
    let (kind, text) = match is_plain {
        true => ("text/plain; version=0.0.4; charset=utf-8", prometheus::older(&text)),
        false => ("application/openmetrics-text; version=1.0.0; charset=utf-8", text),
    };
    ([(header::CONTENT_TYPE, kind)], text)
}

async fn alive(State(handle): State<Handle>) -> (StatusCode, String) {
    match silent_core(&handle).await {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(core) => (StatusCode::SERVICE_UNAVAILABLE, format!("core {core} does not respond\n")),
    }
}

/// The first core that does not respond in time.
async fn silent_core(handle: &Handle) -> Option<usize> {
    ask(handle, 0..handle.cores(), || ()).await.iter().position(Option::is_none)
}

/// Collects each core's metrics; `None` for a core that does not respond in time.
async fn measured(handle: &Handle) -> Vec<Option<Snapshot>> {
    ask(handle, 0..handle.cores(), || chores::measure(&here())).await
}

/// Collects the end offsets of the partitions for which groups have committed offsets.
async fn ends(handle: &Handle, cores: &[Option<Snapshot>]) -> prometheus::Ends {
    let committed = cores.iter().flatten().flat_map(|core| &core.groups.committed);
    let wanted: BTreeSet<_> = committed.map(|it| (it.topic.clone(), it.partition)).collect();
    if wanted.is_empty() {
        return prometheus::Ends::new();
    }
    let wanted: Arc<[_]> = wanted.into_iter().collect();
    // Skip cores that already timed out, or the scrape itself would time out.
    let answering = (0..handle.cores()).filter(|core| cores[*core].is_some());
    let asked = wanted.clone();
    let found = ask(handle, answering, move || here().ends_of(&asked)).await;
    let by_partition = |(topic, index, end)| ((topic, index), end);
    let mut ends: prometheus::Ends = found.into_iter().flatten().flatten().map(by_partition).collect();
    let missing: Vec<_> = wanted.iter().filter(|it| !ends.contains_key(*it)).cloned().collect();
    if let Some(core) = cores.iter().position(Option::is_some).filter(|_| !missing.is_empty()) {
        let (answer, answered) = oneshot::channel();
        let asking =
            move || drop(begun(async move { drop(answer.send(here().ends_at_leaders(missing).await)) }));
        handle.send(core, Box::new(asking));
        if let Ok(Ok(found)) = tokio::time::timeout(CORE_ANSWERS_WITHIN, answered).await {
            ends.extend(found.into_iter().map(by_partition));
        }
    }
    ends
}

/// Runs `query` on each of `cores` and returns the results; `None` for a core that does not respond in time.
async fn ask<T: Send + 'static>(
    handle: &Handle,
    cores: impl Iterator<Item = usize>,
    question: impl Fn() -> T + Clone + Send + 'static,
) -> Vec<Option<T>> {
    let mut asked = Vec::new();
    for core in cores {
        let (answer, answered) = oneshot::channel();
        let question = question.clone();
        handle.send(core, Box::new(move || drop(answer.send(question()))));
        asked.push(tokio::time::timeout(CORE_ANSWERS_WITHIN, answered));
    }
    let mut answers = Vec::new();
    for answered in asked {
        answers.push(answered.await.ok().and_then(Result::ok));
    }
    answers
}
