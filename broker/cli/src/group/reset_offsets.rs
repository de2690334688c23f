//! `millstream group reset-offsets`. Shows the new offsets, and commits them only with `--execute`.

use std::collections::BTreeMap;

use client::admin::groups::CommittedOffsets;
use client::admin::{Client, EARLIEST, IfMissing, Isolation, LATEST, Topic};
use serde::Serialize;

use super::format_partition;
use crate::bounds::{Bound, Bounds};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream group reset-offsets billing --topic orders --to beginning
  millstream group reset-offsets billing --topic orders --to s@1767225600000 --execute
  millstream group reset-offsets billing --shift -100 --execute
  millstream group reset-offsets billing --topic orders --partitions 0,3 --to 4711 --execute")]
pub(crate) struct Arguments {
    /// The consumer group
    group: String,
    /// Reset this topic; may be repeated; defaults to all topics with committed offsets
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Reset only these partitions
    #[arg(short, long, value_delimiter = ',')]
    partitions: Vec<i32>,
    /// The new position: beginning, end, OFFSET, -N (N before the end) or s@MS (the first record at or after
    /// a timestamp)
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, required_unless_present = "shift")]
    to: Option<String>,
    /// Move the committed offsets forward by N, or backward if N is negative
    #[arg(long, value_name = "N", allow_hyphen_values = true, conflicts_with = "to")]
    shift: Option<i64>,
    /// Commit the new offsets; without this flag they are only shown
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    group: &'a str,
    executed: bool,
    partitions: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    topic: &'a str,
    index: i32,
    /// Null if no offset was committed.
    before: Option<i64>,
    after: i64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let bounds = match &arguments.to {
        Some(text) => Some(bounds(text).map_err(|why| Failure::usage(format!("--to {text}: {why}")))?),
        None => None,
    };
    let mut client = arguments.brokers.connect()?;
    let before = client.retry(|client| client.committed(&arguments.group))?;
    let names =
        if arguments.topics.is_empty() { before.keys().cloned().collect() } else { arguments.topics.clone() };
    let no_offsets = BTreeMap::new();
    let mut after = CommittedOffsets::new();
    for name in names {
        let topic = client.topic(&name, IfMissing::Fail)?;
        let committed = before.get(&name).unwrap_or(&no_offsets);
        let partitions = selected_partitions(arguments, &topic, committed)?;
        let offsets = match bounds {
            Some(bounds) => {
                let found = bounds.resolve(&mut client, &topic, &partitions, Isolation::ReadUncommitted)?;
                found.into_iter().map(|(index, range)| (index, range.next)).collect()
            }
            None => shifted(&mut client, &topic, &partitions, committed, arguments.shift.unwrap_or(0))?,
        };
        after.insert(name, offsets);
    }
    if arguments.execute {
        client.retry(|client| client.commit(&arguments.group, &after))?;
    }
    print(arguments, &before, &after)
}

fn bounds(text: &str) -> Result<Bounds, String> {
    match Bound::parse(text)? {
        bound @ Bound::Start(_) => Bounds::of(&[bound], false),
        Bound::Until(_) => Err("expected beginning, end, OFFSET, -N or s@MS".to_owned()),
    }
}

/// Returns the partitions to reset: those given with `--partitions`, else all partitions of an explicitly
/// named topic, else those with a committed offset.
fn selected_partitions(
    arguments: &Arguments,
    topic: &Topic,
    committed: &BTreeMap<i32, i64>,
) -> Result<Vec<i32>, Failure> {
    let all = topic.partitions.iter().map(|partition| partition.index);
    if !arguments.partitions.is_empty() {
        let missing = arguments.partitions.iter().find(|index| topic.partition(**index).is_none());
        return match missing {
            Some(index) => Err(Failure::failed(format!("topic {} has no partition {index}", topic.name))),
            None => Ok(arguments.partitions.clone()),
        };
    }
    let is_named = !arguments.topics.is_empty() && arguments.shift.is_none();
    Ok(all.filter(|index| is_named || committed.contains_key(index)).collect())
}

/// Returns the committed offsets plus `shift`, clamped to the log's range.
fn shifted(
    client: &mut Client,
    topic: &Topic,
    partitions: &[i32],
    committed: &BTreeMap<i32, i64>,
    shift: i64,
) -> Result<BTreeMap<i32, i64>, Failure> {
    let mut end = |which: i64| {
        let requested: Vec<(i32, i64)> = partitions.iter().map(|index| (*index, which)).collect();
        client.offsets(topic, &requested, Isolation::ReadUncommitted)
    };
    let (mut earliest, mut latest) = (end(EARLIEST), end(LATEST));
    let mut offsets = BTreeMap::new();
    for index in partitions {
        let Some(offset) = committed.get(index) else {
            let text = format!("nothing is committed for {}", format_partition(&topic.name, *index));
            return Err(Failure::failed(text));
        };
        let low = earliest.remove(index).expect("the partition was requested")?;
        let high = latest.remove(index).expect("the partition was requested")?;
        offsets.insert(*index, offset.saturating_add(shift).clamp(low, high.max(low)));
    }
    Ok(offsets)
}

fn print(arguments: &Arguments, before: &CommittedOffsets, after: &CommittedOffsets) -> Result<(), Failure> {
    let rows: Vec<Row<'_>> = after
        .iter()
        .flat_map(|(topic, offsets)| {
            offsets.iter().map(move |(index, after)| Row {
                topic,
                index: *index,
                before: before.get(topic).and_then(|offsets| offsets.get(index)).copied(),
                after: *after,
            })
        })
        .collect();
    let mut output = Output::stdout();
    if arguments.json {
        let (group, executed) = (arguments.group.as_str(), arguments.execute);
        output.json(&Listing { version: JSON_VERSION, group, executed, partitions: rows })?;
        return output.flush();
    }
    let mut table = Table::new(&["PARTITION", "BEFORE", "AFTER"]);
    for row in rows {
        let before = row.before.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
        table.row(vec![format_partition(row.topic, row.index), before, row.after.to_string()]);
    }
    output.table(&table)?;
    if !arguments.execute {
        output.line("")?;
        output.line("Nothing was changed; add --execute to do it.")?;
    }
    output.flush()
}
