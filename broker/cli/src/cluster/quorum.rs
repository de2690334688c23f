//! `millstream cluster quorum`: describes the controller quorum, and adds and removes its voters.

use client::Client;
use client::admin::cluster::{Quorum, QuorumReplica};
use client::error::ClientError;
use protocol::ids::Uuid;
use protocol::messages::add_raft_voter_request::Listener;
use serde::Serialize;

use super::voters::{self, Candidate};
use crate::brokers::Brokers;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table, cell, print_message};

#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    describe: Describe,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the leader, the voters and the observers, and how far each is behind; this is the default
    #[command(after_help = DESCRIBE_HELP)]
    Describe(Describe),
    /// Make a running controller a voter of a dynamic quorum
    AddController(AddController),
    /// Remove a voter from a dynamic quorum
    RemoveController(RemoveController),
}

#[derive(clap::Args)]
struct Describe {
    /// Kafka's options for selecting a view; all views are always shown.
    #[arg(long, aliases = ["replication", "human-readable"], hide = true, action = clap::ArgAction::Count)]
    status: u8,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
#[command(after_help = "The controller must be running, and listed as an observer.

Examples:
  millstream cluster quorum add-controller 102
  millstream cluster quorum add-controller 102 --listener CONTROLLER://controller-2:9093")]
struct AddController {
    /// The controller's node.id
    id: i32,
    /// A listener at which the other nodes reach the controller; may be repeated [default: the one that
    /// it has registered]
    #[arg(long = "listener", value_name = "NAME://HOST:PORT", value_parser = voters::listener)]
    listeners: Vec<Listener>,
    /// The controller's directory ID; needed only if several running observers have its node ID
    #[arg(long, value_name = "ID")]
    directory_id: Option<Uuid>,
    /// Only show what would be done
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream cluster quorum remove-controller 102")]
struct RemoveController {
    /// The controller's node.id
    id: i32,
    /// Remove it even if the other voters are running but lag, which pauses the quorum
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    leader: i32,
    epoch: i32,
    high_watermark: i64,
    replicas: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    id: i32,
    role: &'static str,
    directory_id: String,
    /// Null if the replica has not fetched from this leader.
    end: Option<i64>,
    lag: Option<i64>,
    since_last_fetch_ms: Option<i64>,
    endpoints: &'a [String],
}

const DESCRIBE_HELP: &str = "Examples:
  millstream cluster quorum describe
  millstream cluster quorum describe --json | jq .leader";

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        None => describe(&arguments.describe),
        Some(Command::Describe(arguments)) => describe(arguments),
        Some(Command::AddController(arguments)) => add(arguments),
        Some(Command::RemoveController(arguments)) => remove(arguments),
    }
}

fn describe(arguments: &Describe) -> Result<(), Failure> {
    let quorum = arguments.brokers.connect()?.retry(Client::quorum).map_err(|error| match error {
        // The broker has just responded to another request, and forwards this one to the quorum's leader.
        ClientError::TimedOut { .. } => Failure::from(error).hint(
            "the quorum may have no leader: check that a majority of the controllers is running and \
             reachable, or increase --timeout",
        ),
        _ => Failure::from(error),
    })?;
    let Quorum { leader, epoch, high_watermark, .. } = quorum;
    let voters = quorum.voters.iter().map(|it| row(it, if it.id == leader { "leader" } else { "follower" }));
    let replicas: Vec<Row<'_>> =
        voters.chain(quorum.observers.iter().map(|it| row(it, "observer"))).collect();
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, leader, epoch, high_watermark, replicas })?;
        return output.flush();
    }
    let mut facts = Table::new(&["LEADER", &leader.to_string()]);
    facts.row(vec!["epoch".to_owned(), epoch.to_string()]);
    facts.row(vec!["high watermark".to_owned(), high_watermark.to_string()]);
    output.table(&facts)?;
    output.line("")?;
    let mut table = Table::new(&["NODE", "ROLE", "END", "LAG", "LAST FETCH", "DIRECTORY", "ENDPOINTS"]);
    for it in replicas {
        table.row(vec![
            it.id.to_string(),
            it.role.to_owned(),
            cell(it.end, "?"),
            cell(it.lag, "?"),
            cell(it.since_last_fetch_ms.map(|ms| format!("{ms} ms ago")), "?"),
            it.directory_id,
            if it.endpoints.is_empty() { "-".to_owned() } else { it.endpoints.join(",") },
        ]);
    }
    output.table(&table)?;
    output.flush()
}

