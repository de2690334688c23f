//! Computes and prints a reassignment plan, and gets the user's confirmation.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::survey::Survey;
use cluster::balance::plan::{self, UNASSIGNED};
use serde::Serialize;

use super::assignment_file::{AssignmentFile, Entry};
use super::{format_partition, format_size, ids, note};
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, Table};

/// The reassignment of one partition.
#[derive(Clone, Default, Serialize)]
pub(super) struct Move {
    pub(super) topic: String,
    pub(super) partition: i32,
    /// The current replicas. The first is the preferred leader.
    pub(super) before: Vec<i32>,
    pub(super) after: Vec<i32>,
    /// The size of one replica.
    pub(super) bytes: u64,
    /// The target log directories by broker, where it matters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) log_dirs: BTreeMap<i32, String>,
}

/// What a plan achieves. All but `Drain` also balance the partitions.
#[derive(Clone, Copy)]
pub(super) enum Goal {
    /// With this replication factor, or else the current one.
    Balance(Option<usize>),
    /// With at least this replication factor.
    AtLeast(usize),
    /// Only moves the replicas off the other brokers.
    Drain,
}

#[derive(Serialize)]
struct Listing<'a, D> {
    version: u32,
    moves: &'a [Move],
    #[serde(flatten)]
    details: &'a D,
}

/// The options that write a plan instead of executing it.
#[derive(clap::Args)]
pub(super) struct PlanOutput {
    /// Only print the plan, as JSON
    #[arg(long, conflicts_with = "yes")]
    json: bool,
    /// Only write the plan to a file, or - for standard output, in the format of `millstream cluster
    /// reassign` and kafka-reassign-partitions.sh
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "yes"])]
    export: Option<PathBuf>,
}

/// The option of the commands that can lower a replication factor.
#[derive(clap::Args)]
pub(super) struct MinIsrCheck {
    /// Lower the replication factor even below the topic's min.insync.replicas
    #[arg(long)]
    allow_below_min_isr: bool,
}

