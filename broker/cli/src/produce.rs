//! `millstream produce`: produces one record per input line.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use protocol::records::compression::Codec;

use self::input::Input;
use self::line_format::LineFormat;
use self::sender::{Sender, Settings};
use crate::brokers::Brokers;
use crate::escapes::unescape;
use crate::failure::Failure;
use crate::progress::{Progress, Unit};

mod input;
mod line_format;
mod sender;

#[derive(clap::Args)]
#[command(
    after_help = "Each line is one record. Without --partition, records with equal keys go to the same partition, \
         chosen as by Kafka's default partitioner. The command exits once the broker has acknowledged \
         all records.\n\nExamples:\n  echo hello | millstream produce greetings\n  millstream produce \
         users -K : <<< 'alice:{\"age\": 30}'\n  echo 'alice:' | millstream produce users -K : \
         -Z                  # a tombstone\n  millstream produce logs --file access.log -z zstd -H \
         source=web\n  millstream consume orders -e -J | millstream produce copy --json  # with keys, \
         headers and timestamps"
)]
pub struct Arguments {
    /// The topic to produce to; created if the broker has auto.create.topics.enable
    topic: String,
    #[command(flatten)]
    brokers: Brokers,
    /// Read from a file instead of standard input; may be repeated
    #[arg(long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Split each line into key and payload at the first occurrence of this delimiter; escapes such as \t and
    /// \x1f are supported
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = bytes, conflicts_with = "json")]
    key_delimiter: Option<Bytes>,
    /// The key for records that have none
    #[arg(short, long, value_name = "TEXT")]
    key: Option<String>,
    /// Add a header to every record; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<Header>,
    /// Send all records to this partition
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    compression: Codec,
    /// Acknowledgement to wait for: all (all in-sync replicas), 1 (the leader) or 0 (none)
    #[arg(long, default_value = "all", value_parser = acks, allow_hyphen_values = true)]
    acks: i16,
    /// Parse lines as JSON in the format of `consume -J` (key, payload, headers, partition, ts); empty lines
    /// are skipped
    #[arg(long)]
    json: bool,
    /// Send empty payloads and keys as null
    #[arg(short = 'Z', long)]
    null: bool,
    /// Disable idempotence; a retry may then write a record twice
    #[arg(long)]
    no_idempotence: bool,
    /// The batch size per partition
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 10)]
    batch_bytes: usize,
    /// Print the partition and offsets of each batch
    #[arg(short, long)]
    verbose: bool,
}

#[derive(Clone, Debug)]
struct Bytes(Vec<u8>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Header(Vec<u8>, Option<Vec<u8>>);

const ACKS_ALL: i16 = -1;

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let line_format = LineFormat {
        is_json: arguments.json,
        key_delimiter: arguments.key_delimiter.as_ref().map(|Bytes(bytes)| bytes.clone()),
        key: arguments.key.as_ref().map(|key| key.clone().into_bytes()),
        headers: arguments.headers.iter().map(|Header(name, value)| (name.clone(), value.clone())).collect(),
        partition: arguments.partition,
        is_empty_null: arguments.null,
    };
    let client = arguments.brokers.connect()?;
    let settings = Settings {
        codec: arguments.compression,
        acks: arguments.acks,
        is_idempotent: arguments.acks == ACKS_ALL && !arguments.no_idempotence,
        batch_bytes: arguments.batch_bytes,
        is_verbose: arguments.verbose,
    };
    let mut sender = Sender::open(client, &arguments.topic, settings)?;
    let inputs = Input::all(&arguments.files)?;
    let is_quiet = arguments.verbose || arguments.files.is_empty();
    let mut progress = if is_quiet { Progress::hidden() } else { Progress::new(Unit::Bytes) };
    progress.set_total(inputs.iter().map(Input::bytes).sum());
    for mut input in inputs {
        while let Some(line) = input.next_line()? {
            progress.advance(line.len() as u64 + 1);
            if arguments.json && line.trim_ascii().is_empty() {
                continue;
            }
            let record = line_format
                .record(line)
                .map_err(|why| Failure::failed(format!("{}: {why}", input.location())))?;
            sender.push(&record)?;
            if input.would_block() {
                sender.flush()?;
            }
        }
    }
    sender.flush()?;
    progress.finish();
    if arguments.verbose || io::stderr().is_terminal() {
        let (records, s) = (sender.sent(), if sender.sent() == 1 { "" } else { "s" });
        // Informational only, so a write error is ignored. The exit code reports success.
        let _ = writeln!(io::stderr(), "{records} record{s} to {}", arguments.topic);
    }
    Ok(())
}

fn bytes(text: &str) -> Result<Bytes, String> {
    match unescape(text)? {
        bytes if bytes.is_empty() => Err("the delimiter must not be empty".to_owned()),
        bytes => Ok(Bytes(bytes)),
    }
}

/// Parses `NAME=VALUE`. Without `=`, the value is null.
fn header(text: &str) -> Result<Header, String> {
    let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
    if name.is_empty() {
        return Err("expected NAME=VALUE".to_owned());
    }
    Ok(Header(name.as_bytes().to_vec(), value.map(|value| value.as_bytes().to_vec())))
}

fn codec(name: &str) -> Result<Codec, String> {
    Codec::from_name(name).ok_or_else(|| "expected none, gzip, snappy, lz4 or zstd".to_owned())
}

fn acks(text: &str) -> Result<i16, String> {
    match text {
        "all" | "-1" => Ok(ACKS_ALL),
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
