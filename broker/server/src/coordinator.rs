//! Routes requests to group, transaction and share coordinators. A coordinator's state is stored in one
//! partition of an internal topic, and it runs on the core that owns that partition.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::budget;
use reactor::host;

use cluster::controller::is_internal_topic;
use cluster::groups::{CoordinatorSettings, GroupCoordinator};
use cluster::machine::Machine;
use cluster::share_state::{SHARE_STATE_TOPIC, ShareStates};
use cluster::transactions::Transactions;
use config::Config;
use config::groups::OFFSETS_TOPIC;
use config::transactions::TRANSACTIONS_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::partitioner::partition_of_coordinator;
use storage::disk::LocalFuture;

use crate::auto_creation::AutoCreation;
use crate::broker_connections::BrokerConnections;
use crate::context::CoreContext;
use crate::flight_recorder::trace::Traced;
use crate::metrics::coordinators::UnloadedTallies;
use crate::pacer::Pacer;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;

pub(crate) mod command;
mod groups;
pub(crate) mod lag;
pub(crate) mod producer_ids;
mod runtime;
pub(crate) mod share_state;
pub(crate) mod transactions;
mod txn_watches;

use command::{Command, CommandResult};
use lag::LagTracker;
use producer_ids::ProducerIds;
use runtime::{CommandBuilder, Coordinator, PendingResult, Tracer};
use share_state::ShareStateClient;
use transactions::MarkerHealth;
use txn_watches::TxnEndWatches;

/// One core's group, transaction and share coordinators.
pub(crate) struct Coordinators {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    auto_creation: Rc<AutoCreation>,
    brokers: Rc<BrokerConnections>,
    pub(crate) producer_ids: Rc<ProducerIds>,
    pub(crate) groups: CoordinatorSet<GroupCoordinator>,
    pub(crate) transactions: CoordinatorSet<Transactions>,
    pub(crate) shares: CoordinatorSet<ShareStates>,
    pub(crate) share_state: Rc<ShareStateClient>,
    pub(crate) txn_watches: TxnEndWatches,
    pub(crate) lag: LagTracker,
    /// Paces the requests and responses of groups that rebalance.
    pub(crate) rebalance_pacer: Rc<Pacer>,
    marker_health: MarkerHealth,
    /// Partitions of `__transaction_state` on other brokers whose last response was slow, because they wait
    /// for their replicas.
    slow_txn_coordinators: RefCell<BTreeSet<PartitionId>>,
}

/// A state machine that clients look up by a key: a group id, a transactional id or a share partition.
pub(crate) trait Coordinated: Machine<Reply: Send + 'static> + 'static {
    /// The internal topic that stores the state, with the settings to create it with.
    fn topic(config: &Config) -> &CreatableTopic;

    /// This core's coordinators of this kind.
    fn of(coordinators: &Coordinators) -> &CoordinatorSet<Self>;

    /// Keeps what the state machine has counted, before it is dropped.
    fn save_tally(&self, _unloaded: &UnloadedTallies) {}

    /// How long a response may wait for replication. With `None` it waits until the write is replicated or
    /// leadership is lost.
    fn replication_timeout(_config: &Config) -> Option<Duration> {
        None
    }

    /// Called when a coordinator is created, to start its background tasks.
    fn on_created(_shard: &Rc<Coordinators>, _id: PartitionId, _coordinator: &Rc<Coordinator<Self>>) {}
}

/// The coordinators of one kind on one core, each created on first use.
pub(crate) struct CoordinatorSet<M: Machine> {
    settings: Arc<M::Settings>,
    running: RefCell<BTreeMap<PartitionId, Rc<Coordinator<M>>>>,
}

impl<M: Machine + 'static> CoordinatorSet<M> {
    pub(crate) fn new(settings: M::Settings) -> Self {
        Self { settings: Arc::new(settings), running: RefCell::default() }
    }

    /// Returns the coordinator of a partition if it has been created.
    pub(crate) fn get(&self, id: PartitionId) -> Option<Rc<Coordinator<M>>> {
        self.running.borrow().get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Rc<Coordinator<M>>> {
        self.running.borrow().values().cloned().collect()
    }

    /// Closes all coordinators, which fails their waiting requests.
    pub(crate) fn close_all(&self) {
        self.all().iter().for_each(|coordinator| coordinator.close());
    }

    /// Closes and removes the coordinators for which `is_lost` returns true. They can be created again later.
    pub(crate) fn unload(&self, is_lost: impl Fn(PartitionId) -> bool) {
        let lost: Vec<_> = {
            let mut running = self.running.borrow_mut();
            let ids: Vec<_> = running.keys().copied().filter(|id| is_lost(*id)).collect();
            ids.iter().filter_map(|id| running.remove(id)).collect()
        };
        lost.iter().for_each(|coordinator| coordinator.close());
    }
}

