//! The failure of a command: an error message, an optional hint and an exit code.

use std::io::{self, Write};
use std::process::ExitCode;

use super::client::ClientError;
use super::exit;

#[derive(Debug)]
pub(crate) enum Failure {
    /// The reader of standard output closed the pipe (`millstream consume orders | head`). This is not
    /// reported as an error.
    BrokenPipe,
    Error {
        code: u8,
        text: String,
        hint: Option<String>,
    },
}

impl Failure {
    pub(crate) fn failed(text: impl Into<String>) -> Self {
        Self::Error { code: exit::FAILED, text: text.into(), hint: None }
    }

    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::Error { code: exit::USAGE, text: text.into(), hint: None }
    }

    pub(crate) fn unreachable(text: impl Into<String>) -> Self {
        Self::Error { code: exit::UNREACHABLE, text: text.into(), hint: None }
    }

    /// Adds a hint on what to do next.
    pub(crate) fn hint(self, step: impl Into<String>) -> Self {
        match self {
            Self::BrokenPipe => Self::BrokenPipe,
            Self::Error { code, text, .. } => Self::Error { code, text, hint: Some(step.into()) },
        }
    }

    /// Converts an error from writing to standard output.
    pub(crate) fn from_output_error(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::BrokenPipe,
            _ => Self::failed(format!("cannot write the output: {error}")),
        }
    }

    /// Prints the failure to standard error and returns the exit code.
    pub(crate) fn report(self) -> ExitCode {
        let Self::Error { code, text, hint } = self else { return ExitCode::SUCCESS };
        let hint = hint.map_or_else(String::new, |step| format!("  next: {step}\n"));
        // A failure to write to standard error cannot be reported anywhere.
        let _ = write!(io::stderr().lock(), "millstream: {text}\n{hint}");
        ExitCode::from(code)
    }
}

/// Reports the errors of independent operations. Prints all but the last, which is returned.
pub(crate) fn report_all(failures: Vec<ClientError>) -> Result<(), Failure> {
    let mut failures = failures.into_iter().map(Failure::from);
    let Some(last) = failures.next_back() else { return Ok(()) };
    for failure in failures {
        failure.report();
    }
    Err(last)
}
