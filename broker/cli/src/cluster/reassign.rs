//! `millstream cluster move`: reassigns partitions to other brokers while they stay online.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::Client;
use client::admin::cluster::TopicPartition;
use client::error::ClientError;

use super::moves::{Confirmation, Move};
use super::survey::Survey;
use super::throttle::Throttle;
use super::{format_partition, format_size, moves, steps};
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;

#[derive(clap::Args)]
#[command(
    after_help = "The partitions stay online and keep their replication factor unless --replicas is given. If \
         more brokers are listed than there are replicas, the partitions are distributed across them. \
         Replicas that are already on a listed broker stay there where possible.\n\nCtrl-C stops after \
         the reassignments in progress have completed; a second Ctrl-C cancels them.\n\nExamples:\n  \
         millstream cluster move orders:0,3 --to 2,3,4\n  millstream cluster move orders payments --to \
         4,5,6 --throttle 50000000\n  millstream cluster move orders --to 1,2,3 --replicas 3 \
         --dry-run\n  millstream cluster move --cancel"
)]
pub(crate) struct Arguments {
    /// The partitions to move: all partitions of a topic, or the listed ones
    #[arg(value_name = "TOPIC[:PARTITION,...]", required_unless_present = "cancel", value_parser = selection)]
    selections: Vec<Selection>,
    #[command(flatten)]
    brokers: Brokers,
    /// IDs of the target brokers
    #[arg(long, value_name = "BROKER,...", value_delimiter = ',', required_unless_present = "cancel")]
    to: Vec<i32>,
    /// The new replication factor
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    replicas: Option<u8>,
    #[command(flatten)]
    consent: Confirmation,
    /// Limit each broker's reassignment traffic, in bytes per second
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    throttle: Option<u64>,
    /// Start the reassignment and exit; `millstream cluster status` shows its progress
    #[arg(long, conflicts_with = "throttle")]
    no_wait: bool,
    /// Cancel all reassignments in progress, or those of the listed partitions
    #[arg(long, conflicts_with_all = ["to", "replicas", "throttle", "no_wait"])]
    cancel: bool,
    /// Only print the plan, as JSON
    #[arg(long, conflicts_with = "cancel")]
    json: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Selection {
    topic: String,
    /// Empty means all partitions.
    partitions: Vec<i32>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let survey = Survey::collect_with_reassignments(&mut client)?;
    let topic_partitions = selected_partitions(&survey, &arguments.selections)?;
    if arguments.cancel {
        return cancel(&mut client, arguments, &survey, &topic_partitions);
    }
    if let Some(topic_partition) =
        topic_partitions.iter().find(|topic_partition| survey.reassignments.contains_key(*topic_partition))
    {
        let hint = "wait for it to complete, or cancel it with `millstream cluster move --cancel`";
        return Err(Failure::failed(format!(
            "{} is already being reassigned",
            format_partition(topic_partition)
        ))
        .hint(hint));
    }
    let planned =
        moves::plan_moves(&survey, &topic_partitions, &arguments.to, arguments.replicas.map(usize::from))?;
    warn_of_eligible_leaders(&mut client, &planned);
    let mut output = Output::stdout();
    if arguments.json {
        return moves::print_json(&mut output, &planned);
    }
    if planned.is_empty() {
        output.line("The partitions are already on these brokers.")?;
        return output.flush();
    }
    moves::print(&mut output, &planned)?;
    let bytes = format_size(planned.iter().map(Move::copied_bytes).sum());
    if !arguments.consent.confirm(&format!("copy {bytes}"))? {
        return Ok(());
    }
    if arguments.no_wait {
        return steps::start(&mut client, &planned);
    }
    steps::execute(&mut client, &survey, &planned, arguments.throttle)
}

/// Kafka: replicas that leave an ISR smaller than min.insync.replicas stay eligible leaders, even if they
/// were reassigned away. After an unclean stop of the remaining ones the controller waits for them for ever.
fn warn_of_eligible_leaders(client: &mut Client, planned: &[Move]) {
    let lowered = planned.iter().filter(|it| it.after.len() < it.before.len());
    let topics: BTreeSet<String> = lowered.map(|it| it.topic.clone()).collect();
    if topics.is_empty() {
        return;
    }
    match client.min_insync_replicas(topics.into_iter()) {
        Ok(min_isr) => {
            for (topic, (replicas, min_isr)) in below_min_isr(planned, &min_isr) {
                eprintln!(
                    "millstream: warning: {topic} would have fewer replicas ({replicas}) than its min.insync.replicas \
                     ({min_isr}). The controller then keeps the removed replicas as eligible leaders, and after a \
                     crash the partition has no leader until an unclean election. Set the topic's \
                     min.insync.replicas to {replicas} first."
                );
            }
        }
        Err(error) => eprintln!("millstream: warning: failed to compare with min.insync.replicas: {error}"),
    }
}

/// Topics that lose replicas and fall below their min.insync.replicas, with both numbers.
fn below_min_isr<'a>(
    planned: &'a [Move],
    min_isr: &BTreeMap<String, usize>,
) -> BTreeMap<&'a str, (usize, usize)> {
    let below = |it: &'a Move| {
        let (replicas, min_isr) = (it.after.len(), *min_isr.get(&it.topic)?);
        (replicas < it.before.len().min(min_isr)).then_some((it.topic.as_str(), (replicas, min_isr)))
    };
    planned.iter().filter_map(below).collect()
}

