//! The keys of TLS listeners. They are reloaded when their files or settings change; open connections keep
//! the keys that they started with.

use std::collections::BTreeMap;
use std::rc::Rc;

use config::Listener;
use config::values::{Origin, Values};
use reactor::Pool;
use reactor::offload::offload_to;
use security::tls::key::TlsKey;
use security::tls::settings::{ClientAuth, SslSettings};
use security::tls::stores::StoreError;
use settings::keys::{SSL_CLIENT_AUTH, SSL_TRUSTSTORE_CERTIFICATES, SSL_TRUSTSTORE_LOCATION};

use super::Auth;

/// The key of each TLS listener, by listener index.
pub(crate) type TlsKeys = BTreeMap<usize, TlsKey>;

/// The settings that define a listener's trust store.
pub(crate) const TRUST_STORES: &[&str] = &[SSL_TRUSTSTORE_LOCATION.name, SSL_TRUSTSTORE_CERTIFICATES.name];

impl Auth {
    /// Core 0 only, before the first client connects: applies the dynamic TLS settings of the last run and
    /// fetches the JWKS. Both must be ready, because clients do not retry after failed authentication.
    pub(crate) async fn load_security_keys(self: &Rc<Self>) -> Result<(), (String, StoreError)> {
        let values = self.context.config.current_values(&self.context.image.borrow());
        let encrypted = self.context.config.listeners.iter().filter(|it| it.protocol.is_encrypted());
        for listener in encrypted {
            let loaded = load_dynamic_trust(&values, listener).await;
            loaded.map_err(|error| (listener.name.clone(), error))?;
        }
        self.reload_tls_keys().await;
        self.refresh_jwks().await;
        Ok(())
    }

    /// Core 0 only: reloads the keys whose files have changed and installs them on every core. If they cannot
    /// be read, the old keys stay.
    pub(crate) async fn reload_tls_keys(self: &Rc<Self>) {
        for key in &self.client_keys {
            let values = self.context.config.current_values(&self.context.image.borrow());
            key.reload(ssl_settings(&values, &key.listener).ok()).await;
        }
        let known: Vec<(usize, TlsKey)> = self
            .tls_keys
            .borrow()
            .iter()
            .map(|(listener_index, key)| (*listener_index, key.clone()))
            .collect();
        for (index, mut key) in known {
            let listener = &self.context.config.listeners[index].name;
            let values = self.context.config.current_values(&self.context.image.borrow());
            let renewed = match server_ssl_settings(&values, &self.context.config.listeners[index]) {
                Ok(settings) => {
                    let renewed;
                    (key, renewed) = offload_to(Pool::Lookup, move || {
                        let renewed = key.reload(settings);
                        (key, renewed)
                    })
                    .await;
                    renewed
                }
                Err(error) => Err(error),
            };
            match renewed {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!(listener, "reloaded the TLS key and trust stores; new keys are in use");
                    self.install_tls_key(index, key).await;
                }
                Err(error) => {
                    tracing::error!(listener, %error, "TLS reload failed: new keys cannot be used; the old ones stay");
                    self.tls_keys.borrow_mut().insert(index, key);
                }
            }
        }
    }

    async fn install_tls_key(self: &Rc<Self>, index: usize, key: TlsKey) {
        self.context
            .mailbox
            .on_every_core(move |auth: &Rc<Self>| {
                auth.tls_keys.borrow_mut().insert(index, key.clone());
                Box::pin(std::future::ready(()))
            })
            .await;
    }
}

/// Checks that a dynamically set trust store loads. Falling back to the static one would admit clients that
/// the dynamic one excludes.
async fn load_dynamic_trust(values: &Values, listener: &Listener) -> Result<(), StoreError> {
    let own = values.narrowed_to(&listener.name);
    let is_dynamic = |name: &&str| own.given(name).is_some_and(|given| given.origin == Origin::Running);
    let Some(name) = TRUST_STORES.iter().copied().find(is_dynamic) else { return Ok(()) };
    let settings = server_ssl_settings(values, listener)?;
    if settings.client_auth == ClientAuth::None {
        return Ok(());
    }
    offload_to(Pool::Lookup, move || TlsKey::for_server(settings).map(drop)).await.map_err(|error| {
        let remedy = "restore the file, or start without this listener and unset the setting";
        StoreError::Setting(name, format!("the dynamic value cannot be applied ({error}); {remedy}"))
    })
}

/// Returns a listener's server-side TLS settings. Kafka: a SASL listener requests client certificates only if
/// `ssl.client.auth` is set for that listener (KIP-684).
pub(crate) fn server_ssl_settings(values: &Values, listener: &Listener) -> Result<SslSettings, StoreError> {
    let mut settings = ssl_settings(values, &listener.name)?;
    if listener.protocol.uses_sasl() && !values.is_given_for(&listener.name, SSL_CLIENT_AUTH) {
        settings.client_auth = ClientAuth::None;
    }
    Ok(settings)
}

/// Returns a listener's TLS settings.
pub fn ssl_settings(values: &Values, listener: &str) -> Result<SslSettings, StoreError> {
    let own = values.narrowed_to(listener);
    let lookup = |name: &str| own.value(name).map(|value| value.to_string());
    let mut settings = SslSettings::from_settings(lookup)
        .map_err(|(setting, message)| StoreError::Setting(setting, message))?;
    settings.prefer_own_stores(|name| values.is_given_for(listener, name));
    Ok(settings)
}
