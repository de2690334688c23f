//! `millstream group describe`.

use std::collections::BTreeMap;

use client::admin::groups::{CommittedOffsets, Group};
use client::admin::lag::{records_behind, seconds_behind};
use client::admin::log_offsets::{available_ranges, missing_coordinators};
use client::admin::{Client, IfMissing};
use client::error::ClientError;
use serde::Serialize;

use super::{GroupNames, OFFSETS_TOPIC, format_partition, no_such_group};
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, Table, cell, remark};
use crate::time::now_ms;

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("groups").args(["names", "group", "all"]).multiple(true).required(true)))]
#[command(
    after_help = "LAG SECONDS is the age of the oldest record that the group has not consumed; reading it \
    requires READ on the topic. `?` marks a value that is unknown.

Examples:
  millstream group describe billing
  millstream group describe --all
  millstream group describe billing --json | jq '.groups[0].lag'"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    groups: GroupNames,
    /// Describe all groups
    #[arg(long, alias = "all-groups", conflicts_with_all = ["names", "group"])]
    all: bool,
    /// Kafka's options for selecting a view; all views are always shown.
    #[arg(long, aliases = ["offsets", "state", "verbose"], hide = true, action = clap::ArgAction::Count)]
    members: u8,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    groups: Vec<Description>,
}

#[derive(Serialize)]
struct Description {
    name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    state: String,
    assignor: String,
    coordinator: i32,
    /// The sum over all partitions. Null if the lag of a partition that may have records is unknown.
    lag: Option<i64>,
    partitions: Vec<Partition>,
    members: Vec<Member>,
}

#[derive(Default, Serialize)]
struct Partition {
    topic: String,
    index: i32,
    /// Null if no offset was committed.
    committed: Option<i64>,
    /// The partition's start offset. Null if it could not be queried.
    start: Option<i64>,
    end: Option<i64>,
    /// Null if it is unknown.
    lag: Option<i64>,
    /// The age of the oldest unconsumed record. Null if it is unknown.
    lag_seconds: Option<i64>,
    /// The member that the partition is assigned to.
    member: Option<String>,
}

#[derive(Serialize)]
struct Member {
    id: String,
    instance: Option<String>,
    client_id: String,
    host: String,
    /// The number of assigned partitions. Null if the group does not use the consumer protocol.
    partitions: Option<usize>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut names, mut errors) = (arguments.groups.get(), Vec::new());
    if arguments.all {
        names = client.retry(Client::groups)?.into_iter().map(|group| group.name).collect();
        errors = missing_coordinators(&mut client, OFFSETS_TOPIC, "groups")?;
    }
    let (mut groups, mut failures) = (Vec::new(), Vec::new());
    for name in &names {
        match describe(&mut client, name, &mut errors) {
            Ok(Some(group)) => groups.push(group),
            Ok(None) if arguments.all => {
                remark(&format!("group {name} was just deleted, or is not a consumer group"));
            }
            Ok(None) => failures.push(no_such_group(name)),
            Err(error) => errors.push(error),
        }
    }
    failures.extend(errors.into_iter().map(Failure::from));
    if groups.is_empty() && !failures.is_empty() {
        return report_all(failures);
    }
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, groups })?;
    } else {
        for (count, group) in groups.iter().enumerate() {
            if count > 0 {
                output.line("")?;
            }
            print(&mut output, group)?;
        }
    }
    output.flush()?;
    report_all(failures)
}

/// Adds the errors that leave single values unknown to `errors`.
fn describe(
    client: &mut Client,
    name: &str,
    errors: &mut Vec<ClientError>,
) -> Result<Option<Description>, ClientError> {
    let Some(group) = client.retry(|client| client.group(name))? else { return Ok(None) };
    let mut partitions = partitions(&group, &client.retry(|client| client.committed(name))?);
    for of_topic in partitions.chunk_by_mut(|a, b| a.topic == b.topic) {
        measure(client, of_topic, errors);
    }
    Ok(Some(description(name, group, partitions)))
}

/// Returns the partitions that are assigned or have a committed offset, sorted, and without their lag.
fn partitions(group: &Group, committed: &CommittedOffsets) -> Vec<Partition> {
    let mut found: BTreeMap<(&str, i32), Partition> = BTreeMap::new();
    for member in &group.members {
        for (topic, indexes) in member.partitions.iter().flatten() {
            for index in indexes {
                found.entry((topic, *index)).or_default().member = Some(member.id.clone());
            }
        }
    }
    for (topic, offsets) in committed {
        for (index, offset) in offsets {
            found.entry((topic, *index)).or_default().committed = (*offset >= 0).then_some(*offset);
        }
    }
    found.into_iter().map(|((topic, index), it)| Partition { topic: topic.to_owned(), index, ..it }).collect()
}

