//! `millstream cluster decommission`: empties a node and removes it from the cluster.
//!
//! Every step is derived from the cluster's state, so a second run continues an interrupted one. The
//! registration goes last, because it is what makes the node known.

use std::collections::BTreeMap;

use client::Client;
use client::admin::cluster::{QuorumReplica, TopicPartition};
use client::admin::survey::Survey;
use client::admin::{Alteration, Operation, Resource, ResourceKind};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use serde::Serialize;
use settings::live_settings::{ALL_LOG_DIRS, CORDONED_LOG_DIRS};

use super::moves::{self, Confirmation, Goal, Move, PlanOutput};
use super::{balance, format_size, note, steps, throttle, voters};
use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::{Failure, report_all};
use crate::output::{Output, count};

#[derive(clap::Args)]
#[command(
    after_help = "Cordons the broker, moves its replicas to the other brokers, removes its vote if it is \
         also a controller, and unregisters it. It may be running or gone. Nothing changes if the other nodes \
         cannot take over. After an interruption, run the same command again.\n\nExamples:\n  millstream \
         cluster decommission 4 --dry-run\n  millstream cluster decommission 4 --throttle 50MB/s --yes"
)]
pub(crate) struct Arguments {
    /// The node.id of a broker or controller
    id: i32,
    /// Leave the node a voter, to run it as only a controller from now on
    #[arg(long)]
    keep_voter: bool,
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
    node: i32,
    is_running: bool,
    removes_voter: bool,
    unregisters_broker: bool,
}

/// Until the cordon takes effect, and under controllers that know none, new topics may add replicas.
const ROUNDS_MAX: usize = 5;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (id, mut client) = (arguments.id, arguments.brokers.connect()?);
    let survey = Survey::collect_settled(&mut client)?;
    let quorum = client.retry(Client::quorum)?;
    let voter = quorum.voters.iter().find(|it| it.id == id && !arguments.keep_voter);
    let details = Details {
        node: id,
        is_running: survey.broker(id).is_some_and(|it| !it.node.is_fenced),
        removes_voter: voter.is_some(),
        unregisters_broker: survey.broker(id).is_some(),
    };
    // The replicas of such topics would stay behind.
    let mut completeness = Completeness::default();
    let unlisted = survey.broker(id).into_iter().flat_map(|it| super::status::unlisted_topics(&survey, it));
    completeness.add_hidden_topics(&mut client, unlisted)?;
    completeness.check()?;
    let planned = plan(&survey, id)?;
    if planned.is_empty() && !details.removes_voter && !details.unregisters_broker {
        let text =
            format!("there is no {} {id}", if arguments.keep_voter { "broker" } else { "broker or voter" });
        return Err(Failure::failed(text).hint("`millstream cluster status` shows the nodes"));
    }
    if details.removes_voter {
        voters::check_removable(&mut client, &quorum, id)?;
        voters::warn_of_last_spare(&quorum);
    }
    if arguments.plan_output.is_requested() {
        return arguments.plan_output.write(&planned, &details);
    }
    arguments.consent.check_printed(print(&planned, &details))?;
    if !arguments.consent.confirm(&format!("decommission node {id}"))? {
        return Ok(());
    }
    let is_cordoned = details.is_running && cordon(&mut client, id);
    drain(&mut client, id, arguments.throttle)?;
    leave(&mut client, voter, &details)?;
    let mut output = Output::report();
    output.line(&format!("Node {id} is decommissioned. If it is still running, stop it."))?;
    if is_cordoned {
        output.line(&format!(
            "A broker that starts with this ID gets no replicas until you run `millstream config unset \
             broker {id} {CORDONED_LOG_DIRS}`."
        ))?;
    }
    output.flush()
}

