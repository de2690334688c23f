//! A controller node's part in the metadata quorum, whether it leads, follows or waits to be added. A single
//! node is a quorum of one.
//!
//! - `driver.rs` steps the pure [`Quorum`] and executes its effects: on the disk through `store.rs`, and on
//!   the network through `peers.rs`. It waits for nothing else.
//! - `committed.rs` reads committed records back from the log, applies them to the [`Controller`] and passes
//!   them to the feed. Leaders and followers take the same path, so nothing is ever undone.
//! - `decide.rs` decides commands, one at a time, while this node is the active controller.

use std::cell::{Cell, Ref};
use std::rc::Rc;
use std::time::Duration;

use client::peer::Credentials;
use cluster::controller::Controller;
use cluster::metadata::MetadataRecord;
use cluster::quorum::{Input, Quorum, Request, Response};
use reactor::host;
use reactor::timeout::with_timeout;
use storage::disk::{Class, LocalFuture};
use storage::wait::Lock;

use super::active::ActiveController;
use super::feed::{MetadataFeed, MetadataUpdate};
use super::maintenance::MetadataMaintenance;
use super::{CommittedRecords, ControllerError, Epochs, Node, QuorumStatus, ReplayedMetadata};
use crate::promise::{Notified, Notifier};

mod committed;
mod decide;
mod driver;
mod encoder;
pub(crate) mod handovers;
mod peers;
mod report;
mod store;
mod unclean;
mod upgrade;

use committed::CommittedState;
use driver::QuorumDriver;
use handovers::Handovers;
use peers::Peers;
use store::MetadataStore;

/// The metadata log, the quorum and the controller's state machine of one node. Exists only on core 0.
pub(crate) struct Voter {
    driver: Rc<QuorumDriver>,
    store: Rc<MetadataStore>,
    committed: Rc<CommittedState>,
    /// Notified when the leadership or the committed state changes, and when the driver stops.
    changes: Rc<Notifier>,
    /// Held from deciding a command until its records are applied.
    decisions: Lock,
    pub(super) handovers: Handovers,
    /// The last epoch in which this node became the active controller.
    activated_epoch: Cell<Option<i32>>,
    /// What this node writes if it becomes the first leader of a new cluster.
    bootstrap_records: Vec<MetadataRecord>,
    /// The quorum was rebuilt, and what the lost records may have issued is yet to be skipped.
    is_recovering: Cell<bool>,
    epochs: Cell<Epochs>,
}

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Long enough for one election.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

impl Voter {
    /// Joins the quorum as a member of a cluster; this is the first write of a startup. If Apache Kafka ran
    /// last, the caller must have deleted the catalogues, because this erases the evidence.
    pub(crate) async fn start(
        mut replayed: ReplayedMetadata,
        node: &Node,
        credentials: Credentials,
    ) -> Result<Rc<Self>, ControllerError> {
        let epochs = Epochs::of_member(replayed.millstream_ran_last() || replayed.log.end_offset() == 0);
        let is_marked = replayed.quorum_state.join();
        let voter = Rc::new(Self::open(replayed, node, credentials).await?);
        voter.epochs.set(epochs);
        if !is_marked {
            voter.driver.rewrite_election().await?;
        }
        voter.spawn_tasks();
        Ok(voter)
    }

    /// Starts the only voter of a single node, and waits until it is the active controller of a new epoch.
    /// Returns all metadata records.
    pub(crate) async fn become_leader(
        replayed: ReplayedMetadata,
        node: &Node,
        credentials: Credentials,
    ) -> Result<(Rc<Self>, CommittedRecords), ControllerError> {
        assert!(replayed.is_sole_voter(), "only a sole voter is certain to become the leader");
        let voter = Rc::new(Self::open(replayed, node, credentials).await?);
        voter.spawn_tasks();
        let outcome = || match voter.active_epoch() {
            Some(_) => Some(Ok(())),
            None => voter.driver.failure().map(Err),
        };
        voter.changes.until(outcome).await.inspect_err(|error| voter.driver.stop(error.clone()))?;
        voter.epochs.set(voter.store.epochs());
        let Some(MetadataUpdate::Records(records, _)) = voter.feed().try_next() else {
            unreachable!("a broker's feed starts with records, and the new epoch has committed one");
        };
        let kraft_version = voter.feed().kraft_version();
        Ok((voter, CommittedRecords { records: records.into(), kraft_version }))
    }

