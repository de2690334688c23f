//! The connections of a gateway's port. At the limit, new ones wait in the listen backlog. Near it, responses
//! close their connections, so that idle clients do not keep out the others.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderValue, Request, header};
use axum::response::Response;
use axum::serve::Listener;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::net::sockopt;
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::authentication::FailedSignIn;
use crate::tls::TlsAcceptor;

const CONNECTIONS_MAX: u64 = 8192;
/// Connections compete with logs for file descriptors, so a port takes at most this fraction of them.
const DESCRIPTORS_DIVISOR: u64 = 8;
/// Also ends idle connections. Load balancers commonly close theirs after 60 s, and should do so first.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a client may leave a response unread, or be unreachable.
const PEER_TIMEOUT: Duration = Duration::from_secs(120);
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits a request's head, and one read of its body.
const BUFFER_BYTES_MAX: usize = 128 << 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Called with the address of a client that sent invalid credentials.
pub type FailureReport = Box<dyn Fn(SocketAddr) + Send + Sync>;

/// A connection with or without TLS, so that hyper is compiled once for both.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub struct Port {
    routes: TowerToHyperService<Router>,
    tls: Option<TlsAcceptor>,
    report_failure: FailureReport,
    connections_max: usize,
    slots: Arc<Semaphore>,
}

impl Port {
    /// Serves `listener` in a task of the current runtime.
    pub fn spawn(
        listener: TcpListener,
        routes: Router,
        tls: Option<TlsAcceptor>,
        report_failure: FailureReport,
    ) {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections_max = (descriptors / DESCRIPTORS_DIVISOR).clamp(1, CONNECTIONS_MAX) as usize;
        let slots = Arc::new(Semaphore::new(connections_max));
        let port =
            Self { routes: TowerToHyperService::new(routes), tls, report_failure, connections_max, slots };
        tokio::spawn(Arc::new(port).serve(listener));
    }

    async fn serve(self: Arc<Self>, mut listener: TcpListener) {
        let mut next_warning = Instant::now();
        while let Ok(slot) = self.slots.clone().acquire_owned().await {
            let (stream, peer) = Listener::accept(&mut listener).await;
            if self.slots.available_permits() == 0 && Instant::now() >= next_warning {
                next_warning = Instant::now() + WARNING_INTERVAL;
                let (port, limit) = (stream.local_addr().ok().map(|it| it.port()), self.connections_max);
                tracing::warn!(port, limit, "an HTTP port is at its connection limit; further clients wait");
            }
            tokio::spawn(self.clone().run_connection(stream, peer, slot));
        }
    }

    async fn run_connection(
        self: Arc<Self>,
        mut stream: TcpStream,
        peer: SocketAddr,
        _slot: OwnedSemaphorePermit,
    ) {
        // A sandbox may not support every option.
        let _ = configure(&stream);
        match &self.tls {
            None => self.serve_requests(&mut stream, peer).await,
            Some(tls) => {
                let Some(mut encrypted) = tls.accept(stream, peer).await else { return };
                self.serve_requests(&mut encrypted, peer).await;
                stream = encrypted.into_inner().0;
            }
        }
        let _ = timeout(LINGER_TIMEOUT, discard_input(&stream)).await;
    }

    async fn serve_requests(self: &Arc<Self>, stream: &mut (dyn Stream + 'static), peer: SocketAddr) {
        let port = self.clone();
        let service = service_fn(move |request| port.clone().respond(request, peer));
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(BUFFER_BYTES_MAX);
        if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(%peer, %error, "an HTTP connection ended");
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        peer: SocketAddr,
    ) -> Result<Response, Infallible> {
        let mut response = self.routes.call(request).await?;
        if response.extensions().get::<FailedSignIn>().is_some() {
            (self.report_failure)(peer);
        }
        if self.slots.available_permits() <= self.connections_max / 4 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PEER_TIMEOUT / 2)?;
    Ok(sockopt::set_tcp_user_timeout(stream, PEER_TIMEOUT.as_millis() as u32)?)
}

/// Closing a socket with unread input resets it, and a client that is still sending the body of a refused
/// request would then miss the response.
async fn discard_input(stream: &TcpStream) -> io::Result<()> {
    rustix::net::shutdown(stream, rustix::net::Shutdown::Write)?;
    loop {
        stream.readable().await?;
        let read = stream.try_read(&mut [0; 16 << 10]);
        match read {
            Ok(0) => return Ok(()),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => tokio::task::yield_now().await,
        }
    }
}
