//! `millstream partition move`.

use client::Client;
use client::admin::{IfMissing, Retries};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::MovePartitionToCoreResponse;
use serde::Serialize;

use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output};
use crate::selection::{node_of_broker, partitions_of, without_cores};

#[derive(clap::Args)]
#[command(after_help = "\
The partition stays online, and no data is copied. The move lasts until the broker restarts; to keep it, pin \
the partition in the configuration file. To move replicas between brokers use `millstream cluster move`, and \
between disks `millstream log move`.

Examples:
  millstream partition move orders 0 --core 3
  millstream partition move orders 0 --core 1 --broker 2
  millstream partition move orders 0 --core default")]
pub(super) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// The topic's name
    topic: String,
    /// The partition's number
    partition: i32,
    /// The target core, counted from 0; `default` is the core that a pin or the hash gives the partition
    #[arg(long, value_name = "N|default", value_parser = destination)]
    core: Destination,
    /// The broker whose replica to move; defaults to the partition's leader
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A core, or `None` for the default one.
#[derive(Clone, Copy)]
struct Destination(Option<i32>);

#[derive(Serialize)]
struct Report<'a> {
    version: u32,
    topic: &'a str,
    partition: i32,
    broker: i32,
    previous_core: i32,
    core: i32,
    /// How long the partition's requests were held.
    pause_us: i64,
    /// The line for the core's `[[core]]` table. Null after a return to the default core.
    pin: Option<String>,
}

fn destination(text: &str) -> Result<Destination, String> {
    match text.parse::<u16>() {
        Ok(core) => Ok(Destination(Some(core.into()))),
        Err(_) if text == "default" => Ok(Destination(None)),
        Err(_) => Err("expected the number of a core, or `default`".to_owned()),
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { topic, partition, core: Destination(core), .. } = arguments;
    let moved = request_move(&mut arguments.brokers.connect()?, arguments)?;
    let report = Report {
        version: JSON_VERSION,
        topic,
        partition: *partition,
        broker: moved.node_id,
        previous_core: moved.previous_core,
        core: moved.core,
        pause_us: moved.pause_us,
        // A topic name has no character that TOML would need escaped.
        pin: core.map(|_| format!("partitions = [\"{topic}-{partition}\"]")),
    };
    let mut output = Output::report();
    if arguments.json {
        output.json(&report)?;
    } else {
        output.line(&report.text())?;
    }
    output.flush()
}

fn request_move(client: &mut Client, arguments: &Arguments) -> Result<MovePartitionToCoreResponse, Failure> {
    let (name, index) = (&arguments.topic, arguments.partition);
    let topic = client.topic(name, IfMissing::Fail)?;
    partitions_of(&topic, &[index])?;
    let has_replica = |id| topic.partition(index).is_some_and(|it| it.replicas.contains(&id));
    let node = match arguments.broker {
        Some(id) => match node_of_broker(client, id)? {
            // A core's node ID is among the replicas only if it owns the partition, so the broker decides.
            node if node != id || has_replica(id) => node,
            _ => return Err(Failure::failed(format!("broker {id} has no replica of {name}-{index}"))),
        },
        None => topic.leader(index)?,
    };
    let mut retries = Retries::new(client.timeout());
    loop {
        match client.move_to_core(node, name, index, arguments.core.0) {
            // The partition is busy, for example with compaction.
            Err(error) if error.code() == Some(ErrorCode::REASSIGNMENT_IN_PROGRESS) && retries.wait() => {}
            Err(ClientError::Unsupported { .. }) => return Err(without_cores(node)),
            result => return Ok(result?),
        }
    }
}

impl Report<'_> {
    fn text(&self) -> String {
        let Self { topic, partition, broker, previous_core, core, .. } = self;
        let outcome = match previous_core == core {
            true => format!("{topic}-{partition} is already on core {core} of broker {broker}"),
            false => format!(
                "{topic}-{partition} moved from core {previous_core} to core {core} of broker {broker}, \
                 with a pause of {:.1} ms",
                self.pause_us as f64 / 1000.0
            ),
        };
        let Some(pin) = &self.pin else { return outcome };
        format!(
            "{outcome}\nA move lasts until the broker restarts. To pin the partition, list it in the \
             [[core]] table of core {core}, and in no other:\n  {pin}"
        )
    }
}
