//! The control thread, which serves HTTP (metrics, health checks and the console) and feeds systemd's
//! watchdog outside the cores. It queries each core through its mailbox, so a stuck core makes the broker
//! unhealthy.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use reactor::runtime::thread_spawn_error;
use reactor::{Handle, host};

use axum::Router;
use axum::extract::{ConnectInfo, RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http_api::HttpApi;
use http_api::service_thread::{self, ServiceThread};
use http_api::{accept_header, guards};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use config::{Config, HttpListener};
use security::tls::key::TlsKey;
use server::metrics::scrape::Scrape;
use server::metrics::topics::TopicSeries;
use server::metrics::{procfs, prometheus};
use server::queries;
use storage::disk::Class;

mod auth;
mod connection_limit;
mod console;
pub(crate) mod gateways;
mod https;
pub(crate) mod systemd;
mod upstream;

use auth::{MetricsAccess, Peer};
use connection_limit::{LimitedListener, OpenConnections};
use https::HttpsListener;

use gateways::GatewayMonitors;

/// A core that does not respond within this time is considered stuck.
const CORE_TIMEOUT: Duration = Duration::from_secs(5);

/// What `/metrics` needs, and keeps from one scrape to the next.
#[derive(Clone)]
struct Scraper {
    handle: Handle,
    access: MetricsAccess,
    topics: Arc<Mutex<TopicSeries>>,
    gateways: GatewayMonitors,
}

/// The running control thread.
#[derive(Default)]
pub(crate) struct ControlThread {
    address: Option<SocketAddr>,
    console: Option<HttpApi>,
    pub(crate) gateways: GatewayMonitors,
    thread: Option<ServiceThread>,
}

impl ControlThread {
    /// The bound HTTP address, if HTTP is enabled.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Connects the console to its listener, and returns whether it is served. `bound` has an address of each
    /// listener, in their configured order.
    pub(crate) fn open_console(
        &self,
        config: &Config,
        bound: &[SocketAddr],
        handle: Handle,
    ) -> io::Result<bool> {
        let is_chosen = |name: &String| config.console.listener.as_ref() == Some(name);
        let chosen = config.listeners.iter().zip(bound).find(|(listener, _)| is_chosen(&listener.name));
        let Some((api, (listener, bound))) = self.console.as_ref().zip(chosen) else { return Ok(false) };
        match upstream::describe(config, listener, *bound, console::CLIENT_ID, handle) {
            Ok(upstream) => api.open(upstream),
            Err(error) if config.console.is_implied => {
                tracing::warn!(%error, "the console is not served");
                return Ok(false);
            }
            Err(error) => return Err(io::Error::other(format!("cannot serve the console: {error}"))),
        }
        Ok(true)
    }

    pub(crate) fn stop(self) {
        if let Some(thread) = self.thread {
            thread.stop();
        }
    }
}

/// Starts the control thread if HTTP, the console or systemd's watchdog is enabled.
pub(crate) fn start(config: &Config, handle: Handle) -> io::Result<ControlThread> {
    let watchdog_timeout = systemd::watchdog_timeout();
    let is_required = config.http.is_some() || watchdog_timeout.is_some();
    if !is_required && !config.console.is_served {
        return Ok(ControlThread::default());
    }
    match spawn(config, handle, watchdog_timeout) {
        Err(error) if !is_required && config.console.is_implied => {
            tracing::warn!(%error, "the console is not served");
            Ok(ControlThread::default())
        }
        started => started,
    }
}

fn spawn(config: &Config, handle: Handle, watchdog_timeout: Option<Duration>) -> io::Result<ControlThread> {
    let runtime = service_thread::runtime()?;
    let console = console::create(config);
    let listener = match &config.http {
        Some(http) => Some(runtime.block_on(listen(http))?),
        None if console.is_some() => Some(runtime.block_on(console::listen_on_default_port())?),
        None => None,
    };
    let address = listener.as_ref().map(TcpListener::local_addr).transpose()?;
    let key = (config.http_tls && listener.is_some())
        .then(|| runtime.block_on(https::load_key(&handle)))
        .transpose()?;
    let open = OpenConnections::default();
    let gateways = GatewayMonitors::default();
    let routes = routes(config, console.as_ref(), &handle, &open, gateways.clone());
    if let Some(watchdog_timeout) = watchdog_timeout {
        runtime.spawn(systemd::feed_watchdog(handle.clone(), watchdog_timeout));
    }
    if let Some(listener) = listener {
        runtime.spawn(serve(LimitedListener::new(listener, open), key, routes, handle));
    }
    let thread = ServiceThread::spawn("control", runtime).map_err(thread_spawn_error)?;
    Ok(ControlThread { address, console, gateways, thread: Some(thread) })
}

async fn listen(http: &HttpListener) -> io::Result<TcpListener> {
    let bound = async { TcpListener::bind(&http.addresses()?[..]).await };
    bound.await.map_err(|error| io::Error::new(error.kind(), format!("cannot serve HTTP on {http}: {error}")))
}

fn routes(
    config: &Config,
    console: Option<&HttpApi>,
    handle: &Handle,
    open: &OpenConnections,
    gateways: GatewayMonitors,
) -> Router {
    // Metrics and the reasons for not being ready may name topics and groups.
    let guard = from_fn_with_state(host_names(config), check_host);
    let mut routes =
        Router::new().route("/livez", get(liveness)).route("/readyz", get(readiness).layer(guard.clone()));
    // The console's default port has no metrics, which only `http_login` could protect.
    if config.http.is_some() {
        let topics = Arc::new(Mutex::new(TopicSeries::new(config.topic_metrics_max)));
        let access = MetricsAccess::new(config, handle.clone());
        let scraper = Scraper { handle: handle.clone(), access, topics, gateways };
        let metrics = if config.http_login { get(metrics) } else { get(metrics).layer(guard) };
        routes = routes.route("/metrics", metrics.with_state(scraper));
    }
    let routes: Router = routes.with_state(handle.clone());
    match console {
        Some(api) => routes.fallback_service(console::router(api, handle.clone(), open.clone())),
        None => routes,
    }
}

/// The names under which a browser may read metrics.
fn host_names(config: &Config) -> Arc<[String]> {
    let advertised = config.listeners.iter().map(|it| it.advertised_host.as_str());
    let own = advertised.chain(config.http.as_ref().map(HttpListener::host));
    own.map(str::to_owned).chain(config.console.hosts.iter().cloned()).collect()
}

async fn check_host(State(names): State<Arc<[String]>>, request: Request, next: Next) -> Response {
    match guards::check_host_of_browser(request.headers(), &[&names]) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

async fn serve(listener: LimitedListener, key: Option<TlsKey>, routes: Router, handle: Handle) {
    let routes = routes.into_make_service_with_connect_info::<Peer>();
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

async fn metrics(
    State(scraper): State<Scraper>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Response> {
    let admitted = scraper.access.admit(&headers, peer.address).await?;
    let scrape = collect(&scraper).await;
    // A second wait for a stuck core 0 would make the scrape itself time out.
    let viewer = match scrape.responsive_cores().any(|(core, _)| core == 0) {
        true => scraper.access.viewer(admitted, &headers, peer).await,
        false => scraper.access.anonymous_viewer(),
    };
    let text = prometheus::encode(&scrape, &viewer);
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
    Ok(([(header::CONTENT_TYPE, content_type)], text))
}

async fn liveness(State(handle): State<Handle>) -> (StatusCode, String) {
    health_response(unresponsive_core(&handle).await.map(describe_stuck))
}

async fn readiness(State(handle): State<Handle>, RawQuery(query): RawQuery) -> (StatusCode, String) {
    if query.is_some_and(|query| query.split('&').any(|it| it.split('=').next() == Some("restart"))) {
        return restart_check(&handle).await;
    }
    let cores = query_cores(&handle, 0..handle.cores(), queries::readiness).await;
    let reasons: Vec<_> = cores.iter().flatten().filter_map(|core| core.clone().err()).collect();
    health_response(
        queries::explain(&reasons).or_else(|| cores.iter().position(Option::is_none).map(describe_stuck)),
    )
}

/// Whether this node can be stopped without a loss of availability.
async fn restart_check(handle: &Handle) -> (StatusCode, String) {
    health_response(match await_cores(handle, 0..1, queries::restart_problems).await.pop().flatten() {
        Some(problems) => (!problems.is_empty()).then(|| problems.join("; ")),
        None => Some(describe_stuck(0)),
    })
}

fn describe_stuck(core: usize) -> String {
    format!("core {core} does not respond")
}

fn health_response(problem: Option<String>) -> (StatusCode, String) {
    match problem {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, problem + "\n"),
    }
}

/// The first core that does not respond in time.
async fn unresponsive_core(handle: &Handle) -> Option<usize> {
    query_cores(handle, 0..handle.cores(), || ()).await.iter().position(Option::is_none)
}

async fn collect(Scraper { handle, topics, gateways, .. }: &Scraper) -> Scrape {
    let cores = await_cores(handle, 0..handle.cores(), queries::collect_metrics).await;
    let mut scrape = Scrape::new(cores, &mut topics.lock().expect("the lock is not poisoned"));
    let positions = scrape.positions();
    // Skip cores that already timed out, or the scrape itself would time out.
    let responsive: Vec<usize> = scrape.responsive_cores().map(|(core, _)| core).collect();
    let measure = move || queries::measure_lags(positions);
    scrape
        .lags
        .extend(await_cores(handle, responsive.into_iter(), measure).await.into_iter().flatten().flatten());
    (scrape.process, scrape.gateways) = (procfs::read(), gateways.metrics());
    scrape
}

/// `None` if the core does not respond in time.
async fn query_core_0<T: Send + 'static>(
    handle: &Handle,
    query: impl Fn() -> T + Clone + Send + 'static,
) -> Option<T> {
    query_cores(handle, 0..1, query).await.pop().flatten()
}

/// Runs `query` on each of `cores` and returns the results; `None` for a core that does not respond in time.
async fn query_cores<T: Send + 'static>(
    handle: &Handle,
    cores: impl Iterator<Item = usize>,
    query: impl Fn() -> T + Clone + Send + 'static,
) -> Vec<Option<T>> {
    gather(handle, cores, move |sender: oneshot::Sender<T>| drop(sender.send(query()))).await
}

/// Like [`query_cores`], for a query that waits.
async fn await_cores<T: Send + 'static, F: Future<Output = T> + 'static>(
    handle: &Handle,
    cores: impl Iterator<Item = usize>,
    query: impl FnOnce() -> F + Clone + Send + 'static,
) -> Vec<Option<T>> {
    let start = move |sender: oneshot::Sender<T>| {
        host().spawn(Class::Append, Box::pin(async move { drop(sender.send(query().await)) }));
    };
    gather(handle, cores, start).await
}

async fn gather<T: Send + 'static>(
    handle: &Handle,
    cores: impl Iterator<Item = usize>,
    job: impl FnOnce(oneshot::Sender<T>) + Clone + Send + 'static,
) -> Vec<Option<T>> {
    let mut pending = Vec::new();
    for core in cores {
        let (sender, receiver) = oneshot::channel();
        let job = job.clone();
        handle.send(core, Box::new(move || job(sender)));
        pending.push(tokio::time::timeout(CORE_TIMEOUT, receiver));
    }
    let mut results = Vec::new();
    for receiver in pending {
        results.push(receiver.await.ok().and_then(Result::ok));
    }
    results
}
