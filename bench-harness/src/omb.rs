//! The `import-omb` command: converts an OpenMessaging Benchmark (OMB) workload and its Kafka or Redpanda
//! driver file into a workload file.
//!
//! Settings without an equivalent are reported, both in the output file and on standard error.

mod driver;
mod yaml;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use crate::client::group::Protocol;
use crate::failure::Failure;
use crate::report::file_name;
use crate::toml_file::{self, Problem};
use crate::workload::check::{CLIENTS_MAX, VALUE_BYTES_MIN};
use crate::workload::{Arrivals, Consume, Keys, Produce, Records, StartPosition, Topics, Workload};
use yaml::Entry;

/// Convert an OpenMessaging Benchmark workload into a workload file.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Settings that cannot be converted are reported. The values of the driver's unknown
settings are left out, because they may be secrets. Each subscription becomes a group.")]
pub(crate) struct Args {
    /// The workload's YAML file.
    file: PathBuf,
    /// The Kafka or Redpanda driver's YAML file: acks, linger, batch size, codec, topic settings.
    #[arg(long)]
    driver: Option<PathBuf>,
    /// Output file; defaults to standard output.
    #[arg(long, short)]
    output: Option<PathBuf>,
}

/// The result of a conversion.
#[derive(Clone, Debug, PartialEq)]
struct Converted {
    workload: Workload,
    /// Messages about settings that were dropped or changed.
    notes: Vec<String>,
    has_default_warm_up: bool,
}

/// OMB settings that are ignored, each with the reason.
const IGNORED: &[(&str, &str)] = &[
    ("randomizedPayloadPoolSize", "the harness generates its own payloads"),
    ("messageRateReceivedForSubscription", "consumers read everything"),
    ("producerStartRate", "a run has a fixed rate; use `sweep` to search for the highest one"),
    ("acceptableBacklog", "a run has a fixed rate; use `sweep` to search for the highest one"),
    ("producerIncrementRate", "a run has a fixed rate; use `sweep` to measure several rates"),
    ("producerIncrementSeconds", "a run has a fixed rate; use `sweep` to measure several rates"),
    ("producerPauseBeforeDrain", "producers do not pause"),
    ("producerPauseDuringDrain", "producers do not pause"),
    ("backlogDrainRatio", "a run has a fixed duration"),
    ("logHistograms", "histograms are always kept"),
    ("sampleRateMillis", "statistics are kept for every second"),
];

/// The number of distinct keys that OMB generates.
const KEYS: u64 = 10_000;
const WARM_UP_MINUTES: f64 = 1.0;
/// The rate with which OMB's own workloads ask for the maximum.
const UNLIMITED_RATE: f64 = 1e7;

pub(crate) fn main(args: Args) -> Result<(), Failure> {
    let read = |path: &PathBuf| {
        security::text::read(path).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
    };
    let path = args.file.display().to_string();
    let mut converted = convert(&path, &read(&args.file)?)?;
    if let Some(driver) = &args.driver {
        driver::apply(&driver.display().to_string(), &read(driver)?, &mut converted)?;
    } else {
        converted.notes.push(
            "no --driver: acks, linger, batch size and topic settings use this program's defaults".into(),
        );
    }
    let violations = converted.workload.check();
    if !violations.is_empty() {
        let lines = violations.iter().map(|violation| format!("{path}: {violation}"));
        return Err(Failure::usage(lines.collect::<Vec<_>>().join("\n")));
    }
    for note in &converted.notes {
        eprintln!("note: {note}");
    }
    let text = to_toml(&converted)?;
    match &args.output {
        None => print!("{text}"),
        Some(output) => fs::write(output, text).map_err(|error| Failure::of_file(output, error))?,
    }
    Ok(())
}

fn to_toml(converted: &Converted) -> Result<String, Failure> {
    let mut text = String::new();
    for note in &converted.notes {
        let _ = writeln!(text, "# {}", note.replace('\n', " "));
    }
    let body = toml::to_string(&converted.workload)
        .map_err(|error| Failure::failed(format!("failed to serialize the workload as TOML: {error}")))?;
    Ok(text + &body)
}

