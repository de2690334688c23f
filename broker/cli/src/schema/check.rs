//! `millstream schema check`.

use client::schemas::{RegistryError, Version};
use serde_json::json;

use super::candidate::Candidate;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, remark};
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
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(Arguments { candidate, against, brokers, json }: &Arguments) -> Result<(), Failure> {
    let (subject, schema) = (&candidate.subject, candidate.read()?);
    let mut client = brokers.connect()?;
    let reasons = candidate.incompatibilities(&mut client, &schema, *against)?;
    // A mistyped subject would pass without notice.
    if client
        .subject_versions(subject, false)
        .is_err_and(|it| it.code() == Some(RegistryError::SUBJECT_NOT_FOUND))
    {
        remark(&format!("{subject} has no versions to compare with"));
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
