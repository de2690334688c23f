//! `millstream group list`.

use client::Client;
use client::admin::groups::GroupListing;
use serde::Serialize;

use super::OFFSETS_TOPIC;
use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream group list
  millstream group list --state empty
  millstream group list --json | jq -r '.groups[].name'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// List only groups in these states
    #[arg(long, alias = "states", value_delimiter = ',', ignore_case = true, value_parser = STATES)]
    #[arg(num_args = 0..=1)]
    state: Vec<String>,
    /// List only groups of these types
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',')]
    #[arg(ignore_case = true, value_parser = TYPES, num_args = 0..=1)]
    kind: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    groups: Vec<Row<'a>>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    protocol_type: &'a str,
    state: &'a str,
    coordinator: i32,
}

const STATES: [&str; 9] = [
    "Stable",
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
    "Unknown",
];
const TYPES: [&str; 4] = ["classic", "consumer", "share", "streams"];

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut completeness = Completeness::default();
    let groups = list_groups(&mut client, &mut completeness)?;
    let is_wanted = |wanted: &[String], value: &str| {
        wanted.is_empty() || wanted.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    let rows: Vec<Row<'_>> = groups
        .iter()
        .filter(|group| is_wanted(&arguments.state, &group.state) && is_wanted(&arguments.kind, &group.kind))
        .map(|group| Row {
            name: &group.name,
            kind: &group.kind,
            protocol_type: &group.protocol_type,
            state: &group.state,
            coordinator: group.coordinator,
        })
        .collect();
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, groups: rows, completeness: &completeness })?;
    } else {
        output.table(&table(&rows))?;
    }
    output.flush()?;
    completeness.check()
}

/// Lists the groups of the brokers that respond, sorted by name.
pub(super) fn list_groups(
    client: &mut Client,
    completeness: &mut Completeness,
) -> Result<Vec<GroupListing>, Failure> {
    completeness.add_coordinators_down(client, OFFSETS_TOPIC, "groups")?;
    let mut groups = Vec::new();
    for node in client.broker_ids() {
        match client.retry(|client| client.groups_of(node)) {
            Ok(listed) => groups.extend(listed),
            Err(error) => completeness.report(error),
        }
    }
    groups.sort_by(|a, b| a.name.cmp(&b.name));
    // Two brokers list a group while its coordinator changes.
    groups.dedup_by(|a, b| a.name == b.name);
    Ok(groups)
}

fn table(rows: &[Row<'_>]) -> Table {
    let mut table = Table::new(&["GROUP", "TYPE", "PROTOCOL", "STATE", "COORDINATOR"]);
    for row in rows {
        let cells = [row.name, row.kind, row.protocol_type, row.state];
        let mut cells: Vec<String> = cells.into_iter().map(str::to_owned).collect();
        cells.push(row.coordinator.to_string());
        table.row(cells);
    }
    table
}
