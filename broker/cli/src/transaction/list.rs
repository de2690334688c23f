//! `millstream transaction list`.

use client::Client;
use client::admin::transactions::{OpenTransaction, TransactionListing};
use cluster::transactions::TRANSACTIONS_TOPIC;
use serde::Serialize;

use super::hanging::Hanging;
use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::selection::running_brokers;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream transaction list
  millstream transaction list --state Ongoing
  millstream transaction list --hanging
  millstream transaction list --json | jq -r '.transactions[].id'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// List only IDs in this state
    #[arg(long, conflicts_with = "hanging", ignore_case = true, value_parser = STATES)]
    state: Option<String>,
    #[command(flatten)]
    hanging: Hanging,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    transactions: Vec<Row>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Row {
    id: String,
    state: String,
    producer_id: i64,
    coordinator: i32,
}

#[derive(Serialize)]
struct HangingListing<'a> {
    version: u32,
    hanging: Vec<HangingRow>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct HangingRow {
    topic: String,
    index: i32,
    producer_id: i64,
    producer_epoch: i16,
    start_offset: i64,
    last_timestamp_ms: i64,
}

const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut output, mut completeness) = (Output::report(), Completeness::default());
    if arguments.hanging.hanging {
        let found = arguments.hanging.find(&mut client, &mut completeness)?;
        show_hanging(&mut output, found, &completeness, arguments.json)?;
    } else {
        // Brokers compare the state case-sensitively.
        let is_wanted =
            |state: &&str| arguments.state.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(state));
        let state = STATES.into_iter().find(is_wanted);
        let ids = query(&mut client, state, &mut completeness)?;
        show(&mut output, ids, &completeness, arguments.json)?;
    }
    output.flush()?;
    completeness.check()
}

fn query(
    client: &mut Client,
    state: Option<&str>,
    completeness: &mut Completeness,
) -> Result<Vec<TransactionListing>, Failure> {
    completeness.add_coordinators_down(client, TRANSACTIONS_TOPIC, "transactional IDs")?;
    let mut ids = Vec::new();
    for node in running_brokers(client, None)? {
        match client.retry(|client| client.transactional_ids_of(node, state)) {
            Ok(found) => ids.extend(found),
            Err(error) => completeness.report(error),
        }
    }
    ids.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(ids)
}

fn show(
    output: &mut Output<'_>,
    ids: Vec<TransactionListing>,
    completeness: &Completeness,
    is_json: bool,
) -> Result<(), Failure> {
    if is_json {
        let row = |it: TransactionListing| Row {
            id: it.id,
            state: it.state,
            producer_id: it.producer_id,
            coordinator: it.coordinator,
        };
        let transactions = ids.into_iter().map(row).collect();
        return output.json(&Listing { version: JSON_VERSION, transactions, completeness });
    }
    let mut table = Table::new(&["TRANSACTIONAL ID", "STATE", "PRODUCER", "COORDINATOR"]);
    for it in ids {
        table.row(vec![it.id, it.state, it.producer_id.to_string(), it.coordinator.to_string()]);
    }
    output.table(&table)
}

fn show_hanging(
    output: &mut Output<'_>,
    found: Vec<OpenTransaction>,
    completeness: &Completeness,
    is_json: bool,
) -> Result<(), Failure> {
    if is_json {
        let row = |it: OpenTransaction| HangingRow {
            topic: it.topic,
            index: it.index,
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            start_offset: it.start_offset,
            last_timestamp_ms: it.last_write_ms,
        };
        let hanging = found.into_iter().map(row).collect();
        return output.json(&HangingListing { version: JSON_VERSION, hanging, completeness });
    }
    let mut table = Table::new(&["PARTITION", "PRODUCER", "EPOCH", "START OFFSET"]);
    for it in found {
        table.row(vec![
            format!("{} [{}]", it.topic, it.index),
            it.producer_id.to_string(),
            it.producer_epoch.to_string(),
            it.start_offset.to_string(),
        ]);
    }
    output.table(&table)
}
