//! `millstream cluster reassign`: executes, verifies and cancels a reassignment in Kafka's JSON format.

use std::path::{Path, PathBuf};

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::survey::Survey;
use client::error::ClientError;
use serde::Serialize;

use super::assignment_file::{AssignmentFile, Entry};
use super::directories::Directories;
use super::moves::{self, Confirmation, Move};
use super::steps::{self, Execution};
use super::throttle::{self, Throttle};
use super::{cancel, format_partition, format_size};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output};

mod report;

#[derive(clap::Args)]
#[command(
    group = clap::ArgGroup::new("action").conflicts_with_all(["throttle", "no_wait", "rollback"]),
    after_help = "Reads the format of kafka-reassign-partitions.sh, which `millstream cluster balance \
         --export` also writes. The whole file is validated before anything changes, and the current \
         assignment is printed in the same format, for a rollback.\n\nCtrl-C stops after the reassignments \
         in progress have completed; a second Ctrl-C cancels them.\n\nExamples:\n  millstream cluster \
         reassign --file plan.json --throttle 50MB/s --rollback undo.json\n  millstream cluster reassign \
         --file plan.json --no-wait --yes\n  millstream cluster reassign --file plan.json --verify\n  \
         millstream cluster reassign --list\n  millstream cluster reassign --clear-throttles"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// The target assignment, or - for standard input
    #[arg(short, long, alias = "reassignment-json-file", value_name = "FILE")]
    #[arg(required_unless_present_any = ["list", "cancel", "clear_throttles"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    consent: Confirmation,
    #[command(flatten)]
    min_isr: moves::MinIsrCheck,
    /// The same as --yes
    #[arg(long, conflicts_with_all = ["action", "json"])]
    execute: bool,
    /// Limit each broker's reassignment traffic, such as 50MB/s
    #[arg(long, value_name = "RATE", value_parser = throttle::rate)]
    throttle: Option<u64>,
    /// Start the reassignments and exit; a throttle stays until --verify finds them complete
    #[arg(long)]
    no_wait: bool,
    /// Save the current assignment to this new file before changing it
    #[arg(long, value_name = "FILE")]
    rollback: Option<PathBuf>,
    /// Compare the cluster with the file, and remove the throttles once nothing is in progress; exits with 1
    /// unless all is complete
    #[arg(long, group = "action")]
    verify: bool,
    /// Cancel the file's reassignments, or all without --file, and remove the throttles
    #[arg(long, group = "action", conflicts_with = "json")]
    cancel: bool,
    /// List the reassignments in progress
    #[arg(long, group = "action", conflicts_with = "file")]
    list: bool,
    /// Remove the replication throttles of all brokers, and of the file's topics or all topics
    #[arg(long, group = "action", conflicts_with = "json")]
    clear_throttles: bool,
    /// Keep the throttles with --verify or --cancel
    #[arg(long, requires = "action", conflicts_with_all = ["list", "clear_throttles"])]
    preserve_throttles: bool,
    /// Print JSON; without --verify or --list, only print the plan and the rollback
    #[arg(long, conflicts_with_all = ["yes", "rollback"])]
    json: bool,
    /// Accept a file with keys that Kafka's format lacks
    #[arg(long, requires = "file")]
    ignore_unknown_keys: bool,
    /// Kafka's script needs this while other partitions are being reassigned
    #[arg(long = "additional", hide = true)]
    _additional: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    moves: &'a [Move],
    rollback: &'a AssignmentFile,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let file = arguments.file.as_deref().map(AssignmentFile::read).transpose()?;
    if let Some(key) =
        file.as_ref().and_then(AssignmentFile::unknown_key).filter(|_| !arguments.ignore_unknown_keys)
    {
        let failure = Failure::usage(format!("the file has the unknown key {key:?}"));
        return Err(failure.hint("correct it, or add --ignore-unknown-keys"));
    }
    let mut client = arguments.brokers.connect()?;
    let survey = Survey::collect_with_reassignments(&mut client)?;
    if arguments.list {
        return report::list(&survey, arguments.json);
    }
    if arguments.clear_throttles {
        return clear_throttles(&mut client, &survey, file.as_ref(), arguments.consent.dry_run);
    }
    let keeps_throttles = arguments.preserve_throttles || arguments.consent.dry_run;
    let Some(file) = file else {
        let all = survey.reassignments.keys().filter_map(|it| Move::in_progress(&survey, it));
        return cancel::run(&mut client, &survey, &Vec::from_iter(all), &arguments.consent, keeps_throttles);
    };
    let listed: Vec<Move> =
        file.partitions.iter().map(|it| to_move(&survey, it)).collect::<Result<_, _>>()?;
    if arguments.verify {
        report::verify(&mut client, &survey, &listed, arguments.json, keeps_throttles)
    } else if arguments.cancel {
        cancel::run(&mut client, &survey, &listed, &arguments.consent, keeps_throttles)
    } else {
        execute(&mut client, &survey, listed, arguments)
    }
}

