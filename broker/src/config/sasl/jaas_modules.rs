//! Finds the JAAS entry for a SASL mechanism, in `sasl.jaas.config` or in the JAAS file.

use super::{JAAS, Mechanism};
use crate::config::jaas::{JaasEntry, JaasFile};
use crate::config::java_options::JavaOptions;
use crate::config::values::Values;

/// The JAAS configuration of one listener.
pub(super) struct JaasModules<'a> {
    pub(super) values: &'a Values,
    pub(super) listener: &'a str,
    pub(super) java: &'a JavaOptions,
}

impl JaasModules<'_> {
    /// Searches in Kafka's order: the listener's `sasl.jaas.config`, section `LISTENER.KafkaServer`, section
    /// `KafkaServer`. The general `sasl.jaas.config`, which Kafka's brokers ignore, comes last. An entry from
    /// a setting may be for any module.
    pub(super) fn find(&self, mechanism: Mechanism) -> Result<Option<JaasEntry>, String> {
        let own = self.values.narrowed_to(self.listener);
        let is_own =
            self.values.is_given_for(self.listener, JAAS) || own.is_given_for(mechanism.name(), JAAS);
        if !is_own && let Some(file) = JaasFile::read(self.java)? {
            let section = format!("{}.{SERVER}", self.listener.to_lowercase());
            if let Some(entry) = file.entry(&[&section, SERVER], mechanism.module()) {
                return Ok(Some(entry));
            }
        }
        own.narrowed_to(mechanism.name()).text(JAAS).as_deref().map(JaasEntry::parse).transpose()
    }
}

const SERVER: &str = "KafkaServer";

/// Returns a client's entry: `sasl.jaas.config`, or else section `KafkaClient` of the JAAS file.
pub(crate) fn client_entry(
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
pub(super) fn required(
    entry: Option<JaasEntry>,
    mechanism: Mechanism,
    example: &str,
) -> Result<JaasEntry, String> {
    let (name, module) = (mechanism.name(), mechanism.module());
    match entry {
        Some(entry) if entry.module == module => Ok(entry),
        Some(entry) => Err(format!("{} of {name} is for {}, not {module}", entry.source, entry.module)),
        None => Err(format!(
            "{name} needs a {module} with {example}: set `{JAAS}`, or add it to a JAAS file that \
             `-Djava.security.auth.login.config` in KAFKA_OPTS names"
        )),
    }
}
