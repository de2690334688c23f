//! The HTTPS listener. Handshakes run concurrently, so a stalled one does not block other clients.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::serve::Listener;
use reactor::Handle;
use rustls::server::Acceptor;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::limited::{Admitted, Limited};
use crate::config::HTTP;
use crate::config::values::Values;
use crate::shard::here;
use crate::shard::keys::ssl_settings;
use crate::transport::failure::{HandshakeLog, explain_io};
use crate::transport::key::Key;
use crate::transport::sides::ServerSide;

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Attempts to read the settings at startup. Recovery can keep core 0 busy for longer than one query's
/// timeout.
const ATTEMPTS_AT_START: usize = 12;
/// Most connections that have completed the handshake and wait for the HTTP server to accept them.
const SHAKEN_MAX: usize = 16;

type Shaken = (TlsStream<Admitted>, SocketAddr);

pub(super) struct Encrypted {
    shaken: mpsc::Receiver<Shaken>,
    address: SocketAddr,
}

/// Loads the TLS key from the current settings, including dynamic ones. Blocks on file I/O.
pub(super) async fn key(handle: &Handle) -> Result<Key, String> {
    for _ in 0..ATTEMPTS_AT_START {
        if let Some(values) = values_now(handle).await {
            return ssl_settings(&values, HTTP).and_then(Key::of_server).map_err(|error| error.to_string());
        }
    }
    Err("core 0 does not respond".to_owned())
}

async fn values_now(handle: &Handle) -> Option<Values> {
    let now = || {
        let shard = here();
        shard.config.values_now(&shard.image.borrow())
    };
    super::ask(handle, [0].into_iter(), now).await.pop().flatten()
}

impl Encrypted {
    pub(super) fn new(listener: Limited, key: Key, handle: Handle) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let (say, shaken) = mpsc::channel(SHAKEN_MAX);
        let (renewed, current) = watch::channel(key.clone());
        tokio::spawn(renew(key, handle, renewed));
        tokio::spawn(accept(listener, current, say));
        Ok(Self { shaken, address })
    }
}

impl Listener for Encrypted {
    type Io = TlsStream<Admitted>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Shaken {
        self.shaken.recv().await.expect("the accept task runs as long as this receiver exists")
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

async fn accept(mut listener: Limited, key: watch::Receiver<Key>, say: mpsc::Sender<Shaken>) {
    let (log, started) = (Arc::new(Mutex::new(HandshakeLog::default())), Instant::now());
    loop {
        let (stream, peer) = listener.accept().await;
        let (side, say, log) = (key.borrow().side.clone(), say.clone(), log.clone());
        tokio::spawn(async move {
            let shaken = timeout(HANDSHAKE_MAX, shake_hands(stream, &side)).await;
            match shaken.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(stream) => _ = say.send((stream, peer)).await,
                Err(error) => {
                    let log = log.lock().expect("no holder of this lock panics");
                    log.failed(HTTP, peer, &explain_io(error), started.elapsed().as_nanos() as u64);
                }
            }
        });
    }
}

async fn shake_hands(stream: Admitted, side: &ServerSide) -> io::Result<TlsStream<Admitted>> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let config = side.config_for(&start.client_hello());
    start.into_stream(config).await
}

/// Reloads the TLS key periodically. Runs in its own task, so that a stuck core does not delay health checks.
async fn renew(mut key: Key, handle: Handle, renewed: watch::Sender<Key>) {
    loop {
        sleep(LOOK_EVERY).await;
        let Some(values) = values_now(&handle).await else { continue };
        match ssl_settings(&values, HTTP).and_then(|settings| key.renew(settings)) {
            Ok(false) => {}
            Ok(true) => {
                renewed.send_replace(key.clone());
                tracing::info!("reloaded the TLS keys of the HTTP listener");
            }
            Err(error) => tracing::error!(%error, "failed to reload the TLS keys of the HTTP listener; keeping the previous keys"),
        }
    }
}
