//! `millstream produce`: produces one record per input line.

use std::io::{self, IsTerminal, Write};
use std::ops::Range;
use std::path::PathBuf;

use client::producer::{ALL_IN_SYNC_REPLICAS, ProducerSettings};
use protocol::records::compression::Codec;
use settings::units::parse_bytes;

use self::encoding::{Encoders, SchemaOptions};
use self::input::Input;
use self::line_format::LineFormat;
use self::lines::send_lines;
use self::partitioner::{KeyHash, Partitioner};
use self::receipt::Position;
use self::sender::Sender;
use crate::brokers::Brokers;
use crate::escapes::unescape;
use crate::failure::Failure;
use crate::progress::{Progress, Unit};
use crate::properties::Properties;

mod encoding;
mod input;
mod line_format;
mod lines;
mod partitioner;
mod receipt;
mod sender;
mod topic_limits;

#[derive(clap::Args)]
#[command(
    after_help = "Each line is one record, without its LF or CRLF. At an invalid line, the command sends \
         the lines before it and stops. Without --partition, records with equal keys go to the same \
         partition, chosen as by --partitioner, and records without a key go to each partition \
         in turn. The command exits once the broker has acknowledged all records. If it stops earlier, it \
         reports how many were acknowledged and at which line to resume.\n\nExamples:\n  \
         echo hello | millstream produce greetings\n  \
         millstream produce users -K : <<< 'alice:{\"age\": 30}'\n  \
         echo 'alice:' | millstream produce users -K : -Z   # a tombstone\n  \
         millstream produce orders --schema latest --file orders.jsonl\n  \
         millstream produce logs --file access.log -z zstd -H source=web\n  \
         millstream consume orders -e -J | millstream produce copy --json --ignore-partitions"
)]
pub struct Arguments {
    /// The topic to produce to; created if the broker has auto.create.topics.enable
    #[arg(required_unless_present = "flagged_topic")]
    topic: Option<String>,
    /// The topic, as in Kafka's tools
    #[arg(short = 't', long = "topic", value_name = "TOPIC", conflicts_with = "topic")]
    flagged_topic: Option<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Read from a file instead of standard input, which is -; may be repeated
    #[arg(long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Send each file, or all of standard input, as one record, byte for byte
    #[arg(long, conflicts_with_all = ["json", "key_delimiter", "properties"])]
    whole_file: bool,
    /// Skip the lines of the first input before this one, to resume after a failure
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    from_line: u64,
    /// Split each line into key and payload at the first occurrence of this delimiter; escapes such as \t and
    /// \x1f are supported, and blank lines are skipped
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = bytes, conflicts_with = "json")]
    key_delimiter: Option<Bytes>,
    /// parse.key=true, key.separator=TEXT and ignore.error=true, as for kafka-console-producer.sh; the last
    /// is the same as --allow-keyless
    #[arg(long = "property", alias = "reader-property", value_name = "NAME=VALUE")]
    #[arg(conflicts_with_all = ["json", "key_delimiter"])]
    properties: Vec<String>,
    /// The key for records that have none
    #[arg(short, long, value_name = "TEXT")]
    key: Option<String>,
    /// Add a header to every record, as NAME=VALUE or NAME:VALUE; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<Header>,
    /// Send all records to this partition
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Place keys as this client does by default: java (murmur2) or librdkafka (CRC-32)
    #[arg(long, value_name = "CLIENT", default_value = "java", value_parser = key_hash)]
    partitioner: KeyHash,
    /// Ignore the partitions in JSON input, and choose them by key or in turn; a topic with one partition
    /// does not need this
    #[arg(long, alias = "ignore-partition", requires = "json")]
    ignore_partitions: bool,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(short = 'z', long, alias = "compression-codec", value_name = "CODEC", default_value = "none", value_parser = codec)]
    compression: Codec,
    /// Acknowledgement to wait for: all (all in-sync replicas), 1 (the leader) or 0 (none)
    #[arg(long, alias = "request-required-acks", default_value = "all")]
    #[arg(value_parser = acks, allow_hyphen_values = true)]
    acks: i16,
    /// Parse lines as JSON in the format of `consume -J` (key, payload, headers, partition, ts); empty lines
    /// are skipped
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    schemas: SchemaOptions,
    /// Send empty payloads and keys as null; with --json, a missing payload
    #[arg(short = 'Z', long, alias = "tombstone")]
    null: bool,
    /// Send a line that lacks the key delimiter without a key
    #[arg(long)]
    allow_keyless: bool,
    /// Send JSON records whose ts is older than the topic's retention, or seems to count seconds
    #[arg(long, requires = "json")]
    allow_old_timestamps: bool,
    /// Read -H a:b=c as a header named a:b
    #[arg(long, requires = "headers")]
    allow_header_colons: bool,
    /// Disable idempotence; a retry may then write a record twice
    #[arg(long)]
    no_idempotence: bool,
    /// The batch size per partition, such as 64KiB or 1MB
    #[arg(long, alias = "batch-size", value_name = "SIZE", default_value = "256KiB", value_parser = parse_bytes)]
    batch_bytes: u64,
    /// Print the partition and offsets of each batch
    #[arg(short, long)]
    verbose: bool,
}

