//! What this core asks other brokers: whether a batch belongs to a transaction that they coordinate, and to end one in partitions that
//! they lead.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::NO_LEADER;
use cluster::transactions::{AddPartitions, Partitions, Transactions};
use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, Message, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use tokio::sync::Semaphore;

use super::{PartitionId, Shard};
use crate::partition::transactions::Marker;
use crate::patience::within;
use crate::peer::Peer;

/// Connections to other brokers, by their ids and the API: a new transaction waits at its coordinator until the one before is over, so
/// markers must never wait behind it.
#[derive(Default)]
pub(crate) struct Brokers(RefCell<BTreeMap<(i32, &'static str), Rc<Peers>>>);

/// One request at a time on each, and each waits for replicas.
struct Peers {
    idle: RefCell<Vec<Peer>>,
    turns: Semaphore,
}

const PEERS_MAX: usize = 8;
const PATIENCE: Duration = Duration::from_secs(5);
/// transaction.version in which each transaction has an epoch of its own.
const RAISES_EPOCH: i8 = 2;

impl Shard {
    async fn ask_broker<Q: Message, A: Message>(&self, id: i32, request: &Q) -> Option<A> {
        let address = self.address_of(id)?;
        let none = || Rc::new(Peers { idle: RefCell::default(), turns: Semaphore::new(PEERS_MAX) });
        let peers = self.brokers.0.borrow_mut().entry((id, Q::NAME)).or_insert_with(none).clone();
        let _turn = within(PATIENCE, peers.turns.acquire()).await?;
        let peer = peers.idle.borrow_mut().pop().filter(|peer| *peer.address() == address);
        let client_id = || format!("broker-{}", self.config.node_id);
        let mut peer = peer.unwrap_or_else(|| Peer::new(address, client_id(), &self.credentials.borrow()));
        match peer.ask(request, PATIENCE).await {
            Ok(answer) => {
                peers.idle.borrow_mut().push(peer);
                Some(answer)
            }
            Err(error) => {
                tracing::debug!(broker = id, %error, "another broker is not heard");
                peers.idle.take();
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
            // Some KiB, which a transaction that stays here would carry around.
            Some(broker) => Box::pin(self.admit_elsewhere(broker, request, only_verify)).await,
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

    /// Has another broker end transactions in partitions that it leads. What it said, by producer, topic and partition.
    pub(super) async fn end_elsewhere(
        &self,
        broker: i32,
        markers: impl Iterator<Item = &(Marker, Partitions)>,
    ) -> BTreeMap<(i64, String, i32), ErrorCode> {
        let request = WriteTxnMarkersRequest { markers: markers.map(writable).collect() };
        let answer = self.ask_broker::<_, WriteTxnMarkersResponse>(broker, &request).await;
        let mut told = BTreeMap::new();
        for marker in answer.unwrap_or_default().markers {
            for topic in marker.topics {
                for it in topic.partitions {
                    let place = (marker.producer_id, topic.name.clone(), it.partition_index);
                    told.insert(place, ErrorCode(it.error_code));
                }
            }
        }
        told
    }
}

fn writable((marker, partitions): &(Marker, Partitions)) -> WritableTxnMarker {
    let topics = partitions.iter().map(|(name, indexes)| WritableTxnMarkerTopic {
        name: name.to_string(),
        partition_indexes: indexes.iter().copied().collect(),
    });
    WritableTxnMarker {
        producer_id: marker.producer.producer_id,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.is_commit,
        topics: topics.collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: if marker.raises_epoch { RAISES_EPOCH } else { 0 },
    }
}
