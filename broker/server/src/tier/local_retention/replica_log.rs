//! A replica's local segments and their listed copies, from which local retention decides what to do.

use std::sync::Arc;

use storage::leader_epochs::LeaderEpochs;
use storage::log::SegmentInfo;
use storage::retention::{DeletableSegments, Limits, deletable_segments};
use tiering::metadata::{Extent, RemoteLog};
use tiering::segment::RemoteSegment;

use crate::partition::Partition;
use crate::tier::remote_prefix::restart_segments;

pub(super) struct ReplicaLog {
    local_start_offset: i64,
    /// A copy that reaches beyond it does not count: if the replica were elected now, no follower could
    /// restart after that copy.
    high_watermark: i64,
    epochs: LeaderEpochs,
    local: Vec<SegmentInfo>,
    /// After a crash, a closed log may have segments that its catalogue entry lacks.
    is_complete: bool,
    remote: RemoteLog,
    limits: Limits,
}

impl ReplicaLog {
    /// Describes a log without opening it. Returns `None` if it is closed and in no catalogue.
    pub(super) fn peek(partition: &Partition, remote: RemoteLog) -> Option<Self> {
        let limits = partition.settings.borrow().local_retention_limits();
        if let Some(log) = partition.log() {
            return Some(Self {
                local_start_offset: log.local_start_offset(),
                high_watermark: partition.durable_high_watermark(&log),
                epochs: log.leader_epochs(),
                local: log.segments(),
                is_complete: true,
                remote,
                limits,
            });
        }
        let log_dir = partition.log_dir();
        let entries = log_dir.catalogue.entries();
        let entry = entries.get(&partition.dir().directory())?;
        Some(Self {
            local_start_offset: entry
                .log_start_offset
                .max(entry.segments.first().map_or(0, |it| it.base_offset)),
            high_watermark: entry.recovery.offset,
            epochs: LeaderEpochs::new(entry.epochs()),
            local: entry.segment_infos().collect(),
            is_complete: entry.is_clean,
            remote,
            limits,
        })
    }

    pub(super) fn local_start_offset(&self) -> i64 {
        self.local_start_offset
    }

    /// All the copies on which a deletion may come to rely, by last offset.
    pub(super) fn copies(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let whole = self.remote.readable(self.local_start_offset, &self.epochs).filter(Extent::is_whole);
        whole.map(|it| it.segment).take_while(|it| it.last_offset < self.high_watermark)
    }

    /// The copies on whose strength segments are about to be deleted.
    pub(super) fn due_copies(&self, now_ms: i64) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let due_end = self.due_segments(self.copied_end(), now_ms).start_offset;
        let mut offset = self.local_start_offset;
        self.contiguous_copies()
            .take_while(move |it| std::mem::replace(&mut offset, it.last_offset + 1) < due_end)
    }

    /// How far the local records are in copies that `counts` accepts.
    pub(super) fn covered_end(&self, counts: impl Fn(&RemoteSegment) -> bool) -> i64 {
        let last = self.contiguous_copies().take_while(|it| counts(it)).last();
        last.map_or(self.local_start_offset, |it| it.last_offset + 1)
    }

    /// Whether a segment may have to be deleted or rolled.
    pub(super) fn is_overdue(&self, now_ms: i64) -> bool {
        let due = self.due_segments(i64::MAX, now_ms).segments;
        !self.is_complete
            || due > 0 && (due == self.local.len() || self.local[0].next_offset <= self.copied_end())
            || self.has_missed_roll()
    }

    /// Whether a copy ends within the active segment, because a leader has rolled where this replica has not.
    /// As leader, the replica would upload all of that segment again.
    pub(super) fn has_missed_roll(&self) -> bool {
        let active = self.local.last().filter(|it| it.bytes > 0);
        active.is_some_and(|active| self.copies().any(|it| it.last_offset >= active.base_offset))
    }

    fn copied_end(&self) -> i64 {
        self.covered_end(|_| true)
    }

    fn contiguous_copies(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        restart_segments(&self.remote, self.local_start_offset, &self.epochs)
            .take_while(|it| it.last_offset < self.high_watermark)
    }

    /// The most that local retention may delete below `end_offset`.
    fn due_segments(&self, end_offset: i64, now_ms: i64) -> DeletableSegments {
        let mut segments = self.local.clone();
        // Only their files show the age of segments with future timestamps.
        segments.iter_mut().filter(|it| it.max_timestamp > now_ms).for_each(|it| it.max_timestamp = -1);
        deletable_segments(&segments, 0, end_offset, &self.limits, now_ms)
    }
}
