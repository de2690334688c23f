//! `millstream cluster grow`: makes use of nodes that have joined, as voters and for further replicas.
//!
//! Every step is derived from the cluster's state, so a second run continues an interrupted one.

use client::Client;
use client::admin::cluster::{Quorum, TopicPartition};
use client::admin::survey::Survey;
use client::admin::{Retries, address_of};
use protocol::messages::add_raft_voter_request::Listener;
use serde::Serialize;

use super::moves::{self, Confirmation, Goal, Move, PlanOutput};
use super::voters::{self, Candidate};
use super::{balance, format_size, ids, note, steps, throttle};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{Output, count};
use defaults::{MinIsrChange, StaticSetting};

mod defaults;

#[derive(clap::Args)]
#[command(
    after_help = "Start the new nodes first. This adds the controllers among them to the voters, raises the \
         replication factor of all topics, including the internal ones, spreads the leaders, and raises \
         min.insync.replicas. Clients keep working meanwhile. After an interruption, run the same command \
         again.\n\nExamples:\n  millstream cluster grow --dry-run\n  millstream cluster grow --replicas 3 \
         --throttle 50MB/s --yes\n  millstream cluster grow --controller 2@CONTROLLER://node-2:9093 \
         --controller 3@CONTROLLER://node-3:9093"
)]
pub(crate) struct Arguments {
    /// The minimum replication factor; waits up to --timeout for as many brokers [default: 3, or 2 with two
    /// brokers]
    #[arg(short, long, visible_alias = "replication-factor", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..))]
    replicas: Option<u8>,
    /// Raise the cluster's min.insync.replicas to this [default: 2 with three or more replicas]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..))]
    min_insync_replicas: Option<u8>,
    /// A controller to add, if this command cannot connect to the controller listener; may be repeated
    #[arg(long = "controller", value_name = "ID@NAME://HOST:PORT", value_parser = controller)]
    controllers: Vec<(i32, Listener)>,
    /// Do not change the voters
    #[arg(long, conflicts_with = "controllers")]
    keep_voters: bool,
    /// Limit each broker's reassignment traffic, such as 50MB/s
    #[arg(long, value_name = "RATE", value_parser = throttle::rate)]
    throttle: Option<u64>,
    #[command(flatten)]
    consent: Confirmation,
    #[command(flatten)]
    plan_output: PlanOutput,
    #[command(flatten)]
    brokers: Brokers,
}

/// What the plan does besides its moves.
#[derive(Serialize)]
struct Details {
    new_voters: Vec<i32>,
    replicas: usize,
    /// The number of partitions that only return to their preferred leader.
    elections: usize,
    /// Null if it stays as it is.
    min_insync_replicas: Option<MinIsrChange>,
    /// What the operator has to change in configuration files.
    settings: Vec<StaticSetting>,
}

const DEFAULT_REPLICAS: usize = 3;
/// Topics that are created meanwhile may get a single replica.
const ROUNDS_MAX: usize = 3;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    await_brokers(&mut client, arguments.replicas.map_or(1, usize::from))?;
    let quorum = voters::settled_quorum(&mut client)?;
    let candidates = candidates(&client, &quorum, arguments)?;
    let survey = Survey::collect_settled(&mut client)?;
    let brokers = usable_brokers(&survey)?;
    if brokers.len() == 1 && quorum.voters.len() == 1 && candidates.is_empty() {
        return Err(Failure::failed("no other node has joined the cluster").hint(
            "start new nodes with its cluster ID, and with its controller listener in \
             controller.quorum.bootstrap.servers",
        ));
    }
    let replicas = arguments.replicas.map_or(DEFAULT_REPLICAS.min(brokers.len()), usize::from);
    let planned = plan(&survey, replicas)?;
    let (min_isr, addresses) = (arguments.min_insync_replicas, voter_addresses(&quorum, &candidates));
    let details = Details {
        new_voters: candidates.iter().map(|it| it.id).collect(),
        replicas,
        elections: balance::with_non_preferred_leader(&survey, &planned).len(),
        min_insync_replicas: MinIsrChange::plan(&mut client, &survey, replicas, min_isr)?,
        settings: defaults::static_settings(&mut client, &survey, replicas, &addresses)?,
    };
    warn(&mut client, &planned, quorum.voters.len(), candidates.len())?;
    if arguments.plan_output.is_requested() {
        return arguments.plan_output.write(&planned, &details);
    }
    let steps = describe(&survey, &planned, &details);
    let is_confirmed = if steps.is_empty() {
        !arguments.consent.dry_run
    } else {
        arguments.consent.check_printed(print_plan(&steps))?;
        arguments.consent.confirm("grow the cluster")?
    };
    let mut output = Output::report();
    if is_confirmed {
        execute(&mut client, &candidates, &details, arguments.throttle)?;
        let voters = count((quorum.voters.len() + candidates.len()) as u64, "voter");
        let (brokers, replicas) = (count(brokers.len() as u64, "broker"), count(replicas as u64, "replica"));
        output.line(&format!(
            "The cluster has {brokers} and {voters}. Every partition has at least {replicas}."
        ))?;
    } else if steps.is_empty() {
        output.line("There is nothing to do.")?;
    }
    defaults::print(&mut output, &details.settings)?;
    output.flush()
}

