//! The active controller: it decides one command at a time on the committed state, appends the records, and
//! replies once they are committed and applied.

use std::rc::Rc;
use std::time::Duration;

use cluster::controller::{Controller, RECORDS_MAX};
use cluster::machine::Decision;
use cluster::metadata::features::METADATA_VERSION;
use cluster::metadata::{Image, METADATA_VERSION_MIN, MetadataRecord};
use cluster::quorum::Input;
use protocol::messages::AbortTransactionRecord;
use reactor::timeout::with_deadline;
use reactor::{budget, host};

use super::Voter;
use super::encoder::DecisionEncoder;
use super::unclean::UncleanElections;
use crate::metadata::ControllerError;
use crate::workload::Workload;

/// A quorum that commits nothing replaces its leader much sooner, so this only ends the wait for a slow one.
const DECISION_TIMEOUT: Duration = Duration::from_secs(30);
const ACTIVATION_BACKOFF: Duration = Duration::from_secs(1);

impl Voter {
    /// Decides a command, and resolves when its records are committed and in [`Self::state`]. `decide` also
    /// gets the log's end offset, which is above that of every earlier record and at most that of its first.
    /// After an error the records may still be committed. The future must not be canceled.
    pub(crate) async fn decide_with<R>(
        self: &Rc<Self>,
        decide: impl FnOnce(&Controller, i64) -> Decision<MetadataRecord, R>,
    ) -> Result<R, ControllerError> {
        // Waiting for the lock needs no deadline of its own: those who hold it first have earlier ones.
        let deadline_ns = self.deadline_ns();
        let _guard = self.decisions.lock().await;
        let epoch = self.wait_until_ready(deadline_ns).await?;
        let Decision { records, reply } = decide(&self.state(), self.applied_end_offset());
        self.commit(epoch, records, deadline_ns).await?;
        Ok(reply)
    }

