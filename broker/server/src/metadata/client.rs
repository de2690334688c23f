//! Sends commands and forwarded requests from any core to the active controller, by way of core 0.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::ready;
use std::rc::Rc;

use cluster::balance::load::Reports;
use cluster::controller::{Command as UntypedCommand, Reply};
use cluster::quorum;
use cluster::replication::{IsrProposal, ProposalOutcome};
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::LocalFuture;

use super::active::ControllerChannel;
use super::command::{Command, CommandResult};
use super::local::LocalController;
use super::monitor::BrokerMonitor;
use super::mutation_quota::MutationQuota;
use super::remote::RemoteController;
use super::{BrokerLifecycle, ControllerError, MetadataFeed, MetadataService, Node, QuorumStatus, Voter};
use crate::context::CoreContext;
use crate::placement::PartitionId;
use crate::promise::spawn_task;

mod brokers;
pub(crate) mod forward;
mod handovers;
mod load;
mod restart;

/// One core's handle to the active controller.
pub(crate) struct ControllerClient {
    context: Rc<CoreContext>,
    /// Core 0 only, from startup until the metadata log is closed.
    service: RefCell<Option<Rc<MetadataService>>>,
    /// Core 0 of a controller node only.
    local: OnceCell<LocalController>,
    /// Core 0 only, if a controller listener is open.
    monitor: OnceCell<Rc<BrokerMonitor>>,
    /// Core 0 only, once this broker has registered with remote controllers.
    remote: OnceCell<Rc<RemoteController>>,
    is_registered: Cell<bool>,
    /// Core 0 only. A report can be large, so no other request shares its connection.
    load_channel: Cell<Option<ControllerChannel>>,
    /// Core 0 of a controller node only.
    load_reports: RefCell<Reports>,
}

/// Which controller decides a command.
enum Route {
    Active,
    Local(Option<MutationQuota>),
}

impl ControllerClient {
    pub(crate) fn new(context: Rc<CoreContext>) -> Self {
        let (service, local, monitor, remote, is_registered, load_channel, load_reports) = Default::default();
        Self { context, service, local, monitor, remote, is_registered, load_channel, load_reports }
    }

    /// Core 0 only: routes local commands and KRaft requests to `voter`. They work before this node's broker
    /// has caught up or registered.
    pub(crate) fn connect_voter(&self, voter: Rc<Voter>) {
        self.local.get_or_init(|| LocalController::new(self.context.clone(), voter));
    }

    /// Core 0 only: starts `service`, and routes all commands to its voter.
    pub(crate) fn connect_local(&self, service: Rc<MetadataService>) {
        self.connect_voter(service.voter().expect("only a voter decides commands").clone());
        // A single node has published what it replayed.
        if service.feed().is_in_use() {
            service.feed().set_applied(service.feed().delivered_offset());
        }
        service.start();
        self.service.replace(Some(service));
    }

    /// Core 0 only: routes this broker's commands to the active controller, with which `lifecycle` has
    /// registered. A running single node calls this when it becomes a cluster member.
    pub(crate) fn connect_remote(&self, service: Rc<MetadataService>, lifecycle: Rc<BrokerLifecycle>) {
        self.service.replace(Some(service));
        self.remote.get_or_init(|| Rc::new(RemoteController::new(self.context.clone(), lifecycle)));
        self.is_registered.set(true);
    }

    /// Core 0 only: the feed of the metadata service, while that runs.
    pub(crate) fn feed(&self) -> Option<Rc<MetadataFeed>> {
        self.service.borrow().as_ref().map(|service| service.feed().clone())
    }

    /// Core 0 only: gives up the metadata service at shutdown. `None` if startup failed before it existed.
    pub(crate) fn take_service(&self) -> Option<Rc<MetadataService>> {
        self.service.take()
    }

    /// Core 0 only: registers and unfences the broker of a single node.
    pub(crate) async fn register_locally(
        &self,
        node: &Node,
        new_leader_epochs: bool,
    ) -> Result<(), ControllerError> {
        let end_offset = self.voter()?.applied_end_offset();
        let incarnation = Uuid::from_u64_pair(host().random(), host().random());
        let broker_epoch = self.send(node.registration(incarnation, end_offset)).await??;
        self.send(node.unfence(broker_epoch, new_leader_epochs)).await??;
        self.is_registered.set(true);
        Ok(())
    }

    /// Core 0 only: whether this broker has registered and may lead partitions.
    pub(crate) fn is_registered(&self) -> bool {
        self.is_registered.get()
    }

    /// Returns the broker lifecycle. It exists only on core 0, and only with remote controllers.
    pub(crate) fn lifecycle(&self) -> Option<Rc<BrokerLifecycle>> {
        self.remote.get().map(|remote| remote.lifecycle.clone())
    }

