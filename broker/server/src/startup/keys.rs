//! Loads all keys and credentials at the very start: those of the listeners, and those for connecting to
//! other nodes.

use client::peer::{ClientKey, Credentials};
use cluster::access::Principal;
use cluster::metadata::SecurityProtocol;
use config::links::{Identity, Link, Peers};
use config::sasl::node_credentials;
use config::values::Values;
use config::{Config, HTTP, Listener};
use security::sasl::gssapi;
use security::tls::configs;
use security::tls::key::TlsKey;
use security::tls::stores::StoreError;
use security::web;

use crate::ServerError;
use crate::auth::tls_keys::{TlsKeys, server_ssl_settings, ssl_settings};

#[derive(Clone, Default)]
pub struct AllKeys {
    pub(super) of_listeners: TlsKeys,
    pub(super) to_brokers: Credentials,
    pub(super) to_controllers: Credentials,
}

impl AllKeys {
    /// The TLS client keys for connections to other nodes.
    pub(super) fn client_keys(&self) -> Vec<ClientKey> {
        [&self.to_brokers, &self.to_controllers].iter().filter_map(|it| it.tls.clone()).collect()
    }

    /// Loads the keys. An unusable key fails the start.
    pub fn read(config: &mut Config, warnings: &mut Vec<String>) -> Result<Self, ServerError> {
        let of_listeners = of_listeners(config, warnings)?;
        for (listener, sasl) in &config.sasl {
            let checked = sasl.gssapi.as_ref().map_or(Ok(()), |settings| gssapi::check(settings));
            let key_error = |why| ServerError::Keys {
                listener: listener.clone(),
                source: StoreError::Setting("sasl.jaas.config", why),
            };
            checked.map_err(key_error)?;
            if let Some(settings) = &sasl.oauthbearer {
                web::check(&settings.jwks_url, &settings.https).map_err(key_error)?;
            }
        }
        let mut keys = Self { of_listeners, ..Self::default() };
        for link in &config.links {
            let credentials = credentials(&config.values, link)?;
            warnings.extend(access_warning(config, link, &credentials));
            match link.peers {
                Peers::Brokers => keys.to_brokers = credentials,
                Peers::Controllers => keys.to_controllers = credentials,
            }
        }
        Ok(keys)
    }
}

/// Opens the static key of the HTTP server.
pub fn check_http(config: &Config) -> Result<(), ServerError> {
    if config.serves_https() {
        let key = ssl_settings(&config.values, HTTP).and_then(TlsKey::for_server);
        key.map_err(|source| ServerError::Keys { listener: HTTP.to_owned(), source })?;
    }
    Ok(())
}

/// Loads the listeners' keys. A listener with a JCEKS key is skipped if a plaintext listener exists and
/// other nodes do not need it.
fn of_listeners(config: &mut Config, warnings: &mut Vec<String>) -> Result<TlsKeys, ServerError> {
    let has_plaintext =
        config.listeners.iter().any(|it| !it.is_controller && it.protocol == SecurityProtocol::Plaintext);
    let between_brokers = config.membership.as_ref().map(|it| &it.inter_broker_listener);
    let mut keys = TlsKeys::new();
    let mut index = 0;
    while let Some(listener) = config.listeners.get(index) {
        let key =
            listener.protocol.is_encrypted().then(|| load_listener_key(&config.values, listener, warnings));
        match key.transpose() {
            Ok(key) => {
                keys.extend(key.map(|key| (index, key)));
                index += 1;
            }
            Err(error @ StoreError::Jceks(..))
                if has_plaintext && !listener.is_controller && between_brokers != Some(&listener.name) =>
            {
                warnings.push(format!("listener {} is not opened: {error}", listener.name));
                config.listeners.remove(index);
            }
            Err(source) => return Err(ServerError::Keys { listener: listener.name.clone(), source }),
        }
    }
    Ok(keys)
}

fn load_listener_key(
    values: &Values,
    listener: &Listener,
    warnings: &mut Vec<String>,
) -> Result<TlsKey, StoreError> {
    let key = TlsKey::for_server(server_ssl_settings(values, listener)?)?;
    let name = &listener.name;
    if ssl_settings(values, name)?.client_auth != key.settings.client_auth {
        let name = name.to_lowercase();
        warnings.push(format!(
            "SASL clients need no certificate unless `listener.name.{name}.ssl.client.auth` is set"
        ));
    }
    let trust_warnings = configs::trust_warnings(&key.settings)?;
    warnings
        .extend(trust_warnings.iter().map(|warning| format!("trust store of listener {name}: {warning}")));
    Ok(key)
}

/// Checks an identity that was not known before the files were read.
fn access_warning(config: &Config, link: &Link, credentials: &Credentials) -> Option<String> {
    if link.identity != Identity::InFile || config.authorizer.is_none() {
        return None;
    }
    let user = match &credentials.sasl {
        Some(sasl) => sasl.user.clone(),
        None => configs::own_user(&ssl_settings(&config.values, &link.listener).ok()?)?,
    };
    link.access_warning(&Principal::user(user), config.authorizer.as_ref(), &config.deployment)
}

fn credentials(values: &Values, link: &Link) -> Result<Credentials, ServerError> {
    let (listener, protocol, mechanism) = (link.listener.as_str(), link.protocol, link.peers.mechanism());
    let tls = protocol.is_encrypted().then(|| {
        let settings = ssl_settings(values, listener)?;
        ClientKey::read(listener, settings)
    });
    let key_error = |source| ServerError::Keys { listener: listener.to_owned(), source };
    let sasl = protocol.uses_sasl().then(|| node_credentials(values, listener, mechanism));
    let sasl = sasl.transpose().map_err(|why| StoreError::Setting(mechanism.name, why));
    Ok(Credentials { tls: tls.transpose().map_err(key_error)?, sasl: sasl.map_err(key_error)? })
}
