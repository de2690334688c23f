//! Delivers the transaction markers of committed or aborted transactions to their partitions, and notifies
//! the coordinator when all are written.
//!
//! Each destination has its own task, and partitions on which a marker has timed out use separate
//! connections. So a failing partition delays only the transactions that wrote to it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::transactions::{
    ClientVersion, Command as TxnCommand, DecidedTransaction, Markers, Transactions,
};
use protocol::backoff::Backoff;
use protocol::error_code::ErrorCode;
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use reactor::host;
use storage::disk::Class;

use super::health::MarkerFailure;
use super::write_marker;
use crate::broker_connections::Lane;
use crate::coordinator::Coordinators;
use crate::coordinator::command::{Command, NextMarkers};
use crate::coordinator::runtime::Coordinator;
use crate::partition::transactions::Marker;
use crate::placement::PartitionId;

const BACKOFF: Backoff = Backoff::from_millis(100, 800);
/// The maximum number of transactions reported to the coordinator at once; it writes them as one batch.
const COMPLETED_PER_BATCH_MAX: usize = 500;
/// The `transaction.version` in which each transaction has its own producer epoch.
const EPOCH_BUMP_VERSION: i8 = 2;

/// Sends markers for one coordinator until the coordinator drops its state. After reloading, it finds the
/// unfinished transactions in its log.
#[derive(Clone)]
struct MarkerSender {
    coordinators: Rc<Coordinators>,
    coordinator: Rc<Coordinator<Transactions>>,
    generation: u64,
}

/// A committed or aborted transaction whose markers are being written.
struct EndingTransaction {
    ended: DecidedTransaction,
    unwritten: Cell<usize>,
}

/// One marker for one partition.
struct Delivery {
    transaction: Rc<EndingTransaction>,
    topic: Rc<str>,
    id: PartitionId,
    marker: Marker,
}

type Outcome = Result<(), MarkerFailure>;

/// Sends a coordinator's markers until the coordinator is closed.
pub(super) async fn write_markers(
    coordinators: Rc<Coordinators>,
    coordinator: Rc<Coordinator<Transactions>>,
) {
    loop {
        let next = coordinator.submit_without_deadline(NextMarkers.into_builder()).await;
        match next.map(NextMarkers::typed_reply) {
            // Markers sent now would carry the next leader's epoch, and no partition would fence them.
            _ if coordinator.is_closed() => return,
            Ok(due) => {
                let generation = coordinator.generation();
                MarkerSender {
                    coordinators: coordinators.clone(),
                    coordinator: coordinator.clone(),
                    generation,
                }
                .start(due);
            }

            // The coordinator is reloading its log.
            Err(_) => host().sleep(BACKOFF.delay(0, host().random())).await,
        }
    }
}

impl MarkerSender {
    fn start(&self, due: Vec<Markers>) {
        let (mut deliveries, mut complete) = (Vec::new(), Vec::new());
        for Markers { ended, is_commit, client_version, partitions } in due {
            let raises_epoch = client_version == ClientVersion::RaisesEpoch;
            let marker = Marker { producer: ended.producer, is_commit, coordinator_epoch: 0, raises_epoch };
            let transaction = Rc::new(EndingTransaction { ended, unwritten: Cell::new(0) });
            for (topic, indexes) in partitions {
                let topic = Rc::<str>::from(topic);
                // Only a deleted topic needs no marker; the marker for a partition without a leader is
                // retried.
                for id in indexes
                    .into_iter()
                    .filter_map(|index| self.coordinators.context.partition_id(&topic, index).ok())
                {
                    transaction.unwritten.set(transaction.unwritten.get() + 1);
                    let (transaction, topic) = (transaction.clone(), topic.clone());
                    deliveries.push(Delivery { transaction, topic, id, marker });
                }
            }
            if transaction.unwritten.get() == 0 {
                complete.push(transaction.ended.clone());
            }
        }
        self.dispatch(deliveries, 0);
        self.complete(complete);
    }

