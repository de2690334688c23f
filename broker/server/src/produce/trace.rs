//! Follows what a batch waits for, and describes that to the flight recorder if the batch was slow.

use reactor::host;

use super::ProduceService;
use crate::flight_recorder::request::{AppendTrace, FollowerTime, Stage};
use crate::partition::append::InLog;
use crate::placement::PartitionId;

#[derive(Default)]
pub(super) struct Tracer {
    /// When the batch reached this core.
    arrived_ns: u64,
    slow_from_ns: u64,
    acks_all: bool,
    /// The last append that the batch had to wait for, or else its first.
    awaited: Option<Awaited>,
    has_waited: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Awaited {
    pub(super) id: PartitionId,
    /// `None` while it is queued.
    pub(super) appended: Option<InLog>,
}

impl Tracer {
    pub(super) fn new(arrived_ns: u64, slow_from_ns: u64, acks_all: bool) -> Self {
        Self { arrived_ns, slow_from_ns, acks_all, awaited: None, has_waited: false }
    }

    /// Call for the first append, and then whenever the batch waits.
    pub(super) fn set_awaited(&mut self, awaited: Awaited) {
        self.has_waited = self.awaited.replace(awaited).is_some();
    }

    pub(super) fn finish(&self, service: &ProduceService) -> Option<Box<AppendTrace>> {
        let now_ns = host().now_ns();
        if now_ns < self.slow_from_ns { None } else { self.trace(service, now_ns) }
    }

    #[cold]
    fn trace(&self, service: &ProduceService, now_ns: u64) -> Option<Box<AppendTrace>> {
        let (Awaited { id, appended }, context) = (self.awaited?, &service.context);
        let partition = service.partitions.existing(id)?;
        let (progress, log_dir, image) = (partition.progress(), partition.log_dir(), context.image.borrow());
        let (offset, appended_ns) = appended.map_or((i64::MAX, now_ns), |it| (it.offset, it.since_ns));
        let awaits_flush = appended.is_some_and(|it| it.awaits_flush);
        let flush = if awaits_flush { progress.flush_of(offset, appended_ns, now_ns) } else { 0..0 };
        let replicas = image.topics.by_id(id.topic)?.partition(id.index)?.replicas.iter();
        let followers =
            replicas.filter(|it| self.acks_all && appended.is_some() && **it != context.config.node_id);
        let followers: Vec<_> =
            followers.map(|it| (*it, progress.follower_time(*it, offset, appended_ns))).collect();
        // A batch that never waited was polled only after its connection's earlier responses.
        let reached_ns = |(_, time): &(i32, FollowerTime)| match time {
            FollowerTime::After(time_ns) => appended_ns + time_ns,
            _ if self.has_waited => now_ns,
            FollowerTime::Earlier | FollowerTime::Never => 0,
        };
        let replicated_ns = followers.iter().map(reached_ns).max().unwrap_or(0);
        Some(Box::new(AppendTrace {
            id,
            core: context.core,
            commit_log_core: log_dir
                .commit_logs
                .current()
                .and_then(|it| it.shared_host())
                .map(|it| it as usize),
            log_dir: log_dir.location.path.clone(),
            follows_roll: progress.has_rolled_since(appended_ns),
            stages: [
                (Stage::OtherCore, self.arrived_ns),
                (Stage::Append, appended_ns),
                (Stage::CommitLog, flush.start),
                (Stage::Device, flush.end),
                (Stage::Replication, replicated_ns),
            ],
            followers,
        }))
    }
}
