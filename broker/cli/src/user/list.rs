//! `millstream user list`.

use client::Client;
use serde::Serialize;

use super::Mechanism;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream user list
  millstream user list --json | jq -r '.users[].name'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    users: Vec<Row>,
}

/// One SCRAM credential of a user.
#[derive(Serialize)]
struct Row {
    name: String,
    mechanism: &'static str,
    iterations: i32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut users = Vec::new();
    for user in client.retry(Client::users)? {
        users.extend(user.credential_infos.iter().map(|it| Row {
            name: user.user.clone(),
            mechanism: Mechanism::of_code(it.mechanism).map_or("unknown", Mechanism::name),
            iterations: it.iterations,
        }));
    }
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, users })?;
        return output.flush();
    }
    let mut table = Table::new(&["USER", "MECHANISM", "ITERATIONS"]);
    for row in users {
        table.row(vec![row.name, row.mechanism.to_owned(), row.iterations.to_string()]);
    }
    output.table(&table)?;
    output.flush()
}
