//! `millstream schema get`.

use client::schemas::Version;
use schema::framing::{Guid, SchemaId};
use serde_json::json;

use super::row::row;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output};
use crate::subjects;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream schema get orders-value > order.avsc
  millstream schema get orders-value 2 --json
  millstream schema get --id 7")]
pub(crate) struct Arguments {
    /// The subject; with --id, it only selects the context
    #[arg(required_unless_present = "id", value_parser = subjects::subject)]
    subject: Option<String>,
    /// The version
    #[arg(value_name = "VERSION", default_value = "latest", value_parser = subjects::version)]
    number: Version,
    /// Print the schema with this id or GUID
    #[arg(long, value_parser = id, conflicts_with = "number")]
    id: Option<SchemaId>,
    /// Include soft-deleted versions
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON, with the id and the references
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (mut client, subject) = (arguments.brokers.connect()?, arguments.subject.as_deref());
    let found = match arguments.id {
        Some(id) => client.schema_by_id(id, subject)?,
        None => client.schema_by_version(
            subject.expect("clap requires it"),
            arguments.number,
            arguments.deleted,
        )?,
    };
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&json!({ "version": JSON_VERSION, "schema": row(&found) }))?;
    } else {
        output.line(found.schema.text.trim_end())?;
    }
    output.flush()
}

fn id(text: &str) -> Result<SchemaId, &'static str> {
    let guid = || Guid::parse(text).map(SchemaId::Guid);
    text.parse().ok().map(SchemaId::Number).or_else(guid).ok_or("expected a number or a GUID")
}
