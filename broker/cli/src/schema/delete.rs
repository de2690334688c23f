//! `millstream schema delete`.

use client::Client;
use client::schemas::{RegistryError, Version};
use serde_json::json;

use crate::brokers::Brokers;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output};
use crate::subjects;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream schema delete orders-value 3
  millstream schema delete orders-value --permanent --yes

A soft deletion hides versions, but their records can still be decoded. Only --permanent prompts.")]
pub(crate) struct Arguments {
    /// The subject
    #[arg(value_parser = subjects::subject)]
    subject: String,
    /// Delete only this version, a number or `latest`
    #[arg(value_name = "VERSION", value_parser = subjects::version)]
    number: Option<Version>,
    /// Also forget the ids that no other subject has, so that their records cannot be decoded
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { subject, number, permanent, consent, .. } = arguments;
    if *permanent {
        let part = number.map(|it| format!("version {it} of ")).unwrap_or_default();
        consent.confirm(&format!("permanently deleting {part}{subject}"), subject)?;
    }
    let mut client = arguments.brokers.connect()?;
    let versions = match (consent.dry_run, *number) {
        (true, None) => client.subject_versions(subject, *permanent)?,
        (true, Some(it)) => {
            vec![client.schema_by_version(subject, it, *permanent && it != Version::Latest)?.version]
        }
        (false, _) if *permanent => delete_permanently(&mut client, subject, *number)?,
        (false, _) => client.delete_schemas(subject, *number, false)?,
    };
    let mut output = Output::report();
    if arguments.json {
        output.json(&json!({ "version": JSON_VERSION, "subject": subject, "versions": versions }))?;
        return output.flush();
    }
    let would = if consent.dry_run { "would be " } else { "" };
    let deleted = if *permanent { "permanently deleted" } else { "soft-deleted" };
    for version in versions {
        output.message(&format!("{subject} version {version} {would}{deleted}"))?;
    }
    output.flush()
}

/// The registry requires a soft deletion first.
fn delete_permanently(
    client: &mut Client,
    subject: &str,
    version: Option<Version>,
) -> Result<Vec<i32>, RegistryError> {
    let version = match client.delete_schemas(subject, version, false) {
        // `latest` now means another version.
        Ok(deleted) => version.map(|given| deleted.first().copied().map_or(given, Version::Number)),
        Err(RegistryError::Rejected { status: 404, .. }) => version,
        Err(error) => return Err(error),
    };
    client.delete_schemas(subject, version, true)
}
