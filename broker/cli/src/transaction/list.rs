//! `millstream transaction list`.

use client::admin::transactions::{OpenTransaction, TransactionListing};
use serde::Serialize;

use super::hanging::Hanging;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream transaction list
  millstream transaction list --state Ongoing
  millstream transaction list --hanging
  millstream transaction list --json | jq -r '.transactions[].id'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// List only IDs in this state: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit,
    /// CompleteAbort
    #[arg(long, conflicts_with = "hanging")]
    state: Option<String>,
    #[command(flatten)]
    hanging: Hanging,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    transactions: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    id: String,
    state: String,
    producer_id: i64,
    coordinator: i32,
}

#[derive(Serialize)]
struct HangingListing {
    version: u32,
    hanging: Vec<HangingRow>,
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

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut output = Output::stdout();
    if arguments.hanging.hanging {
        let found = arguments.hanging.find(&mut client)?;
        show_hanging(&mut output, found, arguments.json)?;
    } else {
        let ids = client.retry(|client| client.transactional_ids(arguments.state.as_deref()))?;
        show(&mut output, ids, arguments.json)?;
    }
    output.flush()
}

fn show(output: &mut Output<'_>, ids: Vec<TransactionListing>, is_json: bool) -> Result<(), Failure> {
    if is_json {
        let row = |it: TransactionListing| Row {
            id: it.id,
            state: it.state,
            producer_id: it.producer_id,
            coordinator: it.coordinator,
        };
        return output
            .json(&Listing { version: JSON_VERSION, transactions: ids.into_iter().map(row).collect() });
    }
    let mut table = Table::new(&["TRANSACTIONAL ID", "STATE", "PRODUCER", "COORDINATOR"]);
    for it in ids {
        table.row(vec![it.id, it.state, it.producer_id.to_string(), it.coordinator.to_string()]);
    }
    output.table(&table)
}

fn show_hanging(output: &mut Output<'_>, found: Vec<OpenTransaction>, is_json: bool) -> Result<(), Failure> {
    if is_json {
        let row = |it: OpenTransaction| HangingRow {
            topic: it.topic,
            index: it.index,
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            start_offset: it.start_offset,
            last_timestamp_ms: it.last_write_ms,
        };
        return output
            .json(&HangingListing { version: JSON_VERSION, hanging: found.into_iter().map(row).collect() });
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
