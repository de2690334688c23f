//! `millstream cluster move`: reassigns partitions to other brokers while they stay online.

use client::admin::cluster::TopicPartition;
use client::admin::survey::Survey;
use client::error::ClientError;

use super::moves::{self, Confirmation, Goal, Move, PlanOutput};
use super::steps::{self, Execution};
use super::{cancel, format_size, throttle};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::Output;
use crate::selection::PartitionSelection;

#[derive(clap::Args)]
#[command(
    after_help = "The partitions stay online and keep their replication factor unless --replicas is given. \
         If more brokers are listed than there are replicas, the partitions are distributed across them. \
         Replicas that are already on a listed broker stay there where possible.\n\nCtrl-C stops after the \
         reassignments in progress have completed; a second Ctrl-C cancels them.\n\nExamples:\n  millstream \
         cluster move orders:0,3 --to 2,3,4\n  millstream cluster move orders payments --to 4,5,6 --throttle \
         50MB/s\n  millstream cluster move orders --to 1,2,3 --replicas 3 --dry-run\n  millstream cluster \
         move --cancel"
)]
pub(crate) struct Arguments {
    /// The partitions to move: all partitions of a topic, or the listed ones
    #[arg(value_name = "TOPIC[:PARTITION,...]", required_unless_present = "cancel")]
    selections: Vec<PartitionSelection>,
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
    #[command(flatten)]
    min_isr: moves::MinIsrCheck,
    /// Limit each broker's reassignment traffic, such as 50MB/s
    #[arg(long, value_name = "RATE", value_parser = throttle::rate)]
    throttle: Option<u64>,
    /// Start the reassignment and exit; `millstream cluster status` shows its progress
    #[arg(long, conflicts_with = "throttle")]
    no_wait: bool,
    /// Cancel all reassignments in progress, or those of the listed partitions
    #[arg(long, conflicts_with_all = ["to", "replicas", "throttle", "no_wait", "json", "export"])]
    cancel: bool,
    #[command(flatten)]
    plan_output: PlanOutput,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let survey = Survey::collect_with_reassignments(&mut client)?;
    let topic_partitions = selected_partitions(&survey, &arguments.selections)?;
    if arguments.cancel {
        let all = Vec::from_iter(survey.reassignments.keys().cloned());
        let selected = if arguments.selections.is_empty() { &all } else { &topic_partitions };
        let selected: Vec<Move> = selected.iter().filter_map(|it| Move::in_progress(&survey, it)).collect();
        return cancel::run(&mut client, &survey, &selected, &arguments.consent, false);
    }
    moves::check_not_in_progress(&survey, topic_partitions.iter().cloned())?;
    let planned = moves::plan_moves(
        &survey,
        &topic_partitions,
        &arguments.to,
        Goal::Balance(arguments.replicas.map(usize::from)),
    )?;
    arguments.min_isr.check(&mut client, &planned)?;
    if arguments.plan_output.is_requested() {
        return arguments.plan_output.write(&planned, &());
    }
    let mut output = Output::stdout();
    if planned.is_empty() {
        output.line("The partitions are already on these brokers.")?;
        return output.flush();
    }
    arguments.consent.check_printed(moves::print(&mut output, &planned))?;
    let bytes = format_size(planned.iter().map(Move::copied_bytes).sum());
    if !arguments.consent.confirm(&format!("copy {bytes}"))? {
        return Ok(());
    }
    let execution = Execution { throttle: arguments.throttle, no_wait: arguments.no_wait };
    steps::execute(&mut client, &survey, &planned, execution)
}

fn selected_partitions(
    survey: &Survey,
    selections: &[PartitionSelection],
) -> Result<Vec<TopicPartition>, Failure> {
    let mut selected_partitions = Vec::new();
    for PartitionSelection { topic, partitions } in selections {
        let mut all = survey
            .partitions
            .range((topic.clone(), 0)..=(topic.clone(), i32::MAX))
            .map(|(key, _)| key)
            .peekable();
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
