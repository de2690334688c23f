//! A client of the leader of one partition. It sends each request once, so nothing is written twice.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::{Message, ProduceRequest, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;

use crate::client::Client;
use crate::producer::produce_request;

pub(crate) struct LeaderClient {
    brokers: Rc<[SocketAddr]>,
    topic: &'static str,
    /// A lower bound for the epoch of the leader that the client is connected to.
    pub(crate) leader_epoch: i32,
    client: Option<Client>,
}

/// Key and value.
pub(crate) type Record = (Option<Vec<u8>>, Option<Vec<u8>>);

pub(crate) const ACKS_ALL: i16 = -1;
const PRODUCE: i16 = 9;
const BACKOFF: Duration = Duration::from_millis(300);

impl LeaderClient {
    /// Creates a client for partition 0 of the topic.
    pub(crate) fn new(brokers: Rc<[SocketAddr]>, topic: &'static str) -> Self {
        Self { brokers, topic, leader_epoch: 0, client: None }
    }

    pub(crate) fn is_of_cluster(&self) -> bool {
        self.brokers.len() > 1
    }

    /// Returns the batch's base offset, or `None` if the outcome is unknown: the batch may still be written
    /// later.
    pub(crate) async fn produce(&mut self, records: &[Record], acks: i16) -> Option<i64> {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        for (key, value) in records {
            batch.append(host().wall_ms(), key.as_deref(), value.as_deref(), &[]).expect("a small batch");
        }
        let request = produce_request((self.topic, 0), batch.build().expect("a small batch").into());
        let error = |it: &ProduceResponse| it.responses[0].partition_responses[0].error_code;
        let response = self.send(PRODUCE, &ProduceRequest { acks, ..request }, error).await?;
        Some(response.responses[0].partition_responses[0].base_offset)
    }

    /// Returns `None` after a timeout or a retriable error. Any other error fails the run.
    pub(crate) async fn send<Q: Message, A: Message>(
        &mut self,
        version: i16,
        request: &Q,
        error_of: fn(&A) -> i16,
    ) -> Option<A> {
        if self.client.is_none() {
            let (partition, epoch) = ((self.topic, 0), &mut self.leader_epoch);
            self.client = Client::connect_to_leader(&self.brokers, partition, epoch, self.topic).await.ok();
        }
        if let Some(client) = &mut self.client
            && let Ok(response) = client.call::<Q, A>(version, request).await
        {
            let error = ErrorCode(error_of(&response));
            tracing::debug!(self.topic, self.leader_epoch, %error, "{}", Q::NAME);
            if error.is_none() {
                return Some(response);
            }
            // DeleteRecords above the high watermark of a new leader.
            let is_early = error == ErrorCode::OFFSET_OUT_OF_RANGE;
            assert!(error.is_retriable() || is_early, "{} of {} fails: {error}", Q::NAME, self.topic);
        }
        self.client = None;
        host().sleep(BACKOFF).await;
        None
    }
}
