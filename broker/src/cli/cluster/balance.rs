//! `millstream cluster balance`: evens out replicas and leaders across the brokers while moving little data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::moves::{self, Consent, Move};
use super::survey::Survey;
use super::{size, steps, told, traffic};
use crate::cli::client::cluster::Place;
use crate::cli::client::{Brokers, Client};
use crate::cli::failure::Failure;
use crate::cli::output::{Output, Table};

#[derive(clap::Args)]
#[command(
    after_help = "Measures the write rate of each partition, then gives every broker about an equal share of the \
         write traffic and disk usage, and leadership of an equal share of the traffic and partitions. A \
         broker within 10% of its share is left unchanged. A partition's replicas keep spanning at least \
         as many racks as before.\n\nCtrl-C stops after the reassignments in progress have completed; a \
         second Ctrl-C cancels them. Run the same command again to continue.\n\nExamples:\n  millstream \
         cluster balance --dry-run\n  millstream cluster balance --throttle 50000000\n  millstream \
         cluster balance --without 3                 # before removing broker 3"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// Move all replicas off this broker; may be repeated
    #[arg(long, value_name = "BROKER")]
    without: Vec<i32>,
    /// How long to measure write traffic; with 0, only partition sizes are considered
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    measure: u16,
    #[command(flatten)]
    consent: Consent,
    /// Limit each broker's reassignment traffic, in bytes per second
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    throttle: Option<u64>,
    /// Only print the plan, as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = Client::connect(&arguments.brokers)?;
    let (mut survey, mut brokers) = look(&mut client, &arguments.without)?;
    if arguments.measure > 0 && brokers.len() > 1 {
        eprintln!("millstream: measuring write traffic for {} s", arguments.measure);
        let traffic = traffic::measure(&mut client, Duration::from_secs(arguments.measure.into()))?;
        (survey, brokers) = look(&mut client, &arguments.without)?;
        survey.traffic = traffic;
    }
    let places: Vec<Place> = survey.partitions.keys().cloned().collect();
    let planned = moves::spread(&survey, &places, &brokers, None)?;
    let misled = misled(&survey, &planned);
    let mut output = Output::stdout();
    if arguments.json {
        return moves::json(&mut output, &planned);
    }
    if planned.is_empty() && misled.is_empty() {
        output.line("The cluster is balanced: nothing to move.")?;
        return output.flush();
    }
    print(&mut output, &survey, &planned)?;
    let bytes = size(planned.iter().map(Move::copied_bytes).sum());
    if !arguments
        .consent
        .is_given(&format!("change {} partitions and copy {bytes}", planned.len() + misled.len()))?
    {
        return Ok(());
    }
    steps::carry_out(&mut client, &survey, &planned, arguments.throttle)?;
    steps::elect(&mut client, &misled)
}

/// Returns the cluster's state and the brokers to balance across. Fails if the cluster cannot be balanced
/// right now.
fn look(client: &mut Client, without: &[i32]) -> Result<(Survey, Vec<i32>), Failure> {
    let survey = Survey::take_whole(client)?;
    if let Some(place) = survey.reassignments.keys().next() {
        let next = "wait for it to complete, or cancel it with `millstream cluster move --cancel`";
        return Err(Failure::failed(format!("{} is being reassigned", told(place))).next(next));
    }
    let brokers = staying(&survey, without)?;
    Ok((survey, brokers))
}

/// Returns the brokers to balance across. Fails if a broker with replicas is down, unless it is listed in
/// `without`.
fn staying(survey: &Survey, without: &[i32]) -> Result<Vec<i32>, Failure> {
    let holders: BTreeSet<i32> = survey.partitions.values().flat_map(|it| &it.replicas).copied().collect();
    let known = |id: &i32| holders.contains(id) || survey.broker(*id).is_some();
    if let Some(id) = without.iter().find(|id| !known(id)) {
        return Err(Failure::failed(format!("there is no broker {id}")));
    }
    let is_up = |id: i32| survey.broker(id).is_some_and(|broker| !broker.node.is_fenced);
    if let Some(id) = holders.iter().find(|id| !is_up(**id) && !without.contains(id)) {
        let next = format!("start it, or move its partitions to the other brokers with --without {id}");
        return Err(Failure::failed(format!("broker {id} is down")).next(next));
    }
    let ids = survey.brokers.iter().map(|broker| broker.node.id);
    Ok(ids.filter(|id| is_up(*id) && !without.contains(id)).collect())
}

/// Returns the partitions that are not being moved and whose leader is not their preferred replica.
fn misled(survey: &Survey, planned: &[Move]) -> Vec<Place> {
    let moved: BTreeSet<Place> = planned.iter().map(Move::place).collect();
    let stay = survey.partitions.iter().filter(|(place, _)| !moved.contains(*place));
    let misled = stay.filter(|(_, it)| it.leader.is_some() && it.leader != it.replicas.first().copied());
    misled.map(|(place, _)| place.clone()).collect()
}

fn print(output: &mut Output<'_>, survey: &Survey, planned: &[Move]) -> Result<(), Failure> {
    let mut table = Table::new(&[
        "BROKER", "RACK", "LEADS", "THEN", "HOLDS", "THEN", "SIZE", "THEN", "WRITES", "THEN", "GETS",
    ]);
    let after: BTreeMap<Place, &Vec<i32>> = planned.iter().map(|it| (it.place(), &it.after)).collect();
    let rate = |bytes| if survey.traffic.is_empty() { "-".to_owned() } else { format!("{}/s", size(bytes)) };
    for broker in &survey.brokers {
        let id = broker.node.id;
        let (mut leads, mut leads_then, mut holds, mut bytes) = (0, 0, 0, 0);
        let (mut writes, mut writes_then) = (0, 0);
        for (place, partition) in &survey.partitions {
            let traffic = |on: &[i32]| if on.contains(&id) { survey.traffic_of(place) } else { 0 };
            writes += traffic(&partition.replicas);
            writes_then += traffic(after.get(place).copied().unwrap_or(&partition.replicas));
            leads += usize::from(partition.leader == Some(id));
            leads_then += usize::from(partition.replicas.first() == Some(&id));
            holds += usize::from(partition.replicas.contains(&id));
            bytes += if partition.replicas.contains(&id) { survey.bytes(place) } else { 0 };
        }
        let (mut comes, mut goes, mut gets, mut gives) = (0, 0, 0, 0);
        for it in planned {
            leads_then += usize::from(it.after.first() == Some(&id));
            leads_then -= usize::from(it.before.first() == Some(&id));
            let (was, is) = (it.before.contains(&id), it.after.contains(&id));
            comes += usize::from(is && !was);
            goes += usize::from(was && !is);
            gets += if is && !was { it.bytes } else { 0 };
            gives += if was && !is { it.bytes } else { 0 };
        }
        table.row(vec![
            id.to_string(),
            broker.node.rack.clone().unwrap_or_else(|| "-".to_owned()),
            leads.to_string(),
            leads_then.to_string(),
            holds.to_string(),
            (holds + comes - goes).to_string(),
            size(bytes),
            size(bytes + gets - gives),
            rate(writes),
            rate(writes_then),
            size(gets),
        ]);
    }
    output.table(&table)?;
    output.flush()
}