#[derive(Clone, Debug)]
struct Bytes(Vec<u8>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Header(Vec<u8>, Option<Vec<u8>>);

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let topic = arguments.topic.as_ref().or(arguments.flagged_topic.as_ref()).expect("clap requires a topic");
    let mut format = line_format(arguments).map_err(Failure::usage)?;
    arguments.brokers.refuse_flagged("transactional.id", &[], "`produce` has no transactions; remove it")?;
    for name in ["partitioner", "partitioner.class"] {
        arguments.brokers.refuse_flagged(name, &[], "use --partitioner or --partition instead")?;
    }
    // Order: opening the sender may create the topic, which a missing file or schema must not do.
    let mut inputs = Input::all(&arguments.files, arguments.whole_file, arguments.json)?;
    let mut client = arguments.brokers.connect()?;
    format.encoders = arguments.schemas.encoders(&mut client, topic)?;
    let settings = ProducerSettings {
        codec: arguments.compression,
        acks: arguments.acks,
        is_idempotent: arguments.acks == ALL_IN_SYNC_REPLICAS && !arguments.no_idempotence,
        batch_bytes: arguments.batch_bytes.try_into().unwrap_or(usize::MAX),
        on_acknowledged: arguments.verbose.then_some(print_batch),
        ..ProducerSettings::default()
    };
    let mut sender = Sender::open(client, topic, settings)?;
    let is_quiet = arguments.verbose || inputs.iter().any(|input| input.bytes() == 0);
    let mut progress = if is_quiet { Progress::hidden() } else { Progress::new(Unit::Bytes) };
    progress.set_total(inputs.iter().map(Input::bytes).sum());
    let (mut next, mut partitioner) =
        (Position { input: 0, line: 1 }, Partitioner::new(arguments.partitioner));
    let read = inputs.iter_mut().enumerate().try_for_each(|(index, input)| {
        next = Position { input: index, line: if index == 0 { arguments.from_line } else { 1 } };
        send_lines(input, &format, &mut partitioner, &mut sender, &mut next, &mut progress)
    });
    // The lines before a bad one are sent too. If that fails, its failure comes first in the input.
    let result = sender.flush().and(read);
    progress.finish();
    let receipt = sender.into_receipt(next);
    if let Err(mut failure) = result {
        if let Failure::Error { text, .. } = &mut failure {
            let names: Vec<&str> = inputs.iter().map(Input::name).collect();
            *text = format!("{text}\n  {}", receipt.describe(&names, arguments.acks != 0));
        }
        return Err(failure);
    }
    if arguments.verbose || io::stderr().is_terminal() {
        let (records, s) = (receipt.acknowledged, if receipt.acknowledged == 1 { "" } else { "s" });
        // Informational only, so a write error is ignored. The exit code reports success.
        let _ = writeln!(io::stderr(), "{records} record{s} to {topic}");
    }
    Ok(())
}

fn print_batch(topic: &str, partition: i32, offsets: Range<i64>, bytes: usize) {
    // Informational only, so a write error is ignored.
    let _ = writeln!(
        io::stderr(),
        "{topic} [{partition}] {}..={}, {bytes} bytes",
        offsets.start,
        offsets.end - 1
    );
}

