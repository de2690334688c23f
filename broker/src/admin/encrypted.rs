//! HTTP over TLS. Handshakes run side by side, so that one that stands still holds up nobody.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::serve::Listener;
use tokio::sync::mpsc;
use tokio::time::{interval, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::limited::{Admitted, Limited};
use crate::config::values::Values;
use crate::shard::keys::ssl_settings;
use crate::transport::key::Key;
use crate::transport::stores::StoreError;

/// As the names of settings have it.
const LISTENER: &str = "http";
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Connections that have their keys and are not taken yet.
const SHAKEN_MAX: usize = 16;

type Shaken = (TlsStream<Admitted>, SocketAddr);

pub(super) struct Encrypted {
    shaken: mpsc::Receiver<Shaken>,
    address: SocketAddr,
}

/// It blocks.
pub(super) fn key(values: &Values) -> Result<Key, StoreError> {
    Key::of_server(ssl_settings(values, LISTENER)?)
}

impl Encrypted {
    pub(super) fn new(listener: Limited, key: Key, values: Values) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let (say, shaken) = mpsc::channel(SHAKEN_MAX);
        tokio::spawn(accept(listener, key, values, say));
        Ok(Self { shaken, address })
    }
}

impl Listener for Encrypted {
    type Io = TlsStream<Admitted>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Shaken {
        self.shaken.recv().await.expect("the accepting task goes on as long as there is somebody to tell")
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

async fn accept(mut listener: Limited, mut key: Key, values: Values, say: mpsc::Sender<Shaken>) {
    let mut looking = interval(LOOK_EVERY);
    loop {
        tokio::select! {
            (stream, peer) = listener.accept() => {
                let (acceptor, say) = (TlsAcceptor::from(key.side.clone()), say.clone());
                tokio::spawn(async move {
                    match timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await {
                        Ok(Ok(stream)) => _ = say.send((stream, peer)).await,
                        Ok(Err(error)) => tracing::info!(%peer, %error, "no TLS with this client of HTTP"),
                        Err(_) => {}
                    }
                });
            },
            _ = looking.tick() => match ssl_settings(&values, LISTENER).and_then(|settings| key.renew(settings)) {
                Ok(false) => {}
                Ok(true) => tracing::info!("HTTP has new keys"),
                Err(error) => tracing::error!(%error, "new keys cannot be used for HTTP; the old ones stay"),
            },
        }
    }
}