fn controller(text: &str) -> Result<(i32, Listener), &'static str> {
    let parsed =
        text.split_once('@').and_then(|(id, rest)| Some((id.parse().ok()?, voters::listener(rest).ok()?)));
    parsed.ok_or("expected ID@NAME://HOST:PORT, such as 2@CONTROLLER://node-2:9093")
}

/// Waits for brokers that have just been started. They register as fenced.
fn await_brokers(client: &mut Client, wanted: usize) -> Result<(), Failure> {
    let mut retries = Retries::new(client.timeout());
    loop {
        let (_, nodes) = client.retry(Client::nodes)?;
        let failure = match nodes.iter().find(|it| it.is_fenced) {
            Some(node) => Failure::failed(format!("broker {} is down", node.id))
                .hint("start it, or remove it with `millstream cluster decommission`"),
            None if nodes.len() >= wanted => return Ok(()),
            None => Failure::failed(format!(
                "{wanted} replicas need {wanted} brokers, but the cluster has {}",
                nodes.len()
            ))
            .hint("start more brokers, or lower --replicas"),
        };
        if !retries.wait() {
            return Err(failure);
        }
    }
}

/// Returns the controllers that follow the metadata log without a vote: the named ones, or else all.
fn candidates(client: &Client, quorum: &Quorum, arguments: &Arguments) -> Result<Vec<Candidate>, Failure> {
    if arguments.keep_voters {
        return Ok(Vec::new());
    }
    let named = &arguments.controllers;
    let observers: Vec<_> =
        voters::running_observers(quorum).filter(|it| !voters::is_voter(quorum, it.id)).collect();
    let is_missing = |id: &i32| !voters::is_voter(quorum, *id) && observers.iter().all(|it| it.id != *id);
    if let Some((id, _)) = named.iter().find(|(id, _)| is_missing(id)) {
        let failure = Failure::failed(format!("controller {id} does not follow the metadata log"));
        return Err(failure.hint("start it, and check that `millstream cluster quorum describe` lists it"));
    }
    let mut endpoints = named.clone();
    if named.is_empty() && !observers.is_empty() {
        endpoints = voters::registered_controllers(client, quorum).map_err(|why| {
            Failure::failed(format!("cannot list the controllers: {why}"))
                .hint("name the new ones with --controller ID@NAME://HOST:PORT, or add --keep-voters")
        })?;
    }
    let mut candidates: Vec<Candidate> = Vec::new();
    for observer in observers {
        let id = observer.id;
        let listeners: Vec<Listener> =
            endpoints.iter().filter(|it| it.0 == id).map(|it| it.1.clone()).collect();
        if candidates.iter().any(|it| it.id == id) {
            let failure = Failure::failed(format!("several observers have the node ID {id}"));
            return Err(
                failure.hint("add one with `millstream cluster quorum add-controller --directory-id`")
            );
        }
        if !listeners.is_empty() {
            voters::check_dynamic(quorum)?;
            candidates.push(Candidate { id, directory_id: observer.directory_id, listeners });
        }
    }
    candidates.sort_by_key(|it| it.id);
    Ok(candidates)
}

fn voter_addresses(quorum: &Quorum, candidates: &[Candidate]) -> Vec<String> {
    let current =
        quorum.voters.iter().filter_map(|it| Some(it.endpoints.first()?.split_once("://")?.1.to_owned()));
    let added = candidates.iter().map(|it| address_of(&it.listeners[0].host, it.listeners[0].port.into()));
    current.chain(added).collect()
}

