//! The `lookups` command: many clients connect at once and request all topics' metadata, as after a broker
//! restart, or all topic configs, as an admin console does. It measures the broker's CPU time per response
//! and its memory; no records are sent.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use protocol::frame;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::{DescribeConfigsRequest, MetadataRequest};
use serde::Serialize;

use crate::broker::{Broker, BrokerArgs, Usage};
use crate::client::admin::{Admin, TopicSet};
use crate::client::connection::{self, Connection, RESPONSE_BYTES_MAX};
use crate::client::error::ClientError;
use crate::client::security::Security;
use crate::clock;
use crate::conditions::fixed;
use crate::cost::CPU_SCOPE;
use crate::failure::Failure;
use crate::load::Observer;
use crate::markdown::escaped;
use crate::number;
use crate::result::{ClusterFacts, CostSource, TargetFacts};
use crate::stop;
use crate::variant::name_of;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  millstream-bench lookups metadata --bootstrap HOST:9092 --pid 4242
  millstream-bench lookups configs --target kafka,fsync=os,label=kafka-default --clients 10 --output kafka.json")]
pub(crate) struct Args {
    /// What the clients request
    #[arg(value_enum)]
    what: LookupKind,
    #[command(flatten)]
    which: BrokerArgs,
    /// Number of topics, which are created before the run and deleted afterwards
    #[arg(long, default_value_t = 5_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    topics: u32,
    /// Number of clients; each connects, sends one request and disconnects
    #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=50_000))]
    clients: u32,
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Write the result to this file as JSON
    #[arg(short, long, value_name = "FILE.json")]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum LookupKind {
    /// Topics, partitions and their leaders
    Metadata,
    /// The configs of all topics
    Configs,
}

#[derive(Serialize)]
struct Document {
    target: TargetFacts,
    what: LookupKind,
    topics: u32,
    clients: u32,
    rounds: u32,
    /// The time from a round's first request to its last response, summed over all rounds.
    seconds: f64,
    #[serde(rename = "answers")]
    responses: u64,
    #[serde(rename = "answer_bytes")]
    response_bytes: u64,
    broker: Option<Usage>,
    cluster: Option<ClusterFacts>,
}

const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let document = args.which.measure("lookups", args.output.as_deref(), |broker| measure(args, broker))?;
    print!("{}", markdown(&document));
    Ok(())
}

fn measure(args: &Args, broker: &Broker) -> Result<Document, Failure> {
    let failed = |error: ClientError| Failure::failed(format!("lookups: {error}"));
    let mut admin = Admin::new(&broker.facts.bootstrap, &broker.security, TIMEOUT);
    let run = clock::wall_ms();
    let topics = TopicSet {
        names: (0..args.topics).map(|at| format!("lookups-{run}-{at:05}")).collect(),
        partitions: 1,
    };
    // Create the topics in chunks, to limit the request size.
    let chunks = || topics.names.chunks(500).map(|names| TopicSet { names: names.to_vec(), partitions: 1 });
    for some in chunks() {
        admin.retry(TIMEOUT, |admin| admin.create(&some, 1, &BTreeMap::new())).map_err(failed)?;
    }
    admin.wait_for_leaders(&topics, TIMEOUT).map_err(failed)?;
    let cluster = fixed::cluster_of(&mut admin, &topics.names[0], None);
    let first = broker.facts.bootstrap.split(',').next().unwrap_or_default();
    let connection = Connection::open(first, &broker.security, TIMEOUT).map_err(failed)?;
    let frame = request(args.what, connection, &topics).map_err(failed)?;
    let mut meter = broker.meter()?;
    let (mut responses, mut response_bytes, mut ns) = (0, 0, 0);
    meter.watch.measuring();
    for _ in 0..args.rounds {
        if stop::is_requested() {
            break;
        }
        let (bytes, took_ns) = round(first, &broker.security, args.clients, &frame)
            .map_err(|error| Failure::failed(format!("lookups: {error}")))?;
        responses += u64::from(args.clients);
        response_bytes += bytes;
        ns += took_ns;
    }
    meter.watch.measured();
    let usage = meter.finish(responses);
    for some in chunks() {
        if let Err(error) = admin.delete(&some) {
            eprintln!("warning: {error}");
        }
    }
    Ok(Document {
        target: broker.facts.clone(),
        what: args.what,
        topics: args.topics,
        clients: args.clients,
        rounds: args.rounds,
        seconds: clock::seconds(ns),
        responses,
        response_bytes,
        broker: usage,
        cluster,
    })
}

/// Builds the request frame that every client sends.
fn request(what: LookupKind, connection: Connection, topics: &TopicSet) -> Result<Bytes, ClientError> {
    const TOPIC: i8 = 2;
    if what == LookupKind::Metadata {
        let request =
            MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
        return connection.newest_frame(&request);
    }
    let resource = |name: &String| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: name.clone(),
        configuration_keys: None,
    };
    let resources = topics.names.iter().map(resource).collect();
    connection.newest_frame(&DescribeConfigsRequest { resources, ..Default::default() })
}

/// Connects all clients and sends their requests, then reads the responses. Returns the response bytes and
/// the elapsed nanoseconds.
fn round(address: &str, security: &Security, clients: u32, frame: &[u8]) -> io::Result<(u64, i64)> {
    let mut streams = Vec::with_capacity(clients as usize);
    let started_ns = clock::now_ns();
    for _ in 0..clients {
        let mut stream = connection::connect(address, security, TIMEOUT).map_err(io::Error::other)?;
        stream.write_all(frame)?;
        streams.push(stream);
    }
    let (mut buffer, mut all) = (vec![0; 1 << 18], 0);
    for mut stream in streams {
        let mut prefix = [0; frame::LENGTH_BYTES];
        stream.read_exact(&mut prefix)?;
        let bytes = frame::frame_len(prefix, RESPONSE_BYTES_MAX).map_err(io::Error::other)?;
        let mut left = bytes;
        while left > 0 {
            let len = left.min(buffer.len());
            match stream.read(&mut buffer[..len])? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => left -= read,
            }
        }
        all += bytes as u64;
    }
    Ok((all, clock::now_ns() - started_ns))
}

fn markdown(it: &Document) -> String {
    let what = name_of(it.what);
    let mut text = format!(
        "## lookups: {}, {what} of {} for {} at once, {}\n\n| | | |\n|--|--|--:|\n",
        escaped(&it.target.title()),
        number::with_noun(it.topics, "topic"),
        number::with_noun(it.clients, "client"),
        number::with_noun(it.rounds, "round")
    );
    let mut row = |name: &str, unit: &str, value: f64| {
        let _ = writeln!(text, "| {name} | {unit} | {} |", number::plain(value));
    };
    row("responses", "1/s", it.responses as f64 / it.seconds);
    row("response size", "KiB", it.response_bytes as f64 / it.responses.max(1) as f64 / 1024.0);
    if let Some(broker) = &it.broker {
        let cpu_us = broker.cost.cpu_us_per_record;
        row("broker CPU", "µs/response", cpu_us);
        row("responses per broker CPU second", "", 1e6 / cpu_us);
        row("broker memory before", "MiB", broker.resident_before_bytes as f64 / 1_048_576.0);
        if broker.cost.source == CostSource::Proc {
            row("broker memory, peak", "MiB", broker.cost.peak_resident_bytes as f64 / 1_048_576.0);
        }
        let _ = write!(text, "\n{CPU_SCOPE}");
    }
    format!("{text}\n\nConditions: {}.\n", escaped(&fixed::describe(None, it.cluster, &it.target)))
}
