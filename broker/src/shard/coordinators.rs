//! Routes requests to group and transaction coordinators. A coordinator's state is stored in one partition of
//! an internal topic, and it runs on the core that owns that partition.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::machine::Machine;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::partitioner::partition_of_coordinator;
use reactor::host;
use storage::disk::LocalFuture;

use super::{PartitionId, Shard};
use crate::config::Config;
use crate::coordinator::{CommandBuilder, Coordinator, CoordinatorResult};
use crate::log_limit::LogLimit;

/// A state machine that clients look up by a key: a group id or a transactional id.
pub(crate) trait Coordinated: Machine<Reply: Send + 'static> + 'static {
    /// The internal topic that stores the state, with the settings to create it with.
    fn topic(config: &Config) -> &CreatableTopic;

    /// This core's coordinators of this kind.
    fn of(shard: &Shard) -> &Coordinators<Self>;

    /// How long a response may wait for replication. With `None` it waits until the write is replicated or
    /// leadership is lost.
    fn replication_timeout(_config: &Config) -> Option<Duration> {
        None
    }

    /// Called when a coordinator is created, to start its background tasks.
    fn on_created(_shard: &Rc<Shard>, _id: PartitionId, _coordinator: &Rc<Coordinator<Self>>) {}
}

/// The coordinators of one kind on one core, each created on first use.
pub(crate) struct Coordinators<M: Machine> {
    settings: Arc<M::Settings>,
    running: RefCell<BTreeMap<PartitionId, Rc<Coordinator<M>>>>,
    /// Limits warnings about requests or state that these coordinators do not serve.
    pub(super) unserved_log: LogLimit,
}

impl<M: Machine + 'static> Coordinators<M> {
    pub(crate) fn new(settings: M::Settings) -> Self {
        Self { settings: Arc::new(settings), running: RefCell::default(), unserved_log: LogLimit::default() }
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
pub(super) async fn pause<M: Machine + 'static>(coordinator: Option<&Rc<Coordinator<M>>>) {
    while coordinator.is_some_and(|coordinator| !coordinator.pause()) {
        host().sleep(PAUSE_RETRY_INTERVAL).await;
    }
}

impl Shard {
    /// Returns the internal topic's partition for a group id or transactional id, if the topic exists.
    pub(crate) fn coordinator_partition<M: Coordinated>(&self, name: &str) -> Option<PartitionId> {
        let image = self.image.borrow();
        let topic = image.topics.by_name(&M::topic(&self.config).name)?;
        let count = i32::try_from(topic.partitions().len()).ok().filter(|count| *count > 0)?;
        Some(PartitionId { topic: topic.id, index: partition_of_coordinator(name, count) })
    }

    /// Submits a request to the coordinator for `name`, on its core. Requests from one core are decided in
    /// submission order.
    pub(crate) fn submit_to_coordinator<M: Coordinated>(
        self: &Rc<Self>,
        name: &str,
        build_command: CommandBuilder<M>,
    ) -> LocalFuture<'static, CoordinatorResult<M>> {
        let Some(id) = self.coordinator_partition::<M>(name) else {
            return Box::pin(ready(Err(ErrorCode::NOT_COORDINATOR)));
        };
        self.on(self.owner(id), move |shard| match shard.coordinator::<M>(id) {
            Some(coordinator) => coordinator.submit(build_command),
            None => Box::pin(ready(Err(ErrorCode::NOT_COORDINATOR))),
        })
    }

    /// Submits the same request to all coordinators on all cores.
    pub(crate) fn submit_to_all_coordinators<M: Coordinated>(
        self: &Rc<Self>,
        build_command: impl Fn() -> CommandBuilder<M> + Clone + Send + 'static,
    ) -> LocalFuture<'static, Vec<CoordinatorResult<M>>> {
        let shard = self.clone();
        Box::pin(async move {
            let pending = shard.on_every_core(move |shard| {
                let coordinators = shard.own_coordinators::<M>();
                let pending: Vec<_> =
                    coordinators.iter().map(|coordinator| coordinator.submit(build_command())).collect();
                Box::pin(async move {
                    let mut responses = Vec::with_capacity(pending.len());
                    for response in pending {
                        responses.push(response.await);
                    }
                    responses
                })
            });
            pending.await.into_iter().flatten().collect()
        })
    }

    /// Creates the coordinators' internal topic, as Kafka does on the first FindCoordinator request.
    pub(crate) fn create_coordinator_topic<M: Coordinated>(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        self.create_internal_topic(M::topic(&self.config))
    }

    /// Returns a coordinator of this core, creating it on first use.
    pub(crate) fn coordinator<M: Coordinated>(
        self: &Rc<Self>,
        id: PartitionId,
    ) -> Option<Rc<Coordinator<M>>> {
        let coordinators = M::of(self);
        if let Some(coordinator) = coordinators.get(id) {
            return Some(coordinator);
        }
        if self.is_closing() {
            return None;
        }
        let partition = self.partition(id).ok().filter(|partition| partition.check_leader().is_ok())?;
        let (settings, replication_timeout) =
            (coordinators.settings.clone(), M::replication_timeout(&self.config));
        let coordinator = Coordinator::new(partition, settings, replication_timeout, self.image.clone());
        coordinators.running.borrow_mut().insert(id, coordinator.clone());
        M::on_created(self, id, &coordinator);
        Some(coordinator)
    }

    /// Returns all coordinators of this core in partition order. Creates missing ones, because their state
    /// must expire even without requests.
    pub(crate) fn own_coordinators<M: Coordinated>(self: &Rc<Self>) -> Vec<Rc<Coordinator<M>>> {
        let ids: Vec<PartitionId> = {
            let image = self.image.borrow();
            let Some(topic) = image.topics.by_name(&M::topic(&self.config).name) else { return Vec::new() };
            let id = |index| PartitionId { topic: topic.id, index };
            let ids = topic.partitions().iter().map(|partition| id(partition.index));
            ids.filter(|id| self.owner(*id) == self.core).collect()
        };
        ids.into_iter().filter_map(|id| self.coordinator(id)).collect()
    }
}
