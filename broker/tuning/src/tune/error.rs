//! The failure of a tuning step.

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    pub text: String,
    /// What the operator can do about it.
    pub hint: String,
}

impl Error {
    pub(super) fn new(text: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { text: text.into(), hint: hint.into() }
    }
}
