//! What is to go where: computed, shown, and agreed to.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};

use serde::Serialize;

use super::plan::{self, NOBODY};
use super::survey::Survey;
use super::{ids, size, told};
use crate::cli::client::cluster::Place;
use crate::cli::failure::Failure;
use crate::cli::output::{JSON_VERSION, Output, Table};

/// Of one partition.
#[derive(Clone, Serialize)]
pub(super) struct Move {
    pub(super) topic: String,
    pub(super) partition: i32,
    /// The first leads.
    pub(super) before: Vec<i32>,
    pub(super) after: Vec<i32>,
    /// Of one replica.
    pub(super) bytes: u64,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    moves: &'a [Move],
}

/// Whether to do it, and whether to ask first.
#[derive(clap::Args)]
pub(super) struct Consent {
    /// Do not ask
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

    /// Brokers that get a copy.
    pub(super) fn arriving(&self) -> impl Iterator<Item = i32> {
        self.after.iter().copied().filter(|id| !self.before.contains(id))
    }

    pub(super) fn copied_bytes(&self) -> u64 {
        self.bytes * self.arriving().count() as u64
    }
}

/// Spreads partitions over brokers, each with that many replicas, or as many as it has. Only what changes.
pub(super) fn spread(
    survey: &Survey,
    places: &[Place],
    brokers: &[i32],
    replicas: Option<usize>,
) -> Result<Vec<Move>, Failure> {
    // Whoever is named twice is still one.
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
        Failure::failed(format!("{place} has to lie on {needed} broker{s}, and only {there} may have it"))
            .next("add a broker, or keep fewer replicas with `millstream cluster move --replicas`")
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

/// Without a leader there is nobody to copy from, and the move would never end.
fn has_source(survey: &Survey, moves: &[Move]) -> Result<(), Failure> {
    let is_led = |it: &Move| survey.partitions[&it.place()].leader.is_some();
    let Some(lost) = moves.iter().find(|it| !is_led(it)) else { return Ok(()) };
    let text = format!("{} has no leader to copy it from", told(&lost.place()));
    Err(Failure::failed(text).next(format!("bring back one of the brokers {} first", ids(&lost.before))))
}

/// What leaves a broker is still there when the first copies arrive, so it does not count as room.
fn has_room(survey: &Survey, moves: &[Move]) -> Result<(), Failure> {
    let mut arriving: BTreeMap<i32, u64> = BTreeMap::new();
    for it in moves {
        it.arriving().for_each(|id| *arriving.entry(id).or_default() += it.bytes);
    }
    for (id, bytes) in arriving {
        let free = survey.broker(id).and_then(|broker| broker.free_bytes).unwrap_or(u64::MAX);
        if bytes > free {
            let text = format!("broker {id} would get {} and has room for {}", size(bytes), size(free));
            return Err(Failure::failed(text).next("move less at once, or make room there"));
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
    /// Whether to go on. Somebody who was asked and refused is told so.
    pub(super) fn is_given(&self, what: &str) -> Result<bool, Failure> {
        if self.dry_run || self.yes {
            return Ok(!self.dry_run);
        }
        if !io::stdin().is_terminal() {
            let text = format!("nobody is there to be asked whether to {what}");
            return Err(Failure::usage(text).next("add --yes to do it, or --dry-run to only see it"));
        }
        let asked = write!(io::stderr(), "Type `yes` to {what}: ");
        asked.and_then(|()| io::stderr().flush()).map_err(|error| Failure::of_output(&error))?;
        let mut typed = String::new();
        match io::stdin().read_line(&mut typed) {
            Ok(_) if typed.trim() == "yes" => Ok(true),
            Ok(_) => Err(Failure::failed("nothing was changed")),
            Err(error) => Err(Failure::failed(format!("cannot read the answer: {error}"))),
        }
    }
}
