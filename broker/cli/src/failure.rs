//! The failure of a command: an error message, an optional hint and an exit code.

use std::io::{self, Write};
use std::process::ExitCode;

use client::error::{ClientError, Mismatch};
use client::omissions::Omissions;
use client::schemas::RegistryError;
use protocol::error_code::ErrorCode;

use crate::printable::printable_lines;

/// Exit codes that scripts may rely on.
const EXIT_FAILED: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_UNREACHABLE: u8 = 4;

#[derive(Debug)]
pub enum Failure {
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
    pub fn failed(text: impl Into<String>) -> Self {
        Self::Error { code: EXIT_FAILED, text: text.into(), hint: None }
    }

    pub fn usage(text: impl Into<String>) -> Self {
        Self::Error { code: EXIT_USAGE, text: text.into(), hint: None }
    }

    pub(crate) fn unreachable(text: impl Into<String>) -> Self {
        Self::Error { code: EXIT_UNREACHABLE, text: text.into(), hint: None }
    }

    /// Adds a hint on what to do next.
    pub fn hint(self, step: impl Into<String>) -> Self {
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
    pub fn report(self) -> ExitCode {
        self.print();
        match self {
            Self::BrokenPipe => ExitCode::SUCCESS,
            Self::Error { code, .. } => ExitCode::from(code),
        }
    }

    /// Prints a failure that does not end the command.
    pub fn print(&self) {
        let Self::Error { text, hint, .. } = self else { return };
        let hint = hint.as_ref().map_or_else(String::new, |step| format!("  next: {step}\n"));
        // A failure to write to standard error cannot be reported anywhere.
        let _ = write!(io::stderr().lock(), "{}", printable_lines(&format!("millstream: {text}\n{hint}")));
    }
}

/// Reports the errors of independent operations. Prints all but the last, which is returned.
pub(crate) fn report_all(failures: Vec<impl Into<Failure>>) -> Result<(), Failure> {
    let mut failures = failures.into_iter().map(Into::<Failure>::into);
    let Some(last) = failures.next_back() else { return Ok(()) };
    for failure in failures {
        failure.print();
    }
    Err(last)
}

/// Ends a command that has printed its result. Each omission is a line on standard error, and fails it.
pub(crate) fn check_complete(omissions: &Omissions) -> Result<(), Failure> {
    report_all(omissions.iter().map(|it| Failure::failed(format!("incomplete: {}", it.message))).collect())
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::from(&error)
    }
}

impl From<&ClientError> for Failure {
    fn from(error: &ClientError) -> Self {
        let text = error.to_string();
        let (failure, hint) = match error {
            ClientError::Unreachable { address, .. } if address == "127.0.0.1:9092" => (
                Self::unreachable(text),
                "start a broker with `millstream start --dev`, or specify one with --bootstrap HOST:PORT"
                    .to_owned(),
            ),
            ClientError::Unreachable { .. } => {
                (Self::unreachable(text), "check the address, and that the broker is running".to_owned())
            }
            ClientError::Disconnected { .. } => (
                Self::unreachable(text),
                "check that the broker is running; its log shows why it closes a connection".to_owned(),
            ),
            ClientError::TimedOut { .. } => {
                (Self::unreachable(text), "check the broker's log, or increase --timeout".to_owned())
            }
            // These servers were reached. With TLS, a server counts as reached only after the handshake.
            ClientError::Mismatch { cause: Mismatch::Controller, .. }
            | ClientError::Mismatch {
                cause: Mismatch::Http | Mismatch::OtherProtocol,
                uses_tls: false,
                ..
            } => (Self::failed(text), BROKER_LISTENER.to_owned()),
            ClientError::Mismatch { cause, uses_tls, .. } => {
                (Self::unreachable(text), hint_for_mismatch(cause, *uses_tls))
            }
            ClientError::Advertised { node, is_misconfigured, .. } => {
                let first = if *is_misconfigured { "" } else { "if the broker is running, " };
                let hint = format!(
                    "{first}set `advertised.listeners` of broker {node} to the host and port at which clients \
                     reach it; for a container, those are the published ones"
                );
                (Self::unreachable(text), hint)
            }
            ClientError::NoSuchTopic(name) => (
                Self::failed(text),
                format!(
                    "list the topics with `millstream topic list`, or create this one with `millstream \
                     topic create {name}`"
                ),
            ),
            ClientError::Rejected { code, .. } => match hint_for(*code) {
                Some(hint) => (Self::failed(text), hint.to_owned()),
                None => return Self::failed(text),
            },
            ClientError::Properties { .. } => return Self::usage(text),
            ClientError::Unsupported { .. } | ClientError::Malformed { .. } => return Self::failed(text),
        };
        failure.hint(hint)
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        let failure = Self::failed(error.to_string());
        failure.hint(match error {
            RegistryError::Client(ClientError::Unsupported { .. }) => "schemas need a Millstream broker with `schema_registry=true`",
            RegistryError::Client(error) => return error.into(),
            RegistryError::Rejected { status: 403, .. } => "an administrator must allow this with `millstream acl add --subject`",
            RegistryError::Rejected { code: RegistryError::SUBJECT_NOT_FOUND, .. } => "list the subjects with `millstream schema list`, or add one with `millstream schema register`",
            _ => return Self::failed(error.to_string()),
        })
    }
}