fn convert(path: &str, text: &str) -> Result<Converted, Problem> {
    let fields = Fields { path, entries: yaml::parse(path, text)? };
    fields.reject_unknown()?;
    let mut notes = Vec::new();
    for (key, why) in IGNORED {
        if fields.find(key).is_some() {
            notes.push(format!("`{key}` is ignored: {why}"));
        }
    }
    let name = fields.required("name")?.value.clone();
    let topics = topics(&fields, &mut notes)?;
    let records = records(&fields, &mut notes)?;
    let produce = produce(&fields, topics.count, &mut notes)?;
    let consume = consume(&fields, topics.count, records.bytes, &mut notes)?;
    let workload = Workload {
        about: format!("Converted from the OpenMessaging Benchmark workload {}.", file_name(path)),
        name,
        duration_s: 60.0 * fields.required_number::<f64>("testDurationMinutes")?,
        warm_up_s: 60.0 * fields.number("warmupDurationMinutes")?.unwrap_or(WARM_UP_MINUTES),
        seed: 0,
        topics,
        records,
        produce,
        consume,
    };
    Ok(Converted { workload, notes, has_default_warm_up: fields.find("warmupDurationMinutes").is_none() })
}

fn topics(fields: &Fields<'_>, notes: &mut Vec<String>) -> Result<Topics, Problem> {
    let names = |key: &str| -> BTreeSet<String> {
        let lists = ["existingTopicList", key].into_iter().filter_map(|key| fields.find(key));
        lists.flat_map(|list| list.value.lines()).map(str::to_owned).collect()
    };
    let (written, read) = (names("existingProduceTopicList"), names("existingConsumeTopicList"));
    let has_producers = fields.number("producersPerTopic")? != Some(0_u32);
    if has_producers && written != read {
        notes.push(
            "existingConsumeTopicList is ignored: consumers read the topics that producers write".into(),
        );
    }
    let existing = Vec::from_iter(if has_producers { written } else { read });
    if !existing.is_empty() {
        return Ok(Topics { count: existing.len() as u32, existing, ..Topics::default() });
    }
    Ok(Topics {
        count: fields.number("topics")?.unwrap_or(1),
        partitions: fields.number("partitionsPerTopic")?.unwrap_or(1),
        ..Topics::default()
    })
}

/// Returns how many sets of `each` clients there are: one per topic, unless that is too many clients.
fn client_sets(kind: &str, each: u32, topics: u32, notes: &mut Vec<String>) -> u32 {
    let all = u64::from(each) * u64::from(topics);
    if all <= u64::from(CLIENTS_MAX) {
        return topics;
    }
    notes.push(format!(
        "{all} {kind} exceed the limit of {CLIENTS_MAX}: {each} use all {topics} topics instead"
    ));
    1
}

fn records(fields: &Fields<'_>, notes: &mut Vec<String>) -> Result<Records, Problem> {
    let mut bytes: u32 = fields.required_number("messageSize")?;
    if bytes < VALUE_BYTES_MIN {
        notes.push(format!(
            "messageSize {bytes} was raised to {VALUE_BYTES_MIN}: a value must hold a sequence number, a \
             timestamp and a checksum"
        ));
        bytes = VALUE_BYTES_MIN;
    }
    let mut randomness = 1.0;
    if fields.boolean("useRandomizedPayloads")? {
        randomness = fields.number("randomBytesRatio")?.unwrap_or(0.0);
    } else if let Some(file) = fields.find("payloadFile") {
        notes.push(format!("payloadFile {} is not read: values are random bytes", file.value));
    }
    let keys = match fields.find("keyDistributor") {
        None => Keys::None,
        Some(entry) => match entry.value.as_str() {
            "NO_KEY" => Keys::None,
            "KEY_ROUND_ROBIN" | "RANDOM_NANO" => {
                notes.push(format!(
                    "keyDistributor {}: each record gets one of {KEYS} keys at random",
                    entry.value
                ));
                Keys::Uniform { count: KEYS }
            }
            other => return Err(entry.problem(format!("unknown keyDistributor `{other}`"))),
        },
    };
    Ok(Records { bytes, keys, randomness })
}

fn produce(fields: &Fields<'_>, topics: u32, notes: &mut Vec<String>) -> Result<Produce, Problem> {
    let each: u32 = fields.number("producersPerTopic")?.unwrap_or(1);
    if each == 0 {
        return Ok(Produce { producers: 0, arrivals: Arrivals::Max, ..Produce::default() });
    }
    let sets = client_sets("producers", each, topics, notes);
    let rate: f64 = fields.required_number("producerRate")?;
    let arrivals = if rate > 0.0 { Arrivals::Fixed } else { Arrivals::Max };
    if arrivals == Arrivals::Max {
        notes.push(
            "producerRate 0 became arrivals = \"max\", where latency mainly reflects queue depth; use \
             `sweep` to find the highest sustainable rate"
                .into(),
        );
    } else if rate >= UNLIMITED_RATE {
        notes.push(format!(
            "producerRate {rate}: a run that falls behind is marked or invalid; for the peak, set arrivals = \
             \"max\" and remove the rate"
        ));
    }
    Ok(Produce {
        producers: sets * each,
        per_topic: sets > 1,
        arrivals,
        rate: (arrivals == Arrivals::Fixed).then_some(rate),
        ..Produce::default()
    })
}

