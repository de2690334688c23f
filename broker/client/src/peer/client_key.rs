//! This node's TLS client certificate and trust store for connections to other nodes. Each new connection
//! uses the files' current contents.

use std::sync::{Arc, Mutex};

use reactor::Pool;
use reactor::offload::offload_to;
use rustls::ClientConfig;
use security::tls::key::TlsKey;
use security::tls::settings::SslSettings;
use security::tls::stores::StoreError;

/// Shared by all peers on all cores. Only helper threads take its lock.
#[derive(Clone, Debug)]
pub struct ClientKey {
    /// The listener whose `ssl.*` settings apply.
    pub listener: Arc<str>,
    key: Arc<Mutex<TlsKey<ClientConfig>>>,
}

impl ClientKey {
    /// Loads the stores. Blocks on file I/O.
    pub fn read(listener: &str, settings: SslSettings) -> Result<Self, StoreError> {
        Ok(Self { listener: listener.into(), key: Arc::new(Mutex::new(TlsKey::for_client(settings)?)) })
    }

    /// Reloads the stores if they have changed, and returns the current configuration. `settings` is `None`
    /// if they are unchanged. If loading fails, the previous keys stay in use.
    pub async fn reload(&self, settings: Option<SslSettings>) -> Arc<ClientConfig> {
        let Self { listener, key } = self.clone();
        offload_to(Pool::Lookup, move || {
            let mut key = key.lock().expect("no holder of this lock panics");
            let settings = settings.unwrap_or_else(|| (*key.settings).clone());
            match key.reload(settings) {
                Ok(false) => {}
                Ok(true) => tracing::info!(%listener, "reloaded the TLS keys for connections to other nodes"),
                Err(error) => tracing::error!(
                    %listener,
                    %error,
                    "failed to reload the TLS keys for connections to other nodes; keeping the previous keys"
                ),
            }
            key.config.clone()
        })
        .await
    }
}
