//! Validation of dynamic broker configs that only the broker itself can do: whether a listener or log
//! directory exists, and whether a listener's key store and trust store load.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::controller::{AlterConfigs, ApiError, ResourceChanges, operation};
use cluster::metadata::{Image, Overrides, ResourceKind};
use config::values::Values;
use config::{Config, HTTP, describe};
use protocol::error_code::ErrorCode;
use reactor::Pool;
use reactor::offload::offload_to;
use reactor::timeout::with_timeout;
use security::tls::certificate::Purpose;
use security::tls::key::TlsKey;
use security::tls::stores::{self, StoreError};
use settings::broker_settings;
use settings::live_settings::{self, ALL_LOG_DIRS, CORDONED_LOG_DIRS, split_listener};
use settings::setting::SupportLevel;

use crate::auth::tls_keys::{TRUST_STORES, server_ssl_settings, ssl_settings};
use crate::context::CoreContext;

/// A key or trust store may be on a file system that hangs.
const LOAD_TIMEOUT: Duration = Duration::from_secs(20);

/// A check that a change of listener configs must pass before it is stored.
pub(super) struct ListenerCheck {
    /// The configs as they would be after the change.
    values: Values,
    /// The listeners whose key store or trust store changes, in upper case.
    listeners: BTreeSet<String>,
    /// Why a restrictive config would not be enforced.
    unenforced: Option<String>,
}

/// Returns the checks that a command needs, each with the index of its resource, in ascending order.
pub(super) fn checks(
    context: &CoreContext,
    image: &Image,
    command: &AlterConfigs,
) -> Vec<(usize, ListenerCheck)> {
    let config = &*context.config;
    let none = Overrides::default();
    let check = |(name, after): (String, Overrides)| {
        let before = image.configs.of(ResourceKind::Broker, &name).unwrap_or(&none);
        let keys = after.iter().chain(before.iter()).map(|(key, _)| key);
        let changed: Vec<&str> = keys.filter(|key| before.get(key) != after.get(key)).collect();
        let of_stores = changed.iter().filter(|key| live_settings::key_setting(key).is_some());
        let listeners: BTreeSet<_> =
            of_stores.filter_map(|key| Some(split_listener(key)?.0.to_uppercase())).collect();
        // A cluster-wide config may name listeners that only other brokers have.
        let is_only_here = !name.is_empty() || context.is_single_node();
        let mut set = changed.iter().filter(|key| is_only_here && after.get(key).is_some());
        let unenforced = set.find_map(|key| match *key {
            CORDONED_LOG_DIRS => {
                let dir = unknown_dir(config, after.get(key)?)?;
                Some(format!("{key} would not be enforced: {dir} is not in log.dirs."))
            }
            _ if is_unenforced(config, key) => {
                Some(format!("{key} would not be enforced: no such listener can apply it."))
            }
            _ => None,
        });
        (!listeners.is_empty() || unenforced.is_some()).then(|| ListenerCheck {
            values: config.values_after(image, Some((&name, &after))),
            listeners,
            unenforced,
        })
    };
    let resources = command.broker_settings_after(image, config.node_id).into_iter().enumerate();
    resources.filter_map(|(index, it)| Some((index, check(it?)?))).collect()
}

fn unknown_dir<'a>(config: &Config, cordoned: &'a str) -> Option<&'a str> {
    let mut dirs = cordoned.split(',').map(str::trim).filter(|it| !["", ALL_LOG_DIRS].contains(it));
    dirs.find(|dir| config.log_dirs.iter().all(|it| it != Path::new(dir)))
}

fn is_unenforced(config: &Config, key: &str) -> bool {
    let Some((listener, setting)) = split_listener(key) else { return false };
    let listener = listener.to_uppercase();
    let protocol = config.listeners.iter().find(|it| it.name == listener).map(|it| it.protocol);
    if TRUST_STORES.contains(&setting) {
        !protocol.is_some_and(|it| it.is_encrypted())
            && !is_https(config, &listener)
            && !reaches_controllers_by_tls(config, &listener)
    } else {
        protocol.is_none() && live_settings::listener_limit(key).is_some()
    }
}

