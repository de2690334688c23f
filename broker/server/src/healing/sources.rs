//! Where a repair gets intact batches: the other replicas, and the tier.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use client::list_offsets::DEBUGGING_REPLICA_ID;
use client::peer::PeerError;
use cluster::metadata::Partition as PartitionState;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::{FetchRequest, FetchResponse, ReadReplicaRequest, ReadReplicaResponse};
use storage::disk::Disk;
use storage::log::Log;
use storage::repair::{Repair, Source};
use storage::verify::LogLayout;

use super::Healer;
use crate::broker_connections::{BrokerError, Lane};
use crate::partition::Partition;
use crate::partition::repair::SUPPLY_BYTES;
use crate::placement::PartitionId;

/// In the order of preference.
pub(super) struct Sources<'a> {
    list: Vec<Source<'a>>,
    in_sync: usize,
    tier: Option<usize>,
    responses: Rc<Responses>,
}

#[derive(Default)]
struct Responses {
    /// The brokers that have not responded, and are not asked again.
    silent: RefCell<BTreeSet<i32>>,
    /// A broker has responded without an error.
    has_any: Cell<bool>,
}

impl<'a> Sources<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn has_any_responded(&self) -> bool {
        self.responses.has_any.get()
    }

    pub(super) async fn have(&self, offset: i64) -> bool {
        for source in &self.list {
            if source(offset).await.is_some_and(|it| !it.is_empty()) {
                return true;
            }
        }
        false
    }

    pub(super) fn repair<'r>(&'r self, disk: &'r dyn Disk, layout: &'r LogLayout) -> Repair<'r, 'a> {
        Repair { disk, layout, sources: &self.list, sources_in_sync: self.in_sync, tier: self.tier }
    }
}

/// A replica that has more records, or else has not responded.
pub(crate) struct Holder {
    pub(crate) broker: i32,
    pub(crate) has_responded: bool,
}

/// Whether a replica had all committed records when it was last seen, so that it may be elected.
pub(crate) fn is_eligible(state: &PartitionState, broker: i32) -> bool {
    [&*state.isr, state.elr(), state.last_known_elr()].iter().any(|it| it.contains(&broker))
}

