//! Detects restrictive settings that would have no effect: misspelled ones, and those for a listener that
//! does not exist or cannot apply them. The broker refuses to start if that leaves a listener more open than
//! configured. Otherwise it logs a warning.

use std::collections::BTreeMap;

use cluster::metadata::SecurityProtocol;
use security::java_options::JavaOptions;
use strsim::levenshtein;

use super::keys::*;
use super::listeners::{self, Declared, HTTP};
use super::values::{self, Origin, Problem, Scoped, Values};
use super::{broker_settings, groups_claims, roles};

/// The listeners that a setting applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    All,
    Tls,
    /// Listeners that verify the certificates of their peers.
    Verifying,
    Sasl,
    Mechanism(&'static str),
}

/// How to decide whether one value of a setting is stricter than another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strictness {
    /// Any value other than the default may be stricter.
    Unknown,
    /// Any other value may be stricter, even an empty one.
    Different,
    Only(&'static str),
    Lower,
    /// A list is stricter if it lacks an element of the other. An empty list allows everything.
    Fewer,
}

const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
/// Java's names for the standard certificate validation.
const TRUST_MANAGERS: &[&str] = &["PKIX", "SunPKIX", "SunX509", "X509", "X.509", ""];

const RESTRICTING: &[(&str, Subject, Strictness)] = &[
    (AUTHORIZER_CLASS_NAME.name, Subject::All, Strictness::Unknown),
    (ALLOW_EVERYONE_IF_NO_ACL_FOUND.name, Subject::All, Strictness::Only("false")),
    (DELETE_TOPIC_ENABLE.name, Subject::All, Strictness::Only("false")),
    (LISTENERS.name, Subject::All, Strictness::Unknown),
    (LISTENER_SECURITY_PROTOCOL_MAP.name, Subject::All, Strictness::Unknown),
    (PRINCIPAL_BUILDER_CLASS.name, Subject::All, Strictness::Unknown),
    (CREATE_TOPIC_POLICY_CLASS_NAME.name, Subject::All, Strictness::Unknown),
    (ALTER_CONFIG_POLICY_CLASS_NAME.name, Subject::All, Strictness::Unknown),
    (MAX_CONNECTIONS.name, Subject::All, Strictness::Lower),
    (MAX_CONNECTIONS_PER_IP.name, Subject::All, Strictness::Lower),
    (MAX_CONNECTIONS_PER_IP_OVERRIDES.name, Subject::All, Strictness::Unknown),
    (MAX_CONNECTION_CREATION_RATE.name, Subject::All, Strictness::Lower),
    (HTTP_TLS.name, Subject::All, Strictness::Only("true")),
    (HTTP_LOGIN.name, Subject::All, Strictness::Only("true")),
    (SSL_CLIENT_AUTH.name, Subject::Tls, Strictness::Only("required")),
    (SSL_CIPHER_SUITES.name, Subject::Tls, Strictness::Fewer),
    (SSL_ENABLED_PROTOCOLS.name, Subject::Tls, Strictness::Only("TLSv1.3")),
    (SSL_ENGINE_FACTORY_CLASS.name, Subject::Tls, Strictness::Unknown),
    (SSL_PRINCIPAL_MAPPING_RULES.name, Subject::Verifying, Strictness::Unknown),
    (SSL_TRUSTSTORE_CERTIFICATES.name, Subject::Verifying, Strictness::Unknown),
    (SSL_TRUSTSTORE_LOCATION.name, Subject::Verifying, Strictness::Unknown),
    (SASL_ENABLED_MECHANISMS.name, Subject::Sasl, Strictness::Fewer),
    (CONNECTIONS_MAX_REAUTH_MS.name, Subject::Sasl, Strictness::Unknown),
    (SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES.name, Subject::Mechanism("GSSAPI"), Strictness::Unknown),
    (SASL_OAUTHBEARER_EXPECTED_AUDIENCE.name, Subject::Mechanism("OAUTHBEARER"), Strictness::Unknown),
    (SASL_OAUTHBEARER_EXPECTED_ISSUER.name, Subject::Mechanism("OAUTHBEARER"), Strictness::Unknown),
    (SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS.name, Subject::Mechanism("OAUTHBEARER"), Strictness::Unknown),
    (OAUTH_GROUPS_CLAIM.name, Subject::Mechanism("OAUTHBEARER"), Strictness::Different),
    (SASL_SERVER_CALLBACK_HANDLER_CLASS.name, Subject::Sasl, Strictness::Unknown),
];

