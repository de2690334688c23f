//! Transactions: each lives where its partition of `__transaction_state` does, and has markers written where its records are.

use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::groups::Groups;
use cluster::machine::ProducerEpoch;
use cluster::transactions::{
    AddPartitions, ClientVersion, Command, Counts, EndTxn, Ended, InitProducerId, Markers, Partitions, Reply,
    Transactions,
};
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::coordinators::{Coordinated, Coordinators};
use super::{PartitionId, Shard};
use crate::config::Config;
use crate::config::groups::OFFSETS_TOPIC;
use crate::config::transactions::TRANSACTIONS_TOPIC;
use crate::coordinator::Coordinator;
use crate::metrics::Value;
use crate::partition::transactions::Marker;
use crate::promise::{Promised, begun};

impl Coordinated for Transactions {
    fn topic(config: &Config) -> &CreatableTopic {
        &config.transactions_topic
    }

    fn of(shard: &Shard) -> &Coordinators<Self> {
        &shard.transactions
    }

    fn begun(shard: &Rc<Shard>, id: PartitionId, coordinator: &Rc<Coordinator<Self>>) {
        let writing = write_markers(shard.clone(), id, coordinator.clone());
        host().spawn(Class::Append, Box::pin(writing));
    }
}

/// Partitions that do not take markers.
#[derive(Default)]
pub(super) struct MarkerHealth {}

/// How soon markers are tried again that a partition did not take.
const RETRY: Duration = Duration::from_millis(100);

/// Until the coordinator is closed. Markers of what is decided later do not wait for those of what was decided before.
async fn write_markers(shard: Rc<Shard>, id: PartitionId, coordinator: Rc<Coordinator<Transactions>>) {
    loop {
        match coordinator.ask(Box::new(Command::NextMarkers)).await {
            Ok(Reply::NextMarkers(due)) => {
                let telling = tell_partitions(shard.clone(), id, coordinator.clone(), due);
                host().spawn(Class::Append, Box::pin(telling));
            }
            Ok(other) => unreachable!("markers were asked for, the answer is {other:?}"),
            Err(_) if coordinator.is_closed() => return,
            // It reads its log anew.
            Err(_) => host().sleep(RETRY).await,
        }
    }
}

/// Writes markers until each partition has them. A partition without a leader is waited for; only where there is no such topic any
/// more nobody has to be told.
async fn tell_partitions(
    shard: Rc<Shard>,
    id: PartitionId,
    coordinator: Rc<Coordinator<Transactions>>,
    mut due: Vec<Markers>,
) {
    while !coordinator.is_closed() {
        let left = tell_once(&shard, id, &due).await;
        let (ended, failed): (Vec<_>, Vec<_>) =
            due.into_iter().zip(left).partition(|(_, left)| left.is_empty());
        complete(&coordinator, ended.into_iter().map(|(markers, _)| markers.ended).collect()).await;
        due = failed.into_iter().map(|(markers, partitions)| Markers { partitions, ..markers }).collect();
        if due.is_empty() {
            return;
        }
        host().sleep(RETRY).await;
    }
}

/// Markers for partitions that one other broker leads, by their places among those that are due.
type Elsewhere = BTreeMap<usize, (Marker, Partitions)>;

