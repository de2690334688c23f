//! `millstream topic add-partitions`.

use client::Client;
use client::admin::Topic;

use super::assignment::Assignment;
use super::topic_required;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{Output, count};
use crate::selection::TopicSelection;

#[derive(clap::Args)]
#[command(group(topic_required()))]
#[command(after_help = "Partitions cannot be removed again. Existing records stay where they are, so new \
    records with the same key may go to another partition.

Examples:
  millstream topic add-partitions orders --num 4
  millstream topic add-partitions orders --to 12
  millstream topic add-partitions orders --num 2 --replica-assignment 1:2,2:3")]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: TopicSelection,
    /// The number of partitions to add
    #[arg(short, long, value_name = "N", alias = "count", value_parser = clap::value_parser!(i32).range(1..))]
    #[arg(required_unless_present = "to", conflicts_with = "to")]
    num: Option<i32>,
    /// The total number of partitions afterwards
    #[arg(long, value_name = "N", visible_alias = "partitions", alias = "total", short_alias = 'p')]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    to: Option<i32>,
    /// The brokers of each new partition, such as 1:2,2:3; the existing partitions may precede them
    #[arg(long, value_name = "BROKERS")]
    replica_assignment: Option<Assignment>,
    /// Validate the request without adding anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let topics = arguments.selection.resolve(&mut client, false)?;
    let (mut output, mut failures) = (Output::report(), Vec::new());
    for topic in &topics {
        match add(&mut client, arguments, topic) {
            Ok(report) => output.message(&report)?,
            Err(failure) => failures.push(failure),
        }
    }
    output.flush()?;
    report_all(failures)
}

fn add(client: &mut Client, arguments: &Arguments, topic: &Topic) -> Result<String, Failure> {
    let name = &topic.name;
    if topic.is_internal {
        let why = "the coordinators would look for their state in the wrong partitions";
        return Err(Failure::failed(format!("cannot add partitions to the internal topic {name}: {why}")));
    }
    let before = topic.partitions.len() as i32;
    let total = arguments.to.unwrap_or(before.saturating_add(arguments.num.unwrap_or(0)));
    if total <= before {
        let text = format!("topic {name} already has {}", count(before as u64, "partition"));
        return Err(Failure::failed(text).hint("specify a larger total, or the number to add with --num"));
    }
    let replicas = match &arguments.replica_assignment {
        Some(assignment) => Some(new_replicas(assignment, before as usize, total as usize)?),
        None => None,
    };
    client.retry(|client| client.create_partitions(name, total, replicas, arguments.dry_run))?;
    let has = if arguments.dry_run { "could have" } else { "now has" };
    Ok(format!("{name} {has} {total} partitions, up from {before}"))
}

/// Kafka: `kafka-topics.sh` expects the existing partitions in the assignment too, and ignores them.
fn new_replicas(assignment: &Assignment, before: usize, total: usize) -> Result<&[Vec<i32>], Failure> {
    match assignment.0.len() {
        listed if listed == total - before => Ok(&assignment.0),
        listed if listed == total => Ok(&assignment.0[before..]),
        listed => Err(Failure::usage(format!(
            "--replica-assignment lists {}; list the {} new ones or all {total}",
            count(listed as u64, "partition"),
            total - before
        ))),
    }
}
