//! `millstream topic describe`.

use std::collections::BTreeMap;

use client::admin::{Client, EARLIEST, IfMissing, Isolation, LATEST, Resource, ResourceKind, Setting, Topic};
use client::error::ClientError;
use serde::Serialize;

use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream topic describe orders
  millstream topic describe orders --json | jq '.topics[0].partitions[] | {index, end}'

`millstream config get topic orders --all` shows every setting; `millstream config set topic orders` changes them.")]
pub(crate) struct Arguments {
    /// The topics to describe
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    topics: Vec<Description>,
}

#[derive(Serialize)]
struct Description {
    name: String,
    id: String,
    internal: bool,
    replication_factor: usize,
    partitions: Vec<Partition>,
    /// The non-default settings. Null if the broker does not support DescribeConfigs.
    configs: Option<Vec<Config>>,
}

#[derive(Serialize)]
struct Partition {
    index: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    offline: Vec<i32>,
    /// The log start offset. Null if it could not be queried.
    start: Option<i64>,
    end: Option<i64>,
}

#[derive(Serialize)]
struct Config {
    name: String,
    value: Option<String>,
    source: &'static str,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut topics = Vec::new();
    for name in &arguments.names {
        let topic = client.topic(name, IfMissing::Fail)?;
        let configs = configs(&mut client, name)?;
        let start = list_offsets(&mut client, &topic, EARLIEST);
        let end = list_offsets(&mut client, &topic, LATEST);
        topics.push(description(&topic, &start, &end, configs));
    }
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, topics })?;
        return output.flush();
    }
    for (count, topic) in topics.iter().enumerate() {
        if count > 0 {
            output.line("")?;
        }
        print(&mut output, topic)?;
    }
    output.flush()
}

/// Returns the start or end offset of each partition whose leader responds.
fn list_offsets(client: &mut Client, topic: &Topic, timestamp: i64) -> BTreeMap<i32, i64> {
    let requested: Vec<(i32, i64)> =
        topic.partitions.iter().map(|partition| (partition.index, timestamp)).collect();
    let found = client.offsets(topic, &requested, Isolation::ReadUncommitted);
    found.into_iter().filter_map(|(index, offset)| Some((index, offset.ok()?))).collect()
}

/// Returns the topic's non-default settings.
fn configs(client: &mut Client, name: &str) -> Result<Option<Vec<Config>>, ClientError> {
    let resource = Resource { kind: ResourceKind::Topic, name: name.to_owned() };
    let settings = match client.describe_configs(&resource, &[]) {
        Ok(settings) => settings,
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    let set = settings.into_iter().filter(|setting| !setting.is_default());
    let config = |setting: Setting| {
        let source = setting.source_name();
        Config { name: setting.name, value: setting.value, source }
    };
    Ok(Some(set.map(config).collect()))
}

fn description(
    topic: &Topic,
    start: &BTreeMap<i32, i64>,
    end: &BTreeMap<i32, i64>,
    configs: Option<Vec<Config>>,
) -> Description {
    let partitions = topic.partitions.iter().map(|partition| Partition {
        index: partition.index,
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        offline: partition.offline.clone(),
        start: start.get(&partition.index).copied(),
        end: end.get(&partition.index).copied(),
    });
    Description {
        name: topic.name.clone(),
        id: topic.id.to_string(),
        internal: topic.is_internal,
        replication_factor: topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
        partitions: partitions.collect(),
        configs,
    }
}

fn print(output: &mut Output<'_>, topic: &Description) -> Result<(), Failure> {
    let mut facts = Table::new(&["TOPIC", &topic.name]);
    facts.row(vec!["id".to_owned(), topic.id.clone()]);
    facts.row(vec!["partitions".to_owned(), topic.partitions.len().to_string()]);
    facts.row(vec!["replicas".to_owned(), topic.replication_factor.to_string()]);
    output.table(&facts)?;
    output.line("")?;
    let mut table = Table::new(&["PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC", "START", "END"]);
    for partition in &topic.partitions {
        table.row(vec![
            partition.index.to_string(),
            partition.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            partition.leader_epoch.to_string(),
            ids(&partition.replicas),
            ids(&partition.isr),
            offset(partition.start),
            offset(partition.end),
        ]);
    }
    output.table(&table)?;
    output.line("")?;
    let Some(configs) = &topic.configs else {
        return output.line("The broker does not support describing the topic's configuration.");
    };
    if configs.is_empty() {
        return output.line("Every setting has its default.");
    }
    let mut table = Table::new(&["CONFIG", "VALUE", "SET BY"]);
    for config in configs {
        let value = config.value.as_deref().unwrap_or("(hidden)").to_owned();
        table.row(vec![config.name.clone(), value, config.source.to_owned()]);
    }
    output.table(&table)
}

fn ids(ids: &[i32]) -> String {
    if ids.is_empty() {
        return "none".to_owned();
    }
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

fn offset(offset: Option<i64>) -> String {
    offset.map_or_else(|| "?".to_owned(), |offset| offset.to_string())
}
