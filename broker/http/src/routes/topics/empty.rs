//! Deletes a topic's records up to the offsets of a preview, so that those written since are kept.

use std::collections::BTreeMap;

use client::Client;
use client::admin::{Isolation, Resource, ResourceKind, Topic};
use client::error::ClientError;
use cluster::access::Operation;
use protocol::error_code::ErrorCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::{Brokers, Log, find_topic};
use crate::caller::Caller;
use crate::error::ApiError;

#[derive(Deserialize, JsonSchema)]
pub(super) struct EmptyTopic {
    topic: String,
    /// Only reports what would be deleted.
    #[serde(default)]
    preview: bool,
    /// From the preview. The request fails if the topic has been deleted and created again since.
    topic_id: Option<String>,
    /// From the preview.
    partitions: Option<Vec<Deletion>>,
}

/// A request that fails in some partitions has an error status, and its message names them.
#[derive(Serialize, JsonSchema)]
pub(super) struct Emptied {
    topic_id: String,
    /// In a preview, the number of offsets, which includes transaction markers and the gaps of compaction.
    records: Option<i64>,
    /// A preview omits those that have nothing to delete.
    partitions: Vec<Deletion>,
}

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
struct Deletion {
    partition: i32,
    /// The records before this offset are deleted.
    end_offset: i64,
}

pub(super) fn empty(caller: &mut Caller<'_>, params: EmptyTopic) -> Result<Emptied, ApiError> {
    let (topic, operations) = find_topic(caller.client, &params.topic)?;
    if topic.is_internal {
        let message =
            format!("{} is an internal topic; emptying it would lose the coordinators' state", topic.name);
        return Err(ApiError::conflict(message));
    }
    // For other users, the leaders refuse the deletion itself.
    if operations.allow(Operation::DescribeConfigs) && !allows_deletion(caller.client, &topic)? {
        return Err(compacted(&topic));
    }
    match (params.preview, params.topic_id, params.partitions) {
        (true, None, None) => plan(caller, &topic),
        (false, Some(id), Some(_)) if id != topic.id.to_string() => Err(ApiError::conflict(format!(
            "{} has been deleted and created again since the preview",
            topic.name
        ))),
        (false, Some(_), Some(partitions)) => execute(caller.client, &topic, partitions),
        _ => Err(ApiError::bad_request(
            "give either `preview`, or the `topic_id` and `partitions` of a preview",
        )),
    }
}

fn allows_deletion(client: &mut Client, topic: &Topic) -> Result<bool, ClientError> {
    let resource = Resource { kind: ResourceKind::Topic, name: topic.name.clone() };
    let settings = client.describe_configs(&resource, &["cleanup.policy".to_owned()])?;
    Ok(settings.iter().all(|it| it.shown_value().contains("delete")))
}

fn compacted(topic: &Topic) -> ApiError {
    ApiError::conflict(format!(
        "topic {} cannot be emptied, because its cleanup.policy does not include `delete`",
        topic.name
    ))
}

/// Fails unless every partition is counted.
fn plan(caller: &mut Caller<'_>, topic: &Topic) -> Result<Emptied, ApiError> {
    let logs: Vec<Log<'_>> = topic.partitions.iter().map(|it| (topic, it.index)).collect();
    let mut brokers = Brokers::new(caller)?;
    let ranges = brokers.ranges(&logs, Isolation::ReadUncommitted);
    brokers.check().map_err(|error| ApiError {
        message: format!("cannot count all records: {}", error.message),
        ..error
    })?;
    let (mut records, mut partitions) = (0, Vec::new());
    for ((_, partition), range) in logs.into_iter().zip(ranges) {
        if let Some(range) = range.filter(|it| !it.is_empty()) {
            records += range.end - range.start;
            partitions.push(Deletion { partition, end_offset: range.end });
        }
    }
    Ok(Emptied { topic_id: topic.id.to_string(), records: Some(records), partitions })
}

fn execute(client: &mut Client, topic: &Topic, partitions: Vec<Deletion>) -> Result<Emptied, ApiError> {
    let ends: BTreeMap<i32, i64> = partitions.iter().map(|it| (it.partition, it.end_offset)).collect();
    // To Kafka, -1 is the end of the log at that moment.
    if ends.len() < partitions.len()
        || ends.iter().any(|(index, end)| *end < 0 || topic.partition(*index).is_none())
    {
        return Err(ApiError::bad_request(
            "`partitions` must be distinct partitions of the topic, with offsets from 0",
        ));
    }
    let failures = delete(client, topic, &ends);
    let Some(first) = failures.values().next().cloned() else {
        return Ok(Emptied { topic_id: topic.id.to_string(), records: None, partitions });
    };
    let mut listed: Vec<String> = failures.keys().take(LISTED_MAX).map(i32::to_string).collect();
    listed.extend((failures.len() > LISTED_MAX).then(|| "others".to_owned()));
    let (emptied, total, listed) = (ends.len() - failures.len(), ends.len(), listed.join(", "));
    let message = format!("emptied {emptied} of {total} partitions, but not {listed}: {}", first.message);
    Err(ApiError { message, ..first })
}

/// Returns the partitions whose deletion was not confirmed.
fn delete(client: &mut Client, topic: &Topic, ends: &BTreeMap<i32, i64>) -> BTreeMap<i32, ApiError> {
    let (mut failures, mut by_leader) = (BTreeMap::new(), BTreeMap::<i32, Vec<(i32, i64)>>::new());
    for (&index, &end) in ends {
        match topic.leader(index) {
            Ok(leader) => by_leader.entry(leader).or_default().push((index, end)),
            Err(error) => _ = failures.insert(index, error.into()),
        }
    }
    for (leader, ends) in by_leader {
        let mut response = client.delete_records(leader, &topic.name, &ends).map_err(ApiError::from);
        for (index, _) in ends {
            let error = match response.as_mut().map(|starts| starts.remove(&index)) {
                Ok(Some(Ok(_))) => continue,
                Ok(Some(Err(error))) if error.code() == Some(ErrorCode::POLICY_VIOLATION) => compacted(topic),
                Ok(Some(Err(error))) => error.into(),
                Ok(None) => ApiError::unavailable(format!("broker {leader} did not confirm the deletion")),
                Err(error) => error.clone(),
            };
            failures.insert(index, error);
        }
    }
    failures
}

const LISTED_MAX: usize = 50;
