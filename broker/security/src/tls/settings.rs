//! Kafka's `ssl.*` settings for one side of a connection. Brokers and clients use the same names.

use std::path::PathBuf;

use cluster::access::CertificateNames;
use rustls::pki_types::CertificateDer;

use super::subject;
use crate::secret::Secret;

/// One side's key store, trust store and protocol options.
#[derive(Clone, Debug, Default)]
pub struct SslSettings {
    pub key_store: Store,
    pub trust_store: Store,
    /// The private key's password, if it differs from the store's.
    pub key_password: Secret,
    pub client_auth: ClientAuth,
    /// Protocol names as in Java. An empty list enables all supported ones.
    pub protocols: Vec<String>,
    pub cipher_suites: Vec<String>,
    /// Whether a client verifies the server's host name against its certificate.
    pub checks_host_name: bool,
    pub names: CertificateNames,
}

/// A key store or trust store, given as a file or inline in the settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Store {
    pub location: Option<PathBuf>,
    pub password: Secret,
    /// Inline PEM text.
    pub key: Secret,
    pub certificates: Secret,
}

/// Whether a server requests client certificates (`ssl.client.auth`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    None,
    /// A client certificate is optional.
    Requested,
    Required,
}

impl SslSettings {
    /// `get` returns a setting's configured or default value.
    pub fn from_settings(get: impl Fn(&str) -> Option<String>) -> Result<Self, (&'static str, String)> {
        let get = |name: &str| get(name).filter(|text| !text.is_empty());
        let list = |name: &str| -> Vec<String> {
            let text = get(name).unwrap_or_default();
            text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        const CLIENT_AUTH: &str = "ssl.client.auth";
        const RULES: &str = "ssl.principal.mapping.rules";
        let rules = get(RULES).unwrap_or_default();
        Ok(Self {
            key_store: Store {
                location: get("ssl.keystore.location").map(PathBuf::from),
                password: Secret(get("ssl.keystore.password")),
                key: Secret(get("ssl.keystore.key")),
                certificates: Secret(get("ssl.keystore.certificate.chain")),
            },
            trust_store: Store {
                location: get("ssl.truststore.location").map(PathBuf::from),
                password: Secret(get("ssl.truststore.password")),
                key: Secret::default(),
                certificates: Secret(get("ssl.truststore.certificates")),
            },
            key_password: Secret(get("ssl.key.password")),
            client_auth: match get(CLIENT_AUTH).map(|it| it.trim().to_lowercase()).as_deref() {
                Some("required") => ClientAuth::Required,
                Some("requested") => ClientAuth::Requested,
                Some("none") | None => ClientAuth::None,
                Some(_) => return Err((CLIENT_AUTH, "must be required, requested or none".to_owned())),
            },
            protocols: list("ssl.enabled.protocols"),
            cipher_suites: list("ssl.cipher.suites"),
            checks_host_name: get("ssl.endpoint.identification.algorithm").is_some(),
            names: CertificateNames::parse(&rules).map_err(|message| (RULES, message))?,
        })
    }

    /// The user that a verified client certificate stands for.
    pub fn user_of(&self, certificate: &CertificateDer<'_>) -> Result<String, String> {
        self.names.map(&subject(certificate)?)
    }

    /// A store is given as a file or as inline text. If a listener uses one form and the general settings the
    /// other, the listener's wins. `is_own` returns whether a setting is listener-specific.
    pub fn prefer_own_stores(&mut self, is_own: impl Fn(&str) -> bool) {
        let (keys, trust) = (&mut self.key_store, &mut self.trust_store);
        let has_own_text = keys.key.0.is_some() && is_own("ssl.keystore.key")
            || keys.certificates.0.is_some() && is_own("ssl.keystore.certificate.chain");
        keys.prefer(is_own("ssl.keystore.location"), has_own_text);
        let has_own_text = trust.certificates.0.is_some() && is_own("ssl.truststore.certificates");
        trust.prefer(is_own("ssl.truststore.location"), has_own_text);
    }
}

impl Store {
    fn prefer(&mut self, is_location_own: bool, has_own_text: bool) {
        match (self.location.is_some() && is_location_own, has_own_text) {
            (true, false) => (self.key, self.certificates) = Default::default(),
            (false, true) => self.location = None,
            (true, true) | (false, false) => {}
        }
    }
}
