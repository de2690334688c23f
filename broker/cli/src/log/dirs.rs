//! `millstream log dirs`: shows the contents of each data directory of the running brokers.

use client::admin::IfMissing;
use client::omissions::OmissionReason;
use indicatif::HumanBytes;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use serde::Serialize;

use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::selection::running_brokers;

#[derive(clap::Args)]
#[command(
    after_help = "Queries running brokers. For the directories of a stopped broker, use `millstream check-data-dir`.

Examples:
  millstream log dirs
  millstream log dirs --topic orders
  millstream log dirs --json | jq '.directories[] | {path, usable_bytes}'"
)]
pub struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// Count only this topic; may be repeated
    #[arg(short, long = "topic", alias = "topic-list", value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Query only this broker; defaults to all brokers
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Print JSON, including each partition's size
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    directories: Vec<Directory>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Directory {
    broker: i32,
    path: String,
    /// Null if the directory is online.
    error: Option<String>,
    /// The total size of the partitions in this directory.
    bytes: i64,
    /// The size of the disk. Null if the broker is too old to report it.
    total_bytes: Option<i64>,
    usable_bytes: Option<i64>,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: i32,
    bytes: i64,
    /// Whether this is a future replica, which is being moved into this directory.
    is_future: bool,
    /// The number of offsets that the future replica is behind.
    offset_lag: i64,
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    for name in &arguments.topics {
        client.topic(name, IfMissing::Fail)?;
    }
    let (mut directories, mut completeness) = (Vec::new(), Completeness::default());
    if arguments.broker.is_none() {
        completeness.add_brokers_down(&mut client, &arguments.topics)?;
    }
    for broker in running_brokers(&mut client, arguments.broker)? {
        match client.retry(|client| client.log_dirs_of(broker, None)) {
            Ok(found) => {
                directories.extend(found.into_iter().map(|it| directory(broker, it, &arguments.topics)))
            }
            Err(error) => completeness.report(error),
        }
    }
    for it in directories.iter().filter(|it| it.error.is_some()) {
        let message = format!("{} of broker {} is offline", it.path, it.broker);
        completeness.omissions.add(OmissionReason::Unavailable, message);
    }
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, directories, completeness: &completeness })?;
    } else {
        output.table(&table(directories))?;
    }
    output.flush()?;
    completeness.check()
}

fn table(directories: Vec<Directory>) -> Table {
    let mut table =
        Table::new(&["BROKER", "DIRECTORY", "PARTITIONS", "ARRIVING", "SIZE", "FREE", "DISK", "STATE"]);
    let size = |bytes: i64| HumanBytes(u64::try_from(bytes).unwrap_or(0)).to_string();
    let or_unknown = |bytes: Option<i64>| bytes.map_or_else(|| "?".to_owned(), size);
    for dir in directories {
        let arriving = dir.partitions.iter().filter(|partition| partition.is_future).count();
        // An offline directory lists no partitions, whatever it holds.
        let if_online = |cell: String| if dir.error.is_none() { cell } else { "?".to_owned() };
        table.row(vec![
            dir.broker.to_string(),
            dir.path,
            if_online((dir.partitions.len() - arriving).to_string()),
            if_online(arriving.to_string()),
            if_online(size(dir.bytes)),
            or_unknown(dir.usable_bytes),
            or_unknown(dir.total_bytes),
            dir.error.unwrap_or_else(|| "online".to_owned()),
        ]);
    }
    table
}

fn directory(broker: i32, found: DescribeLogDirsResult, topics: &[String]) -> Directory {
    let mut partitions = Vec::new();
    for topic in found.topics.into_iter().filter(|it| topics.is_empty() || topics.contains(&it.name)) {
        partitions.extend(topic.partitions.iter().map(|partition| Partition {
            topic: topic.name.clone(),
            partition: partition.partition_index,
            bytes: partition.partition_size,
            is_future: partition.is_future_key,
            offset_lag: partition.offset_lag,
        }));
    }
    let known = |bytes: i64| (bytes >= 0).then_some(bytes);
    Directory {
        broker,
        path: found.log_dir,
        error: (found.error_code != 0).then(|| ErrorCode(found.error_code).name().to_owned()),
        bytes: partitions.iter().map(|partition| partition.bytes).sum(),
        total_bytes: known(found.total_bytes),
        usable_bytes: known(found.usable_bytes),
        partitions,
    }
}