    fn is_current(&self) -> bool {
        self.coordinator.generation() == self.generation
    }

    fn lane_of(&self, id: PartitionId) -> Lane {
        if self.coordinators.marker_health.is_slow(id) { Lane::SlowMarkers } else { Lane::Markers }
    }

    /// Spawns one delivery task per destination. `retries` is how often these deliveries have failed.
    fn dispatch(&self, deliveries: Vec<Delivery>, retries: u32) {
        let coordinator_epoch = self.coordinator.leader_epoch();
        let mut by_destination: BTreeMap<(Option<i32>, Lane), Vec<Delivery>> = BTreeMap::new();
        for mut delivery in deliveries {
            delivery.marker.coordinator_epoch = coordinator_epoch;
            let destination =
                (self.coordinators.context.remote_leader(delivery.id), self.lane_of(delivery.id));
            by_destination.entry(destination).or_default().push(delivery);
        }
        for ((broker, lane), deliveries) in by_destination {
            host().spawn(Class::Append, Box::pin(self.clone().deliver(broker, lane, deliveries, retries)));
        }
    }

    async fn deliver(self, broker: Option<i32>, lane: Lane, deliveries: Vec<Delivery>, retries: u32) {
        let outcomes = match broker {
            // Boxed because the future takes several KiB, which local markers would otherwise carry too.
            Some(broker) => Box::pin(self.send(broker, lane, &deliveries)).await,
            None => self.write_locally(&deliveries).await,
        };
        let (mut failed, mut complete) = (Vec::new(), Vec::new());
        for (delivery, outcome) in deliveries.into_iter().zip(outcomes) {
            if !outcome.is_some_and(|outcome| self.is_settled(&delivery, outcome)) {
                failed.push(delivery);
                continue;
            }
            let EndingTransaction { ended, unwritten } = &*delivery.transaction;
            unwritten.set(unwritten.get() - 1);
            if unwritten.get() == 0 {
                complete.push(ended.clone());
            }
        }
        self.complete(complete);
        if failed.is_empty() {
            return;
        }
        host().sleep(BACKOFF.delay(retries, host().random())).await;
        if self.is_current() {
            self.dispatch(failed, retries.saturating_add(1));
        }
    }

    async fn write_locally(&self, deliveries: &[Delivery]) -> Vec<Option<Outcome>> {
        let works = deliveries.iter().map(|it| (it.id, it.marker)).collect();
        let written = self.coordinators.context.mailbox.scatter(works, write_marker).await;
        written.into_iter().map(|written| Some(written.map_err(MarkerFailure::Rejected))).collect()
    }

    /// Sends markers to another broker with WriteTxnMarkers. The outcome is `None` for those that were not
    /// sent.
    async fn send(&self, broker: i32, lane: Lane, deliveries: &[Delivery]) -> Vec<Option<Outcome>> {
        let no_response = |error| Some(Err(MarkerFailure::NoResponse(error)));
        let connection = match self.coordinators.brokers.acquire_connection(broker, lane).await {
            Ok(connection) => connection,
            Err(error) => return vec![no_response(error); deliveries.len()],
        };
        // A partition that turned out to be slow meanwhile must not occupy this lane's connection too.
        let is_sent: Vec<bool> =
            deliveries.iter().map(|it| self.is_current() && self.lane_of(it.id) <= lane).collect();
        let request = request(deliveries.iter().zip(&is_sent).filter(|(_, is)| **is).map(|(it, _)| it));
        if request.markers.is_empty() {
            return vec![None; deliveries.len()];
        }
        let response = connection.send::<_, WriteTxnMarkersResponse>(&request).await;
        let errors = response.as_ref().map(errors);
        let outcome = |it: &Delivery| match &errors {
            Err(error) => no_response((*error).clone()),
            Ok(errors) => match errors.get(&(it.marker.producer.producer_id, &*it.topic, it.id.index)) {
                Some(&ErrorCode::NONE) => Some(Ok(())),
                error => {
                    Some(Err(MarkerFailure::Rejected(*error.unwrap_or(&ErrorCode::UNKNOWN_SERVER_ERROR))))
                }
            },
        };
        deliveries.iter().zip(is_sent).map(|(it, is_sent)| is_sent.then(|| outcome(it)).flatten()).collect()
    }

