//! The names of records, enums and fixed types.

use std::fmt;
use std::sync::Arc;

/// Displays as the full name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Name {
    /// Empty for the null namespace.
    pub(super) namespace: Arc<str>,
    pub(super) simple: String,
}

impl Name {
    pub(super) fn new(text: &str, enclosing: &Arc<str>) -> Self {
        match text.rsplit_once('.') {
            Some((namespace, simple)) => Self { namespace: namespace.into(), simple: simple.to_owned() },
            None => Self { namespace: enclosing.clone(), simple: text.to_owned() },
        }
    }

    pub(super) fn is(&self, full_name: &str) -> bool {
        full_name.strip_suffix(&self.simple).is_some_and(|rest| match &*self.namespace {
            "" => rest.is_empty(),
            namespace => rest.strip_suffix('.') == Some(namespace),
        })
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.namespace, if self.namespace.is_empty() { "" } else { "." }, self.simple)
    }
}

/// Like Java, and unlike the specification, this allows the letters of all scripts.
pub(super) fn is_identifier(text: &str) -> bool {
    text.starts_with(|it: char| it.is_alphabetic() || it == '_')
        && text.chars().all(|it| it.is_alphanumeric() || it == '_')
}
