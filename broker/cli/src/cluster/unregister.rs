//! `millstream cluster unregister`.

use client::Client;

use crate::brokers::Brokers;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{count, print_message};

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("which").args(["node", "id"]).required(true)))]
#[command(
    after_help = "The broker must be empty and stopped. `millstream cluster decommission` also empties it.

Examples:
  millstream cluster unregister 3
  millstream cluster unregister 102 --controller --yes"
)]
pub(crate) struct Arguments {
    /// The ID of the broker
    #[arg(value_name = "ID")]
    node: Option<i32>,
    /// The ID, as in Kafka's scripts
    #[arg(short, long)]
    id: Option<i32>,
    /// Unregister a controller that has left the quorum, instead of a broker
    #[arg(long)]
    controller: bool,
    /// Unregister a broker even if it is running or still has replicas
    #[arg(long, conflicts_with = "controller")]
    force: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let id = arguments.node.or(arguments.id).expect("clap requires one of them");
    let mut client = arguments.brokers.connect()?;
    if !arguments.controller && !arguments.force {
        check_decommissioned(&mut client, id)?;
    }
    let node = format!("{} {id}", if arguments.controller { "controller" } else { "broker" });
    if !arguments.consent.confirm(&format!("unregistering {node}"), &id.to_string())? {
        return print_message(&format!("{node} would be unregistered, if it is registered"));
    }
    let unregister =
        if arguments.controller { Client::unregister_controller } else { Client::unregister_broker };
    client.retry(|client| unregister(client, id))?;
    print_message(&format!("{node} unregistered"))
}

/// The controller checks neither of these. Older clusters do not list stopped brokers, so whether the broker
/// exists is left to the controller.
fn check_decommissioned(client: &mut Client, id: i32) -> Result<(), Failure> {
    let (_, nodes) = client.retry(Client::nodes)?;
    if nodes.iter().any(|node| node.id == id && !node.is_fenced) {
        let hint = "stop it and wait until `millstream cluster status` shows it as fenced, or add --force";
        return Err(Failure::failed(format!("broker {id} is running")).hint(hint));
    }
    let topics = client.retry(Client::topics)?;
    let replicas = topics.iter().flat_map(|topic| &topic.partitions).filter(|it| it.replicas.contains(&id));
    match replicas.count() as u64 {
        0 => Ok(()),
        replicas => Err(Failure::failed(format!("broker {id} still has {}", count(replicas, "replica")))
            .hint(format!("move them with `millstream cluster balance --without {id}`, or add --force"))),
    }
}
