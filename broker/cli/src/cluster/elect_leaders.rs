//! `millstream cluster elect-leaders`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::ArgGroup;
use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::partitions::Election;
use client::admin::{IfMissing, Partition};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use serde::{Deserialize, Serialize};

use super::format_partition;
use crate::brokers::Brokers;
use crate::consent::{Consent, DRY_RUN};
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, count, remark};
use crate::selection::{PartitionSelection, partitions_of, read_file};
use candidates::Reordering;

mod candidates;

#[derive(clap::Args)]
#[command(group(ArgGroup::new("which").args(["selections", "topic", "all", "path_to_json_file"])
    .required(true)))]
#[command(
    after_help = "A preferred election returns the leadership to a partition's first replica, if it is in \
    sync. An unclean election gives a partition without a leader to the running replica with the most \
    complete log, and loses the records that this replica lacks; it prompts for confirmation.

Examples:
  millstream cluster elect-leaders --all
  millstream cluster elect-leaders orders:0,3 --election-type unclean
  millstream cluster elect-leaders --path-to-json-file partitions.json --dry-run"
)]
pub(crate) struct Arguments {
    /// The topics, each optionally with partitions
    #[arg(value_name = "TOPIC[:PARTITION,...]")]
    selections: Vec<PartitionSelection>,
    /// A topic, as in Kafka's scripts; may be repeated
    #[arg(short, long, value_name = "TOPIC")]
    topic: Vec<PartitionSelection>,
    /// Only these partitions
    #[arg(short, long, value_delimiter = ',', alias = "partition")]
    #[arg(conflicts_with_all = ["all", "path_to_json_file"])]
    partitions: Vec<i32>,
    /// All partitions of all topics
    #[arg(long, alias = "all-topic-partitions")]
    all: bool,
    /// Read the partitions from a file such as {"partitions": [{"topic": "orders", "partition": 0}]}
    #[arg(long, value_name = "FILE")]
    path_to_json_file: Option<PathBuf>,
    /// Which replica may become the leader
    #[arg(
        long,
        alias = "type",
        value_name = "TYPE",
        value_enum,
        ignore_case = true,
        default_value = "preferred"
    )]
    election_type: ElectionType,
    /// Hold an unclean election even where the most complete log cannot be found or chosen
    #[arg(long)]
    allow_shorter_log: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ElectionType {
    Preferred,
    Unclean,
}

#[derive(Deserialize)]
struct PartitionFile {
    partitions: Vec<PartitionEntry>,
}

#[derive(Deserialize)]
struct PartitionEntry {
    topic: String,
    partition: i32,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    executed: bool,
    /// In a dry run, the partitions that need an election.
    elected: Vec<Row>,
    not_needed: usize,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    index: i32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let listed = arguments.path_to_json_file.as_deref().map(read_partitions).transpose()?;
    let mut client = arguments.brokers.connect()?;
    let selected = select(&mut client, arguments, &listed.unwrap_or_default())?;
    if selected.is_empty() {
        remark("there are no partitions");
    }
    let is_unclean = arguments.election_type == ElectionType::Unclean;
    let is_needed = |it: &Partition| match is_unclean {
        true => it.leader.is_none(),
        false => it.leader != it.replicas.first().copied(),
    };
    let needed = selected.iter().filter(|(_, it)| is_needed(it)).map(|(topic, it)| (topic.clone(), it.index));
    let mut elected: Vec<TopicPartition> = needed.collect();
    let mut reordering =
        if is_unclean { Reordering::plan(&mut client, &selected) } else { Reordering::default() };
    let executed = match is_unclean && !elected.is_empty() {
        true => arguments.consent.confirm(&unclean_action(elected.len()), "unclean")?,
        false => !arguments.consent.dry_run,
    };
    let (mut errors, mut unrestored) = (Vec::new(), Vec::new());
    if executed {
        reordering.apply(&mut client)?;
    }
    if !arguments.allow_shorter_log {
        errors.extend(elected.iter().filter_map(|it| Some(not_elected(it, reordering.doubt(it)?))));
        elected.retain(|it| reordering.doubt(it).is_none());
    }
    if executed {
        let election = if is_unclean { Election::Unclean } else { Election::Preferred };
        let results = match elected.is_empty() {
            true => Ok(BTreeMap::new()),
            false => client.retry(|client| client.elect_leaders(election, &elected)),
        };
        unrestored = reordering.revert(&mut client);
        let results = results?;
        elected.retain(|partition| results.get(partition).is_some_and(Result::is_ok));
        let is_failure = |error: &ClientError| error.code() != Some(ErrorCode::ELECTION_NOT_NEEDED);
        errors.extend(results.into_values().filter_map(Result::err).filter(is_failure).map(Failure::from));
    }
    let not_needed = selected.len().saturating_sub(elected.len() + errors.len());
    let elected = elected.into_iter().map(|(topic, index)| Row { topic, index }).collect();
    print(&Listing { version: JSON_VERSION, executed, elected, not_needed }, arguments.json)?;
    errors.extend(unrestored.into_iter().map(Failure::from));
    report_all(errors)
}

fn read_partitions(path: &Path) -> Result<Vec<PartitionSelection>, Failure> {
    let invalid = |why: String| Failure::usage(format!("{}: {why}", path.display()));
    let file: PartitionFile =
        serde_json::from_str(&read_file(path)?).map_err(|it| invalid(it.to_string()))?;
    if file.partitions.is_empty() {
        return Err(invalid("no partition is listed".to_owned()));
    }
    let selection =
        |it: PartitionEntry| PartitionSelection { topic: it.topic, partitions: vec![it.partition] };
    Ok(file.partitions.into_iter().map(selection).collect())
}

/// Returns the selected partitions, each with its topic's name.
fn select(
    client: &mut Client,
    arguments: &Arguments,
    listed: &[PartitionSelection],
) -> Result<Vec<(String, Partition)>, Failure> {
    let mut topics = if arguments.all { client.retry(Client::topics)? } else { Vec::new() };
    let selections = arguments.selections.iter().chain(&arguments.topic).chain(listed);
    for (name, named) in PartitionSelection::by_topic(selections, &arguments.partitions) {
        let mut topic = client.topic(&name, IfMissing::Fail)?;
        let indexes = partitions_of(&topic, &named)?;
        topic.partitions.retain(|partition| indexes.binary_search(&partition.index).is_ok());
        topics.push(topic);
    }
    let mut selected = Vec::new();
    for topic in topics {
        selected.extend(topic.partitions.into_iter().map(|partition| (topic.name.clone(), partition)));
    }
    Ok(selected)
}

fn not_elected(partition: &TopicPartition, why: &str) -> Failure {
    Failure::failed(format!("cannot elect the most complete log of {}: {why}", format_partition(partition)))
        .hint("try again later, or add --allow-shorter-log to accept the loss of more records")
}

fn unclean_action(partitions: usize) -> String {
    format!("the loss of records in an unclean election for {}", count(partitions as u64, "partition"))
}

fn print(listing: &Listing, is_json: bool) -> Result<(), Failure> {
    let mut output = Output::report();
    if is_json {
        output.json(listing)?;
        return output.flush();
    }
    let state = if listing.executed { "has a new leader" } else { "needs an election" };
    for row in &listing.elected {
        output.line(&format!("{}:{} {state}", row.topic, row.index))?;
    }
    if listing.not_needed > 0 {
        output.line(&format!("{} needed no election.", count(listing.not_needed as u64, "partition")))?;
    }
    if !listing.executed {
        output.line(DRY_RUN)?;
    }
    output.flush()
}