/// The confirmation and dry-run options.
#[derive(clap::Args)]
pub(super) struct Confirmation {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Only show what would be done
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl Move {
    /// Returns the partition's reassignment in progress, or else a move that changes nothing. `None` if
    /// there is no such partition.
    pub(super) fn in_progress(survey: &Survey, topic_partition: &TopicPartition) -> Option<Self> {
        let replicas = &survey.partitions.get(topic_partition)?.replicas;
        let (mut before, mut after) = (replicas.clone(), replicas.clone());
        if let Some(reassignment) = survey.reassignments.get(topic_partition) {
            before.retain(|id| !reassignment.adding.contains(id));
            after.retain(|id| !reassignment.removing.contains(id));
        }
        let ((topic, partition), bytes) = (topic_partition.clone(), survey.bytes(topic_partition));
        Some(Self { topic, partition, before, after, bytes, log_dirs: BTreeMap::new() })
    }

    /// Formats the target brokers, each with its directory if one is named.
    pub(super) fn target(&self) -> String {
        let replica = |id: &i32| self.log_dirs.get(id).map_or(id.to_string(), |dir| format!("{id}:{dir}"));
        self.after.iter().map(replica).collect::<Vec<_>>().join(",")
    }

    pub(super) fn topic_partition(&self) -> TopicPartition {
        (self.topic.clone(), self.partition)
    }

    /// Returns the brokers that gain a replica.
    pub(super) fn added_brokers(&self) -> impl Iterator<Item = i32> {
        self.after.iter().copied().filter(|id| !self.before.contains(id))
    }

    pub(super) fn copied_bytes(&self) -> u64 {
        self.bytes * self.added_brokers().count() as u64
    }
}

/// Distributes partitions across `brokers`. Returns only the partitions that change. `topic_partitions` is
/// sorted.
pub(super) fn plan_moves(
    survey: &Survey,
    topic_partitions: &[TopicPartition],
    brokers: &[i32],
    goal: Goal,
) -> Result<Vec<Move>, Failure> {
    // Ignore duplicate broker IDs.
    let brokers: BTreeSet<i32> = brokers.iter().copied().collect();
    let hosts: Vec<plan::Broker> =
        brokers.iter().map(|id| target_broker(survey, *id)).collect::<Result<_, _>>()?;
    let partition = |topic: usize, topic_partition: &TopicPartition| {
        let mut on = survey.partitions[topic_partition].replicas.clone();
        let factor = match goal {
            Goal::Balance(Some(replicas)) => replicas,
            Goal::AtLeast(replicas) => replicas.max(on.len()),
            Goal::Balance(None) | Goal::Drain => on.len(),
        };
        if factor < on.len() {
            // Drop the replicas that would have to move anyway.
            on.sort_by_key(|id| !brokers.contains(id));
        }
        on.resize(factor, UNASSIGNED);
        let (bytes, traffic) = (survey.bytes(topic_partition), survey.traffic_of(topic_partition));
        plan::Partition { topic, replicas: on, bytes, traffic }
    };
    let topics = topic_partitions.chunk_by(|a, b| a.0 == b.0).enumerate();
    let before: Vec<plan::Partition> =
        topics.flat_map(|(topic, all)| all.iter().map(move |it| partition(topic, it))).collect();
    let planner = if matches!(goal, Goal::Drain) { plan::drain } else { plan::plan };
    let after = planner(&hosts, &before).map_err(|too_few| {
        let (topic_partition, needed) =
            (&topic_partitions[too_few.partition], before[too_few.partition].replicas.len());
        let s = if needed == 1 { "" } else { "s" };
        let (topic_partition, available) = (format_partition(topic_partition), hosts.len());
        Failure::failed(format!(
            "{topic_partition} needs {needed} broker{s} for its replicas, but only {available} can be used"
        ))
        .hint("add a broker, or lower the replication factor with `millstream cluster move --replicas`")
    })?;
    let moves = topic_partitions.iter().zip(after).map(|(topic_partition, after)| Move {
        topic: topic_partition.0.clone(),
        partition: topic_partition.1,
        before: survey.partitions[topic_partition].replicas.clone(),
        after,
        bytes: survey.bytes(topic_partition),
        log_dirs: BTreeMap::new(),
    });
    let moves: Vec<Move> = moves.filter(|it| it.before != it.after).collect();
    check(survey, &moves)?;
    Ok(moves)
}

/// Checks that the moves can complete.
pub(super) fn check(survey: &Survey, moves: &[Move]) -> Result<(), Failure> {
    check_leaders(survey, moves)?;
    check_free_space(survey, moves)
}

pub(super) fn check_not_in_progress(
    survey: &Survey,
    mut topic_partitions: impl Iterator<Item = TopicPartition>,
) -> Result<(), Failure> {
    let Some(moving) = topic_partitions.find(|it| survey.reassignments.contains_key(it)) else {
        return Ok(());
    };
    let hint = "wait for it to complete, or cancel it with `millstream cluster move --cancel`";
    Err(Failure::failed(format!("{} is already being reassigned", format_partition(&moving))).hint(hint))
}

/// Fails unless the broker can receive replicas.
pub(super) fn target_broker(survey: &Survey, id: i32) -> Result<plan::Broker, Failure> {
    let hint = "`millstream cluster status` shows the brokers";
    let broker =
        survey.broker(id).ok_or_else(|| Failure::failed(format!("there is no broker {id}")).hint(hint))?;
    match &broker.trouble {
        _ if broker.node.is_fenced => Err(Failure::failed(format!("broker {id} is down")).hint(hint)),
        Some(trouble) => Err(Failure::failed(format!("broker {id}: {trouble}")).hint(hint)),
        None => Ok(plan::Broker { id, rack: broker.node.rack.clone() }),
    }
}

/// Checks that each partition has a leader. Without one there is nothing to replicate from, and the move
/// would never complete.
fn check_leaders(survey: &Survey, moves: &[Move]) -> Result<(), Failure> {
    let has_leader = |it: &Move| survey.partitions[&it.topic_partition()].leader.is_some();
    let Some(leaderless) = moves.iter().find(|it| !has_leader(it)) else { return Ok(()) };
    let text = format!("{} has no leader to replicate from", format_partition(&leaderless.topic_partition()));
    Err(Failure::failed(text).hint(format!("restart one of the brokers {} first", ids(&leaderless.before))))
}

/// Checks the free space of the target brokers. Replicas that leave a broker do not count as free space,
/// because they still exist when the new ones arrive.
fn check_free_space(survey: &Survey, moves: &[Move]) -> Result<(), Failure> {
    let mut arriving: BTreeMap<i32, u64> = BTreeMap::new();
    for it in moves {
        it.added_brokers().for_each(|id| *arriving.entry(id).or_default() += it.bytes);
    }
    for (id, bytes) in arriving {
        let free = survey.broker(id).and_then(|broker| broker.free_bytes).unwrap_or(u64::MAX);
        if bytes > free {
            let text = format!(
                "broker {id} would receive {} but has only {} of free space",
                format_size(bytes),
                format_size(free)
            );
            return Err(
                Failure::failed(text).hint("move fewer partitions at once, or free up space on that broker")
            );
        }
    }
    Ok(())
}

impl MinIsrCheck {
    /// Kafka: replicas that leave an ISR smaller than min.insync.replicas stay eligible leaders, even if they
    /// were reassigned away. After an unclean stop of the remaining ones the controller waits for them for ever.
    pub(super) fn check(&self, client: &mut Client, planned: &[Move]) -> Result<(), Failure> {
        let lowered = planned.iter().filter(|it| it.after.len() < it.before.len());
        let topics: BTreeSet<String> = lowered.map(|it| it.topic.clone()).collect();
        if topics.is_empty() || self.allow_below_min_isr {
            return Ok(());
        }
        let min_isr =
            client.retry(|client| client.min_insync_replicas(topics.iter().cloned())).map_err(|error| {
                Failure::from(error)
                    .hint("--allow-below-min-isr skips the comparison with min.insync.replicas")
            })?;
        let failure = |(topic, (replicas, min_isr))| {
            Failure::failed(format!(
                "{topic} would have fewer replicas ({replicas}) than its min.insync.replicas ({min_isr}), so \
                 after a crash it would have no leader until an unclean election"
            ))
            .hint(format!("set its min.insync.replicas to {replicas} first, or add --allow-below-min-isr"))
        };
        report_all(below_min_isr(planned, &min_isr).into_iter().map(failure).collect())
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

pub(super) fn print(output: &mut Output<'_>, moves: &[Move]) -> Result<(), Failure> {
    let mut table = Table::new(&["PARTITION", "BEFORE", "AFTER", "TO COPY"]);
    for it in moves {
        table.row(vec![
            format_partition(&it.topic_partition()),
            ids(&it.before),
            it.target(),
            format_size(it.copied_bytes()),
        ]);
    }
    output.table(&table)?;
    output.flush()
}

impl PlanOutput {
    pub(super) fn is_requested(&self) -> bool {
        self.json || self.export.is_some()
    }

    /// `details` adds its fields to the output of `--json`.
    pub(super) fn write(&self, moves: &[Move], details: &impl Serialize) -> Result<(), Failure> {
        if let Some(path) = &self.export {
            let entry = |it: &Move| Entry::new(it.topic_partition(), &it.after, &it.log_dirs);
            AssignmentFile::new(moves.iter().map(entry).collect()).write(path)?;
            note(format_args!("exported a plan for {} partitions; nothing was changed", moves.len()));
            return Ok(());
        }
        let mut output = Output::stdout();
        output.json(&Listing { version: JSON_VERSION, moves, details })?;
        output.flush()
    }
}

impl Confirmation {
    /// Takes the result of printing a plan. A closed pipe is no error for a listing, but it must not pass for
    /// success when the plan was to be executed.
    pub(super) fn check_printed(&self, printed: Result<(), Failure>) -> Result<(), Failure> {
        match printed {
            Err(Failure::BrokenPipe) if !self.dry_run => {
                Err(Failure::failed("standard output was closed; nothing was changed"))
            }
            printed => printed,
        }
    }

    /// Returns whether to proceed, prompting the user if necessary. Declining the prompt is an error.
    pub(super) fn confirm(&self, what: &str) -> Result<bool, Failure> {
        if self.dry_run || self.yes {
            return Ok(!self.dry_run);
        }
        if !io::stdin().is_terminal() {
            let text = format!("cannot prompt for confirmation to {what}: standard input is not a terminal");
            return Err(Failure::usage(text).hint("add --yes to proceed, or --dry-run to only show the plan"));
        }
        let prompted = write!(io::stderr(), "Type `yes` to {what}: ");
        prompted.and_then(|()| io::stderr().flush()).map_err(|error| Failure::from_output_error(&error))?;
        let mut typed = String::new();
        match io::stdin().read_line(&mut typed) {
            Ok(_) if typed.trim() == "yes" => Ok(true),
            Ok(_) => Err(Failure::failed("nothing was changed")),
            Err(error) => Err(Failure::failed(format!("cannot read the confirmation: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lowering_replicas_below_min_isr_is_refused() {
        let min_isr = BTreeMap::from([("orders".to_owned(), 2)]);
        let is_refused = |before: &[i32], after: &[i32]| {
            let (topic, before, after) = ("orders".to_owned(), before.to_vec(), after.to_vec());
            !below_min_isr(&[Move { topic, before, after, ..Move::default() }], &min_isr).is_empty()
        };
        assert!(is_refused(&[1, 2, 3], &[1]));
        assert!(!is_refused(&[1, 2, 3], &[1, 2]));
        assert!(!is_refused(&[1], &[2]));
    }
}