/// Fills in the offsets and the lag of one topic's partitions.
fn measure(client: &mut Client, partitions: &mut [Partition], errors: &mut Vec<ClientError>) {
    let topic = match client.topic(&partitions[0].topic, IfMissing::Fail) {
        Ok(topic) => topic,
        Err(error) => return errors.push(error),
    };
    let indexes: Vec<i32> = partitions.iter().map(|partition| partition.index).collect();
    let ranges = available_ranges(client, &topic, &indexes, errors);
    let mut is_readable = true;
    for it in partitions {
        let Some(log) = ranges.get(&it.index) else { continue };
        (it.start, it.end) = (Some(log.start), Some(log.end));
        let Some(committed) = it.committed else { continue };
        it.lag = records_behind(committed, log);
        if it.lag.is_none() {
            let partition = format_partition(&it.topic, it.index);
            remark(&format!("the lag of {partition} is unknown: its committed offset is beyond its end"));
        } else if is_readable {
            match seconds_behind(client, &topic, it.index, committed.max(log.start)..log.end, now_ms()) {
                Ok(seconds) => it.lag_seconds = seconds,
                // Not a failure, because describing a group does not require permission to read records.
                Err(error) => {
                    remark(&format!("the lag in seconds of topic {} is unknown: {error}", it.topic));
                    is_readable = false;
                }
            }
        }
    }
}

fn total_lag(partitions: &[Partition]) -> Option<i64> {
    // Consumers commit no offset for an empty partition.
    let is_empty = |it: &Partition| it.committed.is_none() && it.end.is_some() && it.start == it.end;
    let sum = partitions.iter().map(|it| if is_empty(it) { Some(0) } else { it.lag }).sum::<Option<i64>>();
    sum.filter(|_| !partitions.is_empty())
}

fn description(name: &str, group: Group, partitions: Vec<Partition>) -> Description {
    let members = group.members.iter().map(|member| Member {
        id: member.id.clone(),
        instance: member.instance.clone(),
        client_id: member.client_id.clone(),
        host: member.host.clone(),
        partitions: member.partitions.as_ref().map(|topics| topics.values().map(Vec::len).sum()),
    });
    let members = members.collect();
    let Group { kind, state, assignor, coordinator, .. } = group;
    let lag = total_lag(&partitions);
    Description { name: name.to_owned(), kind, state, assignor, coordinator, lag, partitions, members }
}

fn format_total_lag(group: &Description) -> String {
    let known: i64 = group.partitions.iter().filter_map(|partition| partition.lag).sum();
    match group.lag {
        None if known > 0 => format!("at least {known}"),
        lag => cell(lag, if group.partitions.is_empty() { "-" } else { "?" }),
    }
}

fn print(output: &mut Output<'_>, group: &Description) -> Result<(), Failure> {
    let mut facts = Table::new(&["GROUP", &group.name]);
    for (fact, value) in [
        ("type", group.kind.to_owned()),
        ("state", group.state.clone()),
        ("assignor", group.assignor.clone()),
        ("coordinator", group.coordinator.to_string()),
        ("members", group.members.len().to_string()),
        ("lag", format_total_lag(group)),
    ] {
        facts.row(vec![fact.to_owned(), value]);
    }
    output.table(&facts)?;
    output.line("")?;
    if group.partitions.is_empty() {
        output.line("The group has no committed offsets and no assigned partitions.")?;
    } else {
        let mut table = Table::new(&["PARTITION", "COMMITTED", "END", "LAG", "MEMBER", "LAG SECONDS"]);
        for it in &group.partitions {
            let no_lag = if it.committed.is_some() { "?" } else { "-" };
            table.row(vec![
                format_partition(&it.topic, it.index),
                cell(it.committed, "-"),
                cell(it.end, "?"),
                cell(it.lag, no_lag),
                cell(it.member.as_ref(), "-"),
                cell(it.lag_seconds, no_lag),
            ]);
        }
        output.table(&table)?;
    }
    if group.members.is_empty() {
        return Ok(());
    }
    output.line("")?;
    let mut table = Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"]);
    for member in &group.members {
        table.row(vec![
            member.id.clone(),
            cell(member.instance.as_ref(), "-"),
            member.client_id.clone(),
            member.host.clone(),
            cell(member.partitions, "-"),
        ]);
    }
    output.table(&table)
}
