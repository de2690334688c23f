//! `millstream schema register`.

use client::schemas::RegistryError;
use serde_json::json;

use super::candidate::Candidate;
use super::row::row;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream schema register orders-value order.avsc
  millstream schema register orders-value order.avsc --reference shop.Line=lines@2
  millstream schema register carts-value cart.proto --reference parts/line.proto

If the subject already has the schema, nothing changes and its version is printed.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    candidate: Candidate,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(Arguments { candidate, brokers, json }: &Arguments) -> Result<(), Failure> {
    let schema = candidate.read()?;
    let mut client = brokers.connect()?;
    let it = match client.register_schema(&candidate.subject, &schema, candidate.normalize) {
        Err(error) if error.code() == Some(RegistryError::INCOMPATIBLE) => {
            let reasons = candidate.incompatibilities(&mut client, &schema, None).unwrap_or_default();
            return Err(if reasons.is_empty() { error.into() } else { candidate.rejection(&reasons) });
        }
        result => result?,
    };
    let mut output = Output::report();
    if *json {
        output.json(&json!({ "version": JSON_VERSION, "schema": row(&it) }))?;
    } else {
        output.message(&format!("{} version {} has id {}", it.subject, it.version, it.id))?;
    }
    output.flush()
}
