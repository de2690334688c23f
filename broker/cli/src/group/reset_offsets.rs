//! `millstream group reset-offsets`. Shows the new offsets, and commits them only with `--execute`.

use std::collections::BTreeMap;

use client::admin::groups::CommittedOffsets;
use client::admin::{Client, IfMissing, Topic};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use serde::Serialize;

use super::position::{Position, Target};
use super::{GroupName, format_partition, no_such_group, nothing_committed};
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::log_offsets::{offsets_since, ranges};
use crate::output::{JSON_VERSION, Output, Table, cell, count, remark};
use crate::selection::{PartitionSelection, partitions_of};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream group reset-offsets billing --topic orders --to beginning
  millstream group reset-offsets billing --topic orders --to '2 hours ago' --execute
  millstream group reset-offsets billing --shift -100 --execute
  millstream group reset-offsets billing --topic orders:0,3 --to 4711 --execute
  millstream group reset-offsets billing --to-current --export > billing.csv
  millstream group reset-offsets billing --from-file billing.csv --execute")]
pub(crate) struct Arguments {
    #[command(flatten)]
    group: GroupName,
    /// Reset this topic; may be repeated; defaults to all topics with committed offsets
    #[arg(short, long = "topic", alias = "topics", value_name = "TOPIC[:PARTITION,...]")]
    topics: Vec<PartitionSelection>,
    /// Reset all topics with committed offsets, which is the default
    #[arg(long, conflicts_with = "topics")]
    all_topics: bool,
    /// Reset only these partitions
    #[arg(short, long, value_delimiter = ',', alias = "partition")]
    partitions: Vec<i32>,
    #[command(flatten)]
    target: Target,
    /// Commit the new offsets
    #[arg(long, alias = "yes")]
    execute: bool,
    /// Only show the new offsets, which is the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print lines of TOPIC,PARTITION,OFFSET for --from-file
    #[arg(long, conflicts_with = "json")]
    export: bool,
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

/// The offsets of one topic, by partition.
type TopicOffsets = BTreeMap<i32, i64>;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let group = arguments.group.get();
    let position = arguments
        .target
        .position(group, |other| required_offsets(&mut arguments.brokers.connect()?, other))?;
    let mut client = arguments.brokers.connect()?;
    let is_from_committed = arguments.topics.is_empty() && !matches!(position, Position::Listed(_));
    let before = match is_from_committed {
        true => required_offsets(&mut client, group)?,
        false => client.retry(|client| client.committed(group))?,
    };
    let mut after = plan(&mut client, arguments, &position, &before)?;
    match client.retry(|client| client.group(group))? {
        None if before.is_empty() => {
            remark(&format!("there is no group {group} yet; committing these offsets creates it"));
        }
        Some(it) if !it.members.is_empty() && !arguments.execute && !arguments.export => {
            remark(&format!("group {group} has members; stop them before resetting its offsets"));
        }
        _ => {}
    }
    let errors = if arguments.execute { commit(&mut client, group, &mut after)? } else { Vec::new() };
    print(arguments, &before, &after)?;
    report_all(errors)
}

/// Returns a group's committed offsets, and fails if it has none.
fn required_offsets(client: &mut Client, group: &str) -> Result<CommittedOffsets, Failure> {
    let committed = client.retry(|client| client.committed(group))?;
    if !committed.is_empty() {
        return Ok(committed);
    }
    Err(match client.retry(|client| client.group(group))? {
        Some(_) => Failure::failed(format!("group {group} has no committed offsets"))
            .hint("name the topics with --topic, and the position with --to"),
        None => no_such_group(group),
    })
}

