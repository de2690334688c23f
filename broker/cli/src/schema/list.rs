//! `millstream schema list`.

use client::schemas::Version;
use serde_json::{Value, json};

use super::row::row;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::subjects;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream schema list
  millstream schema list orders-value --deleted
  millstream schema list --json | jq -r '.schemas[].subject'")]
pub(crate) struct Arguments {
    /// List all versions of this subject, instead of the latest version of each
    #[arg(value_parser = subjects::subject)]
    subject: Option<String>,
    /// Include soft-deleted versions
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(Arguments { subject, deleted, brokers, json }: &Arguments) -> Result<(), Failure> {
    let mut client = brokers.connect()?;
    let schemas = match subject {
        None => client.latest_schemas(*deleted)?,
        Some(subject) => {
            let versions = client.subject_versions(subject, *deleted)?.into_iter().map(Version::Number);
            versions.map(|it| client.schema_by_version(subject, it, true)).collect::<Result<_, _>>()?
        }
    };
    let mut output = Output::stdout();
    if *json {
        let rows: Value = schemas.iter().map(row).collect();
        output.json(&json!({ "version": JSON_VERSION, "schemas": rows }))?;
        return output.flush();
    }
    let columns = if *deleted { 5 } else { 4 };
    let mut table = Table::new(&["SUBJECT", "VERSION", "ID", "TYPE", "DELETED"][..columns]);
    for it in schemas {
        let (format, deleted) = (it.schema.format.name(), if it.is_deleted { "yes" } else { "no" });
        let cells = [it.subject, it.version.to_string(), it.id.to_string(), format.into(), deleted.into()];
        table.row(cells[..columns].to_vec());
    }
    output.table(&table)?;
    output.flush()
}