impl Strictness {
    /// Whether the value `wanted` of setting `name` rejects a client that `in_force` admits.
    fn is_stricter(self, name: &str, wanted: &str, in_force: &str) -> bool {
        match self {
            Self::Different => wanted != in_force,
            _ if wanted.is_empty() || wanted.eq_ignore_ascii_case(in_force) => false,
            Self::Unknown => {
                !Values::default().value(name).is_some_and(|it| it.to_string().eq_ignore_ascii_case(wanted))
            }
            Self::Only(strict) => wanted.eq_ignore_ascii_case(strict),
            Self::Lower => wanted.parse::<i64>().ok() < in_force.parse().ok(),
            Self::Fewer => !in_force.split(',').all(|element| contains(wanted, element)),
        }
    }
}

fn contains(list: &str, element: &str) -> bool {
    list.split(',').any(|it| it.trim().eq_ignore_ascii_case(element.trim()))
}

/// Whether a setting restricts access.
fn restricts(name: &str) -> bool {
    RESTRICTING.iter().any(|(restricting, ..)| *restricting == name)
}

/// Checks the configured values against the listeners that they apply to.
pub(crate) struct Restrictions<'a> {
    values: &'a Values,
    listeners: Vec<Declared>,
}

/// The settings whose defaults keep records elsewhere, for less time or in fewer copies than was asked for.
const PROTECTING: [&str; 13] = [
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "log.retention.ms",
    "log.retention.minutes",
    "log.retention.hours",
    "log.cleanup.policy",
    "offsets.retention.minutes",
    "min.insync.replicas",
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
];

impl<'a> Restrictions<'a> {
    pub(crate) fn new(values: &'a Values, cores: &[Values]) -> Self {
        Self { values, listeners: listeners::declared(values, cores) }
    }

    /// Whether the identity of clients matters, because an authorizer or a secured listener is configured.
    pub(crate) fn identify_clients(&self) -> bool {
        !self.values.get(AUTHORIZER_CLASS_NAME).is_empty()
            || self.listeners.iter().any(|it| it.protocol != SecurityProtocol::Plaintext)
    }

    /// Returns an error for an unknown name that looks like a typo of a restrictive setting which is not in
    /// force.
    pub(crate) fn misspelt(&self, name: &str, text: &str, origin: &Origin) -> Option<Problem> {
        let name = name.to_lowercase().replace('_', ".");
        // Under other prefixes, the same names configure the clients inside plug-ins.
        let is_scoped = name.starts_with("listener");
        let suffixes = name.match_indices('.').filter(|_| is_scoped).map(|(at, _)| &name[at + 1..]);
        let (intended, is_unprefixed) = std::iter::once(name.as_str()).chain(suffixes).find_map(|wrong| {
            let near =
                RESTRICTING.iter().map(|(it, ..)| (levenshtein(wrong, &it.replace('_', ".")), *it)).min();
            let (_, intended) = near.filter(|(edits, it)| *edits <= if it.len() < 12 { 1 } else { 2 })?;
            Some((intended, wrong == name))
        })?;
        // The correct spelling wins, unless the other value is known to be stricter.
        let is_ordered = RESTRICTING
            .iter()
            .any(|it| it.0 == intended && !matches!(it.2, Strictness::Unknown | Strictness::Different));
        if is_unprefixed && !is_ordered && self.values.given(intended).is_some() {
            return None;
        }
        self.listener_without(intended, None, text)?;
        let message = format!(
            "unknown setting that looks like `{intended}`, which would not be enforced; correct or remove it"
        );
        Some(Problem { origin: origin.clone(), message })
    }

    /// Returns an error for an unknown name that looks like a setting which protects records, and is not set.
    pub(crate) fn misspelt_protection(&self, name: &str, origin: &Origin) -> Option<Problem> {
        let is_set = |name: &str| {
            let given = self.values.given(name).map(|it| &it.origin);
            !matches!(given, None | Some(Origin::Default(_) | Origin::Dev | Origin::SingleNode))
        };
        let intended =
            values::nearest(name, values::names()).filter(|it| PROTECTING.contains(it) && !is_set(it))?;
        // Many unrelated names end in `.dir`.
        let has_dirs = is_set(LOG_DIRS.name) || is_set(LOG_DIR.name);
        if (intended.starts_with(LOG_DIR.name) && has_dirs)
            || (intended.contains(LOG_DIR.name) && levenshtein(name, intended) > 2)
        {
            return None;
        }
        let message = format!("unknown setting that looks like `{intended}`; correct or remove it");
        Some(Problem { origin: origin.clone(), message })
    }

    /// Returns a client listener that this value would restrict and that has no value of its own.
    fn listener_without(&self, name: &str, mechanism: Option<&str>, text: &str) -> Option<&Declared> {
        let (_, subject, stricter) = RESTRICTING.iter().find(|(restricting, ..)| *restricting == name)?;
        let subject_listeners = self.listeners.iter().filter(|it| {
            self.is_checked(it)
                && self.includes(*subject, it)
                && mechanism.is_none_or(|own| self.offers(it, own))
        });
        subject_listeners.filter(|it| !self.values.is_given_for(&it.name, name)).find(|it| {
            stricter.is_stricter(name, text.trim(), &self.in_force(it, mechanism, name).unwrap_or_default())
        })
    }