    /// Has the active controller decide a command of this broker, wherever that controller is. On a single
    /// node, resolves when every core has applied the records and the directories of removed topics are moved
    /// away.
    pub(crate) fn send<C: Command>(&self, command: C) -> impl Future<Output = CommandResult<C>> + use<C> {
        let deciding = self.submit(command.into_untyped(), Route::Active);
        async move { deciding.await.map(C::typed_reply) }
    }

    /// Like [`Self::send`], but always to this node's own controller, which may not be the active one.
    pub(crate) fn send_local<C: Command>(
        &self,
        command: C,
    ) -> impl Future<Output = CommandResult<C>> + use<C> {
        self.send_with_quota(command, None)
    }

    /// Like [`Self::send_local`], subject to a client's controller mutation quota.
    pub(crate) fn send_with_quota<C: Command>(
        &self,
        command: C,
        mutation_quota: Option<MutationQuota>,
    ) -> impl Future<Output = CommandResult<C>> + use<C> {
        let deciding = self.submit(command.into_untyped(), Route::Local(mutation_quota));
        async move { deciding.await.map(C::typed_reply) }
    }

    fn submit(
        &self,
        command: UntypedCommand,
        route: Route,
    ) -> LocalFuture<'static, Result<Reply, ControllerError>> {
        self.context.mailbox.on(0, move |client: &Rc<Self>| {
            let client = client.clone();
            // Spawn a separate task: the caller may be dropped or stall, and the next command waits for this
            // one.
            Box::pin(spawn_task(async move { client.decide(command, route).await }))
        })
    }

    async fn decide(&self, command: UntypedCommand, route: Route) -> Result<Reply, ControllerError> {
        let mutation_quota = match (route, self.remote.get()) {
            (Route::Active, Some(remote)) => return remote.decide(command).await,
            (Route::Active, None) => None,
            (Route::Local(mutation_quota), _) => mutation_quota,
        };
        let is_published = self.service.borrow().as_ref().is_some_and(|service| service.is_started());
        self.local()?.decide(command, mutation_quota, is_published).await
    }

    fn local(&self) -> Result<&LocalController, ControllerError> {
        self.local.get().ok_or(ControllerError::NotController)
    }

    /// Core 0 only: this node's part in the quorum, if it is a controller.
    pub(crate) fn voter(&self) -> Result<&Rc<Voter>, ControllerError> {
        self.local().map(|local| &local.voter)
    }

    /// Proposes an ISR change with AlterPartition.
    pub(crate) fn alter_partition(
        &self,
        id: PartitionId,
        proposal: IsrProposal,
    ) -> LocalFuture<'static, ProposalOutcome> {
        self.context.mailbox.on(0, move |client: &Rc<Self>| match client.remote.get() {
            Some(remote) => remote.alter_partition(id, proposal),
            None => Box::pin(ready(ProposalOutcome::Refused)),
        })
    }

    /// Passes a KRaft request that arrived at the named listener to this node's controller.
    pub(crate) fn quorum_request(
        &self,
        listener: String,
        request: quorum::Request,
    ) -> LocalFuture<'static, Result<quorum::Response, ControllerError>> {
        self.context.mailbox.on(0, move |client: &Rc<Self>| {
            let voter = client.voter().cloned();
            // Spawn a separate task, so that the request is handled before its caller polls for the response.
            Box::pin(spawn_task(async move { voter?.handle(listener, request).await }))
        })
    }

    /// Returns what this node's controller knows about the quorum.
    pub(crate) fn quorum_status(&self) -> LocalFuture<'static, Result<QuorumStatus, ControllerError>> {
        self.context.mailbox.on(0, |client: &Rc<Self>| Box::pin(ready(client.voter().map(|it| it.status()))))
    }

    /// Returns the wall clock time up to which every core has applied all that the controller committed.
    pub(crate) async fn metadata_as_of_ms(&self) -> i64 {
        if self.context.is_single_node() {
            return i64::MAX;
        }
        let as_of_ns =
            self.context.mailbox.on(0, |client: &Rc<Self>| Box::pin(ready(client.metadata_as_of_ns())));
        let Some(as_of_ns) = as_of_ns.await else { return i64::MIN };
        host().wall_ms() - (host().now_ns().saturating_sub(as_of_ns) / 1_000_000) as i64
    }

    /// Core 0 only: whether every core has applied all that the controller had committed at `time_ns`.
    pub(crate) fn has_metadata_as_of(&self, time_ns: u64) -> bool {
        self.context.is_single_node() || self.metadata_as_of_ns() >= Some(time_ns)
    }

    /// Core 0 of a cluster member only: the latest time for which [`Self::has_metadata_as_of`] holds.
    pub(crate) fn metadata_as_of_ns(&self) -> Option<u64> {
        self.lifecycle()?.feed.current_as_of_ns()
    }

    /// Drops the mutation budgets of clients that have been idle for long. Called periodically.
    pub(crate) fn remove_idle_budgets(&self) {
        if let Some(local) = self.local.get() {
            local.mutation_budgets.remove_idle();
        }
    }
}