fn plan(survey: &Survey, id: i32) -> Result<Vec<Move>, Failure> {
    if !survey.partitions.values().any(|it| it.replicas.contains(&id)) {
        return Ok(Vec::new());
    }
    let topic_partitions: Vec<TopicPartition> = survey.partitions.keys().cloned().collect();
    let brokers = balance::target_brokers(survey, &[id]).map_err(|it| {
        it.hint(
            "the other brokers must be running and uncordoned; or use `millstream cluster balance --without`",
        )
    })?;
    moves::plan_moves(survey, &topic_partitions, &brokers, Goal::Drain)
}

fn print(planned: &[Move], details: &Details) -> Result<(), Failure> {
    let (mut output, id) = (Output::stdout(), details.node);
    if !planned.is_empty() {
        moves::print(&mut output, planned)?;
        output.line("")?;
    }
    output.line("Plan:")?;
    if !planned.is_empty() {
        let bytes = format_size(planned.iter().map(Move::copied_bytes).sum());
        output.line(&format!(
            "  move {} off broker {id}, copying {bytes}",
            count(planned.len() as u64, "replica")
        ))?;
    }
    if details.removes_voter {
        output.line(&format!("  remove controller {id} from the voters"))?;
    }
    if details.unregisters_broker {
        output.line(&format!("  unregister broker {id}"))?;
    }
    output.flush()
}

/// Keeps new topics and the automatic balancer off the broker. Returns whether that worked; Apache Kafka
/// before 4.3 cannot do it.
fn cordon(client: &mut Client, id: i32) -> bool {
    let (name, value) = (CORDONED_LOG_DIRS.to_owned(), Some(ALL_LOG_DIRS.to_owned()));
    let broker = Resource { kind: ResourceKind::Broker, name: id.to_string() };
    let result =
        client.alter_configs(&broker, &[Alteration { name, operation: Operation::Set, value }], false);
    result
        .inspect_err(|error| note(format_args!("warning: broker {id} may still get new replicas: {error}")))
        .is_ok()
}

fn drain(client: &mut Client, id: i32, throttle: Option<u64>) -> Result<(), Failure> {
    for _ in 0..ROUNDS_MAX {
        // Copying to this broker is wasted, and never ends if it is down.
        let in_progress = client.retry(Client::reassignments)?.into_iter();
        let arriving = in_progress.filter(|(_, it)| it.adding.contains(&id));
        let canceled: BTreeMap<_, _> = arriving.map(|(key, _)| (key, None)).collect();
        if !canceled.is_empty() {
            let errors = client.reassign(&canceled)?.into_iter().map(|(_, error)| error);
            report_all(
                errors.filter(|it| it.code() != Some(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS)).collect(),
            )?;
        }
        let survey = steps::await_reassignments(client, throttle)?;
        let planned = plan(&survey, id)?;
        if planned.is_empty() {
            return throttle::clear_leftovers(client, &survey, throttle);
        }
        steps::execute(client, &survey, &planned, steps::Execution { throttle, no_wait: false })?;
    }
    let failure = Failure::failed(format!("broker {id} keeps getting new replicas"));
    Err(failure.hint("stop creating topics, and run the same command again"))
}

fn leave(client: &mut Client, voter: Option<&QuorumReplica>, details: &Details) -> Result<(), Failure> {
    let id = details.node;
    let mut failures = Vec::new();
    if let Some(voter) = voter {
        // The moves may have taken hours.
        let quorum = client.retry(Client::quorum)?;
        voters::check_removable(client, &quorum, id)?;
        voters::remove(client, voter)?;
        match client.retry(|client| client.unregister_controller(id)) {
            // Before Kafka 4.4 and its metadata version, a controller stays registered, which does no harm.
            Ok(()) | Err(ClientError::Unsupported { .. }) => {}
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::UNSUPPORTED_VERSION | ErrorCode::CONTROLLER_ID_NOT_REGISTERED)
                ) => {}
            Err(error) => failures.push(error),
        }
    }
    if details.unregisters_broker {
        let error = client.retry(|client| client.unregister_broker(id)).err();
        // With this code, the response to an earlier attempt was lost.
        failures.extend(error.filter(|it| it.code() != Some(ErrorCode::BROKER_ID_NOT_REGISTERED)));
    }
    report_all(failures)
}
