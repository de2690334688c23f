//! `millstream group describe`.

use std::collections::BTreeMap;

use client::Client;
use client::admin::IfMissing;
use client::admin::groups::{Group, GroupOffsets, SHARE};
use client::admin::lag::{records_behind, seconds_behind};
use client::admin::log_offsets::{available_ranges, missing_coordinators};
use client::admin::offset_kind::OffsetKind;
use client::error::ClientError;
use serde::Serialize;

use super::{GroupNames, OFFSETS_TOPIC, format_partition, no_such_group};
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, remark};
use crate::time::now_ms;
use description::{Deliveries, Description, Member, Partition, Tasks};

mod description;

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("groups").args(["names", "group", "all"]).multiple(true).required(true)))]
#[command(
    after_help = "LAG SECONDS is the age of the oldest record that the group has not consumed; reading it \
    requires READ on the topic. `?` marks a value that is unknown. A share group's REDELIVERIES, \
    DISCARDED and DEAD LETTERS count from when the partition's leader loaded the group.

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
                remark(&format!("group {name} was just deleted, or groups of its type are disabled"));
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
            description::print(&mut output, group)?;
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
    let mut partitions = partitions(&group, &OffsetKind::of_type(group.kind).read(client, name)?);
    for of_topic in partitions.chunk_by_mut(|a, b| a.topic == b.topic) {
        measure(client, of_topic, errors);
    }
    if group.kind == SHARE {
        count_deliveries(client, name, &mut partitions, errors);
    }
    Ok(Some(description(name, group, partitions)))
}

/// Returns the partitions that are assigned or have an offset, sorted. Only a share group's have a lag yet.
fn partitions(group: &Group, offsets: &GroupOffsets) -> Vec<Partition> {
    let mut found: BTreeMap<(&str, i32), Partition> = BTreeMap::new();
    for member in &group.members {
        for (topic, indexes) in member.partitions.iter().flatten() {
            for index in indexes {
                let it = found.entry((topic, *index)).or_default();
                it.member = (group.kind != SHARE).then(|| member.id.clone());
                it.member_count += 1;
            }
        }
    }
    for (topic, positions) in &offsets.positions {
        for (index, offset) in positions {
            let it = found.entry((topic, *index)).or_default();
            (it.committed, it.lag) = ((*offset >= 0).then_some(*offset), offsets.share_lag(topic, *index));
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
        it.lag = it.lag.or(records_behind(committed, log));
        if it.lag.is_none() {
            let partition = format_partition(&it.topic, it.index);
            remark(&format!("the lag of {partition} is unknown: its committed offset is beyond its end"));
        } else if it.lag == Some(0) {
            it.lag_seconds = Some(0);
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

fn count_deliveries(
    client: &mut Client,
    group: &str,
    partitions: &mut [Partition],
    errors: &mut Vec<ClientError>,
) {
    for node in client.broker_ids() {
        for it in
            client.share_activity_of(node, group).map_err(|error| errors.push(error)).unwrap_or_default()
        {
            if let Ok(at) =
                partitions.binary_search_by_key(&(&it.topic, it.partition), |it| (&it.topic, it.index))
            {
                partitions[at].deliveries = Some(Deliveries {
                    in_flight: it.in_flight,
                    redeliveries: it.redeliveries,
                    discarded: it.discarded,
                    dead_letters: it.dead_letters,
                    dead_letter_failures: it.dead_letter_failures,
                });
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
        tasks: member.tasks.clone().map(|it| Tasks {
            process_id: it.process,
            active: it.active,
            standby: it.standby,
        }),
    });
    let members = members.collect();
    let Group { kind, state, assignor, coordinator, .. } = group;
    let lag = total_lag(&partitions);
    Description { name: name.to_owned(), kind, state, assignor, coordinator, lag, partitions, members }
}
