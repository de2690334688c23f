//! A client's SASL credentials, and the JAAS entry that they come from.

use super::mechanism::Mechanism;
use crate::jaas::{JaasEntry, JaasFile};
use crate::java_options::JavaOptions;
use crate::secret::Secret;

/// The credentials that a client authenticates with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCredentials {
    pub mechanism: Mechanism,
    pub user: String,
    pub password: Secret,
    /// Whether the user and password are those of a delegation token.
    pub is_delegation_token: bool,
}

impl ClientCredentials {
    /// Returns credentials for an OAuth bearer token.
    pub fn bearer(token: String) -> Self {
        let password = Secret(Some(token));
        Self { mechanism: Mechanism::OauthBearer, user: String::new(), password, is_delegation_token: false }
    }

    /// Builds credentials from the values of `sasl.mechanism` and `sasl.jaas.config`.
    pub fn of(mechanism: &str, jaas: Option<&str>) -> Result<Self, String> {
        let mechanism = Self::supported(mechanism)?;
        Self::from_entry(mechanism, client_entry(mechanism, jaas, &JavaOptions::of_process())?)
    }

    /// Looks up a mechanism that authenticates with a user name and a password.
    pub fn supported(mechanism: &str) -> Result<Mechanism, String> {
        let known = Mechanism::from_name(mechanism);
        known.filter(|it| !matches!(it, Mechanism::Gssapi | Mechanism::OauthBearer)).ok_or_else(|| {
            format!(
                "SASL mechanism `{mechanism}` is not supported for outgoing connections; use PLAIN or SCRAM"
            )
        })
    }

    /// Reads the user name and password from a JAAS entry.
    pub fn from_entry(mechanism: Mechanism, entry: Option<JaasEntry>) -> Result<Self, String> {
        let entry = required_entry(entry, mechanism, "username and password")?;
        let (Some(user), Some(password)) = (entry.option("username"), entry.option("password")) else {
            return Err(format!("{} has no username, or no password", entry.source));
        };
        Ok(Self {
            mechanism,
            user: user.to_owned(),
            password: Secret(Some(password.to_owned())),
            is_delegation_token: entry.option("tokenauth").is_some_and(|it| it.eq_ignore_ascii_case("true")),
        })
    }
}

/// Returns a client's entry: `sasl.jaas.config`, or else section `KafkaClient` of the JAAS file.
pub fn client_entry(
    mechanism: Mechanism,
    setting: Option<&str>,
    java: &JavaOptions,
) -> Result<Option<JaasEntry>, String> {
    match setting {
        Some(text) => JaasEntry::parse(text).map(Some),
        None => Ok(JaasFile::read(java)?.and_then(|file| file.entry(&["KafkaClient"], mechanism.module()))),
    }
}

/// Fails unless there is an entry for this mechanism's module.
pub fn required_entry(
    entry: Option<JaasEntry>,
    mechanism: Mechanism,
    example: &str,
) -> Result<JaasEntry, String> {
    let (name, module) = (mechanism.name(), mechanism.module());
    match entry {
        Some(entry) if entry.module == module => Ok(entry),
        Some(entry) => Err(format!("{} of {name} is for {}, not {module}", entry.source, entry.module)),
        None => Err(format!(
            "{name} needs a {module} with {example}: set `sasl.jaas.config`, or add it to a JAAS file that \
             `-Djava.security.auth.login.config` in KAFKA_OPTS names"
        )),
    }
}
