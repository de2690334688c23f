//! `millstream topic offsets`.

use std::collections::BTreeMap;

use client::Client;
use client::admin::log_offsets::{available_offsets, available_ranges};
use client::admin::{EARLIEST, LATEST, Topic};
use client::error::ClientError;
use serde::Serialize;

use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table, cell};
use crate::selection::{TopicSelection, partitions_of};
use crate::time::{now_ms, parse_time};

#[derive(clap::Args)]
#[command(after_help = "Without a topic, all topics are shown.

Examples:
  millstream topic offsets orders
  millstream topic offsets orders --partitions 0,3 --time '1 hour ago'
  millstream topic offsets orders --json | jq '[.partitions[] | .end - .start] | add'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: TopicSelection,
    /// Only these partitions
    #[arg(short, long, value_delimiter = ',', alias = "partition")]
    partitions: Vec<i32>,
    /// Also show the offset of the first record at or after a time (2026-12-01, "10m ago" ...), or the offset
    /// for earliest, latest or max-timestamp
    #[arg(long, allow_hyphen_values = true, value_parser = timestamp)]
    time: Option<i64>,
    /// Include internal topics
    #[arg(long)]
    internal: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    partitions: Vec<Row>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    index: i32,
    /// Null if it could not be queried.
    start: Option<i64>,
    end: Option<i64>,
    /// The offset for `--time`. Null if no record is that recent.
    offset: Option<i64>,
}

/// The ListOffsets timestamp for the record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut rows, mut errors) = (Vec::new(), Vec::new());
    for topic in arguments.selection.resolve(&mut client, arguments.internal)? {
        let indexes = partitions_of(&topic, &arguments.partitions)?;
        rows.extend(query(&mut client, &topic, &indexes, arguments.time, &mut errors));
    }
    let mut completeness = Completeness::default();
    completeness.report_all(errors);
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, partitions: rows, completeness: &completeness })?;
    } else {
        let columns = if arguments.time.is_some() { 5 } else { 4 };
        let mut table = Table::new(&["TOPIC", "PARTITION", "START", "END", "AT TIME"][..columns]);
        for it in rows {
            let at_time = cell(it.offset, if it.end.is_some() { "-" } else { "?" });
            let cells = [it.topic, it.index.to_string(), cell(it.start, "?"), cell(it.end, "?"), at_time];
            table.row(cells[..columns].to_vec());
        }
        output.table(&table)?;
    }
    output.flush()?;
    completeness.check()
}

fn timestamp(text: &str) -> Result<i64, String> {
    match text {
        "latest" | "end" | "-1" => Ok(LATEST),
        "earliest" | "beginning" | "-2" => Ok(EARLIEST),
        "max-timestamp" | "-3" => Ok(MAX_TIMESTAMP),
        _ => parse_time(text, now_ms()),
    }
}

fn query(
    client: &mut Client,
    topic: &Topic,
    indexes: &[i32],
    timestamp: Option<i64>,
    errors: &mut Vec<ClientError>,
) -> Vec<Row> {
    let mut ranges = available_ranges(client, topic, indexes, errors);
    let mut offsets = BTreeMap::new();
    if let Some(timestamp) = timestamp {
        let responded: Vec<i32> = ranges.keys().copied().collect();
        offsets = available_offsets(client, topic, &responded, timestamp, errors);
        // A failed lookup must not read as "no record is that recent".
        ranges.retain(|index, _| offsets.contains_key(index));
    }
    let row = |index: &i32| Row {
        topic: topic.name.clone(),
        index: *index,
        start: ranges.get(index).map(|range| range.start),
        end: ranges.get(index).map(|range| range.end),
        offset: offsets.get(index).copied().filter(|offset| *offset >= 0),
    };
    indexes.iter().map(row).collect()
}