fn usable_brokers(survey: &Survey) -> Result<Vec<i32>, Failure> {
    balance::target_brokers(survey, &[])
        .map_err(|it| it.hint("all brokers with replicas must be running and uncordoned"))
}

/// Once all partitions have enough replicas, balancing is left to `cluster balance`.
fn plan(survey: &Survey, replicas: usize) -> Result<Vec<Move>, Failure> {
    if survey.partitions.values().all(|it| it.replicas.len() >= replicas) {
        return Ok(Vec::new());
    }
    let topic_partitions: Vec<TopicPartition> = survey.partitions.keys().cloned().collect();
    moves::plan_moves(survey, &topic_partitions, &usable_brokers(survey)?, Goal::AtLeast(replicas))
}

fn warn(client: &mut Client, planned: &[Move], voters: usize, new_voters: usize) -> Result<(), Failure> {
    if new_voters > 0 && voters + new_voters == 2 {
        note(format_args!("warning: a quorum of two voters stops if either of them does; add a third"));
    }
    let mut topics: Vec<(&String, usize)> = planned.iter().map(|it| (&it.topic, it.before.len())).collect();
    topics.dedup_by_key(|it| it.0);
    let min_isr = client.retry(|client| client.min_insync_replicas(topics.iter().map(|it| it.0.clone())))?;
    // Kafka: min.insync.replicas is capped at the number of replicas, which includes those being added.
    topics.retain(|(topic, replicas)| min_isr.get(*topic).is_some_and(|min_isr| min_isr > replicas));
    if let Some((topic, _)) = topics.first() {
        note(format_args!(
            "warning: min.insync.replicas exceeds the current replication factor of {}, such as {topic}. \
             Their partitions reject acks=all while they are copied, unless you lower it first",
            count(topics.len() as u64, "topic")
        ));
    }
    Ok(())
}

/// Returns a line for each step that has something to do.
fn describe(survey: &Survey, planned: &[Move], details: &Details) -> Vec<String> {
    let partitions = |number: usize| count(number as u64, "partition");
    let (bytes, replicas) = (format_size(planned.iter().map(Move::copied_bytes).sum()), details.replicas);
    let steps = [
        (details.new_voters.len(), format!("add the controllers {} to the voters", ids(&details.new_voters))),
        (
            survey.reassignments.len(),
            format!("wait for the reassignments of {}", partitions(survey.reassignments.len())),
        ),
        (
            planned.len(),
            format!(
                "spread {} with at least {replicas} replicas each, copying {bytes}",
                partitions(planned.len())
            ),
        ),
        (details.elections, format!("elect the preferred leaders of {}", partitions(details.elections))),
    ];
    let steps = steps.into_iter().filter(|(number, _)| *number > 0).map(|(_, line)| line);
    steps.chain(details.min_insync_replicas.as_ref().map(MinIsrChange::describe)).collect()
}

fn print_plan(steps: &[String]) -> Result<(), Failure> {
    let mut output = Output::stdout();
    output.line("Plan:")?;
    steps.iter().try_for_each(|step| output.line(&format!("  {step}")))?;
    output.flush()
}

fn execute(
    client: &mut Client,
    candidates: &[Candidate],
    details: &Details,
    throttle: Option<u64>,
) -> Result<(), Failure> {
    let mut output = Output::report();
    for candidate in candidates {
        voters::add(client, candidate)?;
        output.line(&format!("controller {} is a voter", candidate.id))?;
        output.flush()?;
    }
    let survey = replicate(client, details.replicas, throttle)?;
    throttle::clear_leftovers(client, &survey, throttle)?;
    balance::elect(client, &balance::with_non_preferred_leader(&survey, &[]), 0)?;
    // Order: last, because partitions with fewer in-sync replicas would reject writes.
    details.min_insync_replicas.as_ref().map_or(Ok(()), |change| change.apply(client))
}

/// Returns the cluster's final state.
fn replicate(client: &mut Client, replicas: usize, throttle: Option<u64>) -> Result<Survey, Failure> {
    for _ in 0..=ROUNDS_MAX {
        let survey = steps::await_reassignments(client, throttle)?;
        let planned = plan(&survey, replicas)?;
        if planned.is_empty() {
            return Ok(survey);
        }
        steps::execute(client, &survey, &planned, steps::Execution { throttle, no_wait: false })?;
    }
    let failure = Failure::failed(format!("topics with fewer than {replicas} replicas keep being created"));
    Err(failure.hint("raise default.replication.factor, and run the same command again"))
}
