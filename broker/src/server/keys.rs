//! Reads all keys, before anything else begins: those of listeners, and what other nodes are shown.

use cluster::metadata::SecurityProtocol;

use super::ServerError;
use crate::config::Config;
use crate::config::sasl::ClientLogin;
use crate::peer::{Credentials, OwnKey};
use crate::security::gssapi;
use crate::shard::keys::{Keys, settings_towards_clients, ssl_settings};
use crate::transport::key::Key;
use crate::transport::stores::StoreError;

#[derive(Clone, Default)]
pub(super) struct AllKeys {
    pub(super) of_listeners: Keys,
    pub(super) to_brokers: Credentials,
    pub(super) to_controllers: Credentials,
}

impl AllKeys {
    /// Those that other nodes are shown.
    pub(super) fn own(&self) -> Vec<OwnKey> {
        [&self.to_brokers, &self.to_controllers].iter().filter_map(|it| it.tls.clone()).collect()
    }

    /// A listener whose key only Java can read is left out if others are left, and told with the remedy; whatever else is wrong
    /// refuses the start.
    pub(super) fn read(config: &mut Config) -> Result<Self, ServerError> {
        let mut of_listeners = Keys::new();
        let mut index = 0;
        while index < config.listeners.len() {
            let listener = &config.listeners[index];
            if !listener.protocol.is_encrypted() {
                index += 1;
                continue;
            }
            let is_alone = config.listeners.iter().all(|it| it.protocol != SecurityProtocol::Plaintext);
            match settings_towards_clients(&config.values, listener).and_then(Key::of_server) {
                Ok(key) => {
                    if ssl_settings(&config.values, &listener.name)
                        .is_ok_and(|said| said.client_auth != key.settings.client_auth)
                    {
                        let name = listener.name.to_lowercase();
                        tracing::warn!(
                            "who logs in needs no certificate unless `listener.name.{name}.ssl.client.auth` says so"
                        );
                    }
                    of_listeners.insert(index, key);
                    index += 1;
                }
                Err(error @ StoreError::Java(..)) if !is_alone => {
                    tracing::warn!("listener {} is not opened: {error}", listener.name);
                    config.listeners.remove(index);
                }
                Err(source) => return Err(ServerError::Keys { listener: listener.name.clone(), source }),
            }
        }
        for (listener, sasl) in &config.sasl {
            let checked = sasl.gssapi.as_ref().map_or(Ok(()), |rules| gssapi::check(rules));
            let refused = |why| ServerError::Keys {
                listener: listener.clone(),
                source: StoreError::Setting("sasl.jaas.config", why),
            };
            checked.map_err(refused)?;
        }
        let Some(membership) = &config.membership else {
            return Ok(Self { of_listeners, ..Self::default() });
        };
        let between = &membership.inter_broker_listener;
        let protocol = config.listeners.iter().find(|it| it.name == *between).map(|it| it.protocol);
        let protocol = protocol.unwrap_or(SecurityProtocol::Plaintext);
        let to_brokers = credentials(config, between, protocol, "sasl.mechanism.inter.broker.protocol")?;
        let (listener, protocol) = &membership.controller_listener;
        let to_controllers = credentials(config, listener, *protocol, "sasl.mechanism.controller.protocol")?;
        Ok(Self { of_listeners, to_brokers, to_controllers })
    }
}

/// Kafka: towards other nodes, too, a broker goes by the settings of the listener that it reaches them by.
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