fn to_move(survey: &Survey, entry: &Entry) -> Result<Move, Failure> {
    let topic_partition = entry.topic_partition();
    let Some(current) = Move::in_progress(survey, &topic_partition) else {
        let name = entry.topic.escape_debug().to_string();
        return Err(match survey.partitions.contains_key(&(entry.topic.clone(), 0)) {
            true => Failure::failed(format!("topic {name} has no partition {}", entry.partition)),
            false => ClientError::NoSuchTopic(name).into(),
        });
    };
    Ok(Move { after: entry.replicas.clone(), log_dirs: entry.log_dirs(), ..current })
}

fn execute(
    client: &mut Client,
    survey: &Survey,
    mut planned: Vec<Move>,
    arguments: &Arguments,
) -> Result<(), Failure> {
    moves::check_not_in_progress(survey, planned.iter().map(Move::topic_partition))?;
    planned.iter().try_for_each(|it| check_brokers(survey, it))?;
    let directories = Directories::query(client, &planned)?;
    planned.iter_mut().try_for_each(|it| resolve_log_dirs(&directories, it))?;
    planned.retain(|it| {
        it.before != it.after || directories.mismatch(it).is_some() || directories.is_moving(it)
    });
    moves::check(survey, &planned)?;
    arguments.min_isr.check(client, &planned)?;
    let before = |it: &Move| Entry::new(it.topic_partition(), &it.before, &directories.current(it));
    let rollback = AssignmentFile::new(planned.iter().map(before).collect());
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, moves: &planned, rollback: &rollback })?;
        return output.flush();
    }
    if planned.is_empty() {
        output.line("The partitions are already assigned as listed.")?;
        return output.flush();
    }
    arguments.consent.check_printed(print(&mut output, &planned, &rollback))?;
    let bytes = format_size(planned.iter().map(Move::copied_bytes).sum());
    let is_executed = arguments.execute && !arguments.consent.dry_run;
    if !is_executed
        && !arguments.consent.confirm(&format!("reassign {} partitions and copy {bytes}", planned.len()))?
    {
        return Ok(());
    }
    if let Some(path) = &arguments.rollback {
        // Overwriting would lose the original assignment when an interrupted command is run again.
        rollback.create(path).map_err(|it| it.hint("give --rollback a file that does not exist yet"))?;
    }
    let execution = Execution { throttle: arguments.throttle, no_wait: arguments.no_wait };
    steps::execute(client, survey, &planned, execution)
}

/// A broker that is down may keep a replica, but cannot receive one.
fn check_brokers(survey: &Survey, it: &Move) -> Result<(), Failure> {
    let is_idle =
        |id: &i32| survey.broker(*id).is_some() && it.before.contains(id) && !it.log_dirs.contains_key(id);
    it.after.iter().filter(|id| !is_idle(id)).try_for_each(|id| moves::target_broker(survey, *id).map(drop))
}

/// Checks that the brokers have the move's directories, and spells them as the brokers do.
fn resolve_log_dirs(directories: &Directories, it: &mut Move) -> Result<(), Failure> {
    let topic_partition: TopicPartition = it.topic_partition();
    for (id, dir) in &mut it.log_dirs {
        let online = directories.online(*id);
        let Some(found) = online.iter().find(|path| Path::new(path) == Path::new(dir)) else {
            let name = format_partition(&topic_partition);
            let text = format!("{name}: broker {id} has no online log directory {dir:?}");
            return Err(Failure::failed(text).hint(format!("use \"any\" or one of {}", online.join(", "))));
        };
        dir.clone_from(found);
    }
    Ok(())
}

fn print(output: &mut Output<'_>, planned: &[Move], rollback: &AssignmentFile) -> Result<(), Failure> {
    moves::print(output, planned)?;
    output.line("\nTo roll back, pass the current assignment to --file:")?;
    output.json(rollback)?;
    output.line("")?;
    output.flush()
}

fn clear_throttles(
    client: &mut Client,
    survey: &Survey,
    file: Option<&AssignmentFile>,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let topics = match file {
        Some(file) => {
            let topics = file.partitions.iter().map(|it| it.topic.clone());
            topics.filter(|topic| survey.partitions.contains_key(&(topic.clone(), 0))).collect()
        }
        None => throttle::throttled_topics(client, survey)?,
    };
    let throttle = Throttle::for_topics(survey, topics.into_iter());
    if !is_dry_run {
        throttle.clear(client, survey)?;
    }
    let mut output = Output::stdout();
    let verb = if is_dry_run { "Would clear" } else { "Cleared" };
    output.line(&format!("{verb} the throttles of {}.", throttle.resources()))?;
    output.flush()
}