    fn includes(&self, subject: Subject, listener: &Declared) -> bool {
        match subject {
            Subject::All => true,
            Subject::Tls => listener.protocol.is_encrypted(),
            // A node of a cluster also verifies the other nodes.
            Subject::Verifying => {
                let requests_certificates =
                    self.in_force(listener, None, SSL_CLIENT_AUTH.name).is_some_and(|it| it != "none");
                listener.protocol.is_encrypted() && (requests_certificates || self.is_member())
            }
            Subject::Sasl => listener.protocol.uses_sasl(),
            Subject::Mechanism(mechanism) => self.offers(listener, mechanism),
        }
    }

    fn offers(&self, listener: &Declared, mechanism: &str) -> bool {
        listener.protocol.uses_sasl()
            && self
                .in_force(listener, None, SASL_ENABLED_MECHANISMS.name)
                .is_some_and(|all| contains(&all, mechanism))
    }

    fn is_member(&self) -> bool {
        roles::is_cluster_configuration(self.values)
    }

    /// A broker-only node does not open a controller listener, and a single node opens it only if it admits
    /// no more than a client listener does.
    fn is_checked(&self, listener: &Declared) -> bool {
        !listener.is_controller || (self.is_member() && self.values.has_role("controller"))
    }

    fn in_force(&self, listener: &Declared, mechanism: Option<&str>, name: &str) -> Option<String> {
        // Kafka: a SASL listener requests client certificates only if the setting has its listener prefix.
        if name == SSL_CLIENT_AUTH.name
            && listener.protocol.uses_sasl()
            && !self.values.is_given_for(&listener.name, name)
        {
            return None;
        }
        let own = self.values.narrowed_to(&listener.name).narrowed_to(mechanism.unwrap_or_default());
        own.value(name).map(|value| value.to_string())
    }

    pub(crate) fn check(&self, problems: &mut Vec<Problem>, warnings: &mut Vec<String>) {
        let mut ignored: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for scoped in self.values.scoped() {
            let Some((why, is_open)) = self.without_effect(&scoped) else { continue };
            if is_open {
                let message = format!("`{scoped}` would not be enforced: {why}; correct or remove it");
                problems.push(Problem { origin: scoped.given.origin.clone(), message });
            } else {
                ignored.entry(why).or_default().push(scoped.to_string());
            }
        }
        warnings.extend(ignored.iter().map(|(why, names)| format!("ignored, {why}: {}", names.join(", "))));
        problems.extend(self.trust_manager());
        problems.extend(groups_claims::check(self.values));
        self.check_general(problems, warnings);
        self.check_controller_protocol(problems, warnings);
    }

    /// Returns why a listener's setting has no effect, and whether that leaves a listener more open than
    /// configured.
    fn without_effect(&self, scoped: &Scoped<'_>) -> Option<(String, bool)> {
        let Scoped { listener, mechanism, name, given } = *scoped;
        let upper = listener.to_uppercase();
        let Some(declared) = self.listeners.iter().find(|it| it.name == upper) else {
            let is_open = self.listener_without(name, mechanism, &given.text).is_some();
            // HTTP is disabled, so its settings are irrelevant.
            return (upper != HTTP).then(|| (format!("there is no listener {upper}"), is_open));
        };
        let is_sasl_setting = name.starts_with("sasl.")
            || name == CONNECTIONS_MAX_REAUTH_MS.name
            || (name == OAUTH_GROUPS_CLAIM.name && mechanism.is_none_or(|it| it == "oauthbearer"));
        let default = broker_settings::find(name).and_then(|row| row.setting.default_value());
        let restricts = restricts(name) && default.as_ref() != Some(&given.value);
        if !self.is_checked(declared) {
            None
        } else if name == SASL_SERVER_MAX_RECEIVE_SIZE.name {
            let is_lower = given.value.as_i64() < self.values.value(name).and_then(|it| it.as_i64());
            Some(("this limit applies to all listeners and cannot be set for one".to_owned(), is_lower))
        } else if mechanism.is_some() && (!is_sasl_setting || name == SASL_ENABLED_MECHANISMS.name) {
            let is_in_force = self.in_force(declared, None, name) == Some(given.value.to_string());
            Some(("this setting cannot be set per SASL mechanism".to_owned(), restricts && !is_in_force))
        } else if name.starts_with("ssl.") && !declared.protocol.is_encrypted() {
            let why = match declared.is_http {
                true => "`http_tls` is not set".to_owned(),
                false => format!("listener {upper} does not use TLS"),
            };
            Some((why, name == SSL_CLIENT_AUTH.name && given.text == "required"))
        } else if declared.is_http && !name.starts_with("ssl.") {
            let why = "HTTP supports only `ssl.` settings, and `http_login` for authentication".to_owned();
            Some((why, restricts && !is_sasl_setting))
        } else if is_sasl_setting && !declared.protocol.uses_sasl() {
            Some((format!("listener {upper} does not use SASL"), false))
        } else {
            None
        }
    }

