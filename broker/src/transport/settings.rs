//! Kafka's `ssl.*` settings for one side of a connection. Brokers and clients use the same names.

use std::path::PathBuf;

use cluster::access::CertificateNames;

/// One side's key store, trust store and protocol options.
#[derive(Clone, Debug, Default)]
pub(crate) struct SslSettings {
    pub(crate) key_store: Store,
    pub(crate) trust_store: Store,
    /// The private key's password, if it differs from the store's.
    pub(crate) key_password: Secret,
    pub(crate) client_auth: ClientAuth,
    /// Protocol names as in Java. An empty list enables all supported ones.
    pub(crate) protocols: Vec<String>,
    pub(crate) cipher_suites: Vec<String>,
    /// Whether a client verifies the server's host name against its certificate.
    pub(crate) checks_host_name: bool,
    pub(crate) names: CertificateNames,
}

/// A key store or trust store, given as a file or inline in the settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Store {
    pub(crate) location: Option<PathBuf>,
    pub(crate) password: Secret,
    /// Inline PEM text.
    pub(crate) key: Secret,
    pub(crate) certificates: Secret,
}

/// A value that must not appear in any message.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) Option<String>);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() { "[hidden]" } else { "none" })
    }
}

/// Whether a server requests client certificates (`ssl.client.auth`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    #[default]
    None,
    /// A client certificate is optional.
    Requested,
    Required,
}

impl SslSettings {
    /// `get` returns a setting's configured or default value.
    pub(crate) fn from_settings(
        get: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, (&'static str, String)> {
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

    /// A store is given as a file or as inline text. If a listener uses one form and the general settings the
    /// other, the listener's wins. `is_own` returns whether a setting is listener-specific.
    pub(crate) fn prefer_own_stores(&mut self, is_own: impl Fn(&str) -> bool) {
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
