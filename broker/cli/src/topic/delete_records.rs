//! `millstream topic delete-records`. Validates every offset before it deletes anything.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::ArgGroup;
use client::Client;
use client::admin::log_offsets::{offsets_since, ranges};
use client::admin::{IfMissing, Topic};
use client::error::ClientError;
use client::omissions::{OmissionReason, Omissions};
use protocol::error_code::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::brokers::Brokers;
use crate::consent::{Consent, DRY_RUN};
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, Table, count, format_time};
use crate::selection::{PartitionSelection, partitions_of, read_file};
use crate::time::past_time;

#[derive(clap::Args)]
#[command(group(ArgGroup::new("limit").args(["before_offset", "before_time", "all", "offset_json_file"])
    .required(true)))]
#[command(after_help = r#"Examples:
  millstream topic delete-records orders --before-time '7 days ago' --dry-run
  millstream topic delete-records orders --partitions 0,3 --before-offset 1000
  millstream topic delete-records orders --all --yes
  echo '{"partitions": [{"topic": "orders", "partition": 0, "offset": 1000}]}' > offsets.json
  millstream topic delete-records --offset-json-file offsets.json"#)]
pub(crate) struct Arguments {
    /// The topics, each optionally with partitions
    #[arg(value_name = "TOPIC[:PARTITION,...]", required_unless_present_any = ["topic", "offset_json_file"])]
    selections: Vec<PartitionSelection>,
    /// A topic, as in Kafka's scripts; may be repeated
    #[arg(short, long, value_name = "TOPIC")]
    topic: Vec<PartitionSelection>,
    /// Only these partitions
    #[arg(short, long, value_delimiter = ',', alias = "partition")]
    partitions: Vec<i32>,
    /// Delete the records before this offset; `end` deletes all
    #[arg(short = 'o', long, value_name = "OFFSET", visible_alias = "offset", value_parser = offset)]
    #[arg(allow_negative_numbers = true)]
    before_offset: Option<i64>,
    /// Delete up to the first record with this timestamp or a later one: 2026-12-01, "7 days ago" ...
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = past_time)]
    before_time: Option<i64>,
    /// Delete all records, but keep the topic and its offsets
    #[arg(long)]
    all: bool,
    /// Read partitions and offsets from a JSON file in the format of kafka-delete-records.sh
    #[arg(long, value_name = "FILE", conflicts_with_all = ["selections", "topic", "partitions"])]
    offset_json_file: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Deserialize)]
struct OffsetFile {
    partitions: Vec<OffsetEntry>,
}

#[derive(Deserialize)]
struct OffsetEntry {
    topic: String,
    partition: i32,
    offset: i64,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    executed: bool,
    /// What `--before-time` stands for.
    before_time_ms: Option<i64>,
    /// Omits the partitions that failed.
    partitions: &'a [Deletion],
    omissions: Omissions,
}

/// A partition's start offset before and after the deletion.
#[derive(Clone, Serialize)]
struct Deletion {
    topic: String,
    index: i32,
    #[serde(skip)]
    leader: i32,
    before: i64,
    after: i64,
}

/// Kafka's offset for the end of the log.
const END: i64 = -1;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let listed = arguments.offset_json_file.as_deref().map(read_offsets).transpose()?;
    let mut client = arguments.brokers.connect()?;
    let planned = match listed {
        Some(listed) => plan_listed(&mut client, &listed)?,
        None => plan_selected(&mut client, arguments)?,
    };
    let total: u64 = planned.iter().map(|it| it.after.abs_diff(it.before)).sum();
    let topics: BTreeSet<&str> = planned.iter().map(|it| it.topic.as_str()).collect();
    let topics: Vec<&str> = topics.into_iter().collect();
    // Compaction and transaction markers leave fewer records than offsets.
    let before_time_ms = arguments.before_time;
    let before = before_time_ms.map(|ms| format!(" from before {}", format_time(ms))).unwrap_or_default();
    let action = format!("deleting up to {} of {}{before}", count(total, "record"), topics.join(", "));
    arguments.consent.announce(&action);
    let executed =
        total > 0 && arguments.consent.confirm_for_topics(&mut client, &topics, &action, "delete")?;
    let (done, failures) = if executed { delete(&mut client, &planned) } else { (planned, Vec::new()) };
    let mut output = Output::report();
    if arguments.json {
        let mut omissions = Omissions::default();
        for failure in &failures {
            let Failure::Error { text, .. } = failure else { continue };
            omissions.add(OmissionReason::Unavailable, text);
        }
        output.json(&Listing {
            version: JSON_VERSION,
            executed,
            before_time_ms,
            partitions: &done,
            omissions,
        })?;
    } else {
        output.table(&table(&done))?;
        if !executed {
            output.line("")?;
            output.line(if total == 0 { "There are no records to delete." } else { DRY_RUN })?;
        }
    }
    output.flush()?;
    report_all(failures)
}

fn offset(text: &str) -> Result<i64, &'static str> {
    match text {
        "end" | "latest" => Ok(END),
        _ => text.parse().ok().filter(|offset| *offset >= END).ok_or("expected an offset, or `end`"),
    }
}

