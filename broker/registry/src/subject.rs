//! The names of subjects and contexts.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::SUBJECT_BYTES_MAX;
use crate::response::{Code, Result};

/// A qualified subject in its one canonical spelling: `orders` or `:.team:orders`.
///
/// Without a local name it stands for its context, and the default value is the default context. A context
/// sorts directly before its subjects.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    context_bytes: usize,
    text: Arc<str>,
}

/// Selects all contexts in a `subjectPrefix`.
pub(crate) const ANY_CONTEXT: &str = ":*:";
const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";

impl Subject {
    pub(crate) fn new(name: &str) -> Self {
        let name = name.trim_start_matches(":.:");
        match name.strip_prefix(":.").map(|rest| rest.find(':')) {
            None => Self { context_bytes: 0, text: name.into() },
            Some(Some(colon)) => Self { context_bytes: colon + 3, text: name.into() },
            Some(None) => Self::new(&format!("{name}:")),
        }
    }

    /// The context named `.team`, `team` or `:.team:`.
    pub(crate) fn of_context(name: &str) -> Option<Self> {
        let name = name.trim_matches(':');
        (!name.contains(':')).then(|| Self::new(&format!(":.{}:", name.strip_prefix('.').unwrap_or(name))))
    }

    /// The context from which all others inherit their config and mode.
    pub(crate) fn global() -> Self {
        Self::new(GLOBAL_CONTEXT)
    }

    /// Interprets `name` in this subject's context, unless it is qualified.
    pub(crate) fn resolve(&self, name: &str) -> Self {
        if name.starts_with(":.") { Self::new(name) } else { Self::new(&[self.prefix(), name].concat()) }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn local_name(&self) -> &str {
        &self.text[self.context_bytes..]
    }

    pub(crate) fn context(&self) -> Self {
        Self::new(self.prefix())
    }

    /// `.team`, or `.` for the default context.
    pub(crate) fn context_name(&self) -> &str {
        if self.is_qualified() { self.prefix().trim_matches(':') } else { "." }
    }

    pub(crate) fn is_qualified(&self) -> bool {
        self.context_bytes > 0
    }

    pub(crate) fn is_context(&self) -> bool {
        self.local_name().is_empty()
    }

    pub(crate) fn is_default_context(&self) -> bool {
        self.text.is_empty()
    }

    pub(crate) fn is_global(&self) -> bool {
        self.as_str() == GLOBAL_CONTEXT
    }

    /// Whether `other` is this subject, or in this context.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self == other || self.as_str() == other.prefix() || self.is_global()
    }

    /// Checks a name before something is stored under it. Names in existing records are not checked.
    pub(crate) fn validate(&self) -> Result<()> {
        let reason = if self.text.len() > SUBJECT_BYTES_MAX {
            &format!("it exceeds {SUBJECT_BYTES_MAX} bytes")
        } else if self.text.contains(char::is_control) {
            "it contains a control character"
        } else if ["__GLOBAL", "__EMPTY"].contains(&self.local_name())
            || [ANY_CONTEXT, ":."].iter().any(|prefix| self.local_name().starts_with(prefix))
            || (self.prefix() == GLOBAL_CONTEXT && !self.is_context())
        {
            "the name is reserved"
        } else {
            return Ok(());
        };
        Err(Code::InvalidSubject.with(format!("The specified subject is not valid: {reason}")))
    }

    fn prefix(&self) -> &str {
        &self.text[..self.context_bytes]
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Subject {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Self::new(&Option::<String>::deserialize(input)?.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_has_one_canonical_form() {
        for (name, canonical, context) in [
            ("a:b", "a:b", "."),
            (":.:a", "a", "."),
            (":.::.:a", "a", "."),
            (":.::.team:a", ":.team:a", ".team"),
            (":.team", ":.team:", ".team"),
            (":.", "", "."),
        ] {
            let subject = Subject::new(name);
            assert_eq!((subject.as_str(), subject.context_name()), (canonical, context));
            assert_eq!(Subject::new(canonical), subject);
        }
    }
}
