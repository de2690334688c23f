//! What this core asks other brokers: whether a batch belongs to a transaction that they coordinate, and to end one in partitions that
//! they lead.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use cluster::machine::ProducerEpoch;
use cluster::metadata::NO_LEADER;
use cluster::transactions::{AddPartitions, Transactions};
use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, Message, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use tokio::sync::Mutex;

use super::{PartitionId, Shard};
use crate::partition::transactions::Marker;
use crate::peer::Peer;

/// Connections to other brokers, by their ids: one request at a time on each.
#[derive(Default)]
pub(crate) struct Brokers(RefCell<BTreeMap<i32, Rc<Mutex<Option<Peer>>>>>);

const PATIENCE: Duration = Duration::from_secs(5);
/// transaction.version in which each transaction has an epoch of its own.
const RAISES_EPOCH: i8 = 2;

impl Shard {
    async fn ask_broker<Q: Message, A: Message>(&self, id: i32, request: &Q) -> Option<A> {
        let address = self.address_of(id)?;
        let slot = self.brokers.0.borrow_mut().entry(id).or_default().clone();
        let mut slot = slot.lock().await;
        let peer = slot.take().filter(|peer| *peer.address() == address);
        let client_id = || format!("broker-{}", self.config.node_id);
        let mut peer = peer.unwrap_or_else(|| Peer::new(address, client_id(), &self.credentials.borrow()));
        match peer.ask(request, PATIENCE).await {
            Ok(answer) => {
                *slot = Some(peer);
                Some(answer)
            }
            Err(error) => {
                tracing::debug!(broker = id, %error, "another broker is not heard");
                None
            }
        }
    }

    /// The broker that leads a partition, if it is another one.
    pub(crate) fn led_elsewhere(&self, id: PartitionId) -> Option<i32> {
        self.config.membership.as_ref()?;
        let image = self.image.borrow();
        let leader = image.topics.by_id(id.topic)?.partition(id.index)?.leader;
        (leader != self.config.node_id && leader != NO_LEADER).then_some(leader)
    }

    /// Has the coordinator of a transaction take partitions in, or (`only_verify`) say whether they are part of it, wherever it lives. One
    /// answer for each partition.
    pub(crate) async fn admit_partitions(
        self: &Rc<Self>,
        request: AddPartitions,
        only_verify: bool,
    ) -> Vec<ErrorCode> {
        let count = request.partitions.len();
        let elsewhere = self.partition_of::<Transactions>(&request.id).and_then(|id| self.led_elsewhere(id));
        match elsewhere {
            Some(broker) => self.admit_elsewhere(broker, request, only_verify).await,
            None if only_verify => self.verify_partitions(request).await,
            None => vec![self.add_partitions(request).await; count],
        }
    }

    async fn admit_elsewhere(
        &self,
        broker: i32,
        request: AddPartitions,
        verify_only: bool,
    ) -> Vec<ErrorCode> {
        let count = request.partitions.len();
        let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (topic, index) in &request.partitions {
            topics.entry(topic.clone()).or_default().push(*index);
        }
        let topic = |(name, partitions)| AddPartitionsToTxnTopic { name, partitions };
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.id,
            producer_id: request.producer.producer_id,
            producer_epoch: request.producer.epoch,
            verify_only,
            topics: topics.into_iter().map(topic).collect(),
        };
        let asked = AddPartitionsToTxnRequest {
            transactions: vec![transaction],
            ..AddPartitionsToTxnRequest::default()
        };
        let Some(answer) = self.ask_broker::<_, AddPartitionsToTxnResponse>(broker, &asked).await else {
            return vec![ErrorCode::COORDINATOR_NOT_AVAILABLE; count];
        };
        if answer.error_code != 0 {
            return vec![ErrorCode(answer.error_code); count];
        }
        let results = answer.results_by_transaction.into_iter().flat_map(|it| it.topic_results);
        let told: BTreeMap<(String, i32), ErrorCode> = results
            .flat_map(|topic| {
                let name = topic.name;
                topic
                    .results_by_partition
                    .into_iter()
                    .map(move |it| ((name.clone(), it.partition_index), ErrorCode(it.partition_error_code)))
            })
            .collect();
        let error = |partition| told.get(partition).copied().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
        request.partitions.iter().map(error).collect()
    }

    /// Has another broker end a transaction in partitions that it leads; which of them did not take it.
    pub(super) async fn end_elsewhere(
        &self,
        broker: i32,
        marker: Marker,
        partitions: Vec<(String, i32)>,
    ) -> Vec<(String, i32, ErrorCode)> {
        let Marker { producer: ProducerEpoch { producer_id, epoch }, is_commit, coordinator_epoch, .. } =
            marker;
        let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (topic, index) in &partitions {
            topics.entry(topic.clone()).or_default().push(*index);
        }
        let topic = |(name, partition_indexes)| WritableTxnMarkerTopic { name, partition_indexes };
        let written = WritableTxnMarker {
            producer_id,
            producer_epoch: epoch,
            transaction_result: is_commit,
            topics: topics.into_iter().map(topic).collect(),
            coordinator_epoch,
            transaction_version: if marker.raises_epoch { RAISES_EPOCH } else { 0 },
        };
        let request = WriteTxnMarkersRequest { markers: vec![written] };
        let Some(answer) = self.ask_broker::<_, WriteTxnMarkersResponse>(broker, &request).await else {
            let unheard = |(topic, index)| (topic, index, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            return partitions.into_iter().map(unheard).collect();
        };
        let told = answer.markers.into_iter().flat_map(|marker| marker.topics).flat_map(|topic| {
            let name = topic.name;
            topic
                .partitions
                .into_iter()
                .map(move |it| (name.clone(), it.partition_index, ErrorCode(it.error_code)))
        });
        told.filter(|(_, _, error)| error.is_err()).collect()
    }
}
