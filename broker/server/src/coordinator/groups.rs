//! Group coordinators. Each group is coordinated on the core that owns its partition of `__consumer_offsets`.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::groups::{Command, GroupCoordinator};
use config::Config;
use config::groups::OFFSETS_TOPIC;
use protocol::ids::Uuid;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::budget;
use reactor::host;
use storage::disk::Class;

use super::runtime::Coordinator;
use super::{Coordinated, CoordinatorSet, Coordinators};
use crate::metrics::coordinators::UnloadedTallies;
use crate::metrics::groups::{EXPORTED_MAX, ExportedGroups, GroupMetrics};
use crate::placement::PartitionId;

mod state_changes;

impl Coordinated for GroupCoordinator {
    fn topic(config: &Config) -> &CreatableTopic {
        &config.offsets_topic
    }

    fn of(coordinators: &Coordinators) -> &CoordinatorSet<Self> {
        &coordinators.groups
    }

    fn save_tally(&self, unloaded: &UnloadedTallies) {
        let tally = self.counts().tally;
        unloaded.rebalances.add(self.rebalances());
        unloaded.offsets_expired.add(tally.offsets_expired);
    }

    fn replication_timeout(config: &Config) -> Option<Duration> {
        Some(config.replication.commit_timeout)
    }

    fn on_created(coordinators: &Rc<Coordinators>, _id: PartitionId, coordinator: &Rc<Coordinator<Self>>) {
        let sending =
            state_changes::send_state_changes(coordinators.share_state.clone(), coordinator.clone());
        host().spawn(Class::Append, Box::pin(sending));
    }
}

impl Coordinators {
    /// Handles a deleted topic by removing its committed offsets, or by unloading all groups if it is
    /// `__consumer_offsets`.
    pub(crate) fn notify_groups_of_deleted_topic(self: &Rc<Self>, name: &str, id: Uuid) {
        if name == OFFSETS_TOPIC {
            return self.groups.unload(|_| true);
        }
        let command = || Command::TopicsDeleted(vec![(name.to_owned(), id)]);
        self.groups.all().iter().for_each(|coordinator| coordinator.notify(command().into()));
    }

    /// Whether this broker coordinates a share group of this name. Does not wait for the coordinator's log.
    pub(crate) async fn is_share_group(&self, group: String) -> bool {
        let Some(id) = self.coordinator_partition::<GroupCoordinator>(&group) else { return false };
        let found = self.context.mailbox.on(self.context.owner(id), move |owner: &Rc<Self>| {
            let found = owner.groups.get(id).and_then(|it| Some(it.stats().machine?.is_share_group(&group)));
            Box::pin(ready(found))
        });
        found.await == Some(true)
    }

    pub(crate) async fn group_metrics(&self) -> GroupMetrics {
        loop {
            if let Some(metrics) = self.try_group_metrics().await {
                return metrics;
            }
        }
    }

    /// `None` if a coordinator was unloaded meanwhile, because its counters may be missing.
    async fn try_group_metrics(&self) -> Option<GroupMetrics> {
        let unloaded = &self.context.metrics.coordinators.unloaded;
        let (rebalances, offsets_expired) = (unloaded.rebalances.get(), unloaded.offsets_expired.get());
        let mut metrics = GroupMetrics { rebalances, offsets_expired, ..GroupMetrics::default() };
        let (coordinators, mut exported) = (self.groups.all(), ExportedGroups::default());
        for (at, coordinator) in coordinators.iter().enumerate() {
            budget::yield_if_spent().await;
            let stats = coordinator.stats();
            // The broker's own wait for state changes is not a client's request.
            let has_waiter = stats.machine.as_ref().is_some_and(|it| it.has_state_change_waiter());
            metrics.parked += stats.parked.saturating_sub(has_waiter.into());
            metrics.loading += usize::from(stats.is_loading);
            if let Some(groups) = &stats.machine {
                metrics.add(groups);
                groups.activity().for_each(|it| exported.offer(at, it));
            }
        }
        for (at, group) in exported.into_groups() {
            budget::yield_if_spent().await;
            coordinators[at].stats().machine.iter().for_each(|groups| metrics.export(groups, &group));
        }
        metrics.omitted = metrics.offsets.saturating_sub(EXPORTED_MAX);
        (unloaded.rebalances.get() == rebalances && unloaded.offsets_expired.get() == offsets_expired)
            .then_some(metrics)
    }
}
