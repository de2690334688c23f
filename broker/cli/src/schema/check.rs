//! `millstream schema check`.

use client::schemas::{RegistryError, Version};
use serde_json::json;

use super::candidate::Candidate;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output};
use crate::subjects;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream schema check orders-value order.avsc
  millstream schema check orders-value order.avsc --against 1

Exits with 1 if the schema is invalid or not compatible.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    candidate: Candidate,
    /// Compare with this version, instead of those that the compatibility level covers
    #[arg(long, value_name = "VERSION", value_parser = subjects::version)]
    against: Option<Version>,
    /// Succeed if the subject has no versions to compare with
    #[arg(long)]
    allow_new_subject: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(
    Arguments { candidate, against, allow_new_subject, brokers, json }: &Arguments,
) -> Result<(), Failure> {
    let (subject, schema) = (&candidate.subject, candidate.read()?);
    let mut client = brokers.connect()?;
    let reasons = candidate.incompatibilities(&mut client, &schema, *against)?;
    // A mistyped subject would pass without notice.
    if !allow_new_subject
        && client
            .subject_versions(subject, false)
            .is_err_and(|it| it.code() == Some(RegistryError::SUBJECT_NOT_FOUND))
    {
        let failure = Failure::failed(format!("{subject} has no versions to compare with"));
        return Err(failure.hint("correct the subject, or add --allow-new-subject"));
    }
    let mut output = Output::report();
    if *json {
        output.json(
            &json!({ "version": JSON_VERSION, "compatible": reasons.is_empty(), "reasons": reasons }),
        )?;
    } else if reasons.is_empty() {
        output.message(&format!("the schema is compatible with {subject}"))?;
    }
    output.flush()?;
    if reasons.is_empty() { Ok(()) } else { Err(candidate.rejection(&reasons)) }
}
