//! Computes and prints a reassignment plan, and gets the user's confirmation.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};

use client::admin::cluster::TopicPartition;
use serde::Serialize;

use super::plan::{self, UNASSIGNED};
use super::survey::Survey;
use super::{format_partition, format_size, ids};
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

/// The reassignment of one partition.
#[derive(Clone, Serialize)]
pub(super) struct Move {
    pub(super) topic: String,
    pub(super) partition: i32,
    /// The current replicas. The first is the preferred leader.
    pub(super) before: Vec<i32>,
    pub(super) after: Vec<i32>,
    /// The size of one replica.
    pub(super) bytes: u64,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    moves: &'a [Move],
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

/// Distributes partitions across `brokers`, each with `replicas` replicas or its current number. Returns only
/// the partitions that change.
pub(super) fn plan_moves(
    survey: &Survey,
    topic_partitions: &[TopicPartition],
    brokers: &[i32],
    replicas: Option<usize>,
) -> Result<Vec<Move>, Failure> {
    // Ignore duplicate broker IDs.
    let brokers: BTreeSet<i32> = brokers.iter().copied().collect();
    let hosts: Vec<plan::Broker> =
        brokers.into_iter().map(|id| target_broker(survey, id)).collect::<Result<_, _>>()?;
    let partition = |topic_partition: &TopicPartition| {
        let mut on = survey.partitions[topic_partition].replicas.clone();
        on.resize(replicas.unwrap_or(on.len()), UNASSIGNED);
        plan::Partition {
            replicas: on,
            bytes: survey.bytes(topic_partition),
            traffic: survey.traffic_of(topic_partition),
        }
    };
    let before: Vec<plan::Partition> = topic_partitions.iter().map(partition).collect();
    let after = plan::plan(&hosts, &before).map_err(|too_few| {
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
    });
    let moves: Vec<Move> = moves.filter(|it| it.before != it.after).collect();
    check_leaders(survey, &moves)?;
    check_free_space(survey, &moves)?;
    Ok(moves)
}

fn target_broker(survey: &Survey, id: i32) -> Result<plan::Broker, Failure> {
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

pub(super) fn print_json(output: &mut Output<'_>, moves: &[Move]) -> Result<(), Failure> {
    output.json(&Listing { version: JSON_VERSION, moves })?;
    output.flush()
}

pub(super) fn print(output: &mut Output<'_>, moves: &[Move]) -> Result<(), Failure> {
    let mut table = Table::new(&["PARTITION", "BEFORE", "AFTER", "TO COPY"]);
    for it in moves {
        table.row(vec![
            format_partition(&it.topic_partition()),
            ids(&it.before),
            ids(&it.after),
            format_size(it.copied_bytes()),
        ]);
    }
    output.table(&table)?;
    output.flush()
}

impl Confirmation {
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
