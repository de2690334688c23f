//! `millstream group reset-offsets`. Shows the new offsets, and commits them only with `--execute`.

use std::collections::BTreeMap;
use std::mem;

use client::Client;
use client::admin::groups::{CommittedOffsets, SHARE};
use client::admin::log_offsets::ranges;
use client::admin::offset_kind::OffsetKind;
use client::admin::position::{Position, ResetEffect};
use client::admin::{IfMissing, Topic};
use client::error::ClientError;
use client::omissions::OmissionReason;
use protocol::error_code::ErrorCode;
use serde::Serialize;

use super::offsets_file;
use super::position::Target;
use super::{OFFSETS_TOPIC, format_partition, no_such_group, nothing_committed};
use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, Table, cell, count, format_time, remark};
use crate::printable::printable;
use crate::selection::{PartitionSelection, partitions_of};
use crate::time::now_ms;

#[derive(clap::Args)]
#[command(after_help = "The command reports how many records the group will skip or read again. \
--all-groups resets each group only in the topics for which it has offsets.

Examples:
  millstream group reset-offsets billing --topic orders --to beginning
  millstream group reset-offsets billing --topic orders --to '2 hours ago' --execute
  millstream group reset-offsets billing --shift -100 --execute
  millstream group reset-offsets billing --topic orders:0,3 --to 4711 --execute
  millstream group reset-offsets billing --to-current --export > billing.csv
  millstream group reset-offsets billing --from-file billing.csv --execute
  millstream group reset-offsets workers --share --topic jobs --to beginning --execute
  millstream group reset-offsets --all-groups --to-current --export > groups.csv")]
