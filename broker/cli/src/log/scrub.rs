//! `millstream log scrub`: has running brokers check their stored data now, and lists what they found.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use client::Client;
use client::admin::IfMissing;
use client::admin::scrub::{Damage, DamageReport};
use client::error::ClientError;
use client::omissions::OmissionReason;
use indicatif::{HumanBytes, HumanDuration};
use protocol::messages::{ScrubRequest, ScrubResponse};
use serde::Serialize;

use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table, cell, count, format_time, remark};
use crate::progress::{Progress, Unit};
use crate::selection::running_brokers;

#[derive(clap::Args)]
#[command(
    after_help = "Brokers read their replicas at up to `scrub_byte_rate`, and repair what they can. They continue if \
         this command is interrupted. Exits with 1 if damage remains, or if a broker cannot be scrubbed, such \
         as one of Apache Kafka. For the directories of a stopped broker, use `millstream log verify`.

Examples:
  millstream log scrub --topic orders
  millstream log scrub --broker 2 --no-wait
  millstream log scrub --status --json | jq '.damaged[]'"
)]
pub struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    /// Scrub and list only this topic; may be repeated
    #[arg(short, long = "topic", value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Scrub only this broker; may be repeated [default: all brokers]
    #[arg(long = "broker", value_name = "ID", value_delimiter = ',')]
    ids: Vec<i32>,
    /// Start nothing, and show the progress and what is known so far
    #[arg(long)]
    status: bool,
    /// Start the scrub, and return without waiting for its end
    #[arg(long, conflicts_with = "status")]
    no_wait: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    brokers: Vec<Row>,
    #[serde(flatten)]
    report: DamageReport,
    #[serde(flatten)]
    completeness: Completeness,
}

/// The progress of a broker's requested scrubs.
#[derive(Serialize)]
struct Row {
    id: i32,
    is_scrubbing: bool,
    partitions: i32,
    partitions_done: i32,
    bytes: u64,
    bytes_done: u64,
    /// The age of the oldest data that has not been checked.
    unchecked_ms: u64,
    /// 0 if only requested scrubs run.
    period_ms: i64,
}

/// Each broker's latest response.
type States = BTreeMap<i32, ScrubResponse>;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the progress is printed where no bar can be drawn.
const REMARK_INTERVAL: Duration = Duration::from_secs(10);

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (mut client, mut completeness) = (arguments.brokers.connect()?, Completeness::default());
    let mut states = start(&mut client, arguments, &mut completeness)?;
    if !arguments.status && !arguments.no_wait {
        wait(&mut client, &mut states, &mut completeness);
    }
    // Order: after the scrub, during which a directory may have failed.
    add_unchecked(&mut client, &states, &arguments.topics, &mut completeness)
        .unwrap_or_else(|error| completeness.report(error));
    let listing = Listing::of(states, &arguments.topics, completeness);
    let mut output = Output::report();
    if arguments.json {
        output.json(&listing)?;
    } else {
        listing.print(&mut output)?;
    }
    output.flush()?;
    listing.completeness.check_with(&Vec::from_iter(listing.report.problems().map(|(_, text)| text)))
}

/// Prints a table whose first column is `title`, unless it would be empty.
pub(crate) fn print_damage(output: &mut Output<'_>, title: &str, all: &[Damage]) -> Result<(), Failure> {
    if all.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&[title, "BROKER", "FILE", "OFFSETS", "TIME", "CAUSE"]);
    for it in all {
        table.row(vec![
            format!("{}:{}", it.topic, it.partition),
            it.broker.to_string(),
            cell(it.file.as_ref(), "-"),
            cell(it.offsets(), "-"),
            cell(it.timestamp_ms.map(format_time), "?"),
            it.cause.clone(),
        ]);
    }
    output.line("")?;
    output.table(&table)
}

pub(crate) fn format_age(ms: u64) -> String {
    HumanDuration(Duration::from_millis(ms)).to_string()
}

