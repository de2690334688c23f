//! The failure of a command: an error message, an optional hint and an exit code.

use std::io::{self, Write};
use std::process::ExitCode;

use super::client::ClientError;
use super::exit;

#[derive(Debug)]
pub(crate) enum Failure {
    /// The reader of standard output closed the pipe (`millstream consume orders | head`). This is not
    /// reported as an error.
    NobodyReads,
    Told {
        code: u8,
        text: String,
        next: Option<String>,
    },
}

impl Failure {
    pub(crate) fn failed(text: impl Into<String>) -> Self {
        Self::Told { code: exit::FAILED, text: text.into(), next: None }
    }

    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::Told { code: exit::USAGE, text: text.into(), next: None }
    }

    pub(crate) fn unreachable(text: impl Into<String>) -> Self {
        Self::Told { code: exit::UNREACHABLE, text: text.into(), next: None }
    }

    /// Adds a hint on what to do next.
    pub(crate) fn next(self, step: impl Into<String>) -> Self {
        match self {
            Self::NobodyReads => Self::NobodyReads,
            Self::Told { code, text, .. } => Self::Told { code, text, next: Some(step.into()) },
        }
    }

    /// Converts an error from writing to standard output.
    pub(crate) fn of_output(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::NobodyReads,
            _ => Self::failed(format!("cannot write the output: {error}")),
        }
    }

    /// Prints the failure to standard error and returns the exit code.
    pub(crate) fn report(self) -> ExitCode {
        let Self::Told { code, text, next } = self else { return ExitCode::SUCCESS };
        let next = next.map_or_else(String::new, |step| format!("  next: {step}\n"));
        // A failure to write to standard error cannot be reported anywhere.
        let _ = write!(io::stderr().lock(), "millstream: {text}\n{next}");
        ExitCode::from(code)
    }
}

/// Reports the errors of independent operations. Prints all but the last, which is returned.
pub(crate) fn all_told(failures: Vec<ClientError>) -> Result<(), Failure> {
    let mut failures = failures.into_iter().map(Failure::from);
    let Some(last) = failures.next_back() else { return Ok(()) };
    for failure in failures {
        failure.report();
    }
    Err(last)
}