    /// Records a marker's outcome. Returns whether the marker needs no retry.
    fn is_settled(&self, delivery: &Delivery, outcome: Outcome) -> bool {
        let Delivery { transaction, topic, id, .. } = delivery;
        let health = &self.coordinators.marker_health;
        let is_deleted = || self.coordinators.context.image.borrow().topics.by_id(id.topic).is_none();
        let Some(failure) = outcome.err().filter(|_| !is_deleted()) else {
            health.succeeded(*id, topic);
            return true;
        };
        // The partition knows a newer epoch of the producer and will never accept the marker. Any other error
        // is retried, even TRANSACTION_COORDINATOR_FENCED, because a coordinator that was really replaced
        // gets closed.
        if matches!(failure, MarkerFailure::Rejected(ErrorCode::INVALID_PRODUCER_EPOCH)) {
            health.dropped(*id, topic, &transaction.ended);
            return true;
        }
        health.failed(*id, topic, &transaction.ended.id, &failure);
        self.coordinators.context.metrics.coordinators.markers_retried.add(1);
        false
    }

    /// Reports to the coordinator that all markers of these transactions are written. Retries while the
    /// coordinator rejects commands because its disk is full.
    fn complete(&self, ended: Vec<DecidedTransaction>) {
        if ended.is_empty() {
            return;
        }
        let this = self.clone();
        let completing = async move {
            for ended in ended.chunks(COMPLETED_PER_BATCH_MAX) {
                while this.is_current() {
                    let ended = ended.to_vec();
                    // No deadline: if repeated after a timeout, the command could complete the next
                    // transaction of the same epoch.
                    let build_command = Box::new(move |ticket| TxnCommand::MarkersWritten(ticket, ended));
                    if this.coordinator.submit_without_deadline(build_command).await.is_ok() {
                        break;
                    }
                    host().sleep(BACKOFF.delay(0, host().random())).await;
                }
            }
        };
        host().spawn(Class::Append, Box::pin(completing));
    }
}

/// Builds a request with one entry per producer, because results are matched by producer id.
fn request<'a>(deliveries: impl Iterator<Item = &'a Delivery>) -> WriteTxnMarkersRequest {
    let mut markers: BTreeMap<i64, WritableTxnMarker> = BTreeMap::new();
    for Delivery { topic, id, marker, .. } in deliveries {
        let entry = markers.entry(marker.producer.producer_id).or_insert_with(|| WritableTxnMarker {
            producer_id: marker.producer.producer_id,
            producer_epoch: marker.producer.epoch,
            transaction_result: marker.is_commit,
            topics: Vec::new(),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: if marker.raises_epoch { EPOCH_BUMP_VERSION } else { 0 },
        });
        match entry.topics.last_mut().filter(|last| last.name == **topic) {
            Some(last) => last.partition_indexes.push(id.index),
            None => {
                let name = topic.to_string();
                entry.topics.push(WritableTxnMarkerTopic { name, partition_indexes: vec![id.index] });
            }
        }
    }
    WriteTxnMarkersRequest { markers: markers.into_values().collect() }
}

/// Returns the error codes by producer id, topic and partition.
fn errors(response: &WriteTxnMarkersResponse) -> BTreeMap<(i64, &str, i32), ErrorCode> {
    let mut errors = BTreeMap::new();
    for marker in &response.markers {
        for topic in &marker.topics {
            for it in &topic.partitions {
                errors
                    .insert((marker.producer_id, &*topic.name, it.partition_index), ErrorCode(it.error_code));
            }
        }
    }
    errors
}
