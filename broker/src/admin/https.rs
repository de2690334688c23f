//! The HTTPS listener. Handshakes run concurrently, so a stalled one does not block other clients.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use reactor::Handle;

use axum::serve::Listener;
use rustls::server::Acceptor;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::connection_limit::{LimitedListener, LimitedStream};
use crate::auth::tls_keys::ssl_settings;
use crate::config::HTTP;
use crate::config::values::Values;
use crate::shard::current_shard;
use security::tls::configs::ServerConfigs;
use security::tls::failure::{HandshakeLog, explain_io};
use security::tls::key::TlsKey;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const KEY_RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Attempts to read the settings at startup. Recovery can keep core 0 busy for longer than one query's
/// timeout.
const STARTUP_ATTEMPTS: usize = 12;
/// Most connections that have completed the handshake and wait for the HTTP server to accept them.
const BACKLOG_MAX: usize = 16;

type Established = (TlsStream<LimitedStream>, SocketAddr);

pub(super) struct HttpsListener {
    established: mpsc::Receiver<Established>,
    address: SocketAddr,
}

/// Loads the TLS key from the current settings, including dynamic ones. Blocks on file I/O.
pub(super) async fn load_key(handle: &Handle) -> Result<TlsKey, String> {
    for _ in 0..STARTUP_ATTEMPTS {
        if let Some(values) = current_settings(handle).await {
            return ssl_settings(&values, HTTP)
                .and_then(TlsKey::for_server)
                .map_err(|error| error.to_string());
        }
    }
    Err("core 0 does not respond".to_owned())
}

async fn current_settings(handle: &Handle) -> Option<Values> {
    let now = || {
        let shard = current_shard();
        shard.context.config.current_values(&shard.context.image.borrow())
    };
    super::query_cores(handle, [0].into_iter(), now).await.pop().flatten()
}

impl HttpsListener {
    pub(super) fn new(listener: LimitedListener, key: TlsKey, handle: Handle) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let (sender, established) = mpsc::channel(BACKLOG_MAX);
        let (reloaded, current) = watch::channel(key.clone());
        tokio::spawn(reload_keys(key, handle, reloaded));
        tokio::spawn(accept(listener, current, sender));
        Ok(Self { established, address })
    }
}

impl Listener for HttpsListener {
    type Io = TlsStream<LimitedStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Established {
        self.established.recv().await.expect("the accept task runs as long as this receiver exists")
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

async fn accept(
    mut listener: LimitedListener,
    key: watch::Receiver<TlsKey>,
    sender: mpsc::Sender<Established>,
) {
    let (log, started) = (Arc::new(Mutex::new(HandshakeLog::default())), Instant::now());
    loop {
        let (stream, peer) = listener.accept().await;
        let (side, sender, log) = (key.borrow().config.clone(), sender.clone(), log.clone());
        tokio::spawn(async move {
            let established = timeout(HANDSHAKE_TIMEOUT, handshake(stream, &side)).await;
            match established.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(stream) => _ = sender.send((stream, peer)).await,
                Err(error) => {
                    let log = log.lock().expect("no holder of this lock panics");
                    log.failed(HTTP, peer, &explain_io(error), started.elapsed().as_nanos() as u64);
                }
            }
        });
    }
}

async fn handshake(stream: LimitedStream, side: &ServerConfigs) -> io::Result<TlsStream<LimitedStream>> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let config = side.config_for(&start.client_hello());
    start.into_stream(config).await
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
