//! Delivers the markers of decided transactions to their partitions, and tells the coordinator when all are written.
//!
//! Each destination has a task of its own, and partitions that have let a marker time out are sent to apart from the
//! others. So a partition in trouble delays only the transactions that wrote to it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use cluster::transactions::{ClientVersion, Command, Ended, Markers, Reply, Transactions};
use protocol::error_code::ErrorCode;
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use reactor::host;
use storage::disk::Class;

use super::end_transaction;
use super::health::MarkerFailure;
use crate::coordinator::Coordinator;
use crate::partition::transactions::Marker;
use crate::shard::brokers::Lane;
use crate::shard::{PartitionId, Shard};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_millis(800);
/// Transactions that a coordinator hears of at once: what it then writes is one batch.
const ENDED_MAX: usize = 500;
/// transaction.version in which each transaction has an epoch of its own.
const RAISES_EPOCH: i8 = 2;

/// Sends markers for one coordinator until that drops its state. It then finds them in its log again.
#[derive(Clone)]
struct Sender {
    shard: Rc<Shard>,
    coordinator: Rc<Coordinator<Transactions>>,
    generation: u64,
}

/// A decided transaction.
struct Ending {
    ended: Ended,
    unwritten: Cell<usize>,
}

/// One marker for one partition.
struct Delivery {
    transaction: Rc<Ending>,
    topic: Rc<str>,
    id: PartitionId,
    marker: Marker,
}

type Outcome = Result<(), MarkerFailure>;

/// Runs until the coordinator is closed.
pub(super) async fn write_markers(shard: Rc<Shard>, coordinator: Rc<Coordinator<Transactions>>) {
    loop {
        match coordinator.ask_without_deadline(Box::new(Command::NextMarkers)).await {
            // Sent now, they would carry the next leader's epoch, and no partition would fence them.
            _ if coordinator.is_closed() => return,
            Ok(Reply::NextMarkers(due)) => {
                let generation = coordinator.generation();
                Sender { shard: shard.clone(), coordinator: coordinator.clone(), generation }.begin(due);
            }
            Ok(other) => unreachable!("markers were asked for, the answer is {other:?}"),
            // It is reloading its log.
            Err(_) => host().sleep(BACKOFF_MIN).await,
        }
    }
}

