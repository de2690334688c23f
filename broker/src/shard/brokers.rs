//! Connection pools from this core to the other brokers, and the AddPartitionsToTxn client, which adds or
//! verifies partitions of a transaction that another broker coordinates.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::metadata::NO_LEADER;
use cluster::transactions::{AddPartitions, Transactions};
use protocol::error_code::ErrorCode;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, Message};
use reactor::host;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{PartitionId, Shard};
use crate::log_limit::FailureStreak;
use crate::patience::within;
use crate::peer::{Peer, PeerError};

#[derive(Default)]
pub(crate) struct Brokers {
    /// The connection pools, by broker id and lane.
    peers: RefCell<BTreeMap<(i32, Lane), Rc<Peers>>>,
    /// Partitions of `__transaction_state` whose last response was slow, because they wait for their
    /// replicas.
    slow_coordinators: RefCell<BTreeSet<PartitionId>>,
}

/// A class of requests that share a connection pool, and so may wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// AddPartitionsToTxn. A new transaction waits at its coordinator until the previous one has ended, so
    /// transaction markers must never queue behind these requests.
    Admissions,
    SlowAdmissions,
    Markers,
    /// Transaction markers for partitions on which a marker has timed out.
    SlowMarkers,
    /// ListOffsets requests for the lag of consumer groups.
    EndOffsets,
}

/// The connections of one lane to one broker. Each carries one request at a time, and a request may wait for
/// replication.
struct Peers {
    idle: RefCell<Vec<Peer>>,
    turns: Arc<Semaphore>,
    failures: FailureStreak,
}

/// A connection checked out of its pool, for sending one request.
pub(super) struct Turn {
    broker: i32,
    peers: Rc<Peers>,
    peer: Peer,
    _permit: OwnedSemaphorePermit,
}

/// Why a request to another broker got no response.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum BrokerError {
    #[error("broker {0} has registered no endpoint for the inter-broker listener")]
    NoAddress(i32),
    #[error("all connections to broker {0} are busy")]
    Busy(i32),
    #[error("{0}")]
    Peer(PeerError),
}

const SLOW_ADMISSION_NS: u64 = 3_000_000_000;
const PEERS_MAX: usize = 8;
const PATIENCE: Duration = Duration::from_secs(5);

impl Turn {
    pub(super) async fn ask<Q: Message, A: Message>(mut self, request: &Q) -> Result<A, BrokerError> {
        match self.peer.ask(request, PATIENCE).await {
            Ok(response) => {
                self.peers.failures.succeeded(host().now_ns());
                self.peers.idle.borrow_mut().push(self.peer);
                Ok(response)
            }
            Err(error) => {
                if let Some(lasted) = self.peers.failures.failed(host().now_ns()) {
                    let (broker, seconds) = (self.broker, lasted.as_secs());
                    tracing::warn!(broker, request = Q::NAME, %error, seconds, "requests to another broker fail");
                }
                self.peers.idle.take();
                Err(BrokerError::Peer(error))
            }
        }
    }
}

impl Shard {
    /// Waits for a free connection to `broker` in `lane`.
    pub(super) async fn turn_at(&self, broker: i32, lane: Lane) -> Result<Turn, BrokerError> {
        let address = self.address_of(broker).ok_or(BrokerError::NoAddress(broker))?;
        let none = || {
            let turns = Arc::new(Semaphore::new(PEERS_MAX));
            Rc::new(Peers { idle: RefCell::default(), turns, failures: FailureStreak::default() })
        };
        let peers = self.brokers.peers.borrow_mut().entry((broker, lane)).or_insert_with(none).clone();
        let permit = within(PATIENCE, peers.turns.clone().acquire_owned()).await;
        let permit = permit.and_then(Result::ok).ok_or(BrokerError::Busy(broker))?;
        let peer = peers.idle.borrow_mut().pop().filter(|peer| *peer.address() == address);
        let client_id = || format!("broker-{}", self.config.node_id);
        let peer = peer.unwrap_or_else(|| Peer::new(address, client_id(), &self.credentials.borrow()));
        Ok(Turn { broker, peers, peer, _permit: permit })
    }

    pub(super) async fn ask_broker<Q: Message, A: Message>(
        &self,
        broker: i32,
        lane: Lane,
        request: &Q,
    ) -> Result<A, BrokerError> {
        self.turn_at(broker, lane).await?.ask(request).await
    }

    /// Returns the leader of a partition if that is another broker.
    pub(crate) fn led_elsewhere(&self, id: PartitionId) -> Option<i32> {
        self.config.membership.as_ref()?;
        let image = self.image.borrow();
        let leader = image.topics.by_id(id.topic)?.partition(id.index)?.leader;
        (leader != self.config.node_id && leader != NO_LEADER).then_some(leader)
    }

    /// Has the transaction coordinator, local or remote, add partitions to a transaction or, with
    /// `only_verify`, verify that they are part of it. Returns one error code per partition.
    pub(crate) async fn admit_partitions(
        self: &Rc<Self>,
        request: AddPartitions,
        only_verify: bool,
    ) -> Vec<ErrorCode> {
        let count = request.partitions.len();
        let id = self.partition_of::<Transactions>(&request.id);
        match id.and_then(|id| Some((self.led_elsewhere(id)?, id))) {
            // Boxed because the future takes several KiB, which local transactions would otherwise carry too.
            Some(coordinator) => Box::pin(self.admit_elsewhere(coordinator, request, only_verify)).await,
            None if only_verify => self.verify_partitions(request).await,
            None => vec![self.add_partitions(request).await; count],
        }
    }

    async fn admit_elsewhere(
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
        let asked = AddPartitionsToTxnRequest {
            transactions: vec![transaction],
            ..AddPartitionsToTxnRequest::default()
        };
        let Ok(answer) = self.ask_coordinator(coordinator, &asked).await else {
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

    async fn ask_coordinator(
        &self,
        (broker, id): (i32, PartitionId),
        request: &AddPartitionsToTxnRequest,
    ) -> Result<AddPartitionsToTxnResponse, BrokerError> {
        let slow = &self.brokers.slow_coordinators;
        let lane = if slow.borrow().contains(&id) { Lane::SlowAdmissions } else { Lane::Admissions };
        let turn = self.turn_at(broker, lane).await?;
        if lane == Lane::Admissions && slow.borrow().contains(&id) {
            return Err(BrokerError::Busy(broker));
        }
        let began_ns = host().now_ns();
        let response = turn.ask(request).await;
        if host().now_ns() - began_ns >= SLOW_ADMISSION_NS {
            slow.borrow_mut().insert(id);
        } else {
            slow.borrow_mut().remove(&id);
        }
        response
    }
}