impl Healer {
    pub(super) fn sources<'a>(
        &'a self,
        partition: &'a Rc<Partition>,
        log: Option<&'a Rc<Log>>,
    ) -> Sources<'a> {
        let (id, responses) = (partition.id(), Rc::<Responses>::default());
        let (mut eligible, mut others) = (Vec::new(), Vec::new());
        if let Some(state) = self.context.partition_state(id) {
            let peers = state.replicas.iter().copied().filter(|it| *it != self.context.config.node_id);
            (eligible, others) = peers.partition(|it| is_eligible(&state, *it));
        }
        let of_broker = |broker: i32| -> Source<'a> {
            let responses = responses.clone();
            Box::new(move |offset| Box::pin(self.read_unless_silent(broker, id, offset, responses.clone())))
        };
        let of_tier = |log: &'a Rc<Log>| -> Source<'a> {
            Box::new(move |offset| Box::pin(partition.read_copy(log, offset)))
        };
        let mut list: Vec<_> = eligible.into_iter().map(of_broker).collect();
        let tiered = log.filter(|it| it.is_tiered());
        let tier = tiered.map(|_| list.len());
        list.extend(tiered.map(of_tier));
        let in_sync = list.len();
        list.extend(others.into_iter().map(of_broker));
        Sources { list, in_sync, tier, responses }
    }

    /// The other registered replicas that have records from `offset` on, or do not respond.
    pub(crate) async fn possible_holders(&self, id: PartitionId, offset: i64) -> Vec<Holder> {
        let mut holders = Vec::new();
        let replicas = self.context.partition_state(id).map(|it| it.replicas.to_vec()).unwrap_or_default();
        for broker in replicas.into_iter().filter(|it| *it != self.context.config.node_id) {
            let records = self.read_unless_silent(broker, id, offset, Rc::default()).await;
            if records.as_ref().is_none_or(|it| !it.is_empty())
                && self.context.image.borrow().brokers.contains_key(&broker)
            {
                holders.push(Holder { broker, has_responded: records.is_some() });
            }
        }
        holders
    }

    /// Whether another member of the ISR can read the records at `offset`.
    pub(super) async fn is_intact_in_isr(&self, id: PartitionId, offset: i64) -> bool {
        let isr = self.context.partition_state(id).map(|it| it.isr.to_vec()).unwrap_or_default();
        for broker in isr.into_iter().filter(|it| *it != self.context.config.node_id) {
            if self
                .read_unless_silent(broker, id, offset, Rc::default())
                .await
                .is_some_and(|it| !it.is_empty())
            {
                return true;
            }
        }
        false
    }

    async fn read_unless_silent(
        &self,
        broker: i32,
        id: PartitionId,
        offset: i64,
        responses: Rc<Responses>,
    ) -> Option<Bytes> {
        let is_up = self.context.image.borrow().brokers.get(&broker).is_some_and(|it| !it.is_fenced);
        let is_asked = is_up && !responses.silent.borrow().contains(&broker);
        let response = if is_asked { self.read(broker, id, offset).await } else { None };
        // After an error, the broker may still have other offsets, in a file that it can read.
        responses.silent.borrow_mut().extend(response.is_none().then_some(broker));
        response?.ok().inspect(|_| responses.has_any.set(true))
    }

    async fn read(&self, broker: i32, id: PartitionId, offset: i64) -> Option<Result<Bytes, ErrorCode>> {
        let request = ReadReplicaRequest { topic_id: id.topic, partition: id.index, offset };
        match self.brokers.send_to_broker::<_, ReadReplicaResponse>(broker, Lane::Repairs, &request).await {
            Ok(response) => Some(match ErrorCode(response.error_code) {
                ErrorCode::NONE => Ok(response.records),
                code => Err(code),
            }),
            Err(BrokerError::Peer(PeerError::UnsupportedApi { .. })) => self.fetch(broker, id, offset).await,
            Err(_) => None,
        }
    }

    /// Apache Kafka and earlier versions serve a consumer's fetch. If the brokers lack that permission, their
    /// leader serves a follower's, and learns this replica's true position again from its next one.
    async fn fetch(&self, broker: i32, id: PartitionId, offset: i64) -> Option<Result<Bytes, ErrorCode>> {
        let as_consumer = ReplicaState { replica_id: DEBUGGING_REPLICA_ID, ..ReplicaState::default() };
        let mut fetched = self.fetch_as(as_consumer, broker, id, offset).await?;
        if fetched == Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) {
            let (replica_id, replica_epoch) = (self.context.config.node_id, self.context.broker_epoch());
            fetched = self.fetch_as(ReplicaState { replica_id, replica_epoch }, broker, id, offset).await?;
        }
        Some(if fetched == Err(ErrorCode::OFFSET_OUT_OF_RANGE) { Ok(Bytes::new()) } else { fetched })
    }

    async fn fetch_as(
        &self,
        replica_state: ReplicaState,
        broker: i32,
        id: PartitionId,
        offset: i64,
    ) -> Option<Result<Bytes, ErrorCode>> {
        let partitions = vec![FetchPartition {
            partition: id.index,
            fetch_offset: offset,
            partition_max_bytes: SUPPLY_BYTES as i32,
            ..FetchPartition::default()
        }];
        let topics = vec![FetchTopic { topic_id: id.topic, partitions, ..FetchTopic::default() }];
        let request = FetchRequest { replica_state, topics, ..FetchRequest::default() };
        let response: FetchResponse =
            self.brokers.send_to_broker(broker, Lane::Repairs, &request).await.ok()?;
        let fetched = response.responses.into_iter().flat_map(|it| it.partitions).next()?;
        Some(match ErrorCode(fetched.error_code) {
            ErrorCode::NONE => Ok(fetched.records.unwrap_or_default()),
            code => Err(code),
        })
    }
}
