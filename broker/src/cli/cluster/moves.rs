//! Computes and prints a reassignment plan, and gets the user's confirmation.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};

use serde::Serialize;

use super::plan::{self, NOBODY};
use super::survey::Survey;
use super::{ids, size, told};
use crate::cli::client::cluster::Place;
use crate::cli::failure::Failure;
use crate::cli::output::{JSON_VERSION, Output, Table};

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
pub(super) struct Consent {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Only show what would be done
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl Move {
    pub(super) fn place(&self) -> Place {
        (self.topic.clone(), self.partition)
    }

    /// Returns the brokers that gain a replica.
    pub(super) fn arriving(&self) -> impl Iterator<Item = i32> {
        self.after.iter().copied().filter(|id| !self.before.contains(id))
    }

    pub(super) fn copied_bytes(&self) -> u64 {
        self.bytes * self.arriving().count() as u64
    }
}

/// Distributes partitions across `brokers`, each with `replicas` replicas or its current number. Returns only
/// the partitions that change.
pub(super) fn spread(
    survey: &Survey,
    places: &[Place],
    brokers: &[i32],
    replicas: Option<usize>,
) -> Result<Vec<Move>, Failure> {
    // Ignore duplicate broker IDs.
    let brokers: BTreeSet<i32> = brokers.iter().copied().collect();
    let hosts: Vec<plan::Broker> =
        brokers.into_iter().map(|id| host(survey, id)).collect::<Result<_, _>>()?;
    let partition = |place: &Place| {
        let mut on = survey.partitions[place].replicas.clone();
        on.resize(replicas.unwrap_or(on.len()), NOBODY);
        plan::Partition { replicas: on, bytes: survey.bytes(place), traffic: survey.traffic_of(place) }
    };
    let before: Vec<plan::Partition> = places.iter().map(partition).collect();
    let after = plan::plan(&hosts, &before).map_err(|too_few| {
        let (place, needed) = (&places[too_few.partition], before[too_few.partition].replicas.len());
        let s = if needed == 1 { "" } else { "s" };
        let (place, there) = (told(place), hosts.len());
        Failure::failed(format!("{place} needs {needed} broker{s} for its replicas, but only {there} can be used"))
            .next("add a broker, or lower the replication factor with `millstream cluster move --replicas`")
    })?;
    let moves = places.iter().zip(after).map(|(place, after)| Move {
        topic: place.0.clone(),
        partition: place.1,
        before: survey.partitions[place].replicas.clone(),
        after,
        bytes: survey.bytes(place),
    });
    let moves: Vec<Move> = moves.filter(|it| it.before != it.after).collect();
    has_source(survey, &moves)?;
    has_room(survey, &moves)?;
    Ok(moves)
}

fn host(survey: &Survey, id: i32) -> Result<plan::Broker, Failure> {
    let next = "`millstream cluster status` shows the brokers";
    let broker =
        survey.broker(id).ok_or_else(|| Failure::failed(format!("there is no broker {id}")).next(next))?;
    match &broker.trouble {
        _ if broker.node.is_fenced => Err(Failure::failed(format!("broker {id} is down")).next(next)),
        Some(trouble) => Err(Failure::failed(format!("broker {id}: {trouble}")).next(next)),
        None => Ok(plan::Broker { id, rack: broker.node.rack.clone() }),
    }
}

/// Checks that each partition has a leader. Without one there is nothing to replicate from, and the move
/// would never complete.
fn has_source(survey: &Survey, moves: &[Move]) -> Result<(), Failure> {
    let is_led = |it: &Move| survey.partitions[&it.place()].leader.is_some();
    let Some(lost) = moves.iter().find(|it| !is_led(it)) else { return Ok(()) };
    let text = format!("{} has no leader to replicate from", told(&lost.place()));
    Err(Failure::failed(text).next(format!("restart one of the brokers {} first", ids(&lost.before))))
}

/// Checks the free space of the target brokers. Replicas that leave a broker do not count as free space,
/// because they still exist when the new ones arrive.
fn has_room(survey: &Survey, moves: &[Move]) -> Result<(), Failure> {
    let mut arriving: BTreeMap<i32, u64> = BTreeMap::new();
    for it in moves {
        it.arriving().for_each(|id| *arriving.entry(id).or_default() += it.bytes);
    }
    for (id, bytes) in arriving {
        let free = survey.broker(id).and_then(|broker| broker.free_bytes).unwrap_or(u64::MAX);
        if bytes > free {
            let text = format!("broker {id} would receive {} but has only {} of free space", size(bytes), size(free));
            return Err(Failure::failed(text).next("move fewer partitions at once, or free up space on that broker"));
        }
    }
    Ok(())
}

pub(super) fn json(output: &mut Output<'_>, moves: &[Move]) -> Result<(), Failure> {
    output.json(&Listing { version: JSON_VERSION, moves })?;
    output.flush()
}

pub(super) fn print(output: &mut Output<'_>, moves: &[Move]) -> Result<(), Failure> {
    let mut table = Table::new(&["PARTITION", "BEFORE", "AFTER", "TO COPY"]);
    for it in moves {
        table.row(vec![told(&it.place()), ids(&it.before), ids(&it.after), size(it.copied_bytes())]);
    }
    output.table(&table)?;
    output.flush()
}

impl Consent {
    /// Returns whether to proceed, prompting the user if necessary. Declining the prompt is an error.
    pub(super) fn is_given(&self, what: &str) -> Result<bool, Failure> {
        if self.dry_run || self.yes {
            return Ok(!self.dry_run);
        }
        if !io::stdin().is_terminal() {
            let text = format!("cannot prompt for confirmation to {what}: standard input is not a terminal");
            return Err(Failure::usage(text).next("add --yes to proceed, or --dry-run to only show the plan"));
        }
        let asked = write!(io::stderr(), "Type `yes` to {what}: ");
        asked.and_then(|()| io::stderr().flush()).map_err(|error| Failure::of_output(&error))?;
        let mut typed = String::new();
        match io::stdin().read_line(&mut typed) {
            Ok(_) if typed.trim() == "yes" => Ok(true),
            Ok(_) => Err(Failure::failed("nothing was changed")),
            Err(error) => Err(Failure::failed(format!("cannot read the confirmation: {error}"))),
        }
    }
}
