//! The requests of a producer.

use bytes::Bytes;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProduceRequest};

use crate::Client;
use crate::admin::{Target, Topic};
use crate::connection::Pending;
use crate::error::ClientError;

/// The first Produce version that identifies topics by ID.
const PRODUCE_IDS_FROM: i16 = 13;

impl Client {
    /// Requests a producer ID and epoch.
    pub(crate) fn init_producer_id(&mut self) -> Result<(i64, i16), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        self.retry(|client| {
            let response: InitProducerIdResponse = client.request(Target::Any, &request, i16::MAX)?;
            ClientError::check(response.error_code, None, || "cannot obtain a producer ID".to_owned())?;
            Ok((response.producer_id, response.producer_epoch))
        })
    }

    /// Sends a Produce request with one batch for each of the given partitions.
    pub fn send_batches(
        &mut self,
        leader: i32,
        topic: &Topic,
        batches: impl IntoIterator<Item = (i32, Bytes)>,
        acks: i16,
        timeout_ms: i32,
    ) -> Result<Pending, ClientError> {
        let of_batch = |(index, records)| PartitionProduceData { index, records: Some(records) };
        let partition_data = batches.into_iter().map(of_batch).collect();
        let topic_data =
            vec![TopicProduceData { name: topic.name.clone(), topic_id: topic.id, partition_data }];
        let request = ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data };
        self.send(leader, &request, topic.version_max(PRODUCE_IDS_FROM))
    }
}
