//! `millstream cluster balance`: evens out replicas and leaders across the brokers while moving little data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::survey::Survey;
use serde::Serialize;
use settings::live_settings::CORDONED_LOG_DIRS;

use super::moves::{self, Confirmation, Goal, Move, PlanOutput};
use super::steps::{self, Execution};
use super::{format_partition, format_size, note, throttle, traffic, with_details};
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{Output, Table};
use crate::time::duration_within;

#[derive(clap::Args)]
#[command(
    after_help = "Gives every broker an equal share of the replicas and leaders, of each topic and in total. \
         Then evens out write traffic and disk usage, unless a broker is within 10% of its share. A \
         partition's replicas keep spanning at least as many racks as before.\n\nCtrl-C stops after the \
         reassignments in progress have completed; a second Ctrl-C cancels them. Run the same command again \
         to continue.\n\nExamples:\n  millstream cluster balance --dry-run\n  millstream cluster balance \
         --throttle 50MB/s\n  millstream cluster balance --export plan.json\n  millstream cluster balance \
         --without 3                 # before removing broker 3"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// Move all replicas off these brokers; may be repeated
    #[arg(long, value_name = "BROKER", value_delimiter = ',')]
    without: Vec<i32>,
    /// How long to measure write traffic, in seconds or with a unit; with 0, traffic is not considered
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = duration_within("0", "24 hours"))]
    measure: Duration,
    #[command(flatten)]
    consent: Confirmation,
    /// Limit each broker's reassignment traffic, such as 50MB/s
    #[arg(long, value_name = "RATE", value_parser = throttle::rate)]
    throttle: Option<u64>,
    #[command(flatten)]
    plan_output: PlanOutput,
}

/// What the plan does besides its moves, and its effect. Both are empty for a balanced cluster.
#[derive(Serialize)]
struct Details {
    /// The partitions that stay where they are, but return to their preferred leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    elections: Vec<Election>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    brokers: Vec<BrokerChange>,
}

#[derive(Serialize)]
struct Election {
    topic: String,
    partition: i32,
}

#[derive(Serialize)]
struct BrokerChange {
    id: i32,
    rack: Option<String>,
    before: Load,
    after: Load,
    bytes_received: u64,
}

#[derive(Default, Serialize)]
struct Load {
    leads: usize,
    holds: usize,
    bytes: u64,
    /// Null unless it was measured.
    bytes_per_second: Option<u64>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut survey, mut brokers) = survey_cluster(&mut client, &arguments.without)?;
    if !arguments.measure.is_zero() && brokers.len() > 1 {
        note(format_args!("measuring write traffic for {} s", arguments.measure.as_secs_f64()));
        let traffic = traffic::measure(&mut client, arguments.measure)?;
        (survey, brokers) = survey_cluster(&mut client, &arguments.without)?;
        survey.traffic = traffic;
    }
    let topic_partitions: Vec<TopicPartition> = survey.partitions.keys().cloned().collect();
    let planned = moves::plan_moves(&survey, &topic_partitions, &brokers, Goal::Balance(None))?;
    let non_preferred = with_non_preferred_leader(&survey, &planned);
    let changes = planned.len() + non_preferred.len();
    let brokers = if changes == 0 { Vec::new() } else { broker_changes(&survey, &planned) };
    if arguments.plan_output.is_requested() {
        let elections = non_preferred.into_iter().map(|(topic, partition)| Election { topic, partition });
        let details = Details { elections: elections.collect(), brokers };
        return arguments.plan_output.write(&planned, &details);
    }
    let mut output = Output::stdout();
    if changes == 0 {
        output.line("The cluster is balanced: nothing to move.")?;
        return output.flush();
    }
    arguments.consent.check_printed(print(&mut output, &brokers))?;
    let bytes = format_size(planned.iter().map(Move::copied_bytes).sum());
    if !arguments.consent.confirm(&format!("change {changes} partitions and copy {bytes}"))? {
        return Ok(());
    }
    if !planned.is_empty() {
        let execution = Execution { throttle: arguments.throttle, no_wait: false };
        steps::execute(&mut client, &survey, &planned, execution)?;
    }
    elect(&mut client, &non_preferred, planned.len())
}

