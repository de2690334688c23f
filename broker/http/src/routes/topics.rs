//! Lists, describes, creates and deletes topics.

use ::settings::units::to_plain_value;
use client::admin::Isolation;
use client::omissions::OmissionReason;
use cluster::access::Operation;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use crate::brokers::{Brokers, Log, find_topic};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{PartialPage, SortKey, compare_known};
use crate::route::Route;

use listing::Listed;
use model::{ChangedTopic, CreateTopic, ListTopics, NamedTopic, TopicDetail, TopicSummary};
use usage::Usage;

mod empty;
pub(super) mod listing;
mod model;
mod partitions;
mod settings;
mod tiering;
mod usage;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/topics", "List topics with their sizes and rates", list),
        Route::post("/v1/topics", "Create a topic", create),
        Route::get("/v1/topics/{topic}", "Describe a topic", describe),
        Route::delete("/v1/topics/{topic}", "Delete a topic and all its messages", delete),
        Route::post(
            "/v1/topics/{topic}/empty",
            "Delete a topic's messages, and keep the topic",
            empty::empty,
        ),
        Route::get("/v1/topics/{topic}/partitions", "List a topic's partitions", partitions::list),
        Route::post("/v1/topics/{topic}/partitions", "Add partitions to a topic", partitions::add),
        Route::get(
            "/v1/topics/{topic}/tiering",
            "List the state of a tiered topic's partitions",
            tiering::list,
        ),
        Route::get(
            "/v1/topics/{topic}/configs",
            "List a topic's settings with their sources",
            settings::list,
        ),
        Route::patch("/v1/topics/{topic}/configs", "Change a topic's settings", settings::change),
    ]
}

fn list(caller: &mut Caller<'_>, params: ListTopics) -> Result<PartialPage<TopicSummary>, ApiError> {
    let (mut brokers, paging) = (Brokers::new(caller)?, &params.paging);
    let all = listing::all(&mut brokers)?;
    let is_wanted =
        |it: &&Listed| (params.internal || !it.summary.is_internal) && paging.matches(&it.summary.name);
    let mut topics: Vec<Listed> = all.iter().filter(is_wanted).cloned().collect();
    let is_sorted_by_usage =
        paging.sort.as_deref().is_some_and(|key| key == "size_bytes" || key.ends_with("_rate"));
    if is_sorted_by_usage {
        let usage = brokers.cached("topic usage", |brokers| Ok(Usage::collect(brokers, &all)))?;
        topics.iter_mut().for_each(|topic| usage.apply(topic));
    }
    paging.sort(&mut topics, SORT_KEYS)?;
    let mut page = paging.page(topics)?;
    if !is_sorted_by_usage {
        let usage = Usage::collect(&mut brokers, &page.items);
        page.items.iter_mut().for_each(|topic| usage.apply(topic));
    }
    Ok(page.map(|topic| topic.summary).partial(brokers.into_completeness()))
}

fn describe(caller: &mut Caller<'_>, params: NamedTopic) -> Result<TopicDetail, ApiError> {
    let (topic, operations) = find_topic(caller.client, &params.topic)?;
    let mut brokers = Brokers::new(caller)?;
    let mut listed = listing::summarize(&mut brokers, std::slice::from_ref(&topic)).remove(0);
    Usage::collect(&mut brokers, std::slice::from_ref(&listed)).apply(&mut listed);
    let mut records = None;
    if topic.partitions.len() <= COUNTED_PARTITIONS_MAX {
        let logs: Vec<Log<'_>> = topic.partitions.iter().map(|it| (&topic, it.index)).collect();
        let ranges = brokers.ranges(&logs, Isolation::ReadUncommitted);
        records = ranges.into_iter().map(|range| range.map(|it| it.end - it.start)).sum();
    } else {
        let message = format!("the records of more than {COUNTED_PARTITIONS_MAX} partitions are not counted");
        brokers.omit(OmissionReason::Limit, message);
    }
    let tiered = tiering::query(&mut brokers, &topic);
    let failing = tiered.values().filter(|it| it.is_failing == Some(true)).count();
    let allowed = OPERATIONS.iter().filter(|(operation, _)| operations.allow(*operation));
    Ok(TopicDetail {
        summary: listed.summary,
        records,
        failing_tiered_partitions: (!tiered.is_empty()).then_some(failing),
        operations: allowed.map(|(_, name)| *name).collect(),
        completeness: brokers.into_completeness(),
    })
}

fn create(caller: &mut Caller<'_>, params: CreateTopic) -> Result<ChangedTopic, ApiError> {
    let config = |(name, value): (String, String)| {
        let value = to_plain_value(&name, &value).map_err(ApiError::bad_request)?;
        Ok(CreatableTopicConfig { name, value: Some(value) })
    };
    let topic = CreatableTopic {
        name: params.name.clone(),
        num_partitions: params.partitions.unwrap_or(BROKER_DEFAULT.into()),
        replication_factor: params.replication_factor.unwrap_or(BROKER_DEFAULT),
        configs: params.configs.into_iter().map(config).collect::<Result<_, ApiError>>()?,
        assignments: Vec::new(),
    };
    let result = caller.client.create_topic(topic, false)?;
    Ok(ChangedTopic { name: params.name, partitions: result.num_partitions })
}

fn delete(caller: &mut Caller<'_>, params: NamedTopic) -> Result<ChangedTopic, ApiError> {
    let (topic, _) = find_topic(caller.client, &params.topic)?;
    if topic.is_internal {
        let message =
            format!("{} is an internal topic; deleting it would lose the coordinators' state", topic.name);
        return Err(ApiError::conflict(message));
    }
    caller.client.delete_topic(&topic.name)?;
    Ok(ChangedTopic { name: params.topic, partitions: 0 })
}

const BROKER_DEFAULT: i16 = -1;
/// Counting records queries every partition, which opens its log.
const COUNTED_PARTITIONS_MAX: usize = 2_000;

const SORT_KEYS: &[SortKey<Listed>] = &[
    ("name", |a, b| a.summary.name.cmp(&b.summary.name)),
    ("partitions", |a, b| a.summary.partitions.cmp(&b.summary.partitions)),
    ("replication_factor", |a, b| a.summary.replication_factor.cmp(&b.summary.replication_factor)),
    ("under_replicated_partitions", |a, b| {
        a.summary.under_replicated_partitions.cmp(&b.summary.under_replicated_partitions)
    }),
    ("size_bytes", |a, b| a.summary.size_bytes.cmp(&b.summary.size_bytes)),
    ("records_in_rate", |a, b| compare_known(a.summary.records_in_rate, b.summary.records_in_rate)),
    ("bytes_in_rate", |a, b| compare_known(a.summary.bytes_in_rate, b.summary.bytes_in_rate)),
    ("bytes_out_rate", |a, b| compare_known(a.summary.bytes_out_rate, b.summary.bytes_out_rate)),
];

const OPERATIONS: [(Operation, &str); 7] = [
    (Operation::Describe, "describe"),
    (Operation::Read, "read"),
    (Operation::Write, "write"),
    (Operation::Delete, "delete"),
    (Operation::Alter, "alter"),
    (Operation::DescribeConfigs, "describe_configs"),
    (Operation::AlterConfigs, "alter_configs"),
];
