//! A transactional producer that sends one record at a time.

use std::collections::BTreeMap;

use client::Client;
use client::admin::Target;
use client::error::ClientError;
use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, Message,
};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use test_support::polling::wait_until;
use test_support::wire::produce_request;

use crate::server::{Server, TIMEOUT};
use crate::topics;

/// Up to this version, the producer adds partitions itself and keeps its epoch between transactions.
const VERSION: i16 = 3;

pub struct TransactionalProducer {
    client: Client,
    id: String,
    header: BatchHeader,
    sequences: BTreeMap<(String, i32), i32>,
}

impl TransactionalProducer {
    /// Fences any earlier producer with this transactional ID.
    pub fn new(broker: &Server, id: &str) -> Self {
        let mut client = broker.client();
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 900_000,
            ..Default::default()
        };
        let InitProducerIdResponse { producer_id, producer_epoch, .. } =
            call(&mut client, id, &request, |it: &InitProducerIdResponse| it.error_code).unwrap();
        let header = BatchHeader { producer_id, producer_epoch, transactional: true, ..Default::default() };
        Self { client, id: id.to_owned(), header, sequences: BTreeMap::new() }
    }

    /// Begins a transaction unless one is open, and returns when the record is acknowledged.
    pub fn send(&mut self, topic: &str, index: i32, value: &str) {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.header.producer_id,
            v3_and_below_producer_epoch: self.header.producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.to_owned(),
                partitions: vec![index],
            }],
            ..Default::default()
        };
        let error = |it: &AddPartitionsToTxnResponse| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        call(&mut self.client, &self.id, &request, error).unwrap();

        let sequence = self.sequences.entry((topic.to_owned(), index)).or_default();
        let mut batch = BatchBuilder::new(BatchHeader { base_sequence: *sequence, ..self.header });
        *sequence += 1;
        batch.append(client::time::now_ms(), None, Some(value.as_bytes()), &[]).unwrap();
        let mut request = produce_request(topic, index, Some(&batch.build().unwrap()), -1);
        request.transactional_id = Some(self.id.clone());
        topics::send(&mut self.client, &request);
    }

    /// Returns when the markers are written.
    pub fn commit(&mut self) -> Result<(), ClientError> {
        self.end(true)
    }

    /// Returns when the markers are written.
    pub fn abort(&mut self) -> Result<(), ClientError> {
        self.end(false)
    }

    fn end(&mut self, committed: bool) -> Result<(), ClientError> {
        let BatchHeader { producer_id, producer_epoch, .. } = self.header;
        let request =
            EndTxnRequest { transactional_id: self.id.clone(), producer_id, producer_epoch, committed };
        call(&mut self.client, &self.id, &request, |it: &EndTxnResponse| it.error_code)?;
        wait_until(TIMEOUT, "the markers are written", || {
            let described = self.client.retry(|client| client.transaction(&self.id)).unwrap();
            described.unwrap().transaction_state.starts_with("Complete")
        });
        Ok(())
    }
}

/// Sends a request to the coordinator of `id`, and repeats it while its error is retriable.
fn call<A: Message>(
    client: &mut Client,
    id: &str,
    request: &impl Message,
    error: fn(&A) -> i16,
) -> Result<A, ClientError> {
    let find = FindCoordinatorRequest { key: id.to_owned(), key_type: 1, ..Default::default() };
    client.retry(|client| {
        client.refresh_brokers()?;
        let found: FindCoordinatorResponse = client.request(Target::Any, &find, VERSION)?;
        ClientError::check(found.error_code, None, || format!("the coordinator of {id}"))?;
        let response = client.request(Target::Node(found.node_id), request, VERSION)?;
        ClientError::check(error(&response), None, || format!("{} for {id}", A::NAME))?;
        Ok(response)
    })
}
