//! The Kafka listener that the console or a gateway is a client of. These checks keep an HTTP port from
//! admitting anybody whom that listener would keep out.

use std::collections::BTreeMap;

use security::sasl::Mechanism;
use security::sasl::settings::Sasl;

use super::keys::*;
use super::listeners::{HttpListener, Listener};
use super::values::{Problem, Values};

/// What the settings are checked against.
pub(crate) struct Node<'a> {
    pub values: &'a Values,
    pub listeners: &'a [Listener],
    pub sasl: &'a BTreeMap<String, Sasl>,
    pub http: Option<&'a HttpListener>,
}

/// The settings of one HTTP port.
pub(crate) struct PortKeys {
    pub address: Key<Option<String>>,
    pub listener: Key<Option<String>>,
    pub allow_anonymous: Key<bool>,
}

impl Node<'_> {
    /// Returns the listener for a port, which `is_public` unless it is on a loopback address.
    pub(crate) fn upstream(&self, keys: &PortKeys, is_public: bool) -> Result<&Listener, String> {
        let listener = self.choose_listener(keys.listener)?;
        self.check_access(keys, listener, is_public).map(|()| listener)
    }

    pub(crate) fn listener_name(&self, setting: Key<Option<String>>) -> Option<String> {
        self.values.get(setting).filter(|name| !name.is_empty()).map(|name| name.to_uppercase())
    }

    pub(crate) fn host_names(&self, setting: Key<Vec<String>>, problems: &mut Vec<Problem>) -> Vec<String> {
        let hosts = self.values.get(setting);
        if let Some(host) = hosts.iter().find(|host| host.contains([':', '/', '*'])) {
            let message =
                format!("`{host}` is not a host name: leave out the scheme and the port, and use no `*`");
            problems.push(self.values.problem(setting, message));
        }
        hosts
    }

    /// The key of `http_tls` is validated only if a port is configured, so a default port needs one too.
    pub(crate) fn check_default_port(&self, address_setting: Key<Option<String>>) -> Result<(), String> {
        if self.http.is_none() && (self.values.get(HTTP_TLS) || self.values.get(HTTP_LOGIN)) {
            return Err(format!("with `http_tls` or `http_login`, it needs `{address_setting}`"));
        }
        Ok(())
    }

    pub(crate) fn check_metrics_login(&self) -> Result<(), Problem> {
        if !self.values.get(HTTP_LOGIN) || self.http.is_none_or(HttpListener::is_loopback) {
            return Ok(());
        }
        self.check_passwords_protected(HTTP_LISTEN).map_err(|why| self.values.problem(HTTP_LOGIN, why))
    }

    /// Unlike SCRAM, or any mechanism over TLS, HTTP shows a password to the network.
    fn check_passwords_protected(&self, address: Key<Option<String>>) -> Result<(), String> {
        self.values.given(HTTP_TLS).map(drop).ok_or_else(|| {
            format!(
                "`{address}` would receive passwords in clear text; listen on 127.0.0.1, set `http_tls=true`, \
                 or set `http_tls=false` if a proxy or the network protects them"
            )
        })
    }

    /// A per-core listener is unsuitable, because its clients may be shown cores instead of brokers.
    fn choose_listener(&self, setting: Key<Option<String>>) -> Result<&Listener, String> {
        let candidates = || self.listeners.iter().filter(|it| !it.is_controller && it.core.is_none());
        let chosen = match self.listener_name(setting) {
            Some(name) => candidates().find(|it| it.name == name),
            None => candidates().find(|it| it.protocol.uses_sasl()).or_else(|| candidates().next()),
        };
        chosen.ok_or_else(|| {
            let names: Vec<&str> = candidates().map(|it| it.name.as_str()).collect();
            format!("`{setting}` must be a client listener that all cores share: {}", names.join(", "))
        })
    }

    fn check_access(&self, keys: &PortKeys, listener: &Listener, is_public: bool) -> Result<(), String> {
        let (values, name, uses_sasl) = (self.values, &listener.name, listener.protocol.uses_sasl());
        // Kafka: a SASL listener requests client certificates only if that is set for the listener.
        let requires_certificate = listener.protocol.is_encrypted()
            && (!uses_sasl || values.is_given_for(name, SSL_CLIENT_AUTH))
            && values.narrowed_to(name).get(SSL_CLIENT_AUTH).eq_ignore_ascii_case("required");
        let is_kerberos_only =
            self.sasl.get(name).is_some_and(|sasl| sasl.mechanisms.iter().all(|it| *it == Mechanism::Gssapi));
        let PortKeys { address, listener: setting, allow_anonymous } = *keys;
        let other_listener = format!("set `{setting}` to a listener with SCRAM, PLAIN or OAUTHBEARER");
        Err(if requires_certificate {
            format!("listener {name} requires client certificates, which it cannot pass on; {other_listener}")
        } else if uses_sasl && is_kerberos_only {
            format!("listener {name} offers only Kerberos, which it cannot pass on; {other_listener}")
        } else if !uses_sasl && values.get(HTTP_LOGIN) {
            format!("`http_login` is set, but listener {name} has no authentication; {other_listener}")
        } else if !uses_sasl && is_public && !values.get(allow_anonymous) {
            format!(
                "listener {name} has no authentication, so whoever reaches `{address}` could act as one of \
                 its clients; listen on 127.0.0.1, set `{allow_anonymous}=true`, or {other_listener}"
            )
        } else if uses_sasl && is_public {
            return self.check_passwords_protected(address);
        } else {
            return Ok(());
        })
    }
}
