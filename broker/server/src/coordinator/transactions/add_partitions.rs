//! The AddPartitionsToTxn client, which adds or verifies partitions of a transaction at its coordinator, on
//! this broker or another.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster::transactions::{AddPartitions, Transactions};
use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use reactor::host;

use crate::broker_connections::{BrokerError, Lane};
use crate::coordinator::Coordinators;
use crate::flight_recorder::trace::TraceSlot;
use crate::placement::PartitionId;

const SLOW_RESPONSE_NS: u64 = 3_000_000_000;

impl Coordinators {
    /// Has the transaction coordinator, local or remote, add partitions to a transaction or, with
    /// `only_verify`, verify that they are part of it. Returns one error code per partition.
    pub(crate) async fn add_or_verify_partitions(
        self: &Rc<Self>,
        request: AddPartitions,
        only_verify: bool,
        trace: &TraceSlot,
    ) -> Vec<ErrorCode> {
        let count = request.partitions.len();
        let id = self.coordinator_partition::<Transactions>(&request.id);
        match id.and_then(|id| Some((self.context.remote_leader(id)?, id))) {
            // Boxed because the future takes several KiB, which local transactions would otherwise carry too.
            Some(coordinator) => {
                Box::pin(self.add_or_verify_remotely(coordinator, request, only_verify)).await
            }
            None if only_verify => self.verify_partitions(request, trace).await,
            None => vec![self.add_partitions(request, trace).await; count],
        }
    }

    async fn add_or_verify_remotely(
        &self,
        coordinator: (i32, PartitionId),
        request: AddPartitions,
        verify_only: bool,
    ) -> Vec<ErrorCode> {
        let count = request.partitions.len();
        let mut topics: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
        for (topic, index) in &request.partitions {
            topics.entry(topic.clone()).or_default().insert(*index);
        }
        let topic = |(name, indexes)| AddPartitionsToTxnTopic { name, partitions: Vec::from_iter(indexes) };
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.id,
            producer_id: request.producer.producer_id,
            producer_epoch: request.producer.epoch,
            verify_only,
            topics: topics.into_iter().map(topic).collect(),
        };
        let txn_request = AddPartitionsToTxnRequest {
            transactions: vec![transaction],
            ..AddPartitionsToTxnRequest::default()
        };
        let Ok(response) = self.send_to_txn_coordinator(coordinator, &txn_request).await else {
            return vec![ErrorCode::COORDINATOR_NOT_AVAILABLE; count];
        };
        if response.error_code != 0 {
            return vec![ErrorCode(response.error_code); count];
        }
        let results = response.results_by_transaction.into_iter().flat_map(|it| it.topic_results);
        let errors: BTreeMap<(String, i32), ErrorCode> = results
            .flat_map(|topic| {
                let name = topic.name;
                topic
                    .results_by_partition
                    .into_iter()
                    .map(move |it| ((name.clone(), it.partition_index), ErrorCode(it.partition_error_code)))
            })
            .collect();
        let error = |partition| errors.get(partition).copied().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
        request.partitions.iter().map(error).collect()
    }

    async fn send_to_txn_coordinator(
        &self,
        (broker, id): (i32, PartitionId),
        request: &AddPartitionsToTxnRequest,
    ) -> Result<AddPartitionsToTxnResponse, BrokerError> {
        let slow = &self.slow_txn_coordinators;
        let lane = if slow.borrow().contains(&id) { Lane::SlowAddPartitions } else { Lane::AddPartitions };
        let connection = self.brokers.acquire_connection(broker, lane).await?;
        if lane == Lane::AddPartitions && slow.borrow().contains(&id) {
            return Err(BrokerError::Busy(broker));
        }
        let started_ns = host().now_ns();
        let response = connection.send(request).await;
        if host().now_ns() - started_ns >= SLOW_RESPONSE_NS {
            slow.borrow_mut().insert(id);
        } else {
            slow.borrow_mut().remove(&id);
        }
        response
    }
}