impl Sender {
    fn begin(&self, due: Vec<Markers>) {
        let (mut deliveries, mut complete) = (Vec::new(), Vec::new());
        for Markers { ended, is_commit, client_version, partitions } in due {
            let raises_epoch = client_version == ClientVersion::RaisesEpoch;
            let marker = Marker { producer: ended.producer, is_commit, coordinator_epoch: 0, raises_epoch };
            let transaction = Rc::new(Ending { ended, unwritten: Cell::new(0) });
            for (topic, indexes) in partitions {
                let topic = Rc::<str>::from(topic);
                // Only a deleted topic needs no marker; a partition without a leader is waited for.
                for id in indexes.into_iter().filter_map(|index| self.shard.partition_id(&topic, index).ok())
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
        self.dispatch(deliveries, BACKOFF_MIN);
        self.complete(complete);
    }

    fn is_current(&self) -> bool {
        self.coordinator.generation() == self.generation
    }

    fn lane_of(&self, id: PartitionId) -> Lane {
        if self.shard.marker_health.is_slow(id) { Lane::SlowMarkers } else { Lane::Markers }
    }

    /// `backoff`: how long those that fail wait before the next attempt.
    fn dispatch(&self, deliveries: Vec<Delivery>, backoff: Duration) {
        let coordinator_epoch = self.coordinator.leader_epoch();
        let mut by_destination: BTreeMap<(Option<i32>, Lane), Vec<Delivery>> = BTreeMap::new();
        for mut delivery in deliveries {
            delivery.marker.coordinator_epoch = coordinator_epoch;
            let destination = (self.shard.led_elsewhere(delivery.id), self.lane_of(delivery.id));
            by_destination.entry(destination).or_default().push(delivery);
        }
        for ((broker, lane), deliveries) in by_destination {
            host().spawn(Class::Append, Box::pin(self.clone().deliver(broker, lane, deliveries, backoff)));
        }
    }

    async fn deliver(self, broker: Option<i32>, lane: Lane, deliveries: Vec<Delivery>, backoff: Duration) {
        let outcomes = match broker {
            // Some KiB, which markers that stay here would carry around.
            Some(broker) => Box::pin(self.send(broker, lane, &deliveries)).await,
            None => self.write_here(&deliveries).await,
        };
        let (mut failed, mut complete) = (Vec::new(), Vec::new());
        for (delivery, outcome) in deliveries.into_iter().zip(outcomes) {
            if !outcome.is_some_and(|outcome| self.is_settled(&delivery, outcome)) {
                failed.push(delivery);
                continue;
            }
            let Ending { ended, unwritten } = &*delivery.transaction;
            unwritten.set(unwritten.get() - 1);
            if unwritten.get() == 0 {
                complete.push(ended.clone());
            }
        }
        self.complete(complete);
        if failed.is_empty() {
            return;
        }
        host().sleep(backoff).await;
        if self.is_current() {
            self.dispatch(failed, (backoff * 2).min(BACKOFF_MAX));
        }
    }

    async fn write_here(&self, deliveries: &[Delivery]) -> Vec<Option<Outcome>> {
        let works = deliveries.iter().map(|it| (it.id, it.marker)).collect();
        let written = self.shard.scatter(works, end_transaction).await;
        written.into_iter().map(|written| Some(written.map_err(MarkerFailure::Refused))).collect()
    }

    /// `None` for those that were not sent.
    async fn send(&self, broker: i32, lane: Lane, deliveries: &[Delivery]) -> Vec<Option<Outcome>> {
        let unanswered = |error| Some(Err(MarkerFailure::Unanswered(error)));
        let turn = match self.shard.turn_at(broker, lane).await {
            Ok(turn) => turn,
            Err(error) => return vec![unanswered(error); deliveries.len()],
        };
        // A partition that turned out to be slow meanwhile must not take this connection, too.
        let is_sent: Vec<bool> =
            deliveries.iter().map(|it| self.is_current() && self.lane_of(it.id) <= lane).collect();
        let request = request(deliveries.iter().zip(&is_sent).filter(|(_, is)| **is).map(|(it, _)| it));
        if request.markers.is_empty() {
            return vec![None; deliveries.len()];
        }
        let response = turn.ask::<_, WriteTxnMarkersResponse>(&request).await;
        let errors = response.as_ref().map(errors);
        let outcome = |it: &Delivery| match &errors {
            Err(error) => unanswered((*error).clone()),
            Ok(errors) => match errors.get(&(it.marker.producer.producer_id, &*it.topic, it.id.index)) {
                Some(&ErrorCode::NONE) => Some(Ok(())),
                error => {
                    Some(Err(MarkerFailure::Refused(*error.unwrap_or(&ErrorCode::UNKNOWN_SERVER_ERROR))))
                }
            },
        };
        deliveries.iter().zip(is_sent).map(|(it, is_sent)| is_sent.then(|| outcome(it)).flatten()).collect()
    }

    /// Whether nothing more is to be done for a marker.
    fn is_settled(&self, delivery: &Delivery, outcome: Outcome) -> bool {
        let Delivery { transaction, topic, id, .. } = delivery;
        let health = &self.shard.marker_health;
        let is_deleted = || self.shard.image.borrow().topics.by_id(id.topic).is_none();
        let Some(failure) = outcome.err().filter(|_| !is_deleted()) else {
            health.succeeded(*id, topic);
            return true;
        };
        // The partition knows a newer epoch of the producer and will never take the marker. Any other error is
        // retried, TRANSACTION_COORDINATOR_FENCED too: a coordinator that was really replaced is closed.
        if matches!(failure, MarkerFailure::Refused(ErrorCode::INVALID_PRODUCER_EPOCH)) {
            health.gave_up(*id, topic, &transaction.ended);
            return true;
        }
        health.failed(*id, topic, &transaction.ended.id, &failure);
        self.shard.metrics.coordinators.markers_retried.add(1);
        false
    }

    /// Says that every partition has its marker. Without room on its disk a coordinator takes nothing; it is told again.
    fn complete(&self, ended: Vec<Ended>) {
        if ended.is_empty() {
            return;
        }
        let this = self.clone();
        let completing = async move {
            for ended in ended.chunks(ENDED_MAX) {
                while this.is_current() {
                    let ended = ended.to_vec();
                    // Repeated after a timeout, it could complete the next transaction of the same epoch.
                    let question = Box::new(move |ticket| Command::MarkersWritten(ticket, ended));
                    if this.coordinator.ask_without_deadline(question).await.is_ok() {
                        break;
                    }
                    host().sleep(BACKOFF_MIN).await;
                }
            }
        };
        host().spawn(Class::Append, Box::pin(completing));
    }
}

/// One entry for each producer, because that is how results are told apart.
fn request<'a>(deliveries: impl Iterator<Item = &'a Delivery>) -> WriteTxnMarkersRequest {
    let mut markers: BTreeMap<i64, WritableTxnMarker> = BTreeMap::new();
    for Delivery { topic, id, marker, .. } in deliveries {
        let entry = markers.entry(marker.producer.producer_id).or_insert_with(|| WritableTxnMarker {
            producer_id: marker.producer.producer_id,
            producer_epoch: marker.producer.epoch,
            transaction_result: marker.is_commit,
            topics: Vec::new(),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: if marker.raises_epoch { RAISES_EPOCH } else { 0 },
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

/// By producer id, topic and partition.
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
