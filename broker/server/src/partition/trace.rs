//! Divides the time of a slow append into the flight recorder's stages.

use super::Partition;
use super::append::InLog;
use crate::context::CoreContext;
use crate::flight_recorder::request::{AppendTrace, FollowerTime, Stage};

/// A wait for an append, which has just ended.
#[derive(Clone, Copy)]
pub(crate) struct AppendWait {
    /// When the work reached this core.
    pub(crate) arrived_ns: u64,
    /// `None` if no records were in the log to wait for.
    pub(crate) appended: Option<InLog>,
    pub(crate) acks_all: bool,
    /// False if the append was complete at the first poll, which follows the connection's earlier responses.
    pub(crate) has_waited: bool,
}

impl Partition {
    #[cold]
    pub(crate) fn trace(
        &self,
        context: &CoreContext,
        wait: AppendWait,
        now_ns: u64,
    ) -> Option<Box<AppendTrace>> {
        let (AppendWait { arrived_ns, appended, acks_all, has_waited }, id) = (wait, self.id());
        let (progress, log_dir, image) = (self.progress(), self.log_dir(), context.image.borrow());
        let (offset, appended_ns) = appended.map_or((i64::MAX, now_ns), |it| (it.offset, it.since_ns));
        let awaits_flush = appended.is_some_and(|it| it.awaits_flush);
        let flush = if awaits_flush { progress.flush_of(offset, appended_ns, now_ns) } else { 0..0 };
        let state = image.topics.by_id(id.topic)?.partition(id.index)?;
        let followers = state
            .replicas
            .iter()
            .filter(|it| acks_all && appended.is_some() && **it != context.config.node_id);
        let followers: Vec<_> =
            followers.map(|it| (*it, progress.follower_time(*it, offset, appended_ns))).collect();
        // A follower that has left the ISR since the append may be the one that delayed it.
        let was_outside = |id: &i32| !state.isr.contains(id) && !progress.has_isr_shrunk_since(appended_ns);
        let outside_isr = followers.iter().map(|it| it.0).filter(was_outside).collect();
        let reached_ns = |(_, time): &(i32, FollowerTime)| match time {
            FollowerTime::After(time_ns) => appended_ns + time_ns,
            _ if has_waited => now_ns,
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
            has_background_writes: log_dir.health.has_written_in_background_since(appended_ns),
            trip: 0..u64::MAX,
            stages: [
                (Stage::OtherCore, arrived_ns),
                (Stage::Append, appended_ns),
                (Stage::CommitLog, flush.start),
                (Stage::Device, flush.end),
                (Stage::Replication, replicated_ns),
            ],
            followers,
            outside_isr,
        }))
    }
}
