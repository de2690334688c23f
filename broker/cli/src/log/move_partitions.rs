//! `millstream log move`: moves partitions to another data directory of their broker while they stay online.

use std::collections::BTreeMap;

use client::admin::IfMissing;

use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;
use crate::selection::partitions_of;

#[derive(clap::Args)]
#[command(
    after_help = "The partitions stay online. `millstream log dirs` shows their progress. To cancel a move, move \
         the partition to its current directory.\n\nExamples:\n  millstream log move orders-0 orders-1 \
         --to /disk2/millstream"
)]
pub struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// The partitions to move
    #[arg(value_name = "TOPIC-PARTITION", required = true, value_parser = partition)]
    partitions: Vec<(String, i32)>,
    /// The target data directory, as the absolute path that `millstream log dirs` shows
    #[arg(long, value_name = "DIR")]
    to: String,
    /// The broker whose replicas to move; defaults to each partition's leader
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
}

fn partition(text: &str) -> Result<(String, i32), String> {
    let parts = text.rsplit_once('-').and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
    match parts {
        Some((topic, index)) if !topic.is_empty() => Ok((topic.to_owned(), index)),
        _ => Err("expected TOPIC-PARTITION, such as orders-0".to_owned()),
    }
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut nodes: BTreeMap<i32, BTreeMap<String, Vec<i32>>> = BTreeMap::new();
    for (name, index) in &arguments.partitions {
        let topic = client.topic(name, IfMissing::Fail)?;
        partitions_of(&topic, &[*index])?;
        let node = match arguments.broker {
            Some(id) if topic.partition(*index).is_some_and(|it| it.replicas.contains(&id)) => id,
            Some(id) => return Err(Failure::failed(format!("broker {id} has no replica of {name}-{index}"))),
            None => topic.leader(*index)?,
        };
        nodes.entry(node).or_default().entry(name.clone()).or_default().push(*index);
    }
    let (mut failures, mut output) = (Vec::new(), Output::report());
    for (node, topics) in nodes {
        let results = client.move_logs(node, &arguments.to, topics).unwrap_or_else(|error| {
            failures.push(error);
            Vec::new()
        });
        for (partition, result) in results {
            match result {
                Ok(()) => output.line(&format!("{partition} goes to {}", arguments.to))?,
                Err(error) => failures.push(error),
            }
        }
    }
    output.flush()?;
    report_all(failures)
}