/// Cancels reassignments. Also removes the throttles that an interrupted command may have left behind.
fn cancel(
    client: &mut Client,
    arguments: &Arguments,
    survey: &Survey,
    topic_partitions: &[TopicPartition],
) -> Result<(), Failure> {
    let is_selected = |topic_partition: &&TopicPartition| {
        arguments.selections.is_empty() || topic_partitions.contains(topic_partition)
    };
    let in_progress: Vec<TopicPartition> = survey.reassignments.keys().filter(is_selected).cloned().collect();
    let mut output = Output::stdout();
    for topic_partition in &in_progress {
        output.line(&format_partition(topic_partition))?;
    }
    if in_progress.is_empty() {
        output.line("No reassignments are in progress.")?;
    }
    output.flush()?;
    if arguments.consent.dry_run
        || !in_progress.is_empty() && !arguments.consent.confirm("cancel these reassignments")?
    {
        return Ok(());
    }
    let topics: Vec<String> =
        topic_partitions.iter().chain(&in_progress).map(|(topic, _)| topic.clone()).collect();
    let is_all = in_progress.len() == survey.reassignments.len();
    steps::cancel(client, in_progress.into_iter())?;
    if !is_all {
        return Ok(());
    }
    report_all(Throttle::for_topics(survey, topics.into_iter()).remove(client))
}

fn selected_partitions(survey: &Survey, selections: &[Selection]) -> Result<Vec<TopicPartition>, Failure> {
    let mut selected_partitions = Vec::new();
    for Selection { topic, partitions } in selections {
        let mut all = survey.partitions.keys().filter(|(name, _)| name == topic).peekable();
        if all.peek().is_none() {
            return Err(ClientError::NoSuchTopic(topic.clone()).into());
        }
        let all: Vec<TopicPartition> = all.cloned().collect();
        let missing = partitions.iter().find(|index| !all.iter().any(|(_, existing)| existing == *index));
        if let Some(index) = missing {
            return Err(Failure::failed(format!("topic {topic} has no partition {index}")));
        }
        selected_partitions
            .extend(all.into_iter().filter(|(_, index)| partitions.is_empty() || partitions.contains(index)));
    }
    selected_partitions.sort();
    selected_partitions.dedup();
    Ok(selected_partitions)
}

fn selection(text: &str) -> Result<Selection, String> {
    let (topic, partitions) = text.split_once(':').map_or((text, None), |(topic, rest)| (topic, Some(rest)));
    let partitions: Result<Vec<i32>, _> =
        partitions.iter().flat_map(|it| it.split(',')).map(str::parse).collect();
    match partitions {
        Ok(partitions) if !topic.is_empty() => Ok(Selection { topic: topic.to_owned(), partitions }),
        _ => Err("expected TOPIC or TOPIC:PARTITION,..., such as orders:0,3".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lowering_replicas_below_min_isr_is_warned_of() {
        let min_isr = BTreeMap::from([("orders".to_owned(), 2)]);
        let is_warned = |before: &[i32], after: &[i32]| {
            let (topic, before, after) = ("orders".to_owned(), before.to_vec(), after.to_vec());
            !below_min_isr(&[Move { topic, partition: 0, before, after, bytes: 0 }], &min_isr).is_empty()
        };
        assert!(is_warned(&[1, 2, 3], &[1]));
        assert!(!is_warned(&[1, 2, 3], &[1, 2]));
        assert!(!is_warned(&[1], &[2]));
    }

    #[test]
    fn selection_is_a_topic_or_some_of_its_partitions() {
        let is = |text, topic: &str, partitions: &[i32]| {
            let expected = Selection { topic: topic.to_owned(), partitions: partitions.to_vec() };
            assert_eq!(selection(text), Ok(expected));
        };
        is("orders", "orders", &[]);
        is("orders:3", "orders", &[3]);
        is("orders:0,3", "orders", &[0, 3]);
        for bad in ["", ":1", "orders:", "orders:x", "orders:1,"] {
            assert!(selection(bad).is_err(), "{bad}");
        }
    }
}