pub(super) fn elect(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
    moved: usize,
) -> Result<(), Failure> {
    if topic_partitions.is_empty() {
        return Ok(());
    }
    let mut details = vec![format!("completed: all {moved} reassignments")];
    let errors = client.elect_preferred(topic_partitions).map_err(|it| with_details(it.into(), &details))?;
    let total = topic_partitions.len();
    details.push(format!("elected: {} of {total} preferred leaders", total.saturating_sub(errors.len())));
    report_all(errors).map_err(|failure| with_details(failure, &details))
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

/// Returns the brokers to balance across. Fails if a broker with replicas is down or cordoned, unless it is
/// listed in `without`.
pub(super) fn target_brokers(survey: &Survey, without: &[i32]) -> Result<Vec<i32>, Failure> {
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
    let mut cordoned = survey.brokers.iter().filter(|it| it.is_cordoned).map(|it| it.node.id);
    if let Some(id) = cordoned.find(|id| holders.contains(id) && !without.contains(id)) {
        let hint = format!(
            "move its partitions to the other brokers with --without {id}, or run `millstream config unset \
             broker {id} {CORDONED_LOG_DIRS}`"
        );
        return Err(Failure::failed(format!("broker {id} is cordoned")).hint(hint));
    }
    let ids = survey.brokers.iter().filter(|it| !it.is_cordoned).map(|broker| broker.node.id);
    Ok(ids.filter(|id| is_up(*id) && !without.contains(id)).collect())
}

/// Returns the partitions that are not being moved and whose leader is not their preferred replica.
pub(super) fn with_non_preferred_leader(survey: &Survey, planned: &[Move]) -> Vec<TopicPartition> {
    let moved: BTreeSet<TopicPartition> = planned.iter().map(Move::topic_partition).collect();
    let stay = survey.partitions.iter().filter(|(topic_partition, _)| !moved.contains(*topic_partition));
    let with_non_preferred_leader =
        stay.filter(|(_, it)| it.leader.is_some() && it.leader != it.replicas.first().copied());
    with_non_preferred_leader.map(|(topic_partition, _)| topic_partition.clone()).collect()
}

fn broker_changes(survey: &Survey, planned: &[Move]) -> Vec<BrokerChange> {
    let idle = || Load { bytes_per_second: (!survey.traffic.is_empty()).then_some(0), ..Load::default() };
    let mut changes: BTreeMap<i32, BrokerChange> = BTreeMap::new();
    for broker in &survey.brokers {
        let (id, rack) = (broker.node.id, broker.node.rack.clone());
        changes.insert(id, BrokerChange { id, rack, before: idle(), after: idle(), bytes_received: 0 });
    }
    let targets: BTreeMap<TopicPartition, &Vec<i32>> =
        planned.iter().map(|it| (it.topic_partition(), &it.after)).collect();
    for (topic_partition, partition) in &survey.partitions {
        let (bytes, traffic) = (survey.bytes(topic_partition), survey.traffic_of(topic_partition));
        for id in &partition.replicas {
            changes.entry(*id).and_modify(|it| it.before.add(partition.leader == Some(*id), bytes, traffic));
        }
        let after = targets.get(topic_partition).copied().unwrap_or(&partition.replicas);
        for id in after {
            changes.entry(*id).and_modify(|it| {
                it.after.add(after[0] == *id, bytes, traffic);
                it.bytes_received += if partition.replicas.contains(id) { 0 } else { bytes };
            });
        }
    }
    changes.into_values().collect()
}

impl Load {
    fn add(&mut self, is_leader: bool, bytes: u64, traffic: u64) {
        self.leads += usize::from(is_leader);
        self.holds += 1;
        self.bytes += bytes;
        self.bytes_per_second = self.bytes_per_second.map(|sum| sum + traffic);
    }
}

fn print(output: &mut Output<'_>, brokers: &[BrokerChange]) -> Result<(), Failure> {
    let mut table = Table::new(&[
        "BROKER", "RACK", "LEADS", "THEN", "HOLDS", "THEN", "SIZE", "THEN", "WRITES", "THEN", "GETS",
    ]);
    let rate = |it: &Load| it.bytes_per_second.map_or("-".to_owned(), |it| format!("{}/s", format_size(it)));
    for BrokerChange { id, rack, before, after, bytes_received } in brokers {
        table.row(vec![
            id.to_string(),
            rack.clone().unwrap_or_else(|| "-".to_owned()),
            before.leads.to_string(),
            after.leads.to_string(),
            before.holds.to_string(),
            after.holds.to_string(),
            format_size(before.bytes),
            format_size(after.bytes),
            rate(before),
            rate(after),
            format_size(*bytes_received),
        ]);
    }
    output.table(&table)?;
    output.flush()
}