    /// Like [`Self::decide_with`], but on a helper thread if the workload is large. `prepare` runs on the
    /// core when it is the command's turn, and `conclude` right after the decision.
    pub(crate) async fn decide_sized<T: Send + 'static, R, D>(
        self: &Rc<Self>,
        workload: Workload,
        prepare: impl FnOnce() -> D,
        conclude: impl FnOnce(T) -> R,
    ) -> Result<R, ControllerError>
    where
        D: FnOnce(&Controller) -> Decision<MetadataRecord, T> + Send + 'static,
    {
        let deadline_ns = self.deadline_ns();
        let _guard = self.decisions.lock().await;
        let epoch = self.wait_until_ready(deadline_ns).await?;
        // Only another leader can change the state meanwhile, and then the quorum refuses the records.
        let (state, decide) = (self.committed.share(), prepare());
        let Decision { records, reply } = workload.run(move || decide(&state)).await.map(conclude);
        self.commit(epoch, records, deadline_ns).await?;
        Ok(reply)
    }

    /// Like [`Self::decide_with`], for a decision that changes very many partitions. Each record is encoded
    /// as `decide` emits it, so that they are never all in memory. Any handover is up to the caller.
    pub(crate) async fn decide_streaming<R>(
        self: &Rc<Self>,
        decide: impl FnOnce(&Controller, &mut dyn FnMut(MetadataRecord)) -> R,
    ) -> Result<R, ControllerError> {
        let deadline_ns = self.deadline_ns();
        let _guard = self.decisions.lock().await;
        let epoch = self.wait_until_ready(deadline_ns).await?;
        let (mut encoder, mut unclean) = (self.encoder(), UncleanElections::default());
        let reply = {
            let state = self.state();
            decide(&state, &mut |record| {
                unclean.add(&record, state.image());
                encoder.push(record);
            })
        };
        self.commit_batches(epoch, encoder.finish(), unclean, deadline_ns).await?;
        Ok(reply)
    }

    /// Call between the steps of a large change, or they would queue up at the brokers. Waits for a bounded time
    /// until the active ones have applied all records. The future must not be canceled.
    pub(crate) async fn await_brokers(&self) {
        let _guard = self.decisions.lock().await;
        let active = self
            .state()
            .image()
            .brokers
            .values()
            .filter(|it| it.is_active())
            .map(|it| (it.id, Vec::new()))
            .collect();
        self.handovers.prepare(active, self.applied_end_offset()).await;
    }

    /// A sole voter only waits for its own disk, and a command that times out would be committed anyway.
    pub(super) fn deadline_ns(&self) -> Option<u64> {
        let is_alone = self.driver.quorum().is_sole_voter();
        (!is_alone).then(|| host().now_ns() + DECISION_TIMEOUT.as_nanos() as u64)
    }

    /// Waits until this node is active and has applied its whole log. Returns its epoch.
    pub(super) async fn wait_until_ready(&self, deadline_ns: Option<u64>) -> Result<i32, ControllerError> {
        let check = || match self.driver.led_epoch() {
            None => Some(Err(ControllerError::NotController)),
            Some(_) if deadline_ns.is_some_and(|it| it <= host().now_ns()) => {
                Some(Err(ControllerError::TimedOut))
            }
            Some(_) => self.active_epoch().filter(|_| self.has_applied_log()).map(Ok),
        };
        let epoch = within(deadline_ns, self.wait_for(check)).await?;
        self.committed.set_quorum(&self.driver.quorum());
        Ok(epoch)
    }

    fn has_applied_log(&self) -> bool {
        self.applied_end_offset() >= self.driver.quorum().end_offset()
    }

    fn encoder(&self) -> DecisionEncoder {
        DecisionEncoder::new(self.state().image().metadata_version(), host().wall_ms())
    }

    async fn commit(
        &self,
        epoch: i32,
        records: Vec<MetadataRecord>,
        deadline_ns: Option<u64>,
    ) -> Result<(), ControllerError> {
        let (mut encoder, mut unclean) = (self.encoder(), UncleanElections::default());
        let planned = self.state().planned_handovers(&records);
        for record in records {
            unclean.add(&record, self.state().image());
            encoder.push(record);
            budget::yield_if_spent().await;
        }
        if !planned.is_empty() {
            self.handovers.prepare(planned, self.applied_end_offset()).await;
        }
        self.commit_batches(epoch, encoder.finish(), unclean, deadline_ns).await
    }

    async fn commit_batches(
        &self,
        epoch: i32,
        batches: Vec<u8>,
        unclean: UncleanElections,
        deadline_ns: Option<u64>,
    ) -> Result<(), ControllerError> {
        if batches.is_empty() {
            return Ok(());
        }
        let (base_offset, started_ns) = (self.applied_end_offset(), host().now_ns());
        // Order: this wait has no deadline, because the next decision must know where the log ends.
        let proposing = self.driver.propose(|token| Input::Propose { token, epoch, base_offset, batches });
        self.wait_until_applied(epoch, proposing.await?, deadline_ns).await?;
        let metrics = &self.feed().metrics().controller;
        metrics.record_commit(host().now_ns() - started_ns);
        unclean.report(metrics);
        Ok(())
    }

    /// Waits for the records below `end_offset`, which this node appended as the leader of `epoch`.
    pub(super) async fn wait_until_applied(
        &self,
        epoch: i32,
        end_offset: i64,
        deadline_ns: Option<u64>,
    ) -> Result<(), ControllerError> {
        let check = || {
            let is_committed = self.committed.high_watermark() >= end_offset
                && self.store.log.epoch_at(end_offset - 1) == Some(epoch);
            if !is_committed && self.driver.led_epoch() != Some(epoch) {
                return Some(Err(ControllerError::NotController));
            }
            (self.applied_end_offset() >= end_offset).then_some(Ok(()))
        };
        within(deadline_ns, self.wait_for(check)).await
    }

    /// Makes this node the active controller whenever it leads an epoch whose first record it has applied.
    pub(super) async fn activate_when_elected(self: Rc<Self>) {
        let check = || {
            let (epoch, _) = self.driver.quorum().established_epoch()?;
            let is_new = self.driver.led_epoch() == Some(epoch) && self.active_epoch().is_none();
            (is_new && self.has_applied_log()).then_some(Ok(epoch))
        };
        while let Ok(epoch) = self.wait_for(check).await {
            let missing = missing_records(self.state().image(), &self.bootstrap_records);
            let committed = match missing {
                Ok(records) => self.commit_first_records(epoch, records).await,
                Err(error) => return self.driver.stop(error),
            };
            match committed {
                Ok(()) => {
                    self.activated_epoch.set(Some(epoch));
                    self.changes.notify_all();
                }
                Err(ControllerError::NotController) if self.driver.led_epoch() != Some(epoch) => {}
                // The driver reports a failed write.
                Err(_) => host().sleep(ACTIVATION_BACKOFF).await,
            }
        }
    }

    async fn commit_first_records(
        &self,
        epoch: i32,
        records: Vec<MetadataRecord>,
    ) -> Result<(), ControllerError> {
        self.commit(epoch, records, None).await?;
        if self.is_recovering.get() {
            let skipping = self.state().skip_issued(epoch);
            for batch in skipping.chunks(RECORDS_MAX) {
                self.commit(epoch, batch.to_vec(), None).await?;
            }
            self.is_recovering.set(false);
            tracing::info!("rebuilt the metadata quorum, and raised all leader epochs and producer ids");
        }
        Ok(())
    }
}

/// The records that a new leader writes before it decides any command.
fn missing_records(
    image: &Image,
    bootstrap_records: &[MetadataRecord],
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let mut missing = Vec::new();
    if image.is_in_transaction() {
        // Kafka: a new leader aborts the metadata transaction that its predecessor left open.
        let reason = Some("failover".to_owned());
        missing.push(MetadataRecord::AbortTransaction(AbortTransactionRecord { reason }));
    }
    match image.feature(METADATA_VERSION) {
        METADATA_VERSION_MIN.. => {}
        0 if image.brokers.is_empty() && !bootstrap_records.is_empty() => {
            missing.extend_from_slice(bootstrap_records);
        }
        _ => return Err(ControllerError::VersionTooOld),
    }
    Ok(missing)
}

async fn within<T>(
    deadline_ns: Option<u64>,
    waiting: impl Future<Output = Result<T, ControllerError>>,
) -> Result<T, ControllerError> {
    match deadline_ns {
        Some(deadline_ns) => with_deadline(deadline_ns, waiting).await.ok_or(ControllerError::TimedOut)?,
        None => waiting.await,
    }
}
