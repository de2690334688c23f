//! The certificate that this node shows to others, and whom it trusts. Each new connection goes by what the files hold then.

use std::sync::{Arc, Mutex};

use rustls::ClientConfig;

use crate::promise::aside;
use crate::transport::key::Key;
use crate::transport::settings::SslSettings;
use crate::transport::stores::StoreError;

/// One for all peers of all cores. Only helper threads take its lock.
#[derive(Clone, Debug)]
pub(crate) struct OwnKey {
    /// Whose settings it goes by.
    pub(crate) listener: Arc<str>,
    key: Arc<Mutex<Key<ClientConfig>>>,
}

impl OwnKey {
    /// It blocks.
    pub(crate) fn read(listener: &str, settings: SslSettings) -> Result<Self, StoreError> {
        Ok(Self { listener: listener.into(), key: Arc::new(Mutex::new(Key::of_client(settings)?)) })
    }

    /// What holds now. `settings`: none, if they are as they were. What cannot be read changes nothing.
    pub(crate) async fn renewed(&self, settings: Option<SslSettings>) -> Arc<ClientConfig> {
        let Self { listener, key } = self.clone();
        aside(move || {
            let mut key = key.lock().expect("no holder of this lock panics");
            let settings = settings.unwrap_or_else(|| (*key.settings).clone());
            match key.renew(settings) {
                Ok(false) => {}
                Ok(true) => tracing::info!(%listener, "new keys are in use towards other nodes"),
                Err(error) => {
                    tracing::error!(%listener, %error, "new keys cannot be used towards other nodes; the old ones stay");
                }
            }
            key.side.clone()
        })
        .await
    }
}
