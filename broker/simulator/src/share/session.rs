//! The client's side of a share session: a connection, its epoch, and ShareFetch and ShareAcknowledge.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic};
use protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use protocol::messages::share_fetch_response::PartitionData;
use protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};

use crate::client::{Client, REQUEST_TIMEOUT};

pub(crate) const GROUP: &str = "workers";

pub(crate) const GAP: i8 = 0;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;
pub(crate) const FINAL_EPOCH: i32 = -1;

/// A topic id and a partition index.
pub(crate) type Partition = (Uuid, i32);
/// The partitions that a request names, each with its acknowledgements.
pub(crate) type Acknowledgements = BTreeMap<Partition, Vec<AcknowledgementBatch>>;

pub(crate) struct ShareSession {
    pub(crate) client: Client,
    pub(crate) version: i16,
    pub(crate) timeout: Duration,
    /// The epoch of the next request.
    pub(crate) epoch: i32,
    member_id: String,
}

/// The response to either request.
#[derive(Debug)]
pub(crate) struct ShareResponse {
    pub(crate) error: ErrorCode,
    pub(crate) lock_ms: i32,
    pub(crate) partitions: BTreeMap<Partition, PartitionData>,
}

impl ShareSession {
    pub(crate) async fn connect(broker: SocketAddr, member_id: &str) -> io::Result<Self> {
        let client = Client::connect(broker, member_id).await?;
        Ok(Self { client, version: 2, timeout: REQUEST_TIMEOUT, epoch: 0, member_id: member_id.to_owned() })
    }

    /// The next request, which acquires nothing unless the caller sets its limits.
    pub(crate) fn request(&self, acknowledgements: Acknowledgements) -> ShareFetchRequest {
        let is_renew_ack =
            acknowledgements.values().flatten().any(|it| it.acknowledge_types.contains(&RENEW));
        let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
        for ((topic_id, partition_index), acknowledgement_batches) in acknowledgements {
            topics
                .entry(topic_id)
                .or_default()
                .push(FetchPartition { partition_index, acknowledgement_batches });
        }
        ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.epoch,
            max_bytes: 0,
            is_renew_ack,
            topics: topics
                .into_iter()
                .map(|(topic_id, partitions)| FetchTopic { topic_id, partitions })
                .collect(),
            ..Default::default()
        }
    }

    pub(crate) async fn fetch(&mut self, request: &ShareFetchRequest) -> io::Result<ShareResponse> {
        self.client.send(self.version, request).await?;
        self.receive_fetch().await
    }

    pub(crate) async fn receive_fetch(&mut self) -> io::Result<ShareResponse> {
        let response: ShareFetchResponse = self.client.receive(self.timeout).await?;
        let partitions = response.responses.into_iter().flat_map(|topic| {
            topic.partitions.into_iter().map(move |it| ((topic.topic_id, it.partition_index), it))
        });
        Ok(self.complete(response.error_code, response.acquisition_lock_timeout_ms, partitions.collect()))
    }

    /// Sends the acknowledgements of `request` as a ShareAcknowledge.
    pub(crate) async fn acknowledge(&mut self, request: &ShareFetchRequest) -> io::Result<ShareResponse> {
        self.client.send(self.version, &acknowledge_request(request)).await?;
        let response: ShareAcknowledgeResponse = self.client.receive(self.timeout).await?;
        let partitions = response.responses.into_iter().flat_map(|topic| {
            topic.partitions.into_iter().map(move |it| {
                let result = PartitionData { acknowledge_error_code: it.error_code, ..Default::default() };
                ((topic.topic_id, it.partition_index), result)
            })
        });
        Ok(self.complete(response.error_code, response.acquisition_lock_timeout_ms, partitions.collect()))
    }

    fn complete(
        &mut self,
        error: i16,
        lock_ms: i32,
        partitions: BTreeMap<Partition, PartitionData>,
    ) -> ShareResponse {
        self.epoch += i32::from(error == 0);
        ShareResponse { error: ErrorCode(error), lock_ms, partitions }
    }
}

fn acknowledge_request(request: &ShareFetchRequest) -> ShareAcknowledgeRequest {
    let batch = |it: &AcknowledgementBatch| share_acknowledge_request::AcknowledgementBatch {
        first_offset: it.first_offset,
        last_offset: it.last_offset,
        acknowledge_types: it.acknowledge_types.clone(),
    };
    let partition = |it: &FetchPartition| AcknowledgePartition {
        partition_index: it.partition_index,
        acknowledgement_batches: it.acknowledgement_batches.iter().map(batch).collect(),
    };
    let topic = |it: &FetchTopic| AcknowledgeTopic {
        topic_id: it.topic_id,
        partitions: it.partitions.iter().map(partition).collect(),
    };
    ShareAcknowledgeRequest {
        group_id: request.group_id.clone(),
        member_id: request.member_id.clone(),
        share_session_epoch: request.share_session_epoch,
        is_renew_ack: request.is_renew_ack,
        topics: request.topics.iter().map(topic).collect(),
    }
}
