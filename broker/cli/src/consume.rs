//! `millstream consume`: prints the records of topics, alone or as a member of a consumer or share group.

use std::io::{self, IsTerminal};
use std::time::Duration;

use client::admin::Isolation;
use client::deserializer::Deserializer;
use client::expression::Expression;
use client::group::{GroupSession, MemberSettings};
use schema::Notation;
use schema::framing::Part;
use settings::units::parse_duration;

use self::bounds::{Bound, Bounds, Start};
use self::consumer::{Consumer, Settings};
use self::decoder::{Decoder, DecoderSettings};
use self::printer::OutputFormat;
use self::reader::Reader;
use self::subscription::Subscription;
use self::template::Template;
use self::worker::{Queue, Worker};
use crate::brokers::Brokers;
use crate::escapes::unescape;
use crate::failure::Failure;
use crate::time::{now_ms, parse_time};

mod bounds;
mod consumer;
mod decoder;
mod offset_option;
mod pipe;
mod printer;
mod reader;
mod subscription;
mod template;
mod worker;

#[derive(clap::Args)]
#[command(
    group = clap::ArgGroup::new("subscription").required(true).multiple(true),
    after_help = "Without -f or -J, each payload is printed on its own line. Format tokens: %t topic, %p \
         partition, %o offset, %k key, %s payload, %T timestamp in ms, %h headers, %K and %S length of \
         key and payload (-1 for null), %R payload length as 4 binary bytes, %d delivery count (with \
         --share), %% and \\n \\t \
         \\x1f.\n\nA TIME is 2026-12-26, '2026-12-26 10:00' (local time), 2026-12-26T10:00:00Z, '10m ago', \
         -10m, now, or milliseconds since 1970 (seconds if it has ten digits).\n\nIn a group, the command \
         commits and leaves when it exits, also on SIGINT, SIGTERM and a closed pipe. A second Ctrl-C exits \
         without waiting for that. -X group.id=NAME is the same as --group NAME.\n\nExamples:\n  \
         millstream consume orders -e                    # all existing records, then exit\n  \
         millstream consume orders -o end                # only new records\n  \
         millstream consume orders -o -10 -e             # the last ten of each partition\n  \
         millstream consume orders --since '10m ago' -e\n  \
         millstream consume orders refunds -g billing    # continue where the group stopped\n  \
         millstream consume jobs --share workers         # take records from a queue\n  \
         millstream consume orders --decode              # Avro, Protobuf or JSON Schema as JSON\n  \
         millstream consume orders --filter 'value.total > 100'\n  \
         millstream consume --include 'orders.*' -f '%t %p/%o %k = %s\\n'\n  \
         millstream consume orders -e -J | jq .payload"
)]
pub struct Arguments {
    /// The topics to consume
    #[arg(value_name = "TOPIC", group = "subscription")]
    topics: Vec<String>,
    /// A topic, as in Kafka's tools; may be repeated
    #[arg(short = 't', long = "topic", value_name = "TOPIC", group = "subscription")]
    flagged_topics: Vec<String>,
    /// Consume the topics whose whole name matches this regular expression, also those created later
    #[arg(long, alias = "whitelist", value_name = "PATTERN", group = "subscription")]
    include: Vec<String>,
    /// Treat each TOPIC as a pattern for --include
    #[arg(short, long)]
    regex: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Join this consumer group, continue at its committed offsets and commit what is printed and has left the pipe
    #[arg(short, long, short_alias = 'G', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Work on a queue: join this share group, and accept each record once it is printed and has left the pipe. The group's
    /// settings choose the start position and the isolation level
    #[arg(long, value_name = "GROUP", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["group", "partitions", "isolation", "session_timeout"])]
    share: Option<String>,
    /// With --share, the most records to hold at a time
    #[arg(long, value_name = "N", default_value = "500", requires = "share")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    prefetch: u16,
    /// Start position: beginning, end, OFFSET, -N (N before the end) or s@TIME; e@TIME sets the stop
    /// position; may be given twice
    #[arg(short, long = "offset", value_name = "OFFSET", allow_hyphen_values = true, value_parser = offset_option::parse)]
    offsets: Vec<Bound>,
    /// If a partition lacks the OFFSET, start at its beginning or end instead of failing
    #[arg(long, requires = "offsets")]
    nearest_offset: bool,
    /// Start at the oldest record, which is the default
    #[arg(long)]
    from_beginning: bool,
    /// Start at the first record of this time or later
    #[arg(long, visible_alias = "from", value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    since: Option<i64>,
    /// Stop before the first record of this time or later, or at the current end if there is none
    #[arg(long, alias = "to", value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    until: Option<i64>,
    /// Exit on reaching the offsets at which the partitions ended when the command started; with --share,
    /// when no record is left
    #[arg(short = 'e', long)]
    exit_at_end: bool,
    /// Exit after this many records, not counting those that --filter leaves out
    #[arg(short, long, visible_short_alias = 'n', visible_alias = "max-messages", alias = "num")]
    #[arg(value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit when no record has arrived for this long, such as 10s; a plain number is in milliseconds
    #[arg(long, visible_alias = "timeout-ms", value_name = "DURATION", value_parser = duration)]
    idle_timeout: Option<Duration>,
    /// Consume only these partitions, separated by commas; may be repeated
    #[arg(short, long = "partition", alias = "partitions", value_name = "N", value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(i32).range(0..), conflicts_with = "group")]
    partitions: Vec<i32>,
    /// Format string for each record
    #[arg(short, long, value_name = "FORMAT", value_parser = Template::parse, conflicts_with_all = ["json", "key_delimiter"])]
    format: Option<Template>,
    /// Print each record as a line of JSON, in kcat's format. Bytes that are not UTF-8 become
    /// {"base64": "..."}, and --share adds delivery_count
    #[arg(short = 'J', long)]
    json: bool,
    /// Also print keys, with this delimiter between key and payload
    #[arg(short = 'K', long, value_name = "TEXT", conflicts_with = "json")]
    key_delimiter: Option<String>,
    #[command(flatten)]
    decoding: DecodeOptions,
    /// Print null as NULL
    #[arg(short = 'Z', long)]
    null: bool,
    /// Print as kafka-console-consumer.sh does with this property: print.key, print.value, print.timestamp,
    /// print.partition, print.offset, print.delivery, print.headers, key.separator, line.separator,
    /// headers.separator or null.literal; may be repeated
    #[arg(long = "property", alias = "formatter-property", value_name = "NAME=VALUE")]
    #[arg(conflicts_with_all = ["format", "json", "key_delimiter"])]
    properties: Vec<String>,
    /// Isolation level; read_committed skips the records of open and aborted transactions
    #[arg(long, visible_alias = "isolation-level", value_enum, default_value = "read_committed")]
    isolation: IsolationLevel,
    /// How long the group waits for this member after it is killed
    #[arg(long, value_name = "DURATION", default_value = "45s", value_parser = duration)]
    session_timeout: Duration,
    /// How often to look for new topics and partitions
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = duration)]
    metadata_interval: Duration,
    /// Show no progress bar and no notice at the end of the topic
    #[arg(short, long)]
    quiet: bool,
    /// kcat's flag for unbuffered output. Records are always written as they arrive.
    #[arg(short = 'u', hide = true)]
    _unbuffered: bool,
}

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("decoding")
    .args(["decode", "readable", "key_deserializer", "value_deserializer", "filter"])
    .multiple(true))]
