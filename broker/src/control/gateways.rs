//! The thread that serves the gateways: the schema registry's port and the REST proxy. They carry
//! applications' traffic, which must not delay the health checks on the control thread.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use reactor::Handle;
use reactor::runtime::thread_spawn_error;

use client::admin::address_of;
use config::{Config, Gateway, GatewayKind, GatewayLimits};
use http_api::port::{FailureReport, Port};
use http_api::rest::{self, ConsumerInstances, GatewaySettings, Limits, Monitor};
use http_api::service_thread::{self, ServiceThread};
use http_api::tls::TlsAcceptor;
use server::metrics::scrape::GatewayMetrics;
use server::{queries, rest_consumers};
use tokio::net::TcpListener;

use super::{https, upstream};

/// Thousands of clients may start at once. Linux lowers this to `net.core.somaxconn`.
const BACKLOG: i32 = 16_384;

/// The running gateways.
#[derive(Default)]
pub(crate) struct Gateways {
    ports: Vec<OpenPort>,
    thread: Option<ServiceThread>,
}

/// Lets the metrics page, which is served first, read the gateways once they have started.
#[derive(Clone, Default)]
pub(crate) struct GatewayMonitors(Arc<OnceLock<Vec<OpenPort>>>);

#[derive(Clone)]
struct OpenPort {
    kind: GatewayKind,
    address: SocketAddr,
    monitor: Monitor,
}

impl GatewayMonitors {
    pub(crate) fn watch(&self, gateways: &Gateways) {
        self.0.get_or_init(|| gateways.ports.clone());
    }

    pub(super) fn metrics(&self) -> Vec<GatewayMetrics> {
        self.0.get().into_iter().flatten().map(OpenPort::metrics).collect()
    }
}

impl OpenPort {
    fn metrics(&self) -> GatewayMetrics {
        let (usage, is_proxy) = (self.monitor.usage(), self.kind == GatewayKind::RestProxy);
        GatewayMetrics {
            name: if is_proxy { "rest" } else { "registry" },
            requests: usage.requests,
            refused: usage.refused,
            failed: usage.failed,
            workers: usage.workers as u64,
            waiting: usage.waiting as u64,
            memory_bytes: usage.memory_bytes as u64,
            consumers: is_proxy.then_some(usage.consumers as u64),
            partition_reads: is_proxy.then_some(usage.partition_reads as u64),
        }
    }
}

impl Gateways {
    /// `bound` has an address of each Kafka listener, in their configured order.
    pub(crate) fn start(config: &Config, bound: &[SocketAddr], handle: &Handle) -> io::Result<Self> {
        if config.gateways.is_empty() {
            return Ok(Self::default());
        }
        match Self::spawn(config, bound, handle) {
            Err(error) if config.gateways.iter().all(|it| it.is_implied) => {
                config.gateways.iter().for_each(|it| tracing::warn!(%error, "{} is not served", it.kind));
                Ok(Self::default())
            }
            started => started,
        }
    }

    pub(crate) fn address(&self, kind: GatewayKind) -> Option<SocketAddr> {
        self.ports.iter().find(|it| it.kind == kind).map(|it| it.address)
    }

    pub(crate) fn stop(self) {
        if let Some(thread) = self.thread {
            thread.stop();
        }
    }

    fn spawn(config: &Config, bound: &[SocketAddr], handle: &Handle) -> io::Result<Self> {
        let runtime = service_thread::runtime()?;
        let ports = runtime.block_on(open_all(config, bound, handle))?;
        let thread = (!ports.is_empty()).then(|| ServiceThread::spawn("gateway", runtime));
        Ok(Self { ports, thread: thread.transpose().map_err(thread_spawn_error)? })
    }
}

async fn open_all(config: &Config, bound: &[SocketAddr], handle: &Handle) -> io::Result<Vec<OpenPort>> {
    let tls = match config.http_tls {
        true => Some(https::acceptor(https::load_key(handle).await?, handle.clone())),
        false => None,
    };
    let mut ports = Vec::new();
    for gateway @ Gateway { kind, address, .. } in &config.gateways {
        match open(config, gateway, bound, handle, tls.clone()).await {
            Ok(port) => ports.push(port),
            Err(error) if gateway.is_implied => {
                let setting = kind.setting();
                tracing::warn!(%error, "{kind} is not served on {address}; set `{setting}` to another address");
            }
            Err(error) => return Err(io::Error::other(format!("cannot serve {kind} on {address}: {error}"))),
        }
    }
    Ok(ports)
}

async fn open(
    config: &Config,
    gateway: &Gateway,
    bound: &[SocketAddr],
    handle: &Handle,
    tls: Option<TlsAcceptor>,
) -> io::Result<OpenPort> {
    let chosen = config.listeners.iter().zip(bound).find(|(listener, _)| listener.name == gateway.listener);
    let (listener, bound) =
        chosen.ok_or_else(|| io::Error::other(format!("listener {} is not open", gateway.listener)))?;
    let socket = TcpListener::bind(&gateway.address.addresses()?[..]).await?;
    rustix::net::listen(&socket, BACKLOG)?;
    let address = socket.local_addr()?;
    let host = if address.ip().is_unspecified() { &listener.advertised_host } else { gateway.address.host() };
    let GatewayLimits { workers, memory_bytes, memory_bytes_max, converters, consumers, partition_reads } =
        gateway.limits;
    let settings = GatewaySettings {
        node_id: config.node_id,
        address: address_of(host, address.port().into()),
        own_hosts: vec![listener.advertised_host.clone(), host.to_owned()],
        public_hosts: gateway.hosts.clone(),
        is_loopback: address.ip().is_loopback(),
        uses_tls: config.http_tls,
        origins: gateway.origins.clone(),
        limits: Limits {
            workers,
            memory_bytes,
            memory_bytes_max,
            response_bytes: config.memory.http_response_bytes,
            converters,
            consumers,
            partition_reads,
        },
    };
    let upstream = |client_id| {
        upstream::describe(config, listener, *bound, client_id, handle.clone()).map_err(io::Error::other)
    };
    let (routes, monitor) = match gateway.kind {
        GatewayKind::SchemaRegistry => rest::schema_registry(settings, upstream("millstream-registry")?),
        GatewayKind::RestProxy => {
            let consumers = Arc::<ConsumerInstances>::default();
            rest_consumers::install(forward_to(consumers.clone()), listener.name.clone(), handle);
            rest::rest_proxy(settings, upstream("millstream-rest")?, consumers)
        }
    };
    Port::spawn(socket, routes, tls, report_to(handle.clone()));
    Ok(OpenPort { kind: gateway.kind, address, monitor })
}

fn forward_to(consumers: Arc<ConsumerInstances>) -> rest_consumers::Instances {
    Arc::new(move |user, groups, request| consumers.clone().serve_forwarded(user, groups, request))
}

fn report_to(handle: Handle) -> FailureReport {
    Box::new(move |peer| handle.send(0, Box::new(move || queries::report_http_failure(peer))))
}