    async fn open(
        replayed: ReplayedMetadata,
        node: &Node,
        credentials: Credentials,
    ) -> Result<Self, ControllerError> {
        let (settings, recovered) = replayed.starting_point(node);
        let is_recovering = Cell::new(replayed.is_recovered);
        let ReplayedMetadata { disk, log, metrics, contents, quorum_state, bootstrap_records, .. } = replayed;
        let takes_over = recovered.takes_over;
        let quorum = Quorum::new(settings, recovered);
        let is_other = |id: &i32| *id != node.settings.node_id;
        if let Some(other) = quorum_state.leader_id.filter(|id| quorum.is_sole_voter() && is_other(id)) {
            tracing::warn!(
                "node {other} led the metadata log until now; it will not receive metadata changes made \
                 here, so its Apache Kafka cannot continue with this data"
            );
        }
        warn_of_ignored_voters(&quorum, node);
        let maintenance =
            MetadataMaintenance::new(disk.clone(), log.clone(), node.metadata_log, contents.newest()).await?;
        let store = Rc::new(MetadataStore::new(disk, log.clone(), maintenance, quorum_state, node));
        let active = ActiveController::new(Vec::new(), credentials.clone(), 0);
        let changes = Rc::<Notifier>::default();
        let committed = Rc::new(CommittedState::new(contents, log, active, metrics, changes.clone()));
        let peers = Peers::new(node, credentials);
        let driver =
            QuorumDriver::new(quorum, takes_over, store.clone(), peers, committed.clone(), changes.clone());
        Ok(Self {
            driver: Rc::new(driver),
            store,
            committed,
            changes,
            decisions: Lock::default(),
            handovers: Handovers::default(),
            activated_epoch: Cell::new(None),
            bootstrap_records,
            is_recovering,
            epochs: Cell::new(quorum_state.epochs()),
        })
    }

    /// Each of the tasks ends when the driver stops.
    fn spawn_tasks(self: &Rc<Self>) {
        host().spawn(Class::Append, Box::pin(self.driver.clone().run()));
        host().spawn(Class::Append, Box::pin(self.clone().apply_committed()));
        host().spawn(Class::Append, Box::pin(self.clone().activate_when_elected()));
        host().spawn(Class::Background, Box::pin(self.clone().maintain_log()));
    }

    async fn apply_committed(self: Rc<Self>) {
        while self.wait_for(|| self.committed.is_behind().then_some(Ok(()))).await.is_ok() {
            if let Err(error) = self.committed.advance().await {
                self.driver.stop(error);
            }
        }
    }