/// How soon to retry pausing a coordinator that is still loading.
const PAUSE_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until a coordinator is paused, so that its log can move.
pub(crate) async fn pause<M: Machine + 'static>(coordinator: Option<&Rc<Coordinator<M>>>) {
    while coordinator.is_some_and(|coordinator| !coordinator.pause()) {
        host().sleep(PAUSE_RETRY_INTERVAL).await;
    }
}

impl Coordinators {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        auto_creation: Rc<AutoCreation>,
        brokers: Rc<BrokerConnections>,
        producer_ids: Rc<ProducerIds>,
    ) -> Self {
        Self {
            groups: CoordinatorSet::new(CoordinatorSettings {
                groups: context.config.groups.clone(),
                defaults: context.config.group_defaults.clone(),
            }),
            transactions: CoordinatorSet::new(context.config.transactions),
            shares: CoordinatorSet::new(context.config.share_state.settings),
            share_state: Rc::new(ShareStateClient::new(
                context.clone(),
                auto_creation.clone(),
                brokers.clone(),
            )),
            txn_watches: TxnEndWatches::default(),
            lag: LagTracker::new(context.clone(), partitions.clone(), brokers.clone()),
            rebalance_pacer: Rc::default(),
            marker_health: MarkerHealth::default(),
            slow_txn_coordinators: RefCell::default(),
            context,
            partitions,
            auto_creation,
            brokers,
            producer_ids,
        }
    }

    /// Returns the internal topic's partition for a group id or transactional id, if the topic exists.
    pub(crate) fn coordinator_partition<M: Coordinated>(&self, name: &str) -> Option<PartitionId> {
        partition_for::<M>(&self.context, name)
    }

    /// Submits a command to the coordinator for `name`, on its core. Commands from one core are decided in
    /// submission order.
    pub(crate) fn submit<C: Command>(
        &self,
        name: &str,
        command: C,
    ) -> impl Future<Output = Traced<CommandResult<C>>> + use<C> {
        let pending = self.submit_untyped::<C::Machine>(name, command.into_builder());
        async move {
            let Traced { result, trace } = pending.await;
            Traced { result: result.map(C::typed_reply), trace }
        }
    }

    fn submit_untyped<M: Coordinated>(
        &self,
        name: &str,
        build_command: CommandBuilder<M>,
    ) -> PendingResult<M> {
        let Some(id) = self.coordinator_partition::<M>(name) else {
            return Box::pin(ready(Traced::without_trace(Err(ErrorCode::NOT_COORDINATOR))));
        };
        submit_on_owner::<M>(&self.context, id, build_command, Tracer::start(&self.context))
    }

    /// Submits the same command to all coordinators of its kind on all cores.
    pub(crate) fn submit_to_all<C: Command + Clone>(
        &self,
        command: C,
    ) -> LocalFuture<'static, Vec<CommandResult<C>>> {
        let mailbox = self.context.mailbox.clone();
        Box::pin(async move {
            let pending = mailbox.on_every_core(move |coordinators: &Rc<Self>| {
                let own = coordinators.own_coordinators::<C::Machine>();
                let command = command.clone();
                Box::pin(async move {
                    let mut pending = Vec::with_capacity(own.len());
                    for coordinator in own {
                        pending.push(coordinator.submit(command.clone().into_builder(), Tracer::OFF));
                        budget::yield_if_spent().await;
                    }
                    let mut responses = Vec::with_capacity(pending.len());
                    for response in pending {
                        responses.push(response.await.result);
                    }
                    responses
                })
            });
            pending.await.into_iter().flatten().map(|reply| reply.map(C::typed_reply)).collect()
        })
    }

    /// Creates the coordinators' internal topic, as Kafka does on the first FindCoordinator request.
    pub(crate) fn create_coordinator_topic<M: Coordinated>(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        self.auto_creation.create_internal_topic(M::topic(&self.context.config))
    }

    /// Returns a coordinator of this core, creating it on first use.
    fn coordinator<M: Coordinated>(self: &Rc<Self>, id: PartitionId) -> Option<Rc<Coordinator<M>>> {
        let coordinators = M::of(self);
        if let Some(coordinator) = coordinators.get(id) {
            return Some(coordinator);
        }
        if self.context.is_closing() || self.context.successor(id).is_some() {
            return None;
        }
        let partition = self.partitions.get(id).ok().filter(|partition| partition.check_leader().is_ok())?;
        let (settings, replication_timeout) =
            (coordinators.settings.clone(), M::replication_timeout(&self.context.config));
        let (metrics, context) = (self.context.metrics.clone(), self.context.clone());
        let on_unload = Rc::new(move |machine: &M| machine.save_tally(&metrics.coordinators.unloaded));
        let coordinator = Coordinator::new(partition, settings, replication_timeout, context, on_unload);
        coordinators.running.borrow_mut().insert(id, coordinator.clone());
        M::on_created(self, id, &coordinator);
        Some(coordinator)
    }

    /// Returns all coordinators of this core in partition order. Creates missing ones, because their state
    /// must expire even without requests.
    pub(crate) fn own_coordinators<M: Coordinated>(self: &Rc<Self>) -> Vec<Rc<Coordinator<M>>> {
        let ids: Vec<PartitionId> = {
            let image = self.context.image.borrow();
            let Some(topic) = image.topics.by_name(&M::topic(&self.context.config).name) else {
                return Vec::new();
            };
            let id = |index| PartitionId { topic: topic.id, index };
            let ids = topic.partitions().iter().map(|partition| id(partition.index));
            ids.filter(|id| self.context.owner(*id) == self.context.core).collect()
        };
        ids.into_iter().filter_map(|id| self.coordinator(id)).collect()
    }

    pub(crate) fn is_coordinator_partition(&self, id: PartitionId) -> bool {
        let image = self.context.image.borrow();
        let topic = image.topics.by_id(id.topic);
        topic.is_some_and(|topic| is_internal_topic(&topic.name))
    }

    /// Loads or unloads the coordinator of a partition, which runs on the partition's leader.
    pub(crate) fn update_coordinator(self: &Rc<Self>, id: PartitionId, is_leader: bool) {
        match self.context.topic_name(id.topic).as_deref() {
            Some(OFFSETS_TOPIC) => self.set_loaded::<GroupCoordinator>(id, is_leader),
            Some(TRANSACTIONS_TOPIC) => self.set_loaded::<Transactions>(id, is_leader),
            Some(SHARE_STATE_TOPIC) => self.set_loaded::<ShareStates>(id, is_leader),
            _ => {}
        }
    }

    /// Loads a coordinator again that could not read its log.
    pub(crate) fn reload_if_failed(self: &Rc<Self>, id: PartitionId) {
        let has_failed = self.groups.get(id).is_some_and(|it| it.is_closed())
            || self.transactions.get(id).is_some_and(|it| it.is_closed())
            || self.shares.get(id).is_some_and(|it| it.is_closed());
        if has_failed {
            self.update_coordinator(id, false);
            self.update_coordinator(id, true);
        }
    }

    fn set_loaded<M: Coordinated>(self: &Rc<Self>, id: PartitionId, is_loaded: bool) {
        match is_loaded {
            // Order: load before the first request, because the coordinator's state must expire on time.
            true => drop(self.coordinator::<M>(id)),
            false => M::of(self).unload(|other| other == id),
        }
    }
}

fn partition_for<M: Coordinated>(context: &CoreContext, name: &str) -> Option<PartitionId> {
    let image = context.image.borrow();
    let topic = image.topics.by_name(&M::topic(&context.config).name)?;
    let count = i32::try_from(topic.partitions().len()).ok().filter(|count| *count > 0)?;
    Some(PartitionId { topic: topic.id, index: partition_of_coordinator(name, count) })
}

/// Submits a command to the coordinator of an internal topic's partition, on the core that owns it.
fn submit_on_owner<M: Coordinated>(
    context: &CoreContext,
    id: PartitionId,
    build_command: CommandBuilder<M>,
    tracer: Tracer,
) -> PendingResult<M> {
    context.mailbox.on(context.owner(id), move |owner: &Rc<Coordinators>| match owner.coordinator::<M>(id) {
        Some(coordinator) => coordinator.submit(build_command, tracer),
        None => Box::pin(ready(Traced::without_trace(Err(ErrorCode::NOT_COORDINATOR)))),
    })
}
