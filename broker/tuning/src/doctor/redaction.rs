//! Removes known secrets from a JSON document.
//!
//! Allow-lists decide what a bundle contains. This is for the text that is allowed, but into which a config
//! provider has put a value, such as a data directory's path.

use std::cmp::Reverse;

use serde_json::Value;

pub struct Redaction {
    /// Longest first, since one may contain another.
    secrets: Vec<String>,
}

impl Redaction {
    /// What stands in for a value that is withheld.
    pub(crate) const HIDDEN: &str = "[hidden]";

    /// Ignores very short texts, such as a node ID, which occur everywhere by chance.
    pub fn new(secrets: impl IntoIterator<Item = String>) -> Self {
        let secrets = secrets.into_iter().map(|secret| secret.trim().to_owned());
        let mut secrets: Vec<String> = secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN).collect();
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        Self { secrets }
    }

    /// Changes only strings: the keys of all documents are fixed.
    pub(super) fn apply(&self, value: &mut Value) {
        match value {
            Value::String(text) => {
                for secret in &self.secrets {
                    if text.contains(secret) {
                        *text = text.replace(secret, Self::HIDDEN);
                    }
                }
            }
            Value::Array(values) => values.iter_mut().for_each(|value| self.apply(value)),
            Value::Object(fields) => fields.values_mut().for_each(|value| self.apply(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

const SECRET_BYTES_MIN: usize = 4;