    /// Rejects a non-standard trust manager algorithm, which would be a plug-in with its own trust decisions.
    fn trust_manager(&self) -> Option<Problem> {
        let encrypted = self.listeners.iter().filter(|it| it.protocol.is_encrypted());
        let own = encrypted.map(|it| self.values.narrowed_to(&it.name)).find(|own| {
            let algorithm = own.get(SSL_TRUSTMANAGER_ALGORITHM);
            !TRUST_MANAGERS.iter().any(|it| it.eq_ignore_ascii_case(&algorithm))
        })?;
        let message =
            format!("`{SSL_TRUSTMANAGER_ALGORITHM}`: only PKIX validation is supported; remove the setting");
        Some(own.problem(SSL_TRUSTMANAGER_ALGORITHM, message))
    }

    /// Rejects the JVM property with which Kafka's users enable certificate revocation checks, because it is
    /// not supported.
    pub(crate) fn revocation(&self, java: &JavaOptions) -> Option<Problem> {
        java.property(CHECK_REVOCATION).filter(|it| it.eq_ignore_ascii_case("true"))?;
        let Declared { name, .. } = self.listeners.iter().find(|it| self.includes(Subject::Verifying, it))?;
        let message = format!(
            "`-D{CHECK_REVOCATION}` would not be enforced: listener {name} does not check certificates for \
             revocation; remove it"
        );
        Some(Problem { origin: Origin::Environment("KAFKA_OPTS".to_owned()), message })
    }

    /// A broker connects to its controllers in plaintext if the controller listener has no security protocol.
    fn check_controller_protocol(&self, problems: &mut Vec<Problem>, warnings: &mut Vec<String>) {
        let values = self.values;
        let Some(name) = listeners::controller_names(values).into_iter().next() else { return };
        if !self.is_member() || listeners::protocols(values).unwrap_or_default().contains_key(&name) {
            return;
        }
        let message = format!(
            "controllers would be reached in plaintext: give listener {name} a protocol in `{}`",
            LISTENER_SECURITY_PROTOCOL_MAP
        );
        let is_secured = values.given(SASL_MECHANISM_CONTROLLER_PROTOCOL).is_some()
            || values.scoped().iter().any(|it| it.listener.eq_ignore_ascii_case(&name));
        if is_secured {
            problems.push(values.problem(CONTROLLER_LISTENER_NAMES, message));
        } else if self.listeners.iter().any(|it| it.protocol != SecurityProtocol::Plaintext) {
            warnings.push(message);
        }
    }

    /// Checks the settings without a listener prefix that no listener can apply.
    fn check_general(&self, problems: &mut Vec<Problem>, warnings: &mut Vec<String>) {
        let values = self.values;
        let none_is = |subject: Subject| !self.listeners.iter().any(|it| self.includes(subject, it));
        if none_is(Subject::Tls) && values.get(SSL_CLIENT_AUTH) != "none" {
            warnings.push(format!("ignored, no listener uses TLS: {SSL_CLIENT_AUTH}"));
        }
        for name in [SASL_ENABLED_MECHANISMS.name, SASL_JAAS_CONFIG.name] {
            if none_is(Subject::Sasl) && values.given(name).is_some_and(|given| !given.text.is_empty()) {
                warnings.push(format!("ignored, no listener uses SASL: {name}"));
            }
        }
        if values.given(AUTHORIZER_CLASS_NAME).is_none() {
            if values.given(ALLOW_EVERYONE_IF_NO_ACL_FOUND).is_some()
                && !values.get(ALLOW_EVERYONE_IF_NO_ACL_FOUND)
            {
                let message = format!(
                    "`{ALLOW_EVERYONE_IF_NO_ACL_FOUND}` would not be enforced without an authorizer; set \
                     `{AUTHORIZER_CLASS_NAME}`, or remove it"
                );
                problems.push(values.problem(ALLOW_EVERYONE_IF_NO_ACL_FOUND, message));
            } else if values.given(SUPER_USERS).is_some() {
                warnings.push(format!(
                    "ignored, `{AUTHORIZER_CLASS_NAME}` is not set and everything is allowed: super.users"
                ));
            }
        }
    }
}