fn consume(
    fields: &Fields<'_>,
    topics: u32,
    record_bytes: u32,
    notes: &mut Vec<String>,
) -> Result<Consume, Problem> {
    let subscriptions: u32 = fields.number("subscriptionsPerTopic")?.unwrap_or(1);
    let members: u32 = fields.number("consumerPerSubscription")?.unwrap_or(1);
    let each = subscriptions.saturating_mul(members);
    if each == 0 {
        return Ok(Consume { consumers: 0, ..Consume::default() });
    }
    let sets = client_sets("consumers", each, topics, notes);
    let backlog_gib: u64 = fields.number("consumerBacklogSizeGB")?.unwrap_or(0);
    // OMB counts an unread record once for each subscription.
    let backlog_records =
        backlog_gib.saturating_mul(1 << 30) / u64::from(record_bytes) / u64::from(subscriptions);
    if backlog_records > 0 {
        notes.push(format!(
            "consumerBacklogSizeGB {backlog_gib}: {backlog_records} records are written in advance; the \
             run stops after its duration, not when they have been read"
        ));
    }
    let from = if backlog_records > 0 { StartPosition::Beginning } else { StartPosition::End };
    Ok(Consume {
        consumers: sets * each,
        group: Some(Protocol::Classic),
        groups: sets * subscriptions,
        per_topic: sets > 1,
        from,
        backlog_records,
        ..Consume::default()
    })
}

/// The settings of one OMB workload file.
struct Fields<'a> {
    path: &'a str,
    entries: Vec<Entry>,
}

const KNOWN: &[&str] = &[
    "name",
    "topics",
    "existingTopicList",
    "existingProduceTopicList",
    "existingConsumeTopicList",
    "partitionsPerTopic",
    "messageSize",
    "useRandomizedPayloads",
    "randomBytesRatio",
    "payloadFile",
    "keyDistributor",
    "subscriptionsPerTopic",
    "consumerPerSubscription",
    "producersPerTopic",
    "producerRate",
    "consumerBacklogSizeGB",
    "testDurationMinutes",
    "warmupDurationMinutes",
];

impl Fields<'_> {
    fn reject_unknown(&self) -> Result<(), Problem> {
        let names = || KNOWN.iter().copied().chain(IGNORED.iter().map(|(key, _)| *key));
        match self.entries.iter().find(|entry| !names().any(|name| name == entry.key)) {
            None => Ok(()),
            Some(entry) if entry.key == "driverClass" => {
                Err(entry.problem("this is a driver file; pass it with --driver".into()))
            }
            Some(entry) => {
                let suggestion = toml_file::did_you_mean(&entry.key, names());
                Err(entry.problem(format!("unknown setting `{}`{suggestion}", entry.key)))
            }
        }
    }

    fn find(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.key == key)
    }

    fn required(&self, key: &str) -> Result<&Entry, Problem> {
        self.find(key).ok_or_else(|| Problem {
            path: self.path.to_owned(),
            line: 1,
            column: 1,
            message: format!("`{key}` is missing"),
        })
    }

    fn required_number<N: std::str::FromStr>(&self, key: &str) -> Result<N, Problem> {
        self.required(key).and_then(number)
    }

    fn number<N: std::str::FromStr>(&self, key: &str) -> Result<Option<N>, Problem> {
        self.find(key).map(number).transpose()
    }

    fn boolean(&self, key: &str) -> Result<bool, Problem> {
        let Some(entry) = self.find(key) else { return Ok(false) };
        match entry.value.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            other => Err(entry.problem(format!("`{key}`: `{other}` is neither true nor false"))),
        }
    }
}

fn number<N: std::str::FromStr>(entry: &Entry) -> Result<N, Problem> {
    let Entry { key, value, .. } = entry;
    let invalid = |_| entry.problem(format!("`{key}`: `{value}` is not a valid number for this setting"));
    // YAML written for Java may use underscores, as in 1_000_000.
    value.replace('_', "").parse().map_err(invalid)
}

#[cfg(test)]
mod tests;
