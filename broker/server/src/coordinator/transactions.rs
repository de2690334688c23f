//! Transaction coordinators. Each transaction is coordinated on the core that owns its partition of
//! `__transaction_state`, and its markers are written on the cores that own its data partitions.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::groups::GroupCoordinator;
use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, Counts, EndTxn, InitProducerId, Tally, Transactions};
use config::Config;
use config::groups::OFFSETS_TOPIC;
use config::transactions::TRANSACTIONS_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::command::{ProducerReply, VerifyPartitions};
use super::runtime::Coordinator;
use super::{Coordinated, CoordinatorSet, Coordinators};
use crate::flight_recorder::trace::TraceSlot;
use crate::metrics::coordinators::UnloadedTallies;
use crate::metrics::state::TransactionMetrics;
use crate::partition::transactions::Marker;
use crate::placement::PartitionId;

mod add_partitions;
mod health;
mod markers;

pub(super) use health::MarkerHealth;

/// How long a request may wait for the replicas of `__transaction_state`.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(4);

impl Coordinated for Transactions {
    fn topic(config: &Config) -> &CreatableTopic {
        &config.transactions_topic
    }

    fn of(coordinators: &Coordinators) -> &CoordinatorSet<Self> {
        &coordinators.transactions
    }

    fn replication_timeout(_config: &Config) -> Option<Duration> {
        Some(REPLICATION_TIMEOUT)
    }

    fn save_tally(&self, unloaded: &UnloadedTallies) {
        let tally = self.counts().tally;
        unloaded.committed.add(tally.committed);
        unloaded.aborted.add(tally.aborted);
        unloaded.timed_out.add(tally.timed_out);
    }

    fn on_created(coordinators: &Rc<Coordinators>, _id: PartitionId, coordinator: &Rc<Coordinator<Self>>) {
        let writing = markers::write_markers(coordinators.clone(), coordinator.clone());
        host().spawn(Class::Append, Box::pin(writing));
    }
}

/// Writes a transaction marker, on the partition's core. In `__consumer_offsets` it also completes the
/// transaction's offset commits.
pub(crate) fn write_marker(
    coordinators: &Rc<Coordinators>,
    id: PartitionId,
    marker: Marker,
) -> LocalFuture<'static, Result<(), ErrorCode>> {
    coordinators.txn_watches.record_txn_end(id, marker.ended_producer());
    let partition = match coordinators.partitions.get(id) {
        Ok(partition) => partition,
        Err(error) => return Box::pin(ready(Err(error))),
    };
    let written = if &*partition.dir().topic == OFFSETS_TOPIC {
        match coordinators.coordinator::<GroupCoordinator>(id) {
            Some(coordinator) => coordinator.end_transaction(marker),
            None => return Box::pin(ready(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER))),
        }
    } else {
        partition.end_transaction(marker)
    };
    let coordinators = coordinators.clone();
    Box::pin(async move {
        let written = written.await;
        // A leader change is routine and not worth logging.
        if let Some(error) = written.err().filter(|error| *error != ErrorCode::NOT_LEADER_OR_FOLLOWER) {
            coordinators.context.metrics.coordinators.markers_rejected.add(1);
            coordinators.marker_health.rejected(&partition.dir().topic, id.index, &marker, error);
        }
        written
    })
}

impl Coordinators {
    /// Unloads all transaction coordinators if the deleted topic is `__transaction_state`.
    pub(crate) fn notify_transactions_of_deleted_topic(&self, name: &str) {
        if name == TRANSACTIONS_TOPIC {
            self.transactions.unload(|_| true);
        }
    }

    pub(crate) fn transaction_metrics(&self) -> TransactionMetrics {
        let UnloadedTallies { committed, aborted, timed_out, .. } =
            &self.context.metrics.coordinators.unloaded;
        let tally = Tally { committed: committed.get(), aborted: aborted.get(), timed_out: timed_out.get() };
        let (mut counts, mut loading) = (Counts { tally, ..Counts::default() }, 0);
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
        trace: &TraceSlot,
    ) -> Result<ProducerEpoch, ErrorCode> {
        loop {
            match self.submit(&request.id, request.clone()).await.record_in(trace)? {
                ProducerReply::Decided(outcome) => return outcome,
                ProducerReply::NeedsProducerId => {
                    request.fresh_producer_id = Some(self.fresh_producer_id().await?)
                }
            }
        }
    }

    /// Handles EndTxn. Returns the producer id and epoch that the producer continues with.
    pub(crate) async fn end_txn(
        self: &Rc<Self>,
        mut request: EndTxn,
        trace: &TraceSlot,
    ) -> Result<ProducerEpoch, ErrorCode> {
        loop {
            match self.submit(&request.id, request.clone()).await.record_in(trace)? {
                ProducerReply::Decided(outcome) => return outcome,
                ProducerReply::NeedsProducerId => {
                    request.fresh_producer_id = Some(self.fresh_producer_id().await?)
                }
            }
        }
    }

    async fn fresh_producer_id(self: &Rc<Self>) -> Result<i64, ErrorCode> {
        self.producer_ids.next_producer_id().await.map_err(|error| {
            tracing::debug!(%error, "failed to allocate a producer id");
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        })
    }

    pub(crate) async fn add_partitions(
        self: &Rc<Self>,
        request: AddPartitions,
        trace: &TraceSlot,
    ) -> ErrorCode {
        let id = request.id.clone();
        self.submit(&id, request).await.record_in(trace).unwrap_or_else(|error| error)
    }

    /// Verifies that partitions are part of the producer's transaction. Returns one error code per partition.
    pub(crate) async fn verify_partitions(
        self: &Rc<Self>,
        request: AddPartitions,
        trace: &TraceSlot,
    ) -> Vec<ErrorCode> {
        let (id, count) = (request.id.clone(), request.partitions.len());
        self.submit(&id, VerifyPartitions(request))
            .await
            .record_in(trace)
            .unwrap_or_else(|error| vec![error; count])
    }
}
