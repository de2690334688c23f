//! `millstream topic list`.

use client::admin::Topic;
use serde::Serialize;

use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::selection::TopicSelection;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream topic list
  millstream topic list --regex 'shop-.*'
  millstream topic list --json | jq -r '.topics[].name'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: TopicSelection,
    #[command(flatten)]
    brokers: Brokers,
    /// Include internal topics
    #[arg(short, long)]
    internal: bool,
    /// Kafka's option for the default.
    #[arg(long, hide = true, conflicts_with = "internal")]
    exclude_internal: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    topics: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    id: String,
    partitions: usize,
    replication_factor: usize,
    internal: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let topics = arguments.selection.resolve(&mut client, arguments.internal)?;
    let rows: Vec<Row<'_>> = topics.iter().map(row).collect();
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, topics: rows })?;
        return output.flush();
    }
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "REPLICAS"]);
    for row in rows {
        let (partitions, replicas) = (row.partitions.to_string(), row.replication_factor.to_string());
        table.row(vec![row.name.to_owned(), partitions, replicas]);
    }
    output.table(&table)?;
    output.flush()
}

fn row(topic: &Topic) -> Row<'_> {
    Row {
        name: &topic.name,
        id: topic.id.to_string(),
        partitions: topic.partitions.len(),
        replication_factor: topic.replication_factor(),
        internal: topic.is_internal,
    }
}