fn start(
    client: &mut Client,
    arguments: &Arguments,
    completeness: &mut Completeness,
) -> Result<States, Failure> {
    let Arguments { topics, ids, status, .. } = arguments;
    for name in topics {
        client.topic(name, IfMissing::Fail)?;
    }
    for id in ids {
        running_brokers(client, Some(*id))?;
    }
    if ids.is_empty() {
        completeness.add_brokers_down(client, topics)?;
    }
    let request = ScrubRequest { start: !status, topics: Some(topics.clone()).filter(|it| !it.is_empty()) };
    let mut states = States::new();
    for id in running_brokers(client, None)?.into_iter().filter(|id| ids.is_empty() || ids.contains(id)) {
        states.extend(send(client, id, &request, completeness).map(|state| (id, state)));
    }
    Ok(states)
}

/// The findings omit offline and missing directories, and the topics that the user may not describe.
fn add_unchecked(
    client: &mut Client,
    states: &States,
    topics: &[String],
    completeness: &mut Completeness,
) -> Result<(), ClientError> {
    let mut chosen = client.retry(Client::topics)?;
    chosen.retain(|it| topics.is_empty() || topics.contains(&it.name));
    for (&id, state) in states {
        let dirs = client.retry(|client| client.log_dirs_of(id, None))?;
        let mut add = |text| completeness.omissions.add(OmissionReason::Unavailable, text);
        if state.postponed > 0 {
            add(format!(
                "broker {id} cannot check {} of its logs or segments yet, and keeps trying; it may be short of \
                 file descriptors, memory or disk space",
                state.postponed
            ));
        }
        for dir in dirs.iter().filter(|it| it.error_code != 0) {
            add(format!("{} of broker {id} is offline", dir.log_dir));
        }
        let partitions = chosen.iter().flat_map(|it| &it.partitions);
        if let offline @ 1.. = partitions.filter(|it| it.offline.contains(&id)).count() {
            add(format!("cannot check {} of broker {id}", count(offline as u64, "offline replica")));
        }
        let stored = dirs.iter().flat_map(|it| &it.topics).map(|it| &it.name);
        completeness.add_hidden_topics(client, stored.filter(|_| topics.is_empty()))?;
    }
    Ok(())
}

fn send(
    client: &mut Client,
    id: i32,
    request: &ScrubRequest,
    completeness: &mut Completeness,
) -> Option<ScrubResponse> {
    let response =
        client.retry(|client| client.scrub(id, request)).map_err(|it| completeness.report(it)).ok()?;
    if response.is_none() {
        let message =
            format!("broker {id} has no scrubber; it runs Apache Kafka, or Millstream 0.3.0 or older");
        completeness.omissions.add(OmissionReason::Unavailable, message);
    }
    response
}

fn wait(client: &mut Client, states: &mut States, completeness: &mut Completeness) {
    let (mut progress, mut shown, mut remarked) = (Progress::new(Unit::Bytes), 0, Instant::now());
    while states.values().any(is_scrubbing) {
        let done = states.values().map(|it| unsigned(it.done_bytes)).sum::<u64>().max(shown);
        let total = states.values().map(|it| unsigned(it.requested_bytes)).sum::<u64>().max(done);
        progress.set_total(total);
        progress.advance(done - std::mem::replace(&mut shown, done));
        if !io::stderr().is_terminal() && remarked.elapsed() >= REMARK_INTERVAL {
            remark(&format!("checked {} of {}", HumanBytes(done), HumanBytes(total)));
            remarked = Instant::now();
        }
        std::thread::sleep(POLL_INTERVAL);
        // A broker that has finished may still be asked for records, and find damage in them.
        states.retain(|id, state| {
            let Some(next) = send(client, *id, &ScrubRequest::default(), completeness) else { return false };
            if was_interrupted(state, &next) {
                let message = format!("broker {id} was restarted before its scrub ended");
                completeness.omissions.add(OmissionReason::Unavailable, message);
            }
            *state = next;
            true
        });
    }
    progress.finish();
}

fn is_scrubbing(state: &ScrubResponse) -> bool {
    state.done_partitions < state.requested_partitions || state.pending_segments > 0
}

/// A restart resets the counters, which would otherwise look like the end of the scrub.
fn was_interrupted(earlier: &ScrubResponse, later: &ScrubResponse) -> bool {
    let is_reset = earlier.requested_partitions > 0 && later.requested_partitions == 0;
    is_scrubbing(earlier) && (is_reset || later.checked_bytes < earlier.checked_bytes)
}

fn unsigned(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}