fn is_https(config: &Config, listener: &str) -> bool {
    listener == HTTP && config.serves_https()
}

fn reaches_controllers_by_tls(config: &Config, listener: &str) -> bool {
    let controllers = config.membership.as_ref().map(|it| &it.controller_listener);
    controllers.is_some_and(|(name, protocol)| name == listener && protocol.is_encrypted())
}

impl ListenerCheck {
    pub(super) async fn run(self, config: Arc<Config>) -> Result<(), ApiError> {
        let invalid = |message: String| ApiError::new(ErrorCode::INVALID_REQUEST, message);
        if let Some(why) = &self.unenforced {
            return Err(invalid(why.clone()));
        }
        let loading = offload_to(Pool::Lookup, move || {
            self.listeners.iter().try_for_each(|listener| {
                load(&config, &self.values, listener).map_err(|error| format!("listener {listener}: {error}"))
            })
        });
        match with_timeout(LOAD_TIMEOUT, loading).await {
            Some(loaded) => loaded.map_err(invalid),
            None => {
                Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, "Timed out reading the key or trust store."))
            }
        }
    }
}

/// Loads the key store and trust store that a listener would use. Blocks the thread.
fn load(config: &Config, values: &Values, name: &str) -> Result<(), StoreError> {
    let settings = match config.listeners.iter().find(|it| it.name == name && it.protocol.is_encrypted()) {
        Some(listener) => server_ssl_settings(values, listener)?,
        None if is_https(config, name) => ssl_settings(values, name)?,
        None if reaches_controllers_by_tls(config, name) => {
            return TlsKey::for_client(ssl_settings(values, name)?).map(drop);
        }
        None => return Ok(()),
    };
    // A server reads its trust store only if it requests client certificates, but the broker also needs it to
    // connect to other nodes.
    if values.is_given_for(name, TRUST_STORES[0]) || values.is_given_for(name, TRUST_STORES[1]) {
        stores::trusted(&settings, Purpose::Client)?;
    }
    TlsKey::for_server(settings).map(drop)
}

/// Rejects configs that this broker cannot change at runtime. Kafka's controllers would store any
/// cluster-wide broker config.
pub(super) fn reject_static(resource: &ResourceChanges) -> Result<(), ApiError> {
    let is_broker = resource.kind == ResourceKind::Broker.code();
    let mut set = resource.changes.iter().filter(|change| is_broker && change.operation != operation::DELETE);
    match set.find(|change| is_static(&change.name)) {
        Some(change) => Err(ApiError::new(
            ErrorCode::INVALID_REQUEST,
            format!("{} cannot be changed while the broker runs; set it in the configuration.", change.name),
        )),
        None => Ok(()),
    }
}

/// Whether `key` is a broker config that Millstream reads only at startup.
fn is_static(key: &str) -> bool {
    (split_listener(key).is_some() || broker_settings::find(key).is_some() || describe::is_own(key))
        && live_settings::find(key).is_none()
}

/// Logs each `changed` config that is now stored for this broker but has no effect.
pub(crate) fn log_ignored(image: &Image, node_id: i32, changed: &BTreeSet<(String, String)>) {
    let node_id = node_id.to_string();
    for (resource, setting) in changed.iter().filter(|(it, _)| it.is_empty() || *it == node_id) {
        if image.configs.of(ResourceKind::Broker, resource).and_then(|set| set.get(setting)).is_none() {
            continue;
        }
        if let Some(inert) = live_settings::without_effect(setting) {
            let reason = match broker_settings::find(inert.name).map(|row| row.setting.standing) {
                Some(SupportLevel::Accepted(reason)) => reason,
                _ => "the feature is not supported yet",
            };
            tracing::info!(setting, reason, "dynamic setting is stored, but has no effect on this broker");
        } else if is_static(setting) {
            tracing::warn!(setting, "dynamic setting is not supported; set it in the broker's configuration");
        }
    }
}
