//! Loads all keys and credentials at the very start: those of the listeners, and those for connecting to
//! other nodes.

use cluster::metadata::SecurityProtocol;

use super::ServerError;
use crate::config::sasl::ClientLogin;
use crate::config::values::Values;
use crate::config::{Config, HTTP, Listener};
use crate::peer::{Credentials, OwnKey};
use crate::security::gssapi;
use crate::shard::keys::{Keys, settings_towards_clients, ssl_settings};
use crate::transport::key::Key;
use crate::transport::stores::StoreError;
use crate::transport::{sides, web};

#[derive(Clone, Default)]
pub(super) struct AllKeys {
    pub(super) of_listeners: Keys,
    pub(super) to_brokers: Credentials,
    pub(super) to_controllers: Credentials,
}

impl AllKeys {
    /// The TLS client keys for connections to other nodes.
    pub(super) fn own(&self) -> Vec<OwnKey> {
        [&self.to_brokers, &self.to_controllers].iter().filter_map(|it| it.tls.clone()).collect()
    }

    /// Loads the keys and logs warnings. An unusable key fails the start.
    pub(super) fn read(config: &mut Config) -> Result<Self, ServerError> {
        let mut warnings = Vec::new();
        let keys = Self::open(config, &mut warnings);
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        keys
    }

    fn open(config: &mut Config, warnings: &mut Vec<String>) -> Result<Self, ServerError> {
        let of_listeners = of_listeners(config, warnings)?;
        for (listener, sasl) in &config.sasl {
            let checked = sasl.gssapi.as_ref().map_or(Ok(()), |rules| gssapi::check(rules));
            let refused = |why| ServerError::Keys {
                listener: listener.clone(),
                source: StoreError::Setting("sasl.jaas.config", why),
            };
            checked.map_err(refused)?;
            if let Some(rules) = &sasl.oauthbearer {
                web::check(&rules.jwks_url, &rules.https).map_err(refused)?;
            }
        }
        let Some(membership) = &config.membership else {
            return Ok(Self { of_listeners, ..Self::default() });
        };
        let between = config.listeners.iter().find(|it| it.name == membership.inter_broker_listener);
        let between = between.expect("the inter-broker listener is never skipped");
        let to_brokers =
            credentials(config, &between.name, between.protocol, "sasl.mechanism.inter.broker.protocol")?;
        let (listener, protocol) = &membership.controller_listener;
        let to_controllers = credentials(config, listener, *protocol, "sasl.mechanism.controller.protocol")?;
        Ok(Self { of_listeners, to_brokers, to_controllers })
    }
}

/// Opens every key, store and keytab as startup would, and adds the warnings to those of `config`.
pub(crate) fn check(config: &mut Config) -> Result<(), ServerError> {
    let mut warnings = Vec::new();
    AllKeys::open(config, &mut warnings)?;
    config.warnings.append(&mut warnings);
    if config.http_tls && config.http.is_some() {
        let key = ssl_settings(&config.values, HTTP).and_then(Key::of_server);
        key.map_err(|source| ServerError::Keys { listener: HTTP.to_owned(), source })?;
    }
    Ok(())
}

/// Loads the listeners' keys. A listener with a JCEKS key is skipped if a plaintext listener exists and
/// brokers do not need it.
fn of_listeners(config: &mut Config, warnings: &mut Vec<String>) -> Result<Keys, ServerError> {
    let has_plaintext = config.listeners.iter().any(|it| it.protocol == SecurityProtocol::Plaintext);
    let between_brokers = config.membership.as_ref().map(|it| &it.inter_broker_listener);
    let mut keys = Keys::new();
    let mut index = 0;
    while let Some(listener) = config.listeners.get(index) {
        let key = listener.protocol.is_encrypted().then(|| of_listener(&config.values, listener, warnings));
        match key.transpose() {
            Ok(key) => {
                keys.extend(key.map(|key| (index, key)));
                index += 1;
            }
            Err(error @ StoreError::Jceks(..))
                if has_plaintext && between_brokers != Some(&listener.name) =>
            {
                warnings.push(format!("listener {} is not opened: {error}", listener.name));
                config.listeners.remove(index);
            }
            Err(source) => return Err(ServerError::Keys { listener: listener.name.clone(), source }),
        }
    }
    Ok(keys)
}

fn of_listener(values: &Values, listener: &Listener, warnings: &mut Vec<String>) -> Result<Key, StoreError> {
    let key = Key::of_server(settings_towards_clients(values, listener)?)?;
    let name = &listener.name;
    if ssl_settings(values, name)?.client_auth != key.settings.client_auth {
        let name = name.to_lowercase();
        warnings.push(format!(
            "SASL clients need no certificate unless `listener.name.{name}.ssl.client.auth` is set"
        ));
    }
    let of_trust = sides::trust_warnings(&key.settings)?;
    warnings.extend(of_trust.iter().map(|warning| format!("trust store of listener {name}: {warning}")));
    Ok(key)
}

/// Kafka: a connection to another node uses the settings of the listener that it connects to.
fn credentials(
    config: &Config,
    listener: &str,
    protocol: SecurityProtocol,
    mechanism: &'static str,
) -> Result<Credentials, ServerError> {
    let tls = protocol.is_encrypted().then(|| {
        let settings = ssl_settings(&config.values, listener)?;
        OwnKey::read(listener, settings)
    });
    let refused = |source| ServerError::Keys { listener: listener.to_owned(), source };
    let login = protocol.wants_login().then(|| ClientLogin::of_node(&config.values, listener, mechanism));
    let login = login.transpose().map_err(|why| StoreError::Setting(mechanism, why));
    Ok(Credentials { tls: tls.transpose().map_err(refused)?, login: login.map_err(refused)? })
}
