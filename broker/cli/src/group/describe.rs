//! `millstream group describe`.

use std::collections::BTreeMap;

use client::Client;
use client::admin::groups::{Group, SHARE};
use client::admin::log_offsets::available_ranges;
use client::admin::offset_kind::OffsetKind;
use client::admin::{IfMissing, Topic};
use client::error::ClientError;
use client::lag::{AgeSearch, GroupLag, PartitionLag};
use client::omissions::OmissionReason;
use serde::Serialize;

use super::lag_figures::{LagFigures, remark_unless_outage};
use super::list::list_groups;
use super::{GroupNames, no_such_group};
use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, remark};
use crate::time::now_ms;
use description::{Description, Member, Partition, Tasks};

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
struct Listing<'a> {
    version: u32,
    groups: Vec<Description>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

/// The most transaction markers and compacted batches that are skipped in the search for a record.
const FETCHES_MAX: usize = 100;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut names, mut completeness) = (arguments.groups.get(), Completeness::default());
    if arguments.all {
        names = list_groups(&mut client, &mut completeness)?.into_iter().map(|group| group.name).collect();
    }
    let (mut groups, mut failures) = (Vec::new(), Vec::new());
    for name in &names {
        match describe(&mut client, name, &mut completeness) {
            Ok(Some(group)) => groups.push(group),
            Ok(None) if arguments.all => {
                remark(&format!("group {name} was just deleted, or groups of its type are disabled"));
            }
            Ok(None) => failures.push(no_such_group(name)),
            Err(error) if arguments.all || names.len() > 1 => completeness.report(error),
            Err(error) => failures.push(error.into()),
        }
    }
    if groups.is_empty() && !failures.is_empty() {
        return report_all(failures);
    }
    let has_named_groups = arguments.all || groups.len() == names.len();
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, groups, completeness: &completeness })?;
    } else {
        for (count, group) in groups.iter().enumerate() {
            if count > 0 {
                output.line("")?;
            }
            description::print(&mut output, group)?;
        }
    }
    output.flush()?;
    if has_named_groups {
        completeness.omissions = remark_unless_outage(&completeness.omissions);
    }
    failures.extend(completeness.check().err());
    report_all(failures)
}

fn describe(
    client: &mut Client,
    name: &str,
    completeness: &mut Completeness,
) -> Result<Option<Description>, ClientError> {
    let Some(group) = client.retry(|client| client.group(name))? else { return Ok(None) };
    let (mut lag, mut errors) =
        (GroupLag::new(Some(&group), &OffsetKind::of_type(group.kind).read(client, name)?), Vec::new());
    let mut topics = BTreeMap::new();
    for name in lag.topics() {
        match client.topic(name, IfMissing::Fail) {
            Ok(topic) => _ = topics.insert(topic.name.clone(), topic),
            // Members keep the partitions of a deleted topic until the next rebalance.
            Err(error @ ClientError::NoSuchTopic(_)) => {
                completeness.omissions.add(OmissionReason::Deleted, error.to_string());
            }
            Err(error) => errors.push(error),
        }
    }
    lag.complete(&topics);
    for of_topic in lag.partitions.chunk_by_mut(|a, b| a.topic == b.topic) {
        let Some(topic) = topics.get(&of_topic[0].topic) else { continue };
        let ranges = available_ranges(
            client,
            topic,
            &Vec::from_iter(of_topic.iter().map(|it| it.partition)),
            &mut errors,
        );
        of_topic
            .iter_mut()
            .for_each(|it| ranges.get(&it.partition).into_iter().for_each(|log| it.measure(log)));
        // Not a failure, because describing a group does not require permission to read records.
        if let Err(error) = of_topic.iter_mut().try_for_each(|it| measure_age(client, topic, it)) {
            remark(&format!("the lag in seconds of topic {} is unknown: {error}", topic.name));
        }
    }
    for node in client.broker_ids().into_iter().filter(|_| group.kind == SHARE) {
        let reports = client.share_activity_of(node, name).map_err(|error| errors.push(error));
        reports.iter().flatten().for_each(|it| lag.set_deliveries(it));
    }
    completeness.report_all(errors);
    lag.add_omissions(name, &mut completeness.omissions);
    Ok(Some(description(name, group, &lag)))
}

fn measure_age(client: &mut Client, topic: &Topic, partition: &mut PartitionLag) -> Result<(), ClientError> {
    let (index, end) = (partition.partition, partition.end_offset.unwrap_or(0));
    let mut search = AgeSearch::new(partition.first_unread().into_iter().collect(), end, &|_| None);
    for _ in 0..FETCHES_MAX {
        let Some(offset) = search.next_offset() else { break };
        // A limit of one byte returns exactly one batch.
        match client.batches_from(topic.leader(index)?, (&topic.name, index), offset, 1)? {
            (batch, _) if batch.is_empty() => search.abandon(),
            (batch, _) => search.accept(&batch, false),
        }
    }
    partition.set_age(&search, now_ms());
    Ok(())
}

fn description(name: &str, group: Group, lag: &GroupLag) -> Description {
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
    let (partitions, lag) = (lag.partitions.iter().map(Partition::of).collect(), LagFigures::of(lag));
    Description { name: name.to_owned(), kind, state, assignor, coordinator, lag, partitions, members }
}