fn hint_for_mismatch(cause: &Mismatch, uses_tls: bool) -> String {
    let hint = match cause {
        Mismatch::Http | Mismatch::OtherProtocol | Mismatch::Controller => BROKER_LISTENER,
        Mismatch::TlsRequired => {
            "set `security.protocol` to SSL or SASL_SSL, with --command-config FILE or -X KEY=VALUE"
        }
        Mismatch::NoTls => {
            "use the port of a TLS listener, or `security.protocol` PLAINTEXT or SASL_PLAINTEXT"
        }
        Mismatch::Tls(_) => {
            "check the certificates on both sides; pass the `ssl.` settings with --command-config FILE or -X \
             KEY=VALUE"
        }
        Mismatch::SaslRequired { .. } => {
            let protocol = if uses_tls { "SASL_SSL" } else { "SASL_PLAINTEXT" };
            return format!(
                "set `security.protocol` to {protocol}, `sasl.mechanism` and the credentials, with \
                 --command-config FILE or -X KEY=VALUE"
            );
        }
    };
    hint.to_owned()
}

const BROKER_LISTENER: &str = "use the port of one of a broker's `listeners`, by default 9092";

/// Returns a hint for the most common error codes.
fn hint_for(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::TOPIC_ALREADY_EXISTS => {
            "inspect it with `millstream topic describe`, or ignore this error with --if-not-exists"
        }
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            "create it with `millstream topic create`; if automatic topic creation is enabled, the \
             broker's log shows why it failed"
        }
        ErrorCode::INVALID_REPLICATION_FACTOR => {
            "a topic cannot have more replicas than there are brokers; omit --replication-factor to use \
             the default"
        }
        ErrorCode::INVALID_CONFIG => "list the valid settings with `millstream config get` and --all",
        ErrorCode::INVALID_TOPIC_EXCEPTION => "use up to 249 of the characters a-z A-Z 0-9 . _ -",
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
            "reduce --batch-bytes, or raise the topic's max.message.bytes"
        }
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            "the ISR is too small for acks=all; restart the missing brokers or check the topic's \
             min.insync.replicas"
        }
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::GROUP_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "an administrator must add an ACL that allows this operation"
        }
        ErrorCode::UNSUPPORTED_SASL_MECHANISM => "set `sasl.mechanism` to one that the broker offers",
        ErrorCode::ILLEGAL_SASL_STATE => {
            "use the port of a SASL listener, or `security.protocol` PLAINTEXT or SSL"
        }
        ErrorCode::SASL_AUTHENTICATION_FAILED => "check the credentials; the broker's log has the cause",
        ErrorCode::MISMATCHED_ENDPOINT_TYPE => BROKER_LISTENER,
        ErrorCode::KAFKA_STORAGE_ERROR => {
            "the disk has failed or is full, or the object store fails; see the broker's log"
        }
        ErrorCode::LEADER_NOT_AVAILABLE => {
            "`millstream cluster status` shows which brokers and disks are down"
        }
        _ => return None,
    })
}
