//! Sends commands and forwarded requests from any core to the active controller, by way of core 0.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::ready;
use std::rc::Rc;

use cluster::controller::{Command as UntypedCommand, Reply};
use cluster::replication::{IsrProposal, ProposalOutcome};
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::command::{Command, CommandResult};
use super::mutation_quota::MutationQuota;
use super::remote::RemoteController;
use super::{BrokerLifecycle, ControllerError, MetadataService, Node, QuorumStatus};
use crate::context::CoreContext;
use crate::placement::PartitionId;
use crate::promise::promise;

pub(crate) mod forward;

/// One core's handle to the active controller.
pub(crate) struct ControllerClient {
    context: Rc<CoreContext>,
    /// Core 0 only, from startup until the metadata log is closed.
    service: RefCell<Option<Rc<MetadataService>>>,
    /// Core 0 only, once this broker has registered with remote controllers.
    remote: OnceCell<Rc<RemoteController>>,
    is_registered: Cell<bool>,
}

impl ControllerClient {
    pub(crate) fn new(context: Rc<CoreContext>) -> Self {
        let (service, remote, is_registered) = Default::default();
        Self { context, service, remote, is_registered }
    }

    /// Core 0 only: routes commands to the voter of `service`.
    pub(crate) fn connect_local(&self, service: Rc<MetadataService>) {
        self.service.replace(Some(service));
    }

    /// Core 0 only: routes commands to the remote controllers with which `lifecycle` has registered.
    pub(crate) fn connect_remote(&self, service: Rc<MetadataService>, lifecycle: Rc<BrokerLifecycle>) {
        self.service.replace(Some(service));
        self.remote.get_or_init(|| Rc::new(RemoteController::new(self.context.clone(), lifecycle)));
        self.is_registered.set(true);
    }

    /// Core 0 only: gives up the metadata service at shutdown. `None` if startup failed before it existed.
    pub(crate) fn take_service(&self) -> Option<Rc<MetadataService>> {
        self.service.take()
    }

    /// Core 0 only: starts the local voter, then registers and unfences this broker.
    pub(crate) async fn register_locally(
        &self,
        node: &Node,
        new_leader_epochs: bool,
    ) -> Result<(), ControllerError> {
        let service = self.service()?;
        let end_offset = service.voter()?.end_offset();
        service.start();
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

    /// Has the controller decide a command. On a single node, resolves when every core has applied the
    /// records and the directories of removed topics are moved away.
    pub(crate) fn send<C: Command>(&self, command: C) -> impl Future<Output = CommandResult<C>> + use<C> {
        self.send_with_quota(command, None)
    }

    /// Like [`Self::send`], subject to a client's controller mutation quota.
    pub(crate) fn send_with_quota<C: Command>(
        &self,
        command: C,
        mutation_quota: Option<MutationQuota>,
    ) -> impl Future<Output = CommandResult<C>> + use<C> {
        let deciding = self.submit(command.into_untyped(), mutation_quota);
        async move { deciding.await.map(C::typed_reply) }
    }

    fn submit(
        &self,
        command: UntypedCommand,
        mutation_quota: Option<MutationQuota>,
    ) -> LocalFuture<'static, Result<Reply, ControllerError>> {
        self.context.mailbox.on(0, move |client: &Rc<Self>| {
            let (client, (promise, promised)) = (client.clone(), promise());
            // Spawn a separate task: the caller may be dropped or stall, and the next command waits for this
            // one.
            let deciding = async move { promise.fulfil(client.decide(command, mutation_quota).await) };
            host().spawn(Class::Append, Box::pin(deciding));
            Box::pin(promised)
        })
    }

    async fn decide(
        &self,
        command: UntypedCommand,
        mutation_quota: Option<MutationQuota>,
    ) -> Result<Reply, ControllerError> {
        match self.remote.get() {
            Some(remote) => remote.decide(command).await,
            None => self.service()?.decide(command, mutation_quota).await,
        }
    }

    fn service(&self) -> Result<Rc<MetadataService>, ControllerError> {
        self.service.borrow().clone().ok_or(ControllerError::Closed)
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

    /// Returns the status of the metadata quorum of a single node.
    pub(crate) fn quorum_status(&self) -> LocalFuture<'static, Result<QuorumStatus, ControllerError>> {
        self.context.mailbox.on(0, |client: &Rc<Self>| {
            Box::pin(ready(client.service().and_then(|service| Ok(service.voter()?.quorum()))))
        })
    }

    /// Returns the wall clock time up to which every core has applied all that the controller committed.
    pub(crate) async fn metadata_as_of_ms(&self) -> i64 {
        if self.context.is_single_node() {
            return i64::MAX;
        }
        let as_of_ns = self.context.mailbox.on(0, |client: &Rc<Self>| {
            Box::pin(ready(client.lifecycle().and_then(|it| it.observer.current_as_of_ns())))
        });
        let Some(as_of_ns) = as_of_ns.await else { return i64::MIN };
        host().wall_ms() - (host().now_ns().saturating_sub(as_of_ns) / 1_000_000) as i64
    }

    /// Drops the mutation budgets of clients that have been idle for long. Called periodically.
    pub(crate) fn remove_idle_budgets(&self) {
        if let Ok(service) = self.service() {
            service.mutation_budgets.remove_idle();
        }
    }
}
