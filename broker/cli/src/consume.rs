//! `millstream consume`: prints the records of a topic, without joining a consumer group.

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;

use client::admin::{IfMissing, Isolation};

use crate::bounds::{Bound, Bounds};
use crate::brokers::Brokers;
use crate::envelope::{Envelope, Headers, Text};
use crate::escapes::unescape;
use crate::failure::Failure;
use crate::output::Output;
use crate::progress::{Progress, Unit};
use reader::{Consumed, Reader};
use template::Template;

mod reader;
mod template;

#[derive(clap::Args)]
#[command(
    after_help = "Without -f or -J, each payload is printed on its own line. Format tokens: %t topic, %p \
         partition, %o offset, %k key, %s payload, %T timestamp in ms, %h headers, %K and %S length of \
         key and payload (-1 for null), %R payload length as 4 binary bytes, %% and \\n \\t \
         \\x1f.\n\nExamples:\n  millstream consume orders -e                          # all existing \
         records, then exit\n  millstream consume orders -o end                      # only new \
         records\n  millstream consume orders -o -10 -e                   # the last ten of each \
         partition\n  millstream consume orders -o s@1700000000000 -c 100   # 100 records from a \
         timestamp on\n  millstream consume orders -e -f '%p/%o %k = %s\\n'\n  millstream consume orders \
         -e -J | jq .payload"
)]
pub struct Arguments {
    /// The topic to consume
    topic: String,
    #[command(flatten)]
    brokers: Brokers,
    /// Start position: beginning, end, OFFSET, -N (N before the end) or s@MS (from a timestamp); e@MS sets
    /// the stop position; may be given twice
    #[arg(short, long = "offset", value_name = "OFFSET", allow_hyphen_values = true, value_parser = Bound::parse)]
    offsets: Vec<Bound>,
    /// Exit on reaching the offsets at which the partitions ended when the command started
    #[arg(short = 'e', long)]
    exit_at_end: bool,
    /// Exit after this many records
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Consume only this partition; may be repeated
    #[arg(short, long = "partition", value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Format string for each record
    #[arg(short, long, value_name = "FORMAT", value_parser = Template::parse, conflicts_with_all = ["json", "key_delimiter"])]
    format: Option<Template>,
    /// Print each record as a line of JSON, in kcat's format
    #[arg(short = 'J', long)]
    json: bool,
    /// Also print keys, with this delimiter between key and payload
    #[arg(short = 'K', long, value_name = "TEXT", conflicts_with = "json")]
    key_delimiter: Option<String>,
    /// Print null as NULL
    #[arg(short = 'Z', long)]
    null: bool,
    /// Isolation level; read_committed skips the records of open and aborted transactions
    #[arg(long, value_enum, default_value = "read_committed")]
    isolation: IsolationLevel,
}

/// How records are printed.
enum OutputFormat {
    Text(Template),
    Json,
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
    let bounds = Bounds::of(&arguments.offsets, arguments.exit_at_end).map_err(Failure::usage)?;
    let form = form(arguments).map_err(Failure::usage)?;
    let mut client = arguments.brokers.connect()?;
    let topic = client.topic(&arguments.topic, IfMissing::Fail)?;
    let partitions = selected(arguments, topic.partitions.iter().map(|partition| partition.index).collect())?;
    let mut reader = Reader::open(client, topic, &partitions, &bounds, arguments.isolation.into())?;
    let mut output = Output::stdout();
    let mut left = arguments.count.unwrap_or(u64::MAX);
    let mut progress = Progress::beside_output(Unit::Records);
    let mut shows_wait_notice = io::stderr().is_terminal();
    if let Some(all) = reader.offsets_left() {
        progress.set_total(all.min(left));
    } else {
        progress = Progress::hidden();
    }
    while reader.has_more() && left > 0 {
        let before = left;
        reader.poll(&mut |consumed| {
            print(&mut output, &form, &arguments.topic, arguments.null, consumed)?;
            left -= 1;
            Ok(if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        progress.suspend(|| output.flush())?;
        progress.advance(before - left);
        if shows_wait_notice && before == left && reader.has_more() {
            // Shown only on a terminal, where a user might wonder why nothing happens.
            let _ = writeln!(io::stderr(), "(at the end, waiting for more; Ctrl-C stops)");
            shows_wait_notice = false;
        }
    }
    progress.finish();
    output.flush()
}

fn form(arguments: &Arguments) -> Result<OutputFormat, String> {
    if arguments.json {
        return Ok(OutputFormat::Json);
    }
    if let Some(format) = &arguments.format {
        return Ok(OutputFormat::Text(format.clone()));
    }
    let delimiter = arguments.key_delimiter.as_deref().map(unescape).transpose()?;
    Ok(OutputFormat::Text(Template::lines(delimiter)))
}

fn selected(arguments: &Arguments, all: Vec<i32>) -> Result<Vec<i32>, Failure> {
    if let Some(missing) = arguments.partitions.iter().find(|partition| !all.contains(partition)) {
        let text = format!("topic {} has no partition {missing}", arguments.topic);
        return Err(Failure::failed(text)
            .hint(format!("list its partitions with `millstream topic describe {}`", arguments.topic)));
    }
    if arguments.partitions.is_empty() {
        return Ok(all);
    }
    let mut selected = arguments.partitions.clone();
    selected.sort_unstable();
    selected.dedup();
    Ok(selected)
}

fn print(
    output: &mut Output<'_>,
    form: &OutputFormat,
    topic: &str,
    shows_null: bool,
    consumed: &Consumed<'_>,
) -> Result<(), Failure> {
    match form {
        OutputFormat::Text(template) => {
            let mut line = Vec::new();
            template.render(topic, consumed, shows_null, &mut line);
            output.bytes(&line)
        }
        OutputFormat::Json => output.json(&Envelope {
            topic,
            partition: consumed.partition,
            offset: consumed.offset,
            tstype: if consumed.is_log_append_time { "logappend" } else { "create" },
            ts: consumed.timestamp,
            broker: consumed.leader,
            headers: Headers(consumed.record.headers().map(|header| (header.key, header.value)).collect()),
            key: Text(consumed.record.key),
            payload: Text(consumed.record.value),
        }),
    }
}