/// Returns the offsets by topic and partition.
fn read_offsets(path: &Path) -> Result<BTreeMap<String, BTreeMap<i32, i64>>, Failure> {
    let invalid = |why: String| Failure::usage(format!("{}: {why}", path.display()));
    let file: OffsetFile = serde_json::from_str(&read_file(path)?).map_err(|it| invalid(it.to_string()))?;
    let mut listed: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
    for OffsetEntry { topic, partition, offset } in file.partitions {
        if offset < END {
            return Err(invalid(format!("{offset} is not an offset; -1 stands for the end of the log")));
        }
        if listed.entry(topic.clone()).or_default().insert(partition, offset).is_some() {
            return Err(invalid(format!("{topic} [{partition}] is listed twice")));
        }
    }
    if listed.is_empty() { Err(invalid("no partition is listed".to_owned())) } else { Ok(listed) }
}

fn plan_listed(
    client: &mut Client,
    listed: &BTreeMap<String, BTreeMap<i32, i64>>,
) -> Result<Vec<Deletion>, Failure> {
    let mut planned = Vec::new();
    for (name, offsets) in listed {
        let topic = client.topic(name, IfMissing::Fail)?;
        let indexes = partitions_of(&topic, &offsets.keys().copied().collect::<Vec<_>>())?;
        planned.extend(plan(&topic, &ranges(client, &topic, &indexes)?, offsets)?);
    }
    Ok(planned)
}

fn plan_selected(client: &mut Client, arguments: &Arguments) -> Result<Vec<Deletion>, Failure> {
    let selections = arguments.selections.iter().chain(&arguments.topic);
    let mut planned = Vec::new();
    for (name, named) in PartitionSelection::by_topic(selections, &arguments.partitions) {
        let topic = client.topic(&name, IfMissing::Fail)?;
        let ranges = ranges(client, &topic, &partitions_of(&topic, &named)?)?;
        let offsets = match arguments.before_time {
            Some(time_ms) => offsets_since(client, &topic, &ranges, time_ms)?,
            None => ranges.keys().map(|index| (*index, arguments.before_offset.unwrap_or(END))).collect(),
        };
        planned.extend(plan(&topic, &ranges, &offsets)?);
    }
    Ok(planned)
}

/// Fixes the end of the log as a number, so that records written after the confirmation prompt are kept.
fn plan(
    topic: &Topic,
    ranges: &BTreeMap<i32, Range<i64>>,
    offsets: &BTreeMap<i32, i64>,
) -> Result<Vec<Deletion>, Failure> {
    let mut planned = Vec::new();
    for (&index, range) in ranges {
        let Some(&offset) = offsets.get(&index) else { continue };
        if offset > range.end {
            let text = format!("{} [{index}] ends at offset {}, before {offset}", topic.name, range.end);
            let hint = "select partitions with --partitions, or delete all records with --all";
            return Err(Failure::failed(format!("{text}; nothing was deleted")).hint(hint));
        }
        let after = if offset == END { range.end } else { offset.max(range.start) };
        let leader = topic.leader(index)?;
        planned.push(Deletion { topic: topic.name.clone(), index, leader, before: range.start, after });
    }
    Ok(planned)
}

/// Returns the deletions that succeeded, with the start offsets that the leaders report.
fn delete(client: &mut Client, planned: &[Deletion]) -> (Vec<Deletion>, Vec<Failure>) {
    let mut by_leader: BTreeMap<(&str, i32), Vec<&Deletion>> = BTreeMap::new();
    for deletion in planned {
        by_leader.entry((&deletion.topic, deletion.leader)).or_default().push(deletion);
    }
    let (mut done, mut failures) = (Vec::new(), Vec::new());
    for ((topic, leader), deletions) in by_leader {
        let offsets: Vec<(i32, i64)> = deletions.iter().map(|it| (it.index, it.after)).collect();
        let mut starts = client.delete_records(leader, topic, &offsets).unwrap_or_else(|error| {
            failures.push(error.into());
            BTreeMap::new()
        });
        for deletion in deletions {
            match starts.remove(&deletion.index) {
                Some(Ok(after)) => done.push(Deletion { after, ..deletion.clone() }),
                Some(Err(error)) => failures.push(explain(error)),
                None => failures.push(Failure::failed(format!(
                    "broker {leader} did not confirm the deletion in {topic} [{}]",
                    deletion.index
                ))),
            }
        }
    }
    done.sort_by(|a, b| (&a.topic, a.index).cmp(&(&b.topic, b.index)));
    (done, failures)
}

fn explain(error: ClientError) -> Failure {
    let hint = match error.code() {
        Some(ErrorCode::POLICY_VIOLATION) => "the topic's cleanup.policy must include `delete`",
        Some(ErrorCode::REQUEST_TIMED_OUT) => {
            "the leader may have deleted them before its followers; check with `millstream topic offsets`"
        }
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}

fn table(deletions: &[Deletion]) -> Table {
    let mut table = Table::new(&["PARTITION", "START BEFORE", "START AFTER"]);
    for it in deletions {
        table.row(vec![format!("{} [{}]", it.topic, it.index), it.before.to_string(), it.after.to_string()]);
    }
    table
}