fn line_format(arguments: &Arguments) -> Result<LineFormat, String> {
    let mut properties = Properties::parse(&arguments.properties)?;
    let separator = properties.bytes("key.separator", "\t")?;
    let separator = properties.flag("parse.key", false)?.then_some(separator);
    let allows_keyless = properties.flag("ignore.error", false)? || arguments.allow_keyless;
    properties.finish()?;
    if separator.as_ref().is_some_and(Vec::is_empty) {
        return Err("key.separator must not be empty".to_owned());
    }
    let with_colon = arguments.headers.iter().find(|Header(name, _)| name.contains(&b':'));
    if let Some(Header(name, _)) = with_colon.filter(|_| !arguments.allow_header_colons) {
        return Err(format!(
            "-H splits at the first `=`, so a header would be named `{}`; add --allow-header-colons if that \
             is meant, or write `=` after the name",
            String::from_utf8_lossy(name)
        ));
    }
    Ok(LineFormat {
        is_json: arguments.json,
        key_delimiter: arguments.key_delimiter.as_ref().map(|Bytes(bytes)| bytes.clone()).or(separator),
        allows_keyless,
        allows_old_timestamps: arguments.allow_old_timestamps,
        key: arguments.key.as_ref().map(|key| key.clone().into_bytes()),
        headers: arguments.headers.iter().map(|Header(name, value)| (name.clone(), value.clone())).collect(),
        partition: arguments.partition,
        ignores_partitions: arguments.ignore_partitions,
        is_empty_null: arguments.null,
        encoders: Encoders::default(),
    })
}

fn bytes(text: &str) -> Result<Bytes, String> {
    match unescape(text)? {
        bytes if bytes.is_empty() => Err("the delimiter must not be empty".to_owned()),
        bytes => Ok(Bytes(bytes)),
    }
}

/// Parses `NAME=VALUE`, or else rpk's `NAME:VALUE`. A name alone has a null value.
fn header(text: &str) -> Result<Header, String> {
    let split = text.split_once('=').or_else(|| text.split_once(':'));
    let (name, value) = split.map_or((text, None), |(name, value)| (name, Some(value)));
    if name.is_empty() {
        return Err("expected NAME=VALUE".to_owned());
    }
    Ok(Header(name.as_bytes().to_vec(), value.map(|value| value.as_bytes().to_vec())))
}

fn codec(name: &str) -> Result<Codec, String> {
    Codec::from_name(name).ok_or_else(|| "expected none, gzip, snappy, lz4 or zstd".to_owned())
}

fn key_hash(client: &str) -> Result<KeyHash, String> {
    match client {
        "java" | "murmur2_random" => Ok(KeyHash::Murmur2),
        "librdkafka" | "consistent_random" => Ok(KeyHash::Crc32),
        _ => Err("expected java or librdkafka".to_owned()),
    }
}

fn acks(text: &str) -> Result<i16, String> {
    match text {
        "all" | "-1" => Ok(ALL_IN_SYNC_REPLICAS),
        "1" => Ok(1),
        "0" => Ok(0),
        _ => Err("expected all, 1 or 0".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_split_at_the_first_equals_sign() {
        let some = |value: &str| Some(value.as_bytes().to_vec());
        assert_eq!(header("a=b=c"), Ok(Header(b"a".to_vec(), some("b=c"))));
        assert_eq!(header("a="), Ok(Header(b"a".to_vec(), some(""))));
        assert_eq!(header("a"), Ok(Header(b"a".to_vec(), None)));
        assert_eq!(header("a:b:c"), Ok(Header(b"a".to_vec(), some("b:c"))));
        assert_eq!(header("a:b=c"), Ok(Header(b"a:b".to_vec(), some("c"))));
        assert!(header("=b").is_err());
    }

    #[test]
    fn acks_and_codecs_have_kafkas_names() {
        assert_eq!((acks("all"), acks("-1"), acks("1"), acks("0")), (Ok(-1), Ok(-1), Ok(1), Ok(0)));
        assert!(acks("2").is_err());
        assert_eq!(codec("zstd"), Ok(Codec::Zstd));
        assert!(codec("brotli").is_err());
    }
}
