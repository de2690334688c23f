//! The TLS handshakes of an HTTP port.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::server::Acceptor;
use security::tls::configs::ServerConfigs;
use security::tls::failure::{HandshakeLog, explain_io};
use security::tls::key::TlsKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Performs handshakes with the current key.
#[derive(Clone)]
pub struct TlsAcceptor {
    listener_name: &'static str,
    key: watch::Receiver<TlsKey>,
    log: Arc<Mutex<HandshakeLog>>,
    started: Instant,
}

impl TlsAcceptor {
    pub fn new(listener_name: &'static str, key: watch::Receiver<TlsKey>) -> Self {
        Self { listener_name, key, log: Arc::default(), started: Instant::now() }
    }

    /// Logs a failed handshake.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        peer: SocketAddr,
    ) -> Option<TlsStream<S>> {
        let side = self.key.borrow().config.clone();
        let established = timeout(HANDSHAKE_TIMEOUT, handshake(stream, &side)).await;
        let report = |error| {
            let log = self.log.lock().expect("no holder of this lock panics");
            log.failed(
                self.listener_name,
                peer,
                &explain_io(error),
                self.started.elapsed().as_nanos() as u64,
            );
        };
        established.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(report).ok()
    }
}

async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    side: &ServerConfigs,
) -> io::Result<TlsStream<S>> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let config = side.config_for(&start.client_hello());
    start.into_stream(config).await
}
