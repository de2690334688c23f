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
use crate::peer::{Peer, PeerError};
use crate::timeout::with_timeout;

#[derive(Default)]
pub(crate) struct BrokerConnections {
    /// The connection pools, by broker id and lane.
    pools: RefCell<BTreeMap<(i32, Lane), Rc<ConnectionPool>>>,
    /// Partitions of `__transaction_state` whose last response was slow, because they wait for their
    /// replicas.
    slow_coordinators: RefCell<BTreeSet<PartitionId>>,
}

/// A class of requests that share a connection pool, and so may wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// AddPartitionsToTxn. A new transaction waits at its coordinator until the previous one has ended, so
    /// transaction markers must never queue behind these requests.
    AddPartitions,
    SlowAddPartitions,
    Markers,
    /// Transaction markers for partitions on which a marker has timed out.
    SlowMarkers,
    /// ListOffsets requests for the lag of consumer groups.
    EndOffsets,
}

/// The connections of one lane to one broker. Each carries one request at a time, and a request may wait for
/// replication.
struct ConnectionPool {
    idle: RefCell<Vec<Peer>>,
    permits: Arc<Semaphore>,
    failures: FailureStreak,
}

/// A connection checked out of its pool, for sending one request.
pub(super) struct PooledConnection {
    broker: i32,
    pool: Rc<ConnectionPool>,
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

const SLOW_RESPONSE_NS: u64 = 3_000_000_000;
const POOL_SIZE_MAX: usize = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl PooledConnection {
    pub(super) async fn send<Q: Message, A: Message>(mut self, request: &Q) -> Result<A, BrokerError> {
        match self.peer.send(request, REQUEST_TIMEOUT).await {
            Ok(response) => {
                self.pool.failures.succeeded(host().now_ns());
                self.pool.idle.borrow_mut().push(self.peer);
                Ok(response)
            }
            Err(error) => {
                if let Some(lasted) = self.pool.failures.failed(host().now_ns()) {
                    let (broker, seconds) = (self.broker, lasted.as_secs());
                    tracing::warn!(broker, request = Q::NAME, %error, seconds, "requests to another broker fail");
                }
                self.pool.idle.take();
                Err(BrokerError::Peer(error))
            }
        }
    }
}

impl Shard {
    /// Waits for a free connection to `broker` in `lane`.
    pub(super) async fn acquire_connection(
        &self,
        broker: i32,
        lane: Lane,
    ) -> Result<PooledConnection, BrokerError> {
        let address = self.broker_address(broker).ok_or(BrokerError::NoAddress(broker))?;
        let new_pool = || {
            let permits = Arc::new(Semaphore::new(POOL_SIZE_MAX));
            Rc::new(ConnectionPool { idle: RefCell::default(), permits, failures: FailureStreak::default() })
        };
        let pool =
            self.broker_connections.pools.borrow_mut().entry((broker, lane)).or_insert_with(new_pool).clone();
        let permit = with_timeout(REQUEST_TIMEOUT, pool.permits.clone().acquire_owned()).await;
        let permit = permit.and_then(Result::ok).ok_or(BrokerError::Busy(broker))?;
        let peer = pool.idle.borrow_mut().pop().filter(|peer| *peer.address() == address);
        let client_id = || format!("broker-{}", self.config.node_id);
        let peer = peer.unwrap_or_else(|| Peer::new(address, client_id(), &self.credentials.borrow()));
        Ok(PooledConnection { broker, pool, peer, _permit: permit })
    }

    pub(super) async fn send_to_broker<Q: Message, A: Message>(
        &self,
        broker: i32,
        lane: Lane,
        request: &Q,
    ) -> Result<A, BrokerError> {
        self.acquire_connection(broker, lane).await?.send(request).await
    }

    /// Returns the leader of a partition if that is another broker.
    pub(crate) fn remote_leader(&self, id: PartitionId) -> Option<i32> {
        self.config.membership.as_ref()?;
        let image = self.image.borrow();
        let leader = image.topics.by_id(id.topic)?.partition(id.index)?.leader;
        (leader != self.config.node_id && leader != NO_LEADER).then_some(leader)
    }

    /// Has the transaction coordinator, local or remote, add partitions to a transaction or, with
    /// `only_verify`, verify that they are part of it. Returns one error code per partition.
    pub(crate) async fn add_or_verify_partitions(
        self: &Rc<Self>,
        request: AddPartitions,
        only_verify: bool,
    ) -> Vec<ErrorCode> {
        let count = request.partitions.len();
        let id = self.coordinator_partition::<Transactions>(&request.id);
        match id.and_then(|id| Some((self.remote_leader(id)?, id))) {
            // Boxed because the future takes several KiB, which local transactions would otherwise carry too.
            Some(coordinator) => {
                Box::pin(self.add_or_verify_remotely(coordinator, request, only_verify)).await
            }
            None if only_verify => self.verify_partitions(request).await,
            None => vec![self.add_partitions(request).await; count],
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
        let slow = &self.broker_connections.slow_coordinators;
        let lane = if slow.borrow().contains(&id) { Lane::SlowAddPartitions } else { Lane::AddPartitions };
        let connection = self.acquire_connection(broker, lane).await?;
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
