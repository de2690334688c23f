//! Describes the tiered partitions that a core leads, for DescribeTiering and for metrics. It opens no log
//! and waits for neither the store nor the metadata, so it works while they fail.

use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::ResourceKind;
use protocol::ids::Uuid;
use protocol::messages::describe_tiering_response::TieredPartition;
use reactor::host;
use settings::tiering_settings::is_tiered;
use storage::data_dir::partition_dir_name;
use storage::disk::Class;
use storage::leader_epochs::LeaderEpochs;

use super::metadata::TierMetadata;
use super::status::TierStatus;
use crate::context::CoreContext;
use crate::metrics::tier::TierGauges;
use crate::partition::log_dir::LogDir;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;

pub(crate) struct TierMonitor {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    metadata: Rc<TierMetadata>,
    status: Rc<TierStatus>,
}

#[derive(Default)]
struct LocalLog {
    start_offset: i64,
    local_start_offset: i64,
    epochs: LeaderEpochs,
}

impl TierMonitor {
    pub(super) fn new(
        context: &Rc<CoreContext>,
        partitions: &Rc<Partitions>,
        metadata: &Rc<TierMetadata>,
        status: &Rc<TierStatus>,
    ) -> Rc<Self> {
        let (context, partitions) = (context.clone(), partitions.clone());
        Rc::new(Self { context, partitions, metadata: metadata.clone(), status: status.clone() })
    }

    pub(super) fn start(self: &Rc<Self>) {
        let this = self.clone();
        let pruning = async move {
            while !this.context.is_closing() {
                this.status.prune(|id| this.leader_epoch(id).is_some());
                host().sleep(PRUNE_INTERVAL).await;
            }
        };
        host().spawn(Class::Background, Box::pin(pruning));
    }

    /// The tiered topics whose names pass the filter.
    pub(crate) fn topics(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Uuid> {
        let image = self.context.image.borrow();
        let configs = image.configs.iter().filter(|(kind, ..)| *kind == ResourceKind::Topic);
        let wanted = configs.filter(|(_, name, overrides)| is_tiered(Some(overrides)) && is_wanted(name));
        let topics = wanted.filter_map(|(_, name, _)| image.topics.by_name(name));
        let tiered =
            topics.filter(|it| self.partitions.settings_of(&image, it.id, &it.name).tiering.is_enabled);
        tiered.map(|topic| topic.id).collect()
    }

    pub(crate) async fn describe(&self, topics: &[Uuid]) -> Vec<TieredPartition> {
        let ids = topics.iter().flat_map(|&topic| {
            let count = self.context.image.borrow().topics.by_id(topic).map_or(0, |it| it.partitions().len());
            (0..).take(count).map(move |index| PartitionId { topic, index })
        });
        let mut described = Vec::new();
        for (visited, id) in (1..).zip(ids) {
            described.extend(self.describe_partition(id));
            if visited % PARTITIONS_PER_STEP == 0 {
                host().yield_as(Class::Background).await;
            }
        }
        described
    }

    pub(crate) async fn gauges(&self) -> TierGauges {
        let uncopied_seconds = self.status.uncopied_seconds(|id| self.leader_epoch(id).is_some());
        TierGauges::new(
            self.describe(&self.topics(|_| true)).await,
            self.status.error_counts(),
            uncopied_seconds,
        )
    }

    fn describe_partition(&self, id: PartitionId) -> Option<TieredPartition> {
        let (leader_epoch, topic) = (self.leader_epoch(id)?, self.context.topic_name(id.topic)?);
        let log_dir = self.partitions.log_dir(id)?;
        let (local, remote) = (self.local_log(id, &topic, &log_dir), self.metadata.get(id));
        let (local, remote) = (local.as_ref(), remote.as_ref());
        let last_tiered =
            local.zip(remote).and_then(|(local, remote)| remote.last_tiered_offset(&local.epochs));
        let (backlog, error) = (self.status.backlog(id), self.status.last_error(id));
        Some(TieredPartition {
            topic: topic.to_string(),
            partition: id.index,
            leader_epoch,
            log_start_offset: local.map_or(UNKNOWN, |it| it.start_offset),
            local_start_offset: local.map_or(UNKNOWN, |it| it.local_start_offset),
            last_tiered_offset: last_tiered.unwrap_or(UNKNOWN),
            local_bytes: or_unknown(self.partitions.known_bytes(id, &topic, &log_dir)),
            remote_segments: or_unknown(remote.map(|it| it.totals().segments)),
            remote_bytes: or_unknown(remote.map(|it| it.totals().bytes)),
            copy_backlog_segments: or_unknown(backlog.copy_segments),
            copy_backlog_bytes: or_unknown(backlog.copy_bytes),
            delete_backlog_segments: or_unknown(backlog.delete_segments),
            last_error_ms: error.as_ref().map_or(UNKNOWN, |it| it.wall_ms),
            is_failing: error.as_ref().is_some_and(|it| it.is_failing),
            last_error: error.map(|it| it.message),
        })
    }

    /// `None` unless this core leads the partition.
    fn leader_epoch(&self, id: PartitionId) -> Option<i32> {
        let image = self.context.image.borrow();
        let state = image.topics.by_id(id.topic)?.partition(id.index)?;
        let is_led =
            state.leader == self.context.config.node_id && self.context.owner(id) == self.context.core;
        is_led.then_some(state.leader_epoch)
    }

    fn local_log(&self, id: PartitionId, topic: &str, log_dir: &LogDir) -> Option<LocalLog> {
        if let Some(log) = self.partitions.existing(id).and_then(|partition| partition.log()) {
            let (start_offset, local_start_offset) = (log.start_offset(), log.local_start_offset());
            return Some(LocalLog { start_offset, local_start_offset, epochs: log.leader_epochs() });
        }
        let entries = log_dir.catalogue.entries();
        let entry = entries.get(&partition_dir_name(topic, id.index)).filter(|it| it.topic_id == id.topic.0);
        let Some(entry) = entry else { return log_dir.catalogue.is_complete().then(LocalLog::default) };
        let first_offset = entry.segments.first().map_or(0, |it| it.base_offset);
        Some(LocalLog {
            start_offset: entry.log_start_offset,
            local_start_offset: entry.log_start_offset.max(first_offset),
            epochs: LeaderEpochs::new(entry.epochs()),
        })
    }
}

fn or_unknown(number: Option<u64>) -> i64 {
    number.and_then(|it| i64::try_from(it).ok()).unwrap_or(UNKNOWN)
}

const UNKNOWN: i64 = -1;
const PARTITIONS_PER_STEP: usize = 64;
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);