pub(crate) struct Arguments {
    #[command(flatten)]
    groups: Groups,
    /// Create a missing group as a share group; with --all-groups, select share groups instead of the others
    #[arg(long)]
    share: bool,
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
    /// Commit a log's end in place of an offset beyond it
    #[arg(long)]
    nearest_offset: bool,
    /// Commit the new offsets
    #[arg(long)]
    execute: bool,
    /// The same as --execute
    #[arg(short, long)]
    yes: bool,
    /// Only show the new offsets, which is the default
    #[arg(long, conflicts_with_all = ["execute", "yes"])]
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

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Groups {
    /// The group
    #[arg(value_name = "GROUP")]
    name: Option<String>,
    /// The group, as in Kafka's scripts
    #[arg(short, long)]
    group: Option<String>,
    /// Reset every group that has offsets for the topics, or every group in the file of --from-file
    #[arg(long, conflicts_with = "to_group")]
    all_groups: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    #[serde(flatten)]
    reset: &'a Reset,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct AllListing<'a> {
    version: u32,
    /// Omits the groups that failed.
    groups: &'a [Reset],
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Reset {
    group: String,
    #[serde(skip)]
    kind: OffsetKind,
    executed: bool,
    /// What a time or a duration stands for.
    time_ms: Option<i64>,
    /// Omits the partitions that failed.
    partitions: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    index: i32,
    /// The start of the log, if no offset was committed.
    #[serde(skip)]
    start: i64,
    /// Null if no offset was committed.
    before: Option<i64>,
    after: i64,
}

/// The offsets of one topic, by partition.
type TopicOffsets = BTreeMap<i32, i64>;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let named = arguments.groups.name.as_deref().or(arguments.groups.group.as_deref());
    let file = arguments.target.file(named)?;
    let position = arguments.target.position(|other| {
        let mut client = arguments.brokers.connect()?;
        let kind = OffsetKind::of(&mut client, other)?;
        let offsets = started(kind, kind.read(&mut client, other)?.positions);
        required(&mut client, other, offsets)
    })?;
    let mut client = arguments.brokers.connect()?;
    let (mut failures, mut completeness) = (Vec::new(), Completeness::default());
    let groups: Vec<(String, Position)> = match (file, named) {
        (Some(file), _) => file.into_iter().map(|(group, it)| (group, Position::Listed(it))).collect(),
        (None, Some(group)) => vec![(group.to_owned(), position)],
        (None, None) => {
            let groups = groups_with_offsets(&mut client, arguments, &mut completeness)?;
            groups.into_iter().map(|group| (group, position.clone())).collect()
        }
    };
    let mut resets = Vec::new();
    for (group, position) in &groups {
        match prepare(&mut client, arguments, group, position) {
            Ok(reset) => resets.push(reset),
            Err(failure) if named.is_some() => return Err(failure),
            Err(failure) => omit(group, failure, &mut failures, &mut completeness),
        }
    }
    announce(&resets);
    for mut reset in if arguments.executes() { mem::take(&mut resets) } else { Vec::new() } {
        match commit(&mut client, &mut reset) {
            Ok(errors) => {
                completeness.report_all(errors);
                resets.push(reset);
            }
            Err(failure) if named.is_some() => return Err(failure),
            Err(failure) => omit(&reset.group, failure, &mut failures, &mut completeness),
        }
    }
    print(arguments, &resets, &completeness)?;
    failures.extend(completeness.check().err());
    report_all(failures)
}

impl Arguments {
    fn executes(&self) -> bool {
        self.execute || self.yes
    }
}

fn omit(group: &str, cause: Failure, failures: &mut Vec<Failure>, completeness: &mut Completeness) {
    failures.push(cause);
    completeness.omissions.add(OmissionReason::Unavailable, format!("group {group} is omitted"));
}

/// Reports which time is meant and how many records are affected.
fn announce(resets: &[Reset]) {
    let (whom, time_ms) = match resets {
        [] => return,
        [only] => (format!("group {}", only.group), only.time_ms),
        [first, ..] => (count(resets.len() as u64, "group"), first.time_ms),
    };
    let effect = ResetEffect::of(
        resets.iter().flat_map(|it| &it.partitions).map(|it| (it.before.unwrap_or(it.start), it.after)),
    );
    let amount = |total| match total {
        0 => "no records".to_owned(),
        _ => format!("up to {}", count(total, "record")),
    };
    let action = format!(
        "resetting {whom}{} skips {} and repeats {}",
        time_ms.map(|ms| format!(" to {}", format_time(ms))).unwrap_or_default(),
        amount(effect.skipped_records),
        amount(effect.repeated_records)
    );
    if time_ms.is_some() || effect.skipped_records > 0 || effect.repeated_records > 0 {
        remark(&action);
    }
}

/// Returns the groups that have offsets for any of the topics, or for any topic if none is named.
fn groups_with_offsets(
    client: &mut Client,
    arguments: &Arguments,
    completeness: &mut Completeness,
) -> Result<Vec<String>, Failure> {
    let kind = if arguments.share { OffsetKind::Share } else { OffsetKind::Committed };
    let topics = &arguments.topics;
    let is_wanted = |name: &String| topics.is_empty() || topics.iter().any(|it| it.topic == *name);
    let mut groups = Vec::new();
    for group in client.retry(Client::groups)?.into_iter().filter(|it| (it.kind == SHARE) == arguments.share)
    {
        match kind.read(client, &group.name) {
            Ok(offsets) if offsets.positions.keys().any(is_wanted) => groups.push(group.name),
            Ok(_) => {}
            Err(error) => completeness.report(error),
        }
    }
    completeness.add_coordinators_down(client, OFFSETS_TOPIC, "groups")?;
    if groups.is_empty() && completeness.omissions.is_empty() {
        return Err(Failure::failed("no group has such committed offsets"));
    }
    Ok(groups)
}

/// Computes the new offsets of one group.
fn prepare(
    client: &mut Client,
    arguments: &Arguments,
    group: &str,
    position: &Position,
) -> Result<Reset, Failure> {
    let described = client.retry(|client| client.group(group))?;
    let kind = match (described.as_ref().map(|it| it.kind), arguments.share) {
        (Some(SHARE), _) | (None, true) => OffsetKind::Share,
        (Some(other), true) => {
            return Err(Failure::failed(format!("{group} is a {other} group, not a share group")));
        }
        (_, false) => OffsetKind::Committed,
    };
    let mut before = kind.read(client, group)?.positions;
    if matches!(position, Position::Current | Position::Shift(_)) {
        before = started(kind, before);
    }
    if arguments.topics.is_empty() && !matches!(position, Position::Listed(_)) {
        before = required(client, group, before)?;
    }
    let after = plan(client, arguments, group, position, &before)?;
    if arguments.export {
        check_exportable(arguments.groups.all_groups.then_some(group), &after)?;
    }
    match described {
        None if before.is_empty() => {
            let which = if arguments.share { "a share group" } else { "a consumer group" };
            remark(&format!("there is no group {group} yet; committing these offsets creates it as {which}"));
        }
        Some(it) if !it.members.is_empty() && !arguments.executes() && !arguments.export => {
            remark(&format!("group {group} has members; stop them before resetting its offsets"));
        }
        _ => {}
    }
    let mut partitions = Vec::new();
    for (topic, offsets) in after {
        partitions.extend(rows(client, &topic, before.get(&topic), offsets)?);
    }
    Ok(Reset { group: group.to_owned(), kind, executed: false, time_ms: position.time_ms(), partitions })
}

/// `group` is `None` if the export does not name it.
fn check_exportable(group: Option<&str>, offsets: &CommittedOffsets) -> Result<(), Failure> {
    let check = |what: &str, name: &str, hint: &str| match offsets_file::unexportable(name) {
        Some(why) => {
            let text = format!("the name of {what} {} cannot be exported: {why}", printable(name));
            Err(Failure::failed(text).hint(hint))
        }
        None => Ok(()),
    };
    group.map_or(Ok(()), |group| check("group", group, "export this group by itself"))?;
    offsets.keys().try_for_each(|topic| check("topic", topic, "use --json, or select others with --topic"))
}

/// Omits the partitions from which a share group has not fetched yet. They have no offset to keep, shift or
/// copy, and taking their end instead would skip their records.
fn started(kind: OffsetKind, mut offsets: CommittedOffsets) -> CommittedOffsets {
    if kind == OffsetKind::Share {
        offsets.values_mut().for_each(|of_topic| of_topic.retain(|_, offset| *offset >= 0));
        offsets.retain(|_, of_topic| !of_topic.is_empty());
    }
    offsets
}

/// Fails if the group has no offsets.
fn required(
    client: &mut Client,
    group: &str,
    committed: CommittedOffsets,
) -> Result<CommittedOffsets, Failure> {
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
    group: &str,
    position: &Position,
    before: &CommittedOffsets,
) -> Result<CommittedOffsets, Failure> {
    let source = if let Position::Listed(listed) = position { listed } else { before };
    let needs_source = matches!(position, Position::Shift(_) | Position::Listed(_));
    let mut selected: BTreeMap<String, Vec<i32>> = match arguments.topics.is_empty() {
        true => source.keys().map(|name| (name.clone(), arguments.partitions.clone())).collect(),
        false => PartitionSelection::by_topic(&arguments.topics, &arguments.partitions),
    };
    if arguments.groups.all_groups {
        selected.retain(|name, _| source.contains_key(name));
    }
    let missing = |what: &str| match position {
        Position::Listed(_) => Failure::failed(format!("there is no offset to copy for {what}")),
        _ => nothing_committed(group, what),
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
        after.insert(name, resolve(client, &topic, &indexes, position, &source, arguments)?);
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
    arguments: &Arguments,
) -> Result<TopicOffsets, Failure> {
    let ranges = ranges(client, topic, indexes)?;
    let mut offsets = TopicOffsets::new();
    for (index, wanted) in position.offsets(client, topic, &ranges, source)? {
        let log = &ranges[&index];
        // It would skip all records, where `rpk group seek` goes back to that time.
        if matches!(position, Position::At(_)) && wanted / 2 > log.end && is_recent_time(wanted) {
            let partition = format_partition(&topic.name, index);
            let text = format!("{wanted} is far beyond the end of {partition}, and looks like a time");
            return Err(Failure::failed(text).hint(format!("use --to @{wanted}, or --to end")));
        }
        if arguments.target.may_be_date() && wanted > log.end {
            let partition = format_partition(&topic.name, index);
            let text = format!("{wanted} is beyond the end of {partition}, and looks like a date");
            return Err(Failure::failed(text)
                .hint(format!("write a date as 2026-12-01, or use --to-offset {wanted}")));
        }
        // An offset of another partition or cluster would skip every record. An empty log has none to skip.
        let is_named = matches!(position, Position::At(_) | Position::Listed(_));
        if is_named
            && wanted > log.end
            && log.end > log.start
            && arguments.executes()
            && !arguments.nearest_offset
        {
            let partition = format_partition(&topic.name, index);
            let text = format!("offset {wanted} is beyond the end of {partition}, which is {}", log.end);
            return Err(Failure::failed(text).hint("add --nearest-offset to skip all of its records"));
        }
        let offset = if *position == Position::Current { wanted } else { wanted.clamp(log.start, log.end) };
        if offset != wanted && !matches!(position, Position::BeforeEnd(_)) {
            let partition = format_partition(&topic.name, index);
            remark(&format!("offset {wanted} is outside the log of {partition}; using {offset}"));
        }
        offsets.insert(index, offset);
    }
    Ok(offsets)
}

fn rows(
    client: &mut Client,
    topic: &str,
    before: Option<&TopicOffsets>,
    after: TopicOffsets,
) -> Result<Vec<Row>, ClientError> {
    let committed = |index: i32| before?.get(&index).copied().filter(|it| *it >= 0);
    let uncommitted: Vec<i32> = after.keys().copied().filter(|index| committed(*index).is_none()).collect();
    let mut logs = BTreeMap::new();
    if !uncommitted.is_empty() {
        let topic = client.topic(topic, IfMissing::Fail)?;
        logs = ranges(client, &topic, &uncommitted)?;
    }
    let row = |(index, after)| {
        let start = logs.get(&index).map_or(0, |log| log.start);
        Row { topic: topic.to_owned(), index, start, before: committed(index), after }
    };
    Ok(after.into_iter().map(row).collect())
}

/// Whether a number is a time between 2015 and now, in seconds or milliseconds since 1970.
fn is_recent_time(number: i64) -> bool {
    [number, number.saturating_mul(1_000)].iter().any(|ms| (1_420_070_400_000..=now_ms()).contains(ms))
}

/// Commits the offsets. Removes the partitions that were rejected, and returns their errors.
fn commit(client: &mut Client, reset: &mut Reset) -> Result<Vec<ClientError>, Failure> {
    let (group, mut offsets) = (&reset.group, CommittedOffsets::new());
    for row in &reset.partitions {
        offsets.entry(row.topic.clone()).or_default().insert(row.index, row.after);
    }
    let results = reset.kind.reset(client, group, &offsets);
    if results.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::NON_EMPTY_GROUP)) {
        let described = client.group(group).ok().flatten();
        let members = described.map_or("members".to_owned(), |it| count(it.members.len() as u64, "member"));
        let hint = "stop its consumers; `millstream group remove-members` removes stopped ones immediately";
        return Err(Failure::failed(format!("group {group} has {members}; no offset was reset")).hint(hint));
    }
    let results = results?;
    reset.partitions.retain(|row| results.get(&(row.topic.clone(), row.index)).is_some_and(Result::is_ok));
    reset.executed = true;
    Ok(results.into_values().filter_map(Result::err).collect())
}

fn print(arguments: &Arguments, resets: &[Reset], completeness: &Completeness) -> Result<(), Failure> {
    let (mut output, is_all) = (Output::report(), arguments.groups.all_groups);
    let rows = resets.iter().flat_map(|reset| reset.partitions.iter().map(move |row| (&reset.group, row)));
    if arguments.json {
        match resets {
            [reset] if !is_all => output.json(&Listing { version: JSON_VERSION, reset, completeness })?,
            groups => output.json(&AllListing { version: JSON_VERSION, groups, completeness })?,
        }
    } else if arguments.export {
        for (group, row) in rows {
            let group = is_all.then_some(group.as_str());
            output.bytes(&offsets_file::line(group, &row.topic, row.index, row.after))?;
        }
    } else {
        let first = usize::from(!is_all);
        let mut table = Table::new(&["GROUP", "PARTITION", "BEFORE", "AFTER"][first..]);
        for (group, row) in rows {
            let partition = format_partition(&row.topic, row.index);
            let cells = [group.clone(), partition, cell(row.before, "-"), row.after.to_string()];
            table.row(cells[first..].to_vec());
        }
        output.table(&table)?;
        if !arguments.executes() {
            output.line("")?;
            output.line("Nothing was changed; add --execute to do it.")?;
        }
    }
    output.flush()
}
