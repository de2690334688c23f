//! Commits and fetches a group's offsets, together with their metadata.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::admin::Target;
use client::admin::cluster::TopicPartition;
use client::admin::groups::{COMMIT_BY_NAME_MAX, FETCH_ONE_MAX};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use serde::{Deserialize, Serialize};

use crate::rest::media::required;

#[derive(Serialize, Deserialize)]
pub(super) struct Offset {
    pub(super) topic: String,
    #[serde(deserialize_with = "required")]
    pub(super) partition: i32,
    #[serde(deserialize_with = "required")]
    pub(super) offset: i64,
    metadata: Option<String>,
}

impl Offset {
    pub(super) fn of(((topic, partition), offset): (&TopicPartition, i64)) -> Self {
        Self { topic: topic.clone(), partition: *partition, offset, metadata: None }
    }
}

/// `request` names the group and the member. Of several offsets for one partition, the last counts.
pub(super) fn commit(
    client: &mut Client,
    mut request: OffsetCommitRequest,
    offsets: &[Offset],
) -> Result<(), ClientError> {
    let mut topics: BTreeMap<&String, BTreeMap<i32, _>> = BTreeMap::new();
    for it in offsets {
        let partition = OffsetCommitRequestPartition {
            partition_index: it.partition,
            committed_offset: it.offset,
            committed_metadata: Some(it.metadata.clone().unwrap_or_default()),
            ..Default::default()
        };
        topics.entry(&it.topic).or_default().insert(it.partition, partition);
    }
    request.topics.extend(topics.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
        name: name.clone(),
        partitions: partitions.into_values().collect(),
        ..Default::default()
    }));
    client.retry(|client| {
        let coordinator = Target::Node(client.coordinator(&request.group_id)?);
        let response: OffsetCommitResponse = client.request(coordinator, &request, COMMIT_BY_NAME_MAX)?;
        let mut outcome = Ok(());
        for topic in &response.topics {
            for it in &topic.partitions {
                let name = || format!("{} [{}]", topic.name, it.partition_index);
                match ErrorCode(it.error_code) {
                    // As a rejection, this would be retried until the timeout.
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => outcome = Err(ClientError::NoSuchTopic(name())),
                    code => ClientError::check(code.0, None, || {
                        format!("cannot commit the offset of {}", name())
                    })?,
                }
            }
        }
        outcome
    })
}

/// Omits the partitions that have no committed offset.
pub(super) fn fetch(
    client: &mut Client,
    group: &str,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<Vec<Offset>, ClientError> {
    let partitions = Vec::from_iter(partitions);
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| OffsetFetchRequestTopic {
        name: of_topic[0].0.clone(),
        partition_indexes: of_topic.iter().map(|(_, index)| *index).collect(),
    });
    let request = OffsetFetchRequest {
        group_id: group.to_owned(),
        topics: Some(topics.collect()),
        ..Default::default()
    };
    client.retry(|client| {
        let coordinator = Target::Node(client.coordinator(group)?);
        let response: OffsetFetchResponse = client.request(coordinator, &request, FETCH_ONE_MAX)?;
        let (mut offsets, what) = (Vec::new(), || format!("offsets of group {group}"));
        ClientError::check(response.error_code, None, what)?;
        for topic in response.topics {
            for it in topic.partitions {
                ClientError::check(it.error_code, None, what)?;
                let (partition, offset, metadata) = (it.partition_index, it.committed_offset, it.metadata);
                offsets.extend((offset >= 0).then(|| Offset {
                    topic: topic.name.clone(),
                    partition,
                    offset,
                    metadata,
                }));
            }
        }
        Ok(offsets)
    })
}
