//! Group coordinators. Each group is coordinated on the core that owns its partition of `__consumer_offsets`.

use std::rc::Rc;
use std::time::Duration;

use cluster::groups::{Command, Groups};
use protocol::ids::Uuid;
use protocol::messages::create_topics_request::CreatableTopic;
use reactor::host;

use super::{Coordinated, CoordinatorSet, Coordinators};
use crate::config::Config;
use crate::config::groups::OFFSETS_TOPIC;
use crate::metrics::coordinators::UnloadedTallies;
use crate::metrics::groups::GroupMetrics;
use crate::placement::PartitionId;

const SHARE_STATE_TOPIC: &str = "__share_group_state";

impl Coordinated for Groups {
    fn topic(config: &Config) -> &CreatableTopic {
        &config.offsets_topic
    }

    fn of(coordinators: &Coordinators) -> &CoordinatorSet<Self> {
        &coordinators.groups
    }

    fn save_tally(&self, unloaded: &UnloadedTallies) {
        let tally = self.counts().tally;
        unloaded.rebalances.add(tally.classic_rebalances + tally.consumer_rebalances);
        unloaded.offsets_expired.add(tally.offsets_expired);
    }

    fn replication_timeout(config: &Config) -> Option<Duration> {
        Some(config.replication.commit_timeout)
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
        self.groups.all().iter().for_each(|coordinator| coordinator.notify(command()));
    }

    /// Called when this broker becomes a partition's leader. In `__share_group_state` that would make it a
    /// share coordinator, which Millstream does not implement.
    pub(crate) fn warn_if_share_state(&self, id: PartitionId) {
        let is_share_state = self
            .context
            .image
            .borrow()
            .topics
            .by_id(id.topic)
            .is_some_and(|topic| &*topic.name == SHARE_STATE_TOPIC);
        if is_share_state && let Some(suppressed) = self.groups.unserved_log.admit(host().now_ns()) {
            tracing::warn!(
                partition = id.index,
                suppressed,
                "this broker leads a partition of {SHARE_STATE_TOPIC} but does not serve share groups, so those \
                 with state in it get no records; move that topic's replicas to Apache Kafka brokers"
            );
        }
    }

    pub(crate) fn group_metrics(&self) -> GroupMetrics {
        let unloaded = &self.context.metrics.coordinators.unloaded;
        let (rebalances, offsets_expired) = (unloaded.rebalances.get(), unloaded.offsets_expired.get());
        let mut metrics = GroupMetrics { rebalances, offsets_expired, ..GroupMetrics::default() };
        for coordinator in self.groups.all() {
            let stats = coordinator.stats();
            metrics.parked += stats.parked;
            metrics.loading += usize::from(stats.is_loading);
            stats.machine.iter().for_each(|groups| metrics.add(groups));
        }
        metrics
    }
}
