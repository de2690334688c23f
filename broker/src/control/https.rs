//! The HTTPS listener. Handshakes run concurrently, so a stalled one does not block other clients.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use reactor::Handle;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use config::HTTP;
use config::values::Values;
use http_api::tls::TlsAcceptor;
use server::queries;
use server::ssl_settings;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_rustls::server::TlsStream;

use super::auth::Peer;
use super::connection_limit::{LimitedListener, LimitedStream};
use security::tls::key::TlsKey;
use security::tls::settings::SslSettings;

const KEY_RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Attempts to read the settings at startup. Recovery can keep core 0 busy for longer than one query's
/// timeout.
const STARTUP_ATTEMPTS: usize = 12;
/// Most connections that have completed the handshake and wait for the HTTP server to accept them.
const BACKLOG_MAX: usize = 16;

type Established = (TlsStream<LimitedStream>, Peer);

pub(super) struct HttpsListener {
    established: mpsc::Receiver<Established>,
    address: SocketAddr,
}

/// Loads the TLS key from the current settings, including dynamic ones. Blocks on file I/O.
pub(super) async fn load_key(handle: &Handle) -> io::Result<TlsKey> {
    let failed = |why: String| io::Error::other(format!("cannot serve HTTP: {why}"));
    for _ in 0..STARTUP_ATTEMPTS {
        if let Some(values) = current_settings(handle).await {
            return ssl_settings(&values, HTTP)
                .and_then(TlsKey::for_server)
                .map_err(|error| failed(error.to_string()));
        }
    }
    Err(failed("core 0 does not respond".to_owned()))
}

async fn current_settings(handle: &Handle) -> Option<Values> {
    super::query_core_0(handle, queries::current_settings).await
}

impl HttpsListener {
    pub(super) fn new(listener: LimitedListener, key: TlsKey, handle: Handle) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let (sender, established) = mpsc::channel(BACKLOG_MAX);
        tokio::spawn(accept(listener, key.settings.clone(), acceptor(key, handle), sender));
        Ok(Self { established, address })
    }
}

impl Listener for HttpsListener {
    type Io = TlsStream<LimitedStream>;
    type Addr = Peer;

    async fn accept(&mut self) -> Established {
        self.established.recv().await.expect("the accept task runs as long as this receiver exists")
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Ok(Peer { address: self.address, user: None })
    }
}

impl Connected<IncomingStream<'_, HttpsListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, HttpsListener>) -> Self {
        stream.remote_addr().clone()
    }
}

/// Returns an acceptor whose key is reloaded in a task of the current runtime.
pub(super) fn acceptor(key: TlsKey, handle: Handle) -> TlsAcceptor {
    let (reloaded, current) = watch::channel(key.clone());
    tokio::spawn(reload_keys(key, handle, reloaded));
    TlsAcceptor::new(HTTP, current)
}

async fn accept(
    mut listener: LimitedListener,
    settings: Arc<SslSettings>,
    acceptor: TlsAcceptor,
    sender: mpsc::Sender<Established>,
) {
    loop {
        let (stream, address) = listener.accept().await;
        let (settings, acceptor, sender) = (settings.clone(), acceptor.clone(), sender.clone());
        tokio::spawn(async move {
            if let Some(stream) = acceptor.accept(stream, address).await {
                let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                // A certificate that no rule maps to a user still gives access to what is public.
                let user = certificate.and_then(|it| settings.user_of(it).ok());
                let _ = sender.send((stream, Peer { address, user })).await;
            }
        });
    }
}

/// Reloads the TLS key periodically. Runs in its own task, so that a stuck core does not delay health checks.
async fn reload_keys(mut key: TlsKey, handle: Handle, reloaded: watch::Sender<TlsKey>) {
    loop {
        sleep(KEY_RELOAD_INTERVAL).await;
        let Some(values) = current_settings(&handle).await else { continue };
        match ssl_settings(&values, HTTP).and_then(|settings| key.reload(settings)) {
            Ok(false) => {}
            Ok(true) => {
                reloaded.send_replace(key.clone());
                tracing::info!("reloaded the TLS keys of the HTTP listener");
            }
            Err(error) => {
                tracing::error!(%error, "failed to reload the TLS keys of the HTTP listener; keeping the previous keys")
            }
        }
    }
}
