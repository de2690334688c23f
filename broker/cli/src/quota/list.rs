//! `millstream quota list`.

use client::admin::quotas::{CLIENTS, IPS, Quota, USERS};
use serde::Serialize;

use super::{EntitySelector, format_entity};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream quota list
  millstream quota list --user alice
  millstream quota list --json | jq '.quotas[] | select(.ip)'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    selector: EntitySelector,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    quotas: Vec<Row>,
}

/// One quota. A null component is not part of the entity, and `<default>` is the default entity.
#[derive(Serialize)]
struct Row {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    name: String,
    value: f64,
}

const DEFAULT: &str = "<default>";

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let quotas = client.quotas(&arguments.selector.entity())?;
    let mut output = Output::stdout();
    if arguments.json {
        let quotas = quotas.into_iter().map(row).collect();
        output.json(&Listing { version: JSON_VERSION, quotas })?;
        return output.flush();
    }
    if quotas.is_empty() {
        output.line("There are no quotas.")?;
        return output.flush();
    }
    let mut table = Table::new(&["WHOSE", "QUOTA", "VALUE"]);
    for quota in quotas {
        table.row(vec![format_entity(&quota.entity), quota.name, quota.value.to_string()]);
    }
    output.table(&table)?;
    output.flush()
}

fn row(quota: Quota) -> Row {
    let part = |kind: &str| {
        let part = quota.entity.iter().find(|(of, _)| of == kind);
        part.map(|(_, name)| name.clone().unwrap_or_else(|| DEFAULT.to_owned()))
    };
    let (user, client_id, ip) = (part(USERS), part(CLIENTS), part(IPS));
    Row { user, client_id, ip, name: quota.name, value: quota.value }
}
