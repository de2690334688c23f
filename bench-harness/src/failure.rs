//! Command failures. The exit code lets scripts distinguish a failed run from a usage error.

use std::fmt;
use std::path::Path;

/// Printed to standard error as `millstream-bench: {failure}`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// Exit code 1: a run is invalid or incomplete, a check failed, a broker cannot be reached.
    #[error("{0}")]
    Failed(String),
    /// Exit code 2: an invalid command line or input file.
    #[error("{0}")]
    Usage(String),
}

impl Failure {
    pub(crate) fn failed(text: impl Into<String>) -> Self {
        Self::Failed(text.into())
    }

    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::Usage(text.into())
    }

    /// An operation on a file or directory failed.
    pub(crate) fn of_file(path: &Path, error: impl fmt::Display) -> Self {
        Self::Failed(format!("{}: {error}", path.display()))
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Failed(_) => 1,
            Self::Usage(_) => 2,
        }
    }
}
