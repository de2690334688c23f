//! Transaction coordinators. Each transaction is coordinated on the core that owns its partition of
//! `__transaction_state`, and its markers are written on the cores that own its data partitions.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::groups::Groups;
use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, Command, Counts, EndTxn, InitProducerId, Reply, Transactions};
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
use crate::metrics::state::TransactionMetrics;
use crate::partition::transactions::Marker;

mod health;
mod markers;

pub(super) use health::MarkerHealth;

/// How long a request may wait for the replicas of `__transaction_state`.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(4);

impl Coordinated for Transactions {
    fn topic(config: &Config) -> &CreatableTopic {
        &config.transactions_topic
    }

    fn of(shard: &Shard) -> &Coordinators<Self> {
        &shard.transactions
    }

    fn replication_timeout(_config: &Config) -> Option<Duration> {
        Some(REPLICATION_TIMEOUT)
    }

    fn on_created(shard: &Rc<Shard>, _id: PartitionId, coordinator: &Rc<Coordinator<Self>>) {
        let writing = markers::write_markers(shard.clone(), coordinator.clone());
        host().spawn(Class::Append, Box::pin(writing));
    }
}

/// Writes a transaction marker, on the partition's core. In `__consumer_offsets` it also completes the
/// transaction's offset commits.
pub(crate) fn write_marker(
    shard: &Rc<Shard>,
    id: PartitionId,
    marker: Marker,
) -> LocalFuture<'static, Result<(), ErrorCode>> {
    shard.txn_verifier.record_txn_end(id, marker.ended_producer());
    let partition = match shard.partition(id) {
        Ok(partition) => partition,
        Err(error) => return Box::pin(ready(Err(error))),
    };
    let written = if &*partition.topic == OFFSETS_TOPIC {
        match shard.coordinator::<Groups>(id) {
            Some(coordinator) => coordinator.end_transaction(marker),
            None => return Box::pin(ready(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER))),
        }
    } else {
        partition.end_transaction(marker)
    };
    let shard = shard.clone();
    Box::pin(async move {
        let written = written.await;
        // A leader change is routine and not worth logging.
        if let Some(error) = written.err().filter(|error| *error != ErrorCode::NOT_LEADER_OR_FOLLOWER) {
            shard.metrics.coordinators.markers_rejected.add(1);
            shard.marker_health.rejected(&partition.topic, id.index, &marker, error);
        }
        written
    })
}

impl Shard {
    /// Unloads all transaction coordinators if the deleted topic is `__transaction_state`.
    pub(super) fn notify_transactions_of_deleted_topic(&self, name: &str) {
        if name == TRANSACTIONS_TOPIC {
            self.transactions.unload(|_| true);
        }
    }

    pub(super) fn transaction_metrics(&self) -> TransactionMetrics {
        let (mut counts, mut loading) = (Counts::default(), 0);
        for coordinator in self.transactions.all() {
            let stats = coordinator.stats();
            loading += u64::from(stats.is_loading);
            let Some(state_machine) = stats.machine else { continue };
            let Counts { ids, open, ending, tally } = state_machine.counts();
            counts.ids += ids;
            counts.open += open;
            counts.ending += ending;
            counts.tally.committed += tally.committed;
            counts.tally.aborted += tally.aborted;
            counts.tally.timed_out += tally.timed_out;
        }
        TransactionMetrics { counts, loading }
    }

    /// Handles InitProducerId for a transactional id.
    pub(crate) async fn init_transactional_producer(
        self: &Rc<Self>,
        mut request: InitProducerId,
    ) -> Result<ProducerEpoch, ErrorCode> {
        loop {
            let attempt = request.clone();
            let build_command = Box::new(move |ticket| Command::InitProducerId(ticket, attempt));
            match self.submit_to_coordinator::<Transactions>(&request.id, build_command).await? {
                Reply::InitProducerId(outcome) => return outcome,
                Reply::NeedsProducerId => request.fresh_producer_id = Some(self.fresh_producer_id().await?),
                other => unreachable!("unexpected reply to InitProducerId: {other:?}"),
            }
        }
    }

    /// Handles EndTxn. Returns the producer id and epoch that the producer continues with.
    pub(crate) async fn end_txn(self: &Rc<Self>, mut request: EndTxn) -> Result<ProducerEpoch, ErrorCode> {
        loop {
            let attempt = request.clone();
            let build_command = Box::new(move |ticket| Command::EndTxn(ticket, attempt));
            match self.submit_to_coordinator::<Transactions>(&request.id, build_command).await? {
                Reply::EndTxn(outcome) => return outcome,
                Reply::NeedsProducerId => request.fresh_producer_id = Some(self.fresh_producer_id().await?),
                other => unreachable!("unexpected reply to EndTxn: {other:?}"),
            }
        }
    }

    async fn fresh_producer_id(self: &Rc<Self>) -> Result<i64, ErrorCode> {
        self.next_producer_id().await.map_err(|error| {
            tracing::debug!(%error, "failed to allocate a producer id");
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        })
    }

    pub(crate) async fn add_partitions(self: &Rc<Self>, request: AddPartitions) -> ErrorCode {
        let id = request.id.clone();
        let build_command = Box::new(move |ticket| Command::AddPartitions(ticket, request));
        match self.submit_to_coordinator::<Transactions>(&id, build_command).await {
            Ok(Reply::AddPartitions(error)) | Err(error) => error,
            Ok(other) => unreachable!("unexpected reply to AddPartitions: {other:?}"),
        }
    }

    /// Verifies that partitions are part of the producer's transaction. Returns one error code per partition.
    pub(crate) async fn verify_partitions(self: &Rc<Self>, request: AddPartitions) -> Vec<ErrorCode> {
        let (id, count) = (request.id.clone(), request.partitions.len());
        let build_command = Box::new(move |ticket| Command::VerifyPartitions(ticket, request));
        match self.submit_to_coordinator::<Transactions>(&id, build_command).await {
            Ok(Reply::VerifyPartitions(errors)) => errors,
            Ok(other) => unreachable!("unexpected reply to VerifyPartitions: {other:?}"),
            Err(error) => vec![error; count],
        }
    }
}