struct DecodeOptions {
    /// Print keys and payloads that have a schema id as JSON, and others unchanged; --decode=key or
    /// --decode=value decodes only one
    #[arg(long, alias = "use-schema-registry", value_name = "PART", value_parser = ["key", "value"])]
    #[arg(num_args = 0..=1, require_equals = true, value_delimiter = ',', default_missing_value = "key,value")]
    decode: Vec<String>,
    /// Like --decode, but print Avro's decimals, dates and times as values, and its unions without their
    /// type
    #[arg(long)]
    readable: bool,
    /// With --readable, print a union's type where another could be meant, which `produce --readable` needs.
    /// This is the default on a terminal
    #[arg(long, requires = "readable")]
    union_labels: bool,
    /// How to read keys: auto, text, json, short, integer, long, float, double, uuid, hex, registry,
    /// consumer_offsets, transaction_state or share_group_state
    #[arg(long, value_name = "NAME")]
    key_deserializer: Option<Deserializer>,
    /// How to read payloads, with the same choices
    #[arg(long, value_name = "NAME")]
    value_deserializer: Option<Deserializer>,
    /// Print only the records that satisfy this, such as 'value.total > 100 and key != "a"'; a group also
    /// commits the others
    #[arg(long, value_name = "EXPRESSION", value_parser = Expression::parse_local, conflicts_with = "share")]
    filter: Option<Expression>,
    /// Succeed, and commit, even if no record has one of the filter's fields
    #[arg(long, requires = "filter")]
    allow_absent_fields: bool,
    /// Report and skip a record that cannot be decoded, instead of stopping
    #[arg(long, alias = "skip-message-on-error", requires = "decoding")]
    skip_undecodable: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
enum IsolationLevel {
    ReadUncommitted,
    ReadCommitted,
}

impl From<IsolationLevel> for Isolation {
    fn from(level: IsolationLevel) -> Self {
        match level {
            IsolationLevel::ReadUncommitted => Self::ReadUncommitted,
            IsolationLevel::ReadCommitted => Self::ReadCommitted,
        }
    }
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut brokers = arguments.brokers.clone();
    let group = group_name(arguments, &mut brokers);
    let given = given_bounds(arguments);
    let bounds = Bounds::of(&given, arguments.exit_at_end).map_err(Failure::usage)?;
    let bounds = bounds.with_nearest(arguments.nearest_offset);
    check_flagged_settings(arguments, group.is_some())?;
    let names = [&arguments.topics[..], &arguments.flagged_topics].concat();
    let subscription = match arguments.regex {
        true => Subscription::new(&[], &[&names[..], &arguments.include].concat(), &arguments.partitions),
        false => Subscription::new(&names, &arguments.include, &arguments.partitions),
    };
    let subscription = subscription.map_err(Failure::usage)?;
    let format = output_format(arguments).map_err(Failure::usage)?;
    let settings = Settings {
        decoder: decoder(&arguments.decoding, format.prints_key(), group.is_some()),
        format,
        count: arguments.count.unwrap_or(u64::MAX),
        idle_timeout: arguments.idle_timeout,
        metadata_interval: arguments.metadata_interval,
        has_start_position: given.iter().any(|bound| matches!(bound, Bound::Start(_))),
        is_quiet: arguments.quiet,
    };
    if let Some(share) = &arguments.share {
        check_share_options(group.as_deref(), &given)?;
        let (records_max, exits_at_end) = (arguments.prefetch, arguments.exit_at_end);
        let queue = Queue { group: share.clone(), subscription, records_max, exits_at_end };
        return Worker::new(brokers.connect()?, queue, settings)?.run();
    }
    let group = group.map(|group| {
        GroupSession::new(MemberSettings {
            group,
            session_timeout_ms: arguments.session_timeout.as_millis().try_into().unwrap_or(i32::MAX),
            metadata_interval_ms: arguments.metadata_interval.as_millis() as u64,
        })
    });
    let mut client = brokers.connect()?;
    let reader = Reader::open(&mut client, subscription, bounds, arguments.isolation.into())?;
    Consumer::new(client, group, settings)?.run(reader)
}

/// A `group.id` counts only on the command line. One in a file is usually an application's, whose partitions
/// the command would take away.
fn group_name(arguments: &Arguments, brokers: &mut Brokers) -> Option<String> {
    if arguments.group.is_some() || !arguments.partitions.is_empty() {
        return arguments.group.clone();
    }
    brokers.take_flagged("group.id").filter(|name| !name.is_empty())
}

fn check_flagged_settings(arguments: &Arguments, is_in_group: bool) -> Result<(), Failure> {
    let brokers = &arguments.brokers;
    if matches!(arguments.isolation, IsolationLevel::ReadCommitted) {
        brokers.refuse_flagged("isolation.level", &["read_committed"], "use --isolation instead")?;
    }
    if given_bounds(arguments).iter().all(|bound| matches!(bound, Bound::Until(_))) {
        let earliest = ["earliest", "smallest", "beginning"];
        brokers.refuse_flagged("auto.offset.reset", &earliest, "use --offset instead")?;
    }
    if is_in_group {
        brokers.refuse_flagged("enable.auto.commit", &["true"], "to commit nothing, omit --group")?;
    }
    Ok(())
}

fn check_share_options(group: Option<&str>, bounds: &[Bound]) -> Result<(), Failure> {
    if group.is_some() {
        return Err(Failure::usage("--share names the group, so it cannot be used with group.id"));
    }
    if !bounds.is_empty() {
        return Err(Failure::usage("a member of a share group cannot choose its position").hint(
            "move the group with `millstream group reset-offsets GROUP --share --topic TOPIC --to WHERE`",
        ));
    }
    Ok(())
}

fn given_bounds(arguments: &Arguments) -> Vec<Bound> {
    let mut given = arguments.offsets.clone();
    given.extend(arguments.from_beginning.then_some(Bound::Start(Start::Beginning)));
    given.extend(arguments.since.map(|time| Bound::Start(Start::Since(time))));
    given.extend(arguments.until.map(Bound::Until));
    given
}

fn decoder(options: &DecodeOptions, prints_key: bool, commits: bool) -> Decoder {
    let printed = prints_key.then_some(Part::Key).into_iter().chain([Part::Value]);
    let deserializers = [options.key_deserializer, options.value_deserializer];
    let is_decoded = |part: &Part| {
        deserializers[*part as usize].is_some()
            || options.decode.iter().any(|it| it == part.name())
            || (options.readable && options.decode.is_empty())
    };
    let has_labels = options.union_labels || io::stdout().is_terminal();
    let readable = if has_labels { Notation::Readable } else { Notation::Unlabeled };
    Decoder::new(DecoderSettings {
        parts: printed.filter(is_decoded).collect(),
        deserializers,
        notation: if options.readable { readable } else { Notation::Standard },
        filter: options.filter.clone(),
        skips_undecodable: options.skip_undecodable,
        allows_absent_fields: options.allow_absent_fields,
        commits,
    })
}

fn output_format(arguments: &Arguments) -> Result<OutputFormat, String> {
    let template = match &arguments.format {
        _ if arguments.json => return Ok(OutputFormat::Json),
        Some(format) => format.clone(),
        None if !arguments.properties.is_empty() => Template::of_properties(&arguments.properties)?,
        None => Template::lines(arguments.key_delimiter.as_deref().map(unescape).transpose()?),
    };
    Ok(OutputFormat::Text { template, shows_null: arguments.null })
}

/// Also reads `10m` as `10m ago`, as `docker logs --since` and `kubectl logs --since` do.
fn time(text: &str) -> Result<i64, String> {
    // As milliseconds, these are in the first days of 1970. A duration or a year was meant.
    if matches!(text.parse::<u32>(), Ok(1..10_000_000)) {
        return Err(format!("{text} has no unit; write for example {text}s, {text}m or a date"));
    }
    parse_time(text, now_ms())
        .or_else(|error| parse_time(&format!("{text} ago"), now_ms()).map_err(|_| error))
}

fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text, Duration::from_millis(1))
}
