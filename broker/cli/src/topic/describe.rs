//! `millstream topic describe`.

use std::collections::BTreeMap;
use std::ops::Range;

use client::Client;
use client::admin::log_offsets::available_ranges;
use client::admin::{self, Resource, ResourceKind, Setting, Topic};
use client::error::ClientError;
use cluster::write_caching::{AGE_MS_MAX, BYTES_MAX};
use serde::Serialize;
use settings::tiering_settings::TOPIC_ENABLE;
use settings::topic_settings::WRITE_CACHING;

use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table, cell, remark};
use crate::selection::TopicSelection;

mod tiering;

use tiering::Tiering;

#[derive(clap::Args)]
#[command(
    after_help = "Without a topic, all topics are described. An offset that cannot be queried is shown as \
    `?`, and the command then fails with the reason.

Examples:
  millstream topic describe orders
  millstream topic describe --under-replicated
  millstream topic describe orders --json | jq '.topics[0].partitions[] | {index, end}'

`millstream config get topic orders --all` shows every setting; `millstream config set topic orders` changes them."
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: TopicSelection,
    #[command(flatten)]
    filter: Filter,
    /// Only topics that override a setting
    #[arg(long, alias = "topics-with-overrides")]
    with_overrides: bool,
    /// Leave out internal topics, which the partition filters otherwise include
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Selects the partitions that meet any of the given conditions.
#[derive(clap::Args, Default, PartialEq, Eq)]
struct Filter {
    /// Only partitions with replicas that are not in sync
    #[arg(long, alias = "under-replicated-partitions")]
    under_replicated: bool,
    /// Only partitions without a leader
    #[arg(long, alias = "unavailable-partitions")]
    unavailable: bool,
    /// Only partitions with fewer in-sync replicas than min.insync.replicas
    #[arg(long, alias = "under-min-isr-partitions")]
    under_min_isr: bool,
    /// Only partitions with exactly min.insync.replicas in-sync replicas
    #[arg(long, alias = "at-min-isr-partitions")]
    at_min_isr: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    topics: Vec<Description>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Description {
    name: String,
    id: String,
    internal: bool,
    replication_factor: usize,
    partition_count: usize,
    /// The partitions that pass the filters.
    partitions: Vec<Partition>,
    /// The non-default settings. Null if the broker did not describe them.
    configs: Option<Vec<Config>>,
}

#[derive(Serialize)]
struct Partition {
    index: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    offline: Vec<i32>,
    /// The log start offset. Null if it could not be queried.
    start: Option<i64>,
    end: Option<i64>,
    /// Absent unless the topic is tiered and the leader is Millstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    tiering: Option<Tiering>,
}

#[derive(Serialize)]
struct Config {
    name: String,
    value: Option<String>,
    #[serde(skip)]
    shown: String,
    source: &'static str,
}

/// The source of a setting that the topic itself overrides.
const TOPIC_SOURCE: &str = "topic";

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let is_filtered = arguments.filter != Filter::default();
    let (mut topics, mut errors) = (Vec::new(), Vec::new());
    for topic in arguments.selection.resolve(&mut client, is_filtered && !arguments.exclude_internal)? {
        let indexes =
            if is_filtered { arguments.filter.apply(&mut client, &topic)? } else { topic.indexes() };
        if indexes.is_empty() {
            continue;
        }
        let configs = match configs(&mut client, &topic.name) {
            Err(error @ ClientError::Rejected { .. }) => {
                errors.push(error);
                None
            }
            configs => configs?,
        };
        if arguments.with_overrides && !configs.iter().flatten().any(|it| it.source == TOPIC_SOURCE) {
            continue;
        }
        let ranges = available_ranges(&mut client, &topic, &indexes, &mut errors);
        let mut description = description(&topic, &indexes, &ranges, configs);
        add_tiering(&mut client, &mut description, &mut errors);
        topics.push(description);
    }
    let mut completeness = Completeness::default();
    completeness.report_all(errors);
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, topics, completeness: &completeness })?;
    } else if topics.is_empty() && completeness.omissions.is_empty() {
        remark(if is_filtered || arguments.with_overrides {
            "no partition matches"
        } else {
            "there are no topics"
        });
    } else {
        for (count, topic) in topics.iter().enumerate() {
            if count > 0 {
                output.line("")?;
            }
            print(&mut output, topic)?;
        }
    }
    output.flush()?;
    completeness.check()
}

impl Filter {
    fn apply(&self, client: &mut Client, topic: &Topic) -> Result<Vec<i32>, Failure> {
        let min_isr = if self.under_min_isr || self.at_min_isr { min_isr(client, &topic.name)? } else { 0 };
        Ok(topic.partitions.iter().filter(|it| self.matches(it, min_isr)).map(|it| it.index).collect())
    }

    fn matches(&self, partition: &admin::Partition, min_isr: usize) -> bool {
        // The last member stays in the ISR of a partition without a leader.
        let in_sync = if partition.leader.is_some() { partition.isr.len() } else { 0 };
        (self.under_replicated && in_sync < partition.replicas.len())
            || (self.unavailable && partition.leader.is_none())
            || (self.under_min_isr && in_sync < min_isr)
            || (self.at_min_isr && in_sync == min_isr)
    }
}

