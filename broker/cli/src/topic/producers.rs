//! `millstream topic producers`.

use protocol::messages::describe_producers_response::ProducerState;
use serde::Serialize;

use super::topic_required;
use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table, cell, format_time};
use crate::selection::{TopicSelection, partitions_of};

#[derive(clap::Args)]
#[command(group(topic_required()))]
#[command(after_help = "Examples:
  millstream topic producers orders
  millstream topic producers orders --partitions 0 --json")]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: TopicSelection,
    /// Only these partitions
    #[arg(short, long, value_delimiter = ',', alias = "partition")]
    partitions: Vec<i32>,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    producers: Vec<Row>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    topic: String,
    index: i32,
    producer_id: i64,
    producer_epoch: i32,
    last_sequence: i32,
    last_timestamp_ms: i64,
    coordinator_epoch: i32,
    /// The first offset of the open transaction. Null if none is open.
    transaction_start_offset: Option<i64>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut rows, mut completeness) = (Vec::new(), Completeness::default());
    for topic in arguments.selection.resolve(&mut client, false)? {
        let (led, leaderless) = topic.by_leader(&partitions_of(&topic, &arguments.partitions)?);
        completeness.report_all(leaderless);
        for (leader, indexes) in led {
            match client.producers(leader, &topic.name, indexes) {
                Ok(found) => rows.extend(found.iter().map(|(index, it)| row(&topic.name, *index, it))),
                Err(error) => completeness.report(error),
            }
        }
    }
    rows.sort();
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, producers: rows, completeness: &completeness })?;
    } else {
        output.table(&table(&rows))?;
    }
    output.flush()?;
    completeness.check()
}

fn row(topic: &str, index: i32, producer: &ProducerState) -> Row {
    Row {
        topic: topic.to_owned(),
        index,
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        last_sequence: producer.last_sequence,
        last_timestamp_ms: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        transaction_start_offset: Some(producer.current_txn_start_offset).filter(|offset| *offset >= 0),
    }
}

fn table(rows: &[Row]) -> Table {
    let mut table =
        Table::new(&["PARTITION", "PRODUCER", "EPOCH", "LAST SEQUENCE", "LAST WRITE", "TRANSACTION START"]);
    for it in rows {
        table.row(vec![
            format!("{} [{}]", it.topic, it.index),
            it.producer_id.to_string(),
            it.producer_epoch.to_string(),
            it.last_sequence.to_string(),
            format_time(it.last_timestamp_ms),
            cell(it.transaction_start_offset, "-"),
        ]);
    }
    table
}