impl Listing {
    fn of(states: States, topics: &[String], completeness: Completeness) -> Self {
        let (mut brokers, mut report) = (Vec::new(), DamageReport::default());
        for (id, mut state) in states {
            state.findings.retain(|it| topics.is_empty() || topics.contains(&it.topic));
            report.add(id, &state.findings);
            brokers.push(Row {
                id,
                is_scrubbing: is_scrubbing(&state),
                partitions: state.requested_partitions,
                partitions_done: state.done_partitions,
                bytes: unsigned(state.requested_bytes),
                bytes_done: unsigned(state.done_bytes),
                unchecked_ms: unsigned(state.unchecked_ms),
                period_ms: state.period_ms,
            });
        }
        Self { version: JSON_VERSION, brokers, report, completeness }
    }

    fn print(&self, output: &mut Output<'_>) -> Result<(), Failure> {
        let mut table = Table::new(&["BROKER", "SCRUB", "PARTITIONS", "CHECKED", "OF", "OLDEST UNCHECKED"]);
        for it in &self.brokers {
            let ended = if it.partitions > 0 { "done" } else { "-" };
            table.row(vec![
                it.id.to_string(),
                if it.is_scrubbing { "running" } else { ended }.to_owned(),
                format!("{} of {}", it.partitions_done, it.partitions),
                HumanBytes(it.bytes_done).to_string(),
                HumanBytes(it.bytes).to_string(),
                format_age(it.unchecked_ms),
            ]);
        }
        output.table(&table)?;
        print_damage(output, "DAMAGED", &self.report.damaged)?;
        print_damage(output, "REPAIRED", &self.report.repaired)?;
        if !self.report.damaged.is_empty() || !self.completeness.omissions.is_empty() {
            return Ok(());
        }
        let is_running = self.brokers.iter().any(|it| it.is_scrubbing);
        output.line(if is_running { "\nNo damage is known so far." } else { "\nNo damage is known." })
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::scrub_response::ScrubFinding;

    use super::*;

    fn state(done_partitions: i32, requested_partitions: i32, pending_segments: i32) -> ScrubResponse {
        ScrubResponse { done_partitions, requested_partitions, pending_segments, ..Default::default() }
    }

    #[test]
    fn a_scrub_ends_after_its_repairs_and_not_by_a_restart() {
        let states = [state(1, 2, 0), state(2, 2, 1), state(2, 2, 0), state(0, 0, 0)];
        assert_eq!(states.each_ref().map(is_scrubbing), [true, true, false, false]);
        assert_eq!(states.each_ref().map(|it| was_interrupted(&states[0], it)), [false, false, false, true]);
        assert_eq!([1, 2].map(|at| was_interrupted(&states[at], &states[3])), [true, false]);
        let before_restart = ScrubResponse { checked_bytes: 1, ..state(1, 2, 0) };
        assert!(was_interrupted(&before_restart, &states[2]), "somebody else has started a scrub since");
    }

    #[test]
    fn the_findings_of_the_chosen_topics_are_listed() {
        let finding = |topic: &str, is_repaired| ScrubFinding {
            topic: topic.to_owned(),
            file: "0.log".to_owned(),
            first_offset: 5,
            last_offset: 9,
            cause: "bad\tCRC".to_owned(),
            is_repaired,
            ..Default::default()
        };
        let printed = |topic: &str| {
            let findings = vec![finding("a", false), finding("b", true)];
            let state = ScrubResponse { findings, unchecked_ms: 3 * 86_400_000, ..state(2, 2, 0) };
            let listing = Listing::of([(1, state)].into(), &[topic.to_owned()], Completeness::default());
            let mut bytes = Vec::new();
            listing.print(&mut Output::to(&mut bytes, false)).unwrap();
            String::from_utf8(bytes).unwrap()
        };
        let table = |title, topic| {
            format!(
                "\n1\tdone\t2 of 2\t0 B\t0 B\t3 days\n\n{title}\tBROKER\tFILE\tOFFSETS\tTIME\tCAUSE\n\
                 {topic}:0\t1\t0.log\t5 to 9\t?\tbad\\tCRC\n"
            )
        };
        assert!(printed("a").ends_with(&table("DAMAGED", "a")), "{}", printed("a"));
        assert!(printed("b").ends_with(&(table("REPAIRED", "b") + "\nNo damage is known.\n")));
    }
}
