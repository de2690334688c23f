//! The thread that serves the gateways: the schema registry's port and the REST proxy. They carry
//! applications' traffic, which must not delay the health checks on the control thread.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use reactor::Handle;
use reactor::runtime::thread_spawn_error;

use client::admin::address_of;
use config::{Config, Gateway, GatewayKind};
use gateway::port::{FailureReport, Port};
use gateway::rest::{self, ConsumerInstances, GatewaySettings};
use gateway::service_thread::{self, ServiceThread};
use gateway::tls::TlsAcceptor;
use http_api::rest_admin;
use server::{queries, rest_consumers};
use tokio::net::TcpListener;

use super::{https, upstream};

/// Thousands of clients may start at once. Linux lowers this to `net.core.somaxconn`.
const BACKLOG: i32 = 16_384;

/// The running gateways.
#[derive(Default)]
pub(crate) struct Gateways {
    addresses: Vec<(GatewayKind, SocketAddr)>,
    thread: Option<ServiceThread>,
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
        self.addresses.iter().find(|it| it.0 == kind).map(|it| it.1)
    }

    pub(crate) fn stop(self) {
        if let Some(thread) = self.thread {
            thread.stop();
        }
    }

    fn spawn(config: &Config, bound: &[SocketAddr], handle: &Handle) -> io::Result<Self> {
        let runtime = service_thread::runtime()?;
        let addresses = runtime.block_on(open_all(config, bound, handle))?;
        let thread = (!addresses.is_empty()).then(|| ServiceThread::spawn("gateway", runtime));
        Ok(Self { addresses, thread: thread.transpose().map_err(thread_spawn_error)? })
    }
}

async fn open_all(
    config: &Config,
    bound: &[SocketAddr],
    handle: &Handle,
) -> io::Result<Vec<(GatewayKind, SocketAddr)>> {
    let tls = match config.http_tls {
        true => Some(https::acceptor(https::load_key(handle).await?, handle.clone())),
        false => None,
    };
    let mut addresses = Vec::new();
    for gateway @ Gateway { kind, address, .. } in &config.gateways {
        match open(config, gateway, bound, handle, tls.clone()).await {
            Ok(address) => addresses.push((*kind, address)),
            Err(error) if gateway.is_implied => {
                let setting = kind.setting();
                tracing::warn!(%error, "{kind} is not served on {address}; set `{setting}` to another address");
            }
            Err(error) => return Err(io::Error::other(format!("cannot serve {kind} on {address}: {error}"))),
        }
    }
    Ok(addresses)
}

async fn open(
    config: &Config,
    gateway: &Gateway,
    bound: &[SocketAddr],
    handle: &Handle,
    tls: Option<TlsAcceptor>,
) -> io::Result<SocketAddr> {
    let chosen = config.listeners.iter().zip(bound).find(|(listener, _)| listener.name == gateway.listener);
    let (listener, bound) =
        chosen.ok_or_else(|| io::Error::other(format!("listener {} is not open", gateway.listener)))?;
    let socket = TcpListener::bind(&gateway.address.addresses()?[..]).await?;
    rustix::net::listen(&socket, BACKLOG)?;
    let address = socket.local_addr()?;
    let host = if address.ip().is_unspecified() { &listener.advertised_host } else { gateway.address.host() };
    let settings = GatewaySettings {
        node_id: config.node_id,
        address: address_of(host, address.port().into()),
        own_hosts: vec![listener.advertised_host.clone(), host.to_owned()],
        public_hosts: gateway.hosts.clone(),
        is_loopback: address.ip().is_loopback(),
        uses_tls: config.http_tls,
    };
    let upstream = |client_id| {
        upstream::describe(config, listener, *bound, client_id, handle.clone()).map_err(io::Error::other)
    };
    let routes = match gateway.kind {
        GatewayKind::SchemaRegistry => rest::schema_registry(settings, upstream("millstream-registry")?),
        GatewayKind::RestProxy => {
            let consumers = Arc::<ConsumerInstances>::default();
            rest_consumers::install(forward_to(consumers.clone()), listener.name.clone(), handle);
            rest::rest_proxy(settings, upstream("millstream-rest")?, consumers, rest_admin::routes())
        }
    };
    Port::spawn(socket, routes, tls, report_to(handle.clone()));
    Ok(address)
}

fn forward_to(consumers: Arc<ConsumerInstances>) -> rest_consumers::Instances {
    Arc::new(move |user, request| consumers.clone().serve_forwarded(user, request))
}

fn report_to(handle: Handle) -> FailureReport {
    Box::new(move |peer| handle.send(0, Box::new(move || queries::report_http_failure(peer))))
}