/// What partitions of each are still to be told.
async fn tell_once(shard: &Rc<Shard>, id: PartitionId, due: &[Markers]) -> Vec<Partitions> {
    let coordinator_epoch = shard.partition(id).map_or(0, |partition| partition.leader_epoch.get());
    let (mut works, mut places) = (Vec::new(), Vec::new());
    let mut elsewhere: BTreeMap<i32, Elsewhere> = BTreeMap::new();
    for (at, markers) in due.iter().enumerate() {
        let marker = Marker {
            producer: markers.ended.producer,
            is_commit: markers.is_commit,
            coordinator_epoch,
            raises_epoch: markers.client_version == ClientVersion::RaisesEpoch,
        };
        for (topic, indexes) in &markers.partitions {
            for &index in indexes {
                let Ok(partition) = shard.partition_id(topic, index) else { continue };
                if let Some(broker) = shard.led_elsewhere(partition) {
                    let of_broker = elsewhere.entry(broker).or_default();
                    let (_, partitions) = of_broker.entry(at).or_insert_with(|| (marker, Partitions::new()));
                    partitions.entry(topic.clone()).or_default().insert(index);
                    continue;
                }
                works.push((partition, marker));
                places.push((at, topic, index));
            }
        }
    }
    let elsewhere: Vec<_> =
        elsewhere.into_iter().map(|(broker, due)| tell_broker(shard, broker, due)).collect();
    let told = shard.scatter(works, end_transaction).await;
    let mut left = vec![Partitions::new(); due.len()];
    for ((at, topic, index), _) in places.into_iter().zip(told).filter(|(_, told)| told.is_err_and(may_pass))
    {
        left[at].entry(topic.clone()).or_default().insert(index);
    }
    for told in elsewhere {
        for (at, (_, partitions)) in told.await {
            for (topic, indexes) in partitions.into_iter().filter(|(_, indexes)| !indexes.is_empty()) {
                left[at].entry(topic).or_default().extend(indexes);
            }
        }
    }
    left
}

/// Begins at once. What is still to be told afterwards.
fn tell_broker(shard: &Rc<Shard>, broker: i32, mut due: Elsewhere) -> Promised<Elsewhere> {
    let shard = shard.clone();
    begun(async move {
        let told = shard.end_elsewhere(broker, due.values()).await;
        for (marker, partitions) in due.values_mut() {
            for (topic, indexes) in partitions {
                let said = |index| told.get(&(marker.producer.producer_id, topic.to_string(), index));
                indexes.retain(|index| said(*index).is_none_or(|error| error.is_err() && may_pass(*error)));
            }
        }
        due
    })
}

/// Whether a partition may take a marker later. If it knows a newer producer or coordinator, there the transaction is over.
fn may_pass(error: ErrorCode) -> bool {
    !matches!(error, ErrorCode::INVALID_PRODUCER_EPOCH | ErrorCode::TRANSACTION_COORDINATOR_FENCED)
}

/// Transactions that a coordinator hears of at once: what it then writes is one batch.
const ENDED_MAX: usize = 500;

/// Says that every partition has its marker. Without room on its disk a coordinator takes nothing; it is told again.
async fn complete(coordinator: &Rc<Coordinator<Transactions>>, ended: Vec<Ended>) {
    for ended in ended.chunks(ENDED_MAX) {
        while !coordinator.is_closed() {
            let ended = ended.to_vec();
            let told = coordinator.ask(Box::new(move |ticket| Command::MarkersWritten(ticket, ended)));
            if told.await.is_ok() {
                break;
            }
            host().sleep(RETRY).await;
        }
    }
}

/// On the partition's core. Offsets that were committed with the records count from now on.
pub(crate) fn end_transaction(
    shard: &Rc<Shard>,
    id: PartitionId,
    marker: Marker,
) -> LocalFuture<'static, Result<(), ErrorCode>> {
    shard.verifying.note_end(id, marker.ended());
    let keeps_groups = {
        let image = shard.image.borrow();
        image.topics.by_id(id.topic).is_some_and(|topic| &*topic.name == OFFSETS_TOPIC)
    };
    if keeps_groups {
        return match shard.coordinator::<Groups>(id) {
            Some(coordinator) => coordinator.end_transaction(marker),
            None => Box::pin(ready(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER))),
        };
    }
    match shard.partition(id) {
        Ok(partition) => partition.end_transaction(marker),
        Err(error) => Box::pin(ready(Err(error))),
    }
}

impl Shard {
    /// If the topic that is gone kept the transactions, they are too.
    pub(super) fn transactions_lose_topic(&self, name: &str) {
        if name == TRANSACTIONS_TOPIC {
            self.transactions.forget(|_| true);
        }
    }

