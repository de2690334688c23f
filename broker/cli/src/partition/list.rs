//! `millstream partition list`.

use std::collections::BTreeSet;

use client::Client;
use client::admin::IfMissing;
use client::admin::activity::placement_name;
use client::error::ClientError;
use client::omissions::OmissionReason;
use indicatif::HumanBytes;
use protocol::messages::DescribeActivityRequest;
use protocol::messages::describe_activity_response::PartitionActivity;
use protocol::node::IDS_PER_BROKER;
use serde::Serialize;

use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::selection::{distinct, no_cores, node_of_broker, running_brokers};

#[derive(clap::Args)]
#[command(after_help = "\
PLACEMENT is why the replica is on its core: hash, pinned (in the configuration file), moved (by `millstream \
partition move`) or balanced (by `balance_cores`). LOAD is the estimated share of a core that it uses.

Examples:
  millstream partition list
  millstream partition list orders --broker 2
  millstream partition list --core 3 --sort load
  millstream partition list --json | jq '.partitions[] | select(.placement != \"hash\")'")]
pub(super) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// List only these topics
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Query only this broker; defaults to all brokers
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// List only the replicas on this core
    #[arg(long, value_name = "N")]
    core: Option<i32>,
    /// The order of the replicas
    #[arg(long, value_enum, default_value = "name")]
    sort: Order,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Order {
    Name,
    /// The busiest first
    Load,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    partitions: Vec<Replica>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Replica {
    topic: String,
    partition: i32,
    broker: i32,
    is_leader: bool,
    core: i32,
    placement: &'static str,
    /// A fraction of one core.
    load: f64,
    /// The rates are per second.
    records_in_rate: f64,
    bytes_in_rate: f64,
    bytes_out_rate: f64,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let topics = distinct(arguments.topics.iter());
    for name in &topics {
        client.topic(name, IfMissing::Fail)?;
    }
    let mut completeness = Completeness::default();
    let nodes = match arguments.broker {
        Some(id) => vec![node_of_broker(&mut client, id)?],
        None => {
            completeness.add_brokers_down(&mut client, &topics)?;
            running_brokers(&mut client, None)?
        }
    };
    let mut partitions = query(&mut client, nodes, topics, &mut completeness);
    partitions.retain(|it| arguments.core.is_none_or(|core| core == it.core));
    partitions.sort_by(|a, b| (&a.topic, a.partition, a.broker).cmp(&(&b.topic, b.partition, b.broker)));
    if arguments.sort == Order::Load {
        partitions.sort_by(|a, b| b.load.total_cmp(&a.load));
    }
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, partitions, completeness: &completeness })?;
    } else {
        output.table(&table(partitions))?;
    }
    output.flush()?;
    completeness.check()
}

/// Queries each broker once, even if each of its cores is one of `nodes`.
fn query(
    client: &mut Client,
    nodes: Vec<i32>,
    topics: Vec<String>,
    completeness: &mut Completeness,
) -> Vec<Replica> {
    let request = DescribeActivityRequest {
        topics: Some(Vec::new()),
        partition_topics: Some(topics).filter(|topics| !topics.is_empty()),
        ..DescribeActivityRequest::default()
    };
    let (mut replicas, mut with_core_nodes) = (Vec::new(), BTreeSet::new());
    for node in nodes {
        if with_core_nodes.contains(&(node / IDS_PER_BROKER)) {
            continue;
        }
        match client.activity_of(node, &request) {
            Ok(response) => {
                let broker = response.node_id;
                with_core_nodes.extend((broker != node).then_some(broker));
                for it in response.cores.iter().filter(|it| !it.is_responsive) {
                    let message = format!("core {} of broker {broker} did not respond", it.core);
                    completeness.omissions.add(OmissionReason::Unavailable, message);
                }
                replicas.extend(response.partitions.into_iter().map(|it| replica(broker, it)));
            }
            Err(ClientError::Unsupported { .. }) => {
                completeness.omissions.add(OmissionReason::Unavailable, no_cores(node))
            }
            Err(error) => completeness.report(error),
        }
    }
    // Broker 0 has a core with its own ID.
    replicas.sort_by(|a, b| (a.broker, &a.topic, a.partition).cmp(&(b.broker, &b.topic, b.partition)));
    replicas.dedup_by(|a, b| (a.broker, &a.topic, a.partition) == (b.broker, &b.topic, b.partition));
    replicas
}

fn replica(broker: i32, activity: PartitionActivity) -> Replica {
    Replica {
        topic: activity.topic,
        partition: activity.partition,
        broker,
        is_leader: activity.is_leader,
        core: activity.core,
        placement: placement_name(activity.placement),
        load: activity.load,
        records_in_rate: activity.records_in_rate,
        bytes_in_rate: activity.bytes_in_rate,
        bytes_out_rate: activity.bytes_out_rate,
    }
}

fn table(replicas: Vec<Replica>) -> Table {
    let mut table = Table::new(&[
        "TOPIC",
        "PARTITION",
        "BROKER",
        "ROLE",
        "CORE",
        "PLACEMENT",
        "LOAD",
        "RECORDS IN",
        "IN",
        "OUT",
    ]);
    let rate = |bytes: f64| format!("{}/s", HumanBytes(bytes as u64));
    for replica in replicas {
        table.row(vec![
            replica.topic,
            replica.partition.to_string(),
            replica.broker.to_string(),
            if replica.is_leader { "leader" } else { "follower" }.to_owned(),
            replica.core.to_string(),
            replica.placement.to_owned(),
            format!("{:.0}%", replica.load * 100.0),
            format!("{:.0}/s", replica.records_in_rate),
            rate(replica.bytes_in_rate),
            rate(replica.bytes_out_rate),
        ]);
    }
    table
}
