//! Share coordinators. A share partition's durable state is kept on the core that owns its partition of
//! `__share_group_state`.

use std::rc::Rc;
use std::time::Duration;

use cluster::share_state::{Command, Operation, Reply, SHARE_STATE_TOPIC, ShareKey, ShareStates};
use config::Config;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::{budget, host};
use storage::disk::{Class, LocalFuture};

use super::runtime::Coordinator;
use super::{Coordinated, CoordinatorSet, Coordinators};
use crate::flight_recorder::trace::Traced;
use crate::metrics::groups::{CommittedOffset, EXPORTED_MAX, Position};
use crate::placement::PartitionId;

mod client;
mod pruning;
mod remote;
pub(crate) mod wire;

pub(crate) use client::ShareStateClient;

impl Coordinated for ShareStates {
    fn topic(config: &Config) -> &CreatableTopic {
        &config.share_state.topic
    }

    fn of(coordinators: &Coordinators) -> &CoordinatorSet<Self> {
        &coordinators.shares
    }

    fn replication_timeout(config: &Config) -> Option<Duration> {
        Some(config.share_state.write_timeout)
    }

    fn on_created(coordinators: &Rc<Coordinators>, id: PartitionId, coordinator: &Rc<Coordinator<Self>>) {
        let Some(partition) = coordinators.partitions.existing(id) else { return };
        let interval = coordinators.context.config.share_state.prune_interval;
        host().spawn(Class::Background, Box::pin(pruning::run(coordinator.clone(), partition, interval)));
    }
}

impl Coordinators {
    /// Submits an operation to the key's share coordinator, which must be on this broker.
    pub(crate) fn submit_share_operation(
        &self,
        key: ShareKey,
        operation: Operation,
    ) -> LocalFuture<'static, Traced<Result<Reply, ErrorCode>>> {
        let name = key.to_string();
        self.submit_untyped::<ShareStates>(&name, Box::new(|ticket| Command::Operate(ticket, key, operation)))
    }

    pub(crate) fn share_state_loading(&self) -> u64 {
        self.shares.all().iter().filter(|it| it.stats().is_loading).count() as u64
    }

    /// The start offsets that this core stores, of the partitions in which their groups have started. Also
    /// returns how many more there are.
    pub(crate) async fn share_start_offsets(&self) -> (Vec<CommittedOffset>, usize) {
        let (mut offsets, mut omitted) = (Vec::new(), 0);
        for coordinator in self.shares.all() {
            budget::yield_if_spent().await;
            let stats = coordinator.stats();
            let summaries = stats.machine.iter().flat_map(|states| states.summaries());
            let mut started = summaries.filter(|(_, it)| it.start_offset >= 0);
            let named = started.by_ref().filter_map(|(key, summary)| {
                let topic = (*self.context.topic_name(key.topic)?).into();
                Some(CommittedOffset {
                    group: (*key.group).into(),
                    position: Position { topic, partition: key.partition, offset: summary.start_offset },
                    settled: summary.delivery_complete_count.try_into().unwrap_or(0),
                })
            });
            offsets.extend(named.take(EXPORTED_MAX - offsets.len()));
            omitted += started.count();
        }
        (offsets, omitted)
    }

    /// Handles a deleted topic by removing its share state, or by unloading all share coordinators if it is
    /// `__share_group_state`.
    pub(crate) fn notify_shares_of_deleted_topic(&self, name: &str, id: Uuid) {
        if name == SHARE_STATE_TOPIC {
            return self.shares.unload(|_| true);
        }
        self.shares.all().iter().for_each(|coordinator| coordinator.notify(Command::TopicDeleted(id)));
    }
}