    pub(super) fn measure_transactions(&self) -> [Value; 7] {
        let (mut counts, mut loading) = (Counts::default(), 0);
        for coordinator in self.transactions.all() {
            let measured = coordinator.measure();
            loading += u64::from(measured.is_loading);
            let Some(machine) = measured.machine else { continue };
            let Counts { ids, open, ending, tally } = machine.counts();
            counts.ids += ids;
            counts.open += open;
            counts.ending += ending;
            counts.tally.committed += tally.committed;
            counts.tally.aborted += tally.aborted;
            counts.tally.timed_out += tally.timed_out;
        }
        let Counts { ids, open, ending, tally } = counts;
        [
            Value::gauge("transactional_ids", "Transactional ids that live on this core", ids as u64),
            Value::gauge("transactions_open", "Transactions under way", open as u64),
            Value::gauge(
                "transactions_ending",
                "Transactions whose partitions hear of their end",
                ending as u64,
            ),
            Value::count("transactions_committed", "Committed transactions", tally.committed),
            Value::count("transactions_aborted", "Aborted transactions", tally.aborted),
            Value::count(
                "transactions_timed_out",
                "Transactions that were aborted because they took too long",
                tally.timed_out,
            ),
            Value::gauge(
                "transaction_partitions_loading",
                "Partitions of __transaction_state that are being read",
                loading,
            ),
        ]
    }

    /// A producer introduces itself under a transactional id.
    pub(crate) async fn introduce(
        self: &Rc<Self>,
        mut request: InitProducerId,
    ) -> Result<ProducerEpoch, ErrorCode> {
        loop {
            let asked = request.clone();
            let question = Box::new(move |ticket| Command::InitProducerId(ticket, asked));
            match self.ask::<Transactions>(&request.id, question).await? {
                Reply::InitProducerId(outcome) => return outcome,
                Reply::NeedsProducerId => request.fresh_producer_id = Some(self.fresh_producer_id().await?),
                other => unreachable!("a producer introduced itself, the answer is {other:?}"),
            }
        }
    }

    /// As whom the producer goes on.
    pub(crate) async fn end_txn(self: &Rc<Self>, mut request: EndTxn) -> Result<ProducerEpoch, ErrorCode> {
        loop {
            let asked = request.clone();
            let question = Box::new(move |ticket| Command::EndTxn(ticket, asked));
            match self.ask::<Transactions>(&request.id, question).await? {
                Reply::EndTxn(outcome) => return outcome,
                Reply::NeedsProducerId => request.fresh_producer_id = Some(self.fresh_producer_id().await?),
                other => unreachable!("a transaction was to end, the answer is {other:?}"),
            }
        }
    }

    async fn fresh_producer_id(self: &Rc<Self>) -> Result<i64, ErrorCode> {
        self.next_producer_id().await.map_err(|error| {
            tracing::error!(%error, "producer ids cannot be allocated");
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        })
    }

    pub(crate) async fn add_partitions(self: &Rc<Self>, request: AddPartitions) -> ErrorCode {
        let id = request.id.clone();
        let question = Box::new(move |ticket| Command::AddPartitions(ticket, request));
        match self.ask::<Transactions>(&id, question).await {
            Ok(Reply::AddPartitions(error)) | Err(error) => error,
            Ok(other) => unreachable!("partitions were to be added, the answer is {other:?}"),
        }
    }

    /// Whether partitions are part of the producer's transaction: one answer for each.
    pub(crate) async fn verify_partitions(self: &Rc<Self>, request: AddPartitions) -> Vec<ErrorCode> {
        let (id, count) = (request.id.clone(), request.partitions.len());
        let question = Box::new(move |ticket| Command::VerifyPartitions(ticket, request));
        match self.ask::<Transactions>(&id, question).await {
            Ok(Reply::VerifyPartitions(errors)) => errors,
            Ok(other) => unreachable!("partitions were to be verified, the answer is {other:?}"),
            Err(error) => vec![error; count],
        }
    }
}