    async fn maintain_log(self: Rc<Self>) {
        let maintenance = &self.store.maintenance;
        while self.driver.stop_cause().is_none() {
            // Order: startup must act on the existing records before a new snapshot replaces them.
            if self.feed().applied_end_offset() > 0 {
                let (snapshot, start_offset) = (maintenance.newest(), self.store.log.start_offset());
                maintenance.run_due(async || self.committed.snapshot_point().await).await;
                if let Some(taken) = maintenance.newest().filter(|newest| Some(*newest) != snapshot) {
                    self.driver.submit(Input::SnapshotTaken(taken.into()));
                }
                if self.store.log.start_offset() > start_offset {
                    self.driver.submit(Input::LogTrimmed { start_offset: self.store.log.start_offset() });
                }
                if let Some(start_offset) = maintenance.take_readable_start() {
                    tracing::warn!(
                        start_offset,
                        "sending other nodes a snapshot instead of unreadable metadata"
                    );
                    self.driver.submit(Input::LogTrimmed { start_offset });
                }
            }
            self.record_committed().await;
            host().sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    /// Nobody can overrule a sole voter.
    async fn record_committed(&self) {
        let batch = self.driver.quorum().last_committed().filter(|_| !self.driver.quorum().is_sole_voter());
        self.store.record_committed(batch).await;
    }

    /// Waits until `check` has an outcome or the driver has stopped.
    async fn wait_for<T>(
        &self,
        mut check: impl FnMut() -> Option<Result<T, ControllerError>>,
    ) -> Result<T, ControllerError> {
        self.changes.until(|| self.driver.stop_cause().map(Err).or_else(&mut check)).await
    }

    pub(crate) fn feed(&self) -> &Rc<MetadataFeed> {
        self.committed.feed()
    }

    /// The epoch in which this node is the active controller, if it is.
    pub(crate) fn active_epoch(&self) -> Option<i32> {
        self.driver.led_epoch().filter(|epoch| self.activated_epoch.get() == Some(*epoch))
    }

    pub(crate) fn status(&self) -> QuorumStatus {
        self.driver.quorum().status()
    }

    /// Whether the cluster has a broker, a controller or a voter other than the node `node_id`.
    pub(crate) fn knows_others_than(&self, node_id: i32) -> bool {
        let (state, quorum) = (self.state(), self.driver.quorum());
        let registered = state.image().brokers.keys().chain(state.image().controllers.keys()).copied();
        registered.chain(quorum.voters().iter().map(|voter| voter.voter_id)).any(|id| id != node_id)
    }

    /// Resolves at the next change of the leadership or of the committed state.
    pub(crate) fn changed(&self) -> Notified {
        self.changes.notified()
    }

    /// The committed state. Do not hold it across an await.
    pub(crate) fn state(&self) -> Ref<'_, Controller> {
        self.committed.controller()
    }

    /// The offset after the last record in [`Self::state`].
    pub(crate) fn applied_end_offset(&self) -> i64 {
        self.committed.end_offset()
    }

    /// Whether [`Self::state`] holds all that was committed when this node started. It then stays true.
    pub(crate) fn is_caught_up(&self) -> bool {
        let first = self.feed().first_high_watermark();
        self.activated_epoch.get().is_some() || first.is_some_and(|it| self.applied_end_offset() >= it)
    }

    /// Whether the log is closed or has failed.
    pub(crate) fn is_stopped(&self) -> bool {
        self.driver.stop_cause().is_some()
    }

    pub(crate) fn epochs(&self) -> Epochs {
        self.epochs.get()
    }

    /// Handles a KRaft request that arrived at the named listener.
    pub(crate) async fn handle(
        &self,
        listener: String,
        request: Request,
    ) -> Result<Response, ControllerError> {
        self.driver.request(listener, request).await
    }

    /// See [`Quorum::give_up_leader`].
    pub(super) fn give_up_leader(&self, epoch: i32) {
        self.driver.give_up_leader(epoch);
    }

    /// For how long the quorum has been waiting for one disk operation. It handles no message meanwhile.
    pub(super) fn stalled_for(&self) -> Duration {
        self.driver.stalled_for()
    }

    /// Returns whether a durable write to the metadata log's disk succeeds. The quorum does not wait for it.
    pub(super) async fn probe_disk(&self) -> bool {
        self.store.probe().await
    }

    /// At shutdown: gives up the leadership, and waits a short time for a successor.
    pub(crate) async fn resign(&self) {
        self.driver.submit(Input::Shutdown);
        let handing_over = self.wait_for(|| self.driver.has_handed_over().then_some(Ok(())));
        if with_timeout(HANDOVER_TIMEOUT, handing_over).await.is_none() {
            tracing::info!("no other controller has taken over the metadata quorum yet; stopping anyway");
        }
    }

    /// Resolves with the cause if this controller cannot go on, or with `None` when it is closed.
    pub(crate) fn failed(&self) -> LocalFuture<'static, Option<storage::Error>> {
        let (driver, changes) = (self.driver.clone(), self.changes.clone());
        Box::pin(async move {
            match changes.until(|| driver.stop_cause()).await {
                ControllerError::Closed => None,
                ControllerError::Log(error) => Some(error),
                other => Some(storage::Error::Fenced(other.to_string())),
            }
        })
    }

    /// Closes the metadata log, leaving its files as Kafka would.
    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.driver.close().await;
        self.record_committed().await;
        self.store.log.close().await?;
        Ok(())
    }
}

/// Nodes that are new to a dynamic quorum and know only the setting could elect a second leader.
fn warn_of_ignored_voters(quorum: &Quorum, node: &Node) {
    let is_voter = |id: &i32| quorum.voters().iter().any(|voter| voter.voter_id == *id);
    let configured = &node.quorum.static_voters;
    if configured.len() > 1
        && let Some((id, _)) = configured.iter().find(|(id, _)| !is_voter(id))
    {
        tracing::warn!(
            "`controller.quorum.voters` lists node {id}, but is ignored because the metadata log names the \
             voters. New controllers with this setting can elect a second leader: replace it with \
             `controller.quorum.bootstrap.servers` on all nodes, and run `millstream cluster quorum \
             add-controller`"
        );
    }
}
