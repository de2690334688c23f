//! `millstream cluster balance`: evens out replicas and leaders across the brokers while moving little data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::admin::Client;
use client::admin::cluster::TopicPartition;

use super::moves::{self, Confirmation, Move};
use super::survey::Survey;
use super::{format_partition, format_size, steps, traffic};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{Output, Table};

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
    consent: Confirmation,
    /// Limit each broker's reassignment traffic, in bytes per second
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    throttle: Option<u64>,
    /// Only print the plan, as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut survey, mut brokers) = survey_cluster(&mut client, &arguments.without)?;
    if arguments.measure > 0 && brokers.len() > 1 {
        eprintln!("millstream: measuring write traffic for {} s", arguments.measure);
        let traffic = traffic::measure(&mut client, Duration::from_secs(arguments.measure.into()))?;
        (survey, brokers) = survey_cluster(&mut client, &arguments.without)?;
        survey.traffic = traffic;
    }
    let topic_partitions: Vec<TopicPartition> = survey.partitions.keys().cloned().collect();
    let planned = moves::plan_moves(&survey, &topic_partitions, &brokers, None)?;
    let non_preferred = with_non_preferred_leader(&survey, &planned);
    let mut output = Output::stdout();
    if arguments.json {
        return moves::print_json(&mut output, &planned);
    }
    if planned.is_empty() && non_preferred.is_empty() {
        output.line("The cluster is balanced: nothing to move.")?;
        return output.flush();
    }
    print(&mut output, &survey, &planned)?;
    let bytes = format_size(planned.iter().map(Move::copied_bytes).sum());
    if !arguments
        .consent
        .confirm(&format!("change {} partitions and copy {bytes}", planned.len() + non_preferred.len()))?
    {
        return Ok(());
    }
    steps::execute(&mut client, &survey, &planned, arguments.throttle)?;
    steps::elect(&mut client, &non_preferred)
}

/// Returns the cluster's state and the brokers to balance across. Fails if the cluster cannot be balanced
/// right now.
fn survey_cluster(client: &mut Client, without: &[i32]) -> Result<(Survey, Vec<i32>), Failure> {
    let survey = Survey::collect_with_reassignments(client)?;
    if let Some(topic_partition) = survey.reassignments.keys().next() {
        let hint = "wait for it to complete, or cancel it with `millstream cluster move --cancel`";
        return Err(
            Failure::failed(format!("{} is being reassigned", format_partition(topic_partition))).hint(hint)
        );
    }
    let brokers = target_brokers(&survey, without)?;
    Ok((survey, brokers))
}

/// Returns the brokers to balance across. Fails if a broker with replicas is down, unless it is listed in
/// `without`.
fn target_brokers(survey: &Survey, without: &[i32]) -> Result<Vec<i32>, Failure> {
    let holders: BTreeSet<i32> = survey.partitions.values().flat_map(|it| &it.replicas).copied().collect();
    let known = |id: &i32| holders.contains(id) || survey.broker(*id).is_some();
    if let Some(id) = without.iter().find(|id| !known(id)) {
        return Err(Failure::failed(format!("there is no broker {id}")));
    }
    let is_up = |id: i32| survey.broker(id).is_some_and(|broker| !broker.node.is_fenced);
    if let Some(id) = holders.iter().find(|id| !is_up(**id) && !without.contains(id)) {
        let hint = format!("start it, or move its partitions to the other brokers with --without {id}");
        return Err(Failure::failed(format!("broker {id} is down")).hint(hint));
    }
    let ids = survey.brokers.iter().map(|broker| broker.node.id);
    Ok(ids.filter(|id| is_up(*id) && !without.contains(id)).collect())
}

/// Returns the partitions that are not being moved and whose leader is not their preferred replica.
fn with_non_preferred_leader(survey: &Survey, planned: &[Move]) -> Vec<TopicPartition> {
    let moved: BTreeSet<TopicPartition> = planned.iter().map(Move::topic_partition).collect();
    let stay = survey.partitions.iter().filter(|(topic_partition, _)| !moved.contains(*topic_partition));
    let with_non_preferred_leader =
        stay.filter(|(_, it)| it.leader.is_some() && it.leader != it.replicas.first().copied());
    with_non_preferred_leader.map(|(topic_partition, _)| topic_partition.clone()).collect()
}

fn print(output: &mut Output<'_>, survey: &Survey, planned: &[Move]) -> Result<(), Failure> {
    let mut table = Table::new(&[
        "BROKER", "RACK", "LEADS", "THEN", "HOLDS", "THEN", "SIZE", "THEN", "WRITES", "THEN", "GETS",
    ]);
    let after: BTreeMap<TopicPartition, &Vec<i32>> =
        planned.iter().map(|it| (it.topic_partition(), &it.after)).collect();
    let rate =
        |bytes| if survey.traffic.is_empty() { "-".to_owned() } else { format!("{}/s", format_size(bytes)) };
    for broker in &survey.brokers {
        let id = broker.node.id;
        let (mut leads, mut leads_after, mut holds, mut bytes) = (0, 0, 0, 0);
        let (mut writes, mut writes_after) = (0, 0);
        for (topic_partition, partition) in &survey.partitions {
            let traffic = |on: &[i32]| if on.contains(&id) { survey.traffic_of(topic_partition) } else { 0 };
            writes += traffic(&partition.replicas);
            writes_after += traffic(after.get(topic_partition).copied().unwrap_or(&partition.replicas));
            leads += usize::from(partition.leader == Some(id));
            leads_after += usize::from(partition.replicas.first() == Some(&id));
            holds += usize::from(partition.replicas.contains(&id));
            bytes += if partition.replicas.contains(&id) { survey.bytes(topic_partition) } else { 0 };
        }
        let (mut added, mut removed, mut bytes_in, mut bytes_out) = (0, 0, 0, 0);
        for it in planned {
            leads_after += usize::from(it.after.first() == Some(&id));
            leads_after -= usize::from(it.before.first() == Some(&id));
            let (was, is) = (it.before.contains(&id), it.after.contains(&id));
            added += usize::from(is && !was);
            removed += usize::from(was && !is);
            bytes_in += if is && !was { it.bytes } else { 0 };
            bytes_out += if was && !is { it.bytes } else { 0 };
        }
        table.row(vec![
            id.to_string(),
            broker.node.rack.clone().unwrap_or_else(|| "-".to_owned()),
            leads.to_string(),
            leads_after.to_string(),
            holds.to_string(),
            (holds + added - removed).to_string(),
            format_size(bytes),
            format_size(bytes + bytes_in - bytes_out),
            rate(writes),
            rate(writes_after),
            format_size(bytes_in),
        ]);
    }
    output.table(&table)?;
    output.flush()
}