/// Returns the new offsets: of the named partitions, else of all partitions of a named topic, else of the
/// partitions that have an offset.
fn plan(
    client: &mut Client,
    arguments: &Arguments,
    position: &Position,
    before: &CommittedOffsets,
) -> Result<CommittedOffsets, Failure> {
    let source = if let Position::Listed(listed) = position { listed } else { before };
    let needs_source = matches!(position, Position::Shift(_) | Position::Listed(_));
    let selected = match arguments.topics.is_empty() {
        true => source.keys().map(|name| (name.clone(), arguments.partitions.clone())).collect(),
        false => PartitionSelection::by_topic(&arguments.topics, &arguments.partitions),
    };
    let missing = |what: &str| match position {
        Position::Listed(_) => Failure::failed(format!("there is no offset to copy for {what}")),
        _ => nothing_committed(arguments.group.get(), what),
    };
    let mut after = CommittedOffsets::new();
    for (name, mut named) in selected {
        let topic = client.topic(&name, IfMissing::Fail)?;
        let source = source.get(&name).cloned().unwrap_or_default();
        if named.is_empty() && (needs_source || arguments.topics.is_empty()) {
            named = source.keys().copied().collect();
        }
        let indexes = partitions_of(&topic, &named)?;
        if let Some(index) = indexes.iter().find(|index| needs_source && !source.contains_key(*index)) {
            return Err(missing(&format_partition(&name, *index)));
        }
        after.insert(name, resolve(client, &topic, &indexes, position, &source)?);
    }
    Ok(after)
}

/// Returns the position's offsets, clamped to the logs' ranges.
fn resolve(
    client: &mut Client,
    topic: &Topic,
    indexes: &[i32],
    position: &Position,
    source: &TopicOffsets,
) -> Result<TopicOffsets, ClientError> {
    let ranges = ranges(client, topic, indexes)?;
    let mut offsets = TopicOffsets::new();
    for (index, log) in &ranges {
        let current = source.get(index).copied().filter(|offset| *offset >= 0).unwrap_or(log.end);
        let wanted = match position {
            Position::Since(time_ms) => return offsets_since(client, topic, &ranges, *time_ms),
            Position::Beginning => log.start,
            Position::BeforeEnd(count) => log.end.saturating_sub(*count),
            Position::At(offset) => *offset,
            Position::Shift(shift) => current.saturating_add(*shift),
            Position::Current | Position::Listed(_) => current,
        };
        let offset = wanted.clamp(log.start, log.end);
        if offset != wanted && !matches!(position, Position::BeforeEnd(_)) {
            let partition = format_partition(&topic.name, *index);
            remark(&format!("offset {wanted} is outside the log of {partition}; using {offset}"));
        }
        offsets.insert(*index, offset);
    }
    Ok(offsets)
}

/// Commits the offsets. Removes those that were rejected from `offsets`, and returns their errors.
fn commit(
    client: &mut Client,
    group: &str,
    offsets: &mut CommittedOffsets,
) -> Result<Vec<ClientError>, Failure> {
    let results = client.retry(|client| client.commit(group, offsets))?;
    let is_active = |error: &ClientError| error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID);
    if results.values().any(|result| result.as_ref().is_err_and(is_active)) {
        let described = client.group(group).ok().flatten();
        let members = described.map_or("members".to_owned(), |it| count(it.members.len() as u64, "member"));
        let hint = "stop its consumers; `millstream group remove-members` removes stopped ones immediately";
        return Err(Failure::failed(format!("group {group} has {members}; no offset was reset")).hint(hint));
    }
    for (topic, of_topic) in offsets {
        of_topic.retain(|index, _| results.get(&(topic.clone(), *index)).is_some_and(Result::is_ok));
    }
    Ok(results.into_values().filter_map(Result::err).collect())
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
        let (group, executed) = (arguments.group.get(), arguments.execute);
        output.json(&Listing { version: JSON_VERSION, group, executed, partitions: rows })?;
        return output.flush();
    }
    if arguments.export {
        rows.iter().try_for_each(|row| output.line(&format!("{},{},{}", row.topic, row.index, row.after)))?;
        return output.flush();
    }
    let mut table = Table::new(&["PARTITION", "BEFORE", "AFTER"]);
    for row in rows {
        table.row(vec![format_partition(row.topic, row.index), cell(row.before, "-"), row.after.to_string()]);
    }
    output.table(&table)?;
    if !arguments.execute {
        output.line("")?;
        output.line("Nothing was changed; add --execute to do it.")?;
    }
    output.flush()
}