fn row<'a>(replica: &'a QuorumReplica, role: &'static str) -> Row<'a> {
    Row {
        id: replica.id,
        role,
        directory_id: replica.directory_id.to_string(),
        end: replica.log_end_offset,
        lag: replica.log_end_offset.map(|_| replica.lag),
        since_last_fetch_ms: replica.since_last_fetch_ms,
        endpoints: &replica.endpoints,
    }
}

fn add(arguments: &AddController) -> Result<(), Failure> {
    let (id, mut client) = (arguments.id, arguments.brokers.connect()?);
    let quorum = voters::settled_quorum(&mut client)?;
    let is_named = |it: &&QuorumReplica| {
        it.id == id && arguments.directory_id.is_none_or(|wanted| wanted == it.directory_id)
    };
    let mut observers: Vec<&QuorumReplica> = voters::running_observers(&quorum).filter(is_named).collect();
    if observers.is_empty() {
        if quorum.voters.iter().any(|it| is_named(&it)) {
            return print_message(&format!("controller {id} is already a voter"));
        }
        observers.extend(quorum.observers.iter().filter(is_named));
    }
    let directory_id = match observers.as_slice() {
        [observer] => observer.directory_id,
        [] => return Err(not_in_quorum(id, "an observer")),
        _ => {
            let failure = Failure::failed(format!("several observers have the node ID {id}"));
            return Err(failure.hint("select one with --directory-id"));
        }
    };
    voters::check_dynamic(&quorum)?;
    if voters::is_voter(&quorum, id) {
        let failure = Failure::failed(format!("controller {id} is a voter with another directory ID"));
        return Err(failure.hint(format!("run `millstream cluster quorum remove-controller {id}` first")));
    }
    let listeners = match arguments.listeners.as_slice() {
        [] => vec![registered_listener(&client, &quorum, id)?],
        given => given.to_vec(),
    };
    if arguments.dry_run {
        return print_message(&format!("controller {id} would be added"));
    }
    voters::add(&mut client, &Candidate { id, directory_id, listeners })?;
    print_message(&format!("controller {id} added"))
}

fn registered_listener(client: &Client, quorum: &Quorum, id: i32) -> Result<Listener, Failure> {
    let registered = voters::registered_controllers(client, quorum).map_err(|why| {
        Failure::failed(format!("cannot look up the listener of controller {id}: {why}"))
            .hint("name it with --listener")
    })?;
    registered.into_iter().find(|it| it.0 == id).map(|it| it.1).ok_or_else(|| {
        Failure::failed(format!("node {id} is not registered as a controller"))
            .hint("start it with `controller` in its process.roles")
    })
}

fn remove(arguments: &RemoveController) -> Result<(), Failure> {
    let (id, mut client) = (arguments.id, arguments.brokers.connect()?);
    let quorum = client.retry(Client::quorum)?;
    let voter = quorum.voters.iter().find(|it| it.id == id).ok_or_else(|| not_in_quorum(id, "a voter"))?;
    if arguments.force {
        voters::check_removable_by_force(&mut client, &quorum, id)?;
    } else {
        voters::check_removable(&mut client, &quorum, id)?;
    }
    voters::warn_of_last_spare(&quorum);
    if !arguments.consent.confirm(&format!("removing controller {id}"), &id.to_string())? {
        return print_message(&format!("controller {id} would be removed"));
    }
    voters::remove(&mut client, voter)?;
    print_message(&format!("controller {id} removed"))
}

fn not_in_quorum(id: i32, role: &str) -> Failure {
    Failure::failed(format!("node {id} is not {role} of the quorum"))
        .hint("list the nodes with `millstream cluster quorum describe`")
}
