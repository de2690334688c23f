//! `millstream group delete-offsets`.

use client::admin::groups::CommittedOffsets;
use client::admin::offset_kind::OffsetKind;
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use serde::Serialize;

use super::{GroupName, format_partition, no_such_group, nothing_committed};
use crate::brokers::Brokers;
use crate::consent::{Consent, DRY_RUN};
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, Table, count};
use crate::selection::PartitionSelection;

#[derive(clap::Args)]
#[command(
    after_help = "The group may have members, but none that subscribes to these topics. A share group \
    must be empty, and its offsets are deleted for whole topics.

Examples:
  millstream group delete-offsets billing --topic old-orders
  millstream group delete-offsets billing --topic orders:0,3 --yes"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    group: GroupName,
    /// The topic whose offsets to delete; may be repeated
    #[arg(short, long = "topic", value_name = "TOPIC[:PARTITION,...]", required = true)]
    topics: Vec<PartitionSelection>,
    /// Only these partitions
    #[arg(short, long, value_delimiter = ',', alias = "partition")]
    partitions: Vec<i32>,
    #[command(flatten)]
    consent: Consent,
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
    /// Omits the partitions that failed.
    partitions: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    index: i32,
    committed: i64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let group = arguments.group.get();
    let mut client = arguments.brokers.connect()?;
    let kind = OffsetKind::of(&mut client, group)?;
    let committed = kind.read(&mut client, group)?.positions;
    if committed.is_empty() && client.retry(|client| client.group(group))?.is_none() {
        return Err(no_such_group(group));
    }
    let selected = select(arguments, &committed)?;
    if kind == OffsetKind::Share && selected.iter().any(|(topic, offsets)| *offsets != committed[topic]) {
        return Err(Failure::usage("a share group's offsets can be deleted only for whole topics")
            .hint("move single partitions with `millstream group reset-offsets`"));
    }
    let mut rows: Vec<Row> = Vec::new();
    for (topic, offsets) in &selected {
        rows.extend(offsets.iter().map(|(&index, &committed)| Row {
            topic: topic.clone(),
            index,
            committed,
        }));
    }
    let action = format!("deleting {} of group {group}", count(rows.len() as u64, "offset"));
    let executed = arguments.consent.confirm(&action, "delete")?;
    let mut failures = Vec::new();
    if executed {
        let results = kind.delete(&mut client, group, &selected).map_err(explain)?;
        rows.retain(|row| results.get(&(row.topic.clone(), row.index)).is_some_and(Result::is_ok));
        failures.extend(results.into_values().filter_map(Result::err).map(explain));
    }
    print(Listing { version: JSON_VERSION, group, executed, partitions: rows }, arguments.json)?;
    report_all(failures)
}

/// Fails for a topic or a named partition without a committed offset, which the broker would accept.
fn select(arguments: &Arguments, committed: &CommittedOffsets) -> Result<CommittedOffsets, Failure> {
    let group = arguments.group.get();
    let mut selected = CommittedOffsets::new();
    for (topic, named) in PartitionSelection::by_topic(&arguments.topics, &arguments.partitions) {
        let Some(mut offsets) = committed.get(&topic).cloned() else {
            return Err(nothing_committed(group, &format!("topic {topic}")));
        };
        if let Some(index) = named.iter().find(|index| !offsets.contains_key(*index)) {
            return Err(nothing_committed(group, &format_partition(&topic, *index)));
        }
        offsets.retain(|index, _| named.is_empty() || named.contains(index));
        selected.insert(topic, offsets);
    }
    Ok(selected)
}

fn explain(error: ClientError) -> Failure {
    match error.code() {
        Some(ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC) => {
            Failure::from(error).hint("stop the members that subscribe to the topic")
        }
        Some(ErrorCode::NON_EMPTY_GROUP) => Failure::from(error).hint("stop the group's members"),
        _ => error.into(),
    }
}

fn print(listing: Listing<'_>, is_json: bool) -> Result<(), Failure> {
    let mut output = Output::report();
    if is_json {
        output.json(&listing)?;
        return output.flush();
    }
    let mut table = Table::new(&["PARTITION", if listing.executed { "DELETED OFFSET" } else { "OFFSET" }]);
    for row in &listing.partitions {
        table.row(vec![format_partition(&row.topic, row.index), row.committed.to_string()]);
    }
    output.table(&table)?;
    if !listing.executed {
        output.line("")?;
        output.line(DRY_RUN)?;
    }
    output.flush()
}