fn min_isr(client: &mut Client, name: &str) -> Result<usize, Failure> {
    let resource = Resource { kind: ResourceKind::Topic, name: name.to_owned() };
    let settings = client.describe_configs(&resource, &["min.insync.replicas".to_owned()])?;
    let value = settings.first().and_then(|setting| setting.value.as_deref()?.trim().parse().ok());
    value.ok_or_else(|| Failure::failed(format!("the broker did not report min.insync.replicas of {name}")))
}

/// Returns the topic's non-default settings.
fn configs(client: &mut Client, name: &str) -> Result<Option<Vec<Config>>, ClientError> {
    let resource = Resource { kind: ResourceKind::Topic, name: name.to_owned() };
    let settings = match client.describe_configs(&resource, &[]) {
        Ok(settings) => settings,
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    let set = settings.into_iter().filter(|setting| !setting.is_default());
    let config = |setting: Setting| {
        let (source, shown) = (setting.source_name(), setting.shown_value().to_owned());
        Config { name: setting.name, value: setting.value, shown, source }
    };
    Ok(Some(set.map(config).collect()))
}

fn description(
    topic: &Topic,
    indexes: &[i32],
    ranges: &BTreeMap<i32, Range<i64>>,
    configs: Option<Vec<Config>>,
) -> Description {
    let shown = topic.partitions.iter().filter(|partition| indexes.binary_search(&partition.index).is_ok());
    let partitions = shown.map(|partition| Partition {
        index: partition.index,
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        offline: partition.offline.clone(),
        start: ranges.get(&partition.index).map(|range| range.start),
        end: ranges.get(&partition.index).map(|range| range.end),
        tiering: None,
    });
    Description {
        name: topic.name.clone(),
        id: topic.id.to_string(),
        internal: topic.is_internal,
        replication_factor: topic.replication_factor(),
        partition_count: topic.partitions.len(),
        partitions: partitions.collect(),
        configs,
    }
}

fn add_tiering(client: &mut Client, topic: &mut Description, errors: &mut Vec<ClientError>) {
    if !topic.configs.iter().flatten().any(|it| it.name == TOPIC_ENABLE && it.shown == "true") {
        return;
    }
    // A leader that has not reported its offsets would time out again.
    let leaders = topic.partitions.iter().filter_map(|it| it.start.and(it.leader)).collect();
    let mut reported = tiering::query(client, &topic.name, leaders, errors);
    topic.partitions.iter_mut().for_each(|it| it.tiering = reported.remove(&it.index));
}

fn print(output: &mut Output<'_>, topic: &Description) -> Result<(), Failure> {
    let mut facts = Table::new(&["TOPIC", &topic.name]);
    facts.row(vec!["id".to_owned(), topic.id.clone()]);
    facts.row(vec!["partitions".to_owned(), topic.partition_count.to_string()]);
    facts.row(vec!["replicas".to_owned(), topic.replication_factor.to_string()]);
    output.table(&facts)?;
    output.line("")?;
    let mut table = Table::new(&["PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC", "START", "END"]);
    for partition in &topic.partitions {
        table.row(vec![
            partition.index.to_string(),
            cell(partition.leader, "none"),
            partition.leader_epoch.to_string(),
            ids(&partition.replicas),
            ids(&partition.isr),
            cell(partition.start, "?"),
            cell(partition.end, "?"),
        ]);
    }
    output.table(&table)?;
    output.line("")?;
    let tiered: Vec<_> =
        topic.partitions.iter().filter_map(|it| Some((it.index, it.tiering.as_ref()?))).collect();
    if !tiered.is_empty() {
        tiering::print(output, &tiered)?;
    }
    let Some(configs) = &topic.configs else {
        return output.line("The broker did not describe the topic's configuration.");
    };
    if configs.is_empty() {
        return output.line("Every setting has its default.");
    }
    let mut table = Table::new(&["CONFIG", "VALUE", "SET BY"]);
    for config in configs {
        table.row(vec![config.name.clone(), config.shown.clone(), config.source.to_owned()]);
    }
    output.table(&table)?;
    if configs.iter().any(|it| it.name == WRITE_CACHING.setting.name && it.shown == "true") {
        output.line("")?;
        output.line("Write caching is on: records are acknowledged before they are on disk.")?;
        let cause = if topic.replication_factor > 1 {
            "all its in-sync replicas crash"
        } else {
            "its broker crashes"
        };
        let kib = BYTES_MAX >> 10;
        output
            .line(&format!("A partition can lose up to {AGE_MS_MAX} ms or {kib} KiB of them if {cause}."))?;
    }
    Ok(())
}

fn ids(ids: &[i32]) -> String {
    if ids.is_empty() {
        return "none".to_owned();
    }
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_select_partitions_by_their_isr() {
        let partition = |leader, isr: &[i32]| admin::Partition {
            index: 0,
            leader,
            leader_epoch: 0,
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            offline: Vec::new(),
        };
        let partitions = [
            partition(Some(1), &[1, 2, 3]),
            partition(Some(1), &[1, 2]),
            partition(Some(1), &[1]),
            partition(None, &[1, 2]),
        ];
        let check = |filter: Filter| partitions.each_ref().map(|it| filter.matches(it, 2));
        let none = Filter::default;
        assert_eq!(check(Filter { under_replicated: true, ..none() }), [false, true, true, true]);
        assert_eq!(check(Filter { unavailable: true, ..none() }), [false, false, false, true]);
        assert_eq!(check(Filter { under_min_isr: true, ..none() }), [false, false, true, true]);
        assert_eq!(check(Filter { at_min_isr: true, ..none() }), [false, true, false, false]);
    }
}
