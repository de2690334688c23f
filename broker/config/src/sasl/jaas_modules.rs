//! Finds the JAAS entry for a SASL mechanism, in `sasl.jaas.config` or in the JAAS file.

use security::jaas::{JaasEntry, JaasFile};
use security::java_options::JavaOptions;
use security::sasl::Mechanism;

use crate::keys::SASL_JAAS_CONFIG;
use crate::values::Values;

/// Stands in for a JAAS entry that is on another machine. It has the options that PLAIN and GSSAPI require.
pub(crate) const JAAS_PLACEHOLDER: &str = "Placeholder required user_a=a keyTab=a principal=kafka;";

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
        if !has_own_entry(self.values, self.listener, mechanism)
            && let Some(file) = JaasFile::read(self.java)?
        {
            let section = format!("{}.{SERVER}", self.listener.to_lowercase());
            if let Some(entry) = file.entry(&[&section, SERVER], mechanism.module()) {
                return Ok(Some(entry));
            }
        }
        let Some(text) = own.narrowed_to(mechanism.name()).get(SASL_JAAS_CONFIG) else { return Ok(None) };
        let mut entry = JaasEntry::parse(&text)?;
        if text == JAAS_PLACEHOLDER {
            mechanism.module().clone_into(&mut entry.module);
        }
        Ok(Some(entry))
    }
}

/// Whether a listener has its own `sasl.jaas.config`, which takes precedence over any file.
pub(super) fn has_own_entry(values: &Values, listener: &str, mechanism: Mechanism) -> bool {
    values.is_given_for(listener, SASL_JAAS_CONFIG)
        || values.narrowed_to(listener).is_given_for(mechanism.name(), SASL_JAAS_CONFIG)
}

const SERVER: &str = "KafkaServer";
