//! One partition's log: an ordered list of segments, the last of which accepts appends. A log belongs to one
//! core.
//!
//! [`Log::append`] synchronously assigns a batch its offsets and copies it into the in-memory tail. A flush
//! makes the batch durable, in the core's commit log or in its segment. [`Log::durable`] then resolves, and
//! [`Log::read`] can return the batch. The batch leaves the tail when it is written to its segment.
//! [`Log::maintain`] does the work that is not urgent: preallocation, sealing rolled segments and removing
//! deleted ones. The caller decides when each of these runs; a log has no clock and spawns no task.
//! Its [`WriteCache`] can make batches readable before their flush.
//!
//! A failed write or fsync fences the log: durable data stays readable, but appends are rejected until the
//! log is reopened. A full disk does not fence it: the appends that did not fit are rolled back and can be
//! retried. Neither does a failure to write an auxiliary file, such as an index, which is written later.

mod activity;
mod append;
mod batches;
mod commit;
mod compact;
mod deferred;
mod deletion_marker;
mod deletions;
mod demand;
mod end_offsets;
mod entry;
mod export;
mod files;
mod flush;
mod idle_lease;
mod idleness;
mod indexes;
mod lifecycle;
mod load;
mod lookup;
mod maintenance;
mod missing;
mod open;
mod read;
mod read_ahead;
mod readers;
mod recent_writers;
mod remove;
mod repair;
mod replay;
mod scheduling;
mod snapshots;
mod start;
mod start_offsets;
mod tiered;
mod truncate;
mod waiters;
mod warm_up;
mod window_size;
mod write;
mod write_cache;

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::rc::Rc;

use protocol::records::batch::NO_TIMESTAMP;

use self::activity::{Activities, Activity};
pub use self::append::{AppendError, Appended, Offsets, Stamp};
pub use self::batches::{Pieces, Slices};
use self::commit::CommitState;
use self::deferred::{DeferredJob, Pauses};
use self::deletions::Deletions;
pub use self::demand::{Demand, ReadEstimate};
use self::end_offsets::EndOffsets;
pub use self::entry::CheckpointMark;
pub use self::export::ExportedSegment;
pub use self::lookup::{TimestampAndOffset, TimestampQuery, max_timestamp_in, record_in};
pub use self::read::{ReadOutcome, ReadRequest};
use self::readers::Readers;
use self::recent_writers::RecentWriters;
pub use self::replay::EarlierFiles;
use self::scheduling::Scheduling;
use self::snapshots::Snapshots;
use self::start_offsets::StartOffsets;
pub use self::truncate::RemotePrefix;
pub use self::waiters::Durable;
use self::waiters::Waiters;
use self::write_cache::CacheState;
pub use self::write_cache::{CacheLimits, WriteCache};
use crate::Error;
use crate::bulk::BulkQueue;
use crate::cache::LogCache;
pub use crate::config::{Durability, LogConfig};
use crate::disk::{Disk, LocalFuture};
pub use crate::flushed::Flushed;
use crate::format::{SegmentFile, segment_file_name};
use crate::leader_epochs::LeaderEpochs;
pub use crate::log_identity::LogIdentity;
pub use crate::partition_dir::Removal;
use crate::producers::{Producer, Producers};
use crate::recovery::{Holes, TruncatedRange};
pub use crate::segment::info::SegmentInfo;
use crate::segment::info::StableSegment;
use crate::segment::{OnDisk, OpenSegment, Segment};
use crate::wait::Notifier;

pub struct Log {
    disk: Rc<dyn Disk>,
    /// `None` if the log shares no fsyncs with others.
    bulk: Option<Rc<BulkQueue>>,
    cache: LogCache,
    readers: OnceCell<Box<Readers>>,
    dir: LogIdentity,
    config: RefCell<Rc<LogConfig>>,
    /// The disk-full flag, shared by all logs of a data directory.
    is_full: RefCell<Option<Rc<Cell<bool>>>>,
    state: RefCell<State>,
    waiters: Waiters,
    activity_changes: Notifier,
    commit: CommitState,
    pub(crate) scheduling: Scheduling,
}

/// The mutable state of a log. Never borrowed across an await.
struct State {
    /// Sorted by base offset and never empty. The last segment is open, as are earlier ones that are not
    /// sealed yet.
    segments: Vec<Segment>,
    /// No segment before this index is open.
    first_open: usize,
    start: StartOffsets,
    end: EndOffsets,
    producers: Producers,
    epochs: LeaderEpochs,
    /// The leader epoch checkpoint file is out of date.
    epochs_changed: bool,
    /// The log was created in bulk, and has not written that file since.
    lacks_epoch_file: bool,
    /// The producer state before each batch that is not yet fsynced in its segment, oldest first.
    undo: Vec<Undo>,
    fence: Option<Error>,
    /// Part of a flush that was rolled back may still be on disk.
    has_rolled_back_data: bool,
    has_unreported_rollback: bool,
    has_directory: bool,
    /// [`Log::warm_up`] has succeeded.
    is_warm: bool,
    /// See [`Log::is_stalled`].
    is_stalled: bool,
    /// See [`Log::set_refuses_holes`].
    refuses_holes: bool,
    activities: Activities,
    deletions: Deletions,
    pauses: Pauses,
    snapshots: Snapshots,
    /// `None` in a log that has never used write caching.
    write_cache: Option<Box<CacheState>>,
    /// Boxed, because there are many logs and most never need it.
    rare: Option<Box<RareState>>,
}

#[derive(Default)]
struct RareState {
    /// Truncations made by recovery, kept until the caller collects them.
    truncations: Vec<TruncatedRange>,
    /// See [`Log::holes`].
    holes: Holes,
    /// See [`Log::take_shortfall`].
    shortfall: Option<Error>,
    /// See [`Log::refused_gap`].
    refused_gap: Option<std::ops::Range<i64>>,
    /// Maintenance jobs that failed and will be retried.
    deferred: Vec<DeferredJob>,
    /// Tracked from the first entry that omits producers.
    recent_writers: Option<RecentWriters>,
    producer_corruption: Option<Error>,
}

struct Undo {
    last_offset: i64,
    producer_id: i64,
    has_sequence: bool,
    before: Option<Producer>,
}

impl Log {
    /// The log start offset. Reads start at [`Self::local_start_offset`], which is higher in a tiered log.
    #[inline]
    pub fn start_offset(&self) -> i64 {
        self.state.borrow().start.offset()
    }

    /// The offset the next batch gets: Kafka's log end offset.
    #[inline]
    pub fn end_offset(&self) -> i64 {
        self.state.borrow().end.offset()
    }

    /// Everything below this offset is as durable as the log's [`Durability`] requires, and may be read.
    #[inline]
    pub fn durable_offset(&self) -> i64 {
        self.state.borrow().end.durable()
    }

    /// Everything below this offset is durable or in the write cache, and may be acknowledged and read.
    #[inline]
    pub fn acknowledged_offset(&self) -> i64 {
        self.state.borrow().acknowledged_offset()
    }

    pub fn write_cache(&self) -> WriteCache<'_> {
        WriteCache(self)
    }

    /// Total size of the batches in all segments.
    pub fn size_bytes(&self) -> u64 {
        self.state.borrow().segments.iter().map(|segment| u64::from(segment.bytes)).sum()
    }

    /// An upper bound on the bytes stored from `offset` on, capped at `bytes_max`.
    pub fn bytes_from(&self, offset: i64, bytes_max: usize) -> usize {
        let state = self.state.borrow();
        let mut bytes = 0;
        for segment in &state.segments[state.segment_of(offset).unwrap_or(0)..] {
            bytes += segment.bytes as usize;
            if bytes >= bytes_max {
                return bytes_max;
            }
        }
        bytes
    }

    pub fn dir(&self) -> &LogIdentity {
        &self.dir
    }

    /// The segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let state = self.state.borrow();
        let ends = state.segments.iter().skip(1).map(|next| next.base_offset).chain([state.end.offset()]);
        let last = state.segments.len() - 1;
        let info = |(at, (segment, next_offset)): (usize, (&Segment, i64))| SegmentInfo {
            base_offset: segment.base_offset,
            next_offset,
            bytes: segment.bytes,
            max_timestamp: segment.latest.timestamp,
            is_active: at == last,
        };
        state.segments.iter().zip(ends).enumerate().map(info).collect()
    }

    /// The base offset of the segment that takes appends.
    pub fn active_base_offset(&self) -> i64 {
        self.state.borrow().active().base_offset
    }

    /// The part of each segment that only compaction can still change, oldest first.
    pub(crate) fn stable_segments(&self) -> Vec<StableSegment> {
        let stable_segments = |segment: &Segment| StableSegment {
            base_offset: segment.base_offset,
            bytes: segment.written_bytes(),
            is_sealed: segment.open.is_none(),
        };
        self.state.borrow().segments.iter().map(stable_segments).collect()
    }

    /// A counter that changes whenever compaction, truncation or a repair replaces segment files.
    pub fn swap_count(&self) -> u64 {
        self.state.borrow().activities.swap_count()
    }

    /// Whether no segment file was replaced since [`Self::swap_count`] returned `swaps`.
    pub fn is_unswapped(&self, swaps: u64) -> bool {
        self.swap_count() == swaps && !self.is_running(Activity::Swap)
    }

    pub fn is_compacting(&self) -> bool {
        self.is_running(Activity::Compact)
    }

    /// Whether a [`GroupCommit`](crate::group_commit::GroupCommit) has yet to flush this log.
    #[inline]
    pub fn is_scheduled(&self) -> bool {
        self.scheduling.is_queued() || self.scheduling.is_flushing()
    }

    /// The state of idempotent and transactional producers at the log end offset. Do not hold it across an
    /// await.
    #[inline]
    pub fn producers(&self) -> Ref<'_, Producers> {
        Ref::map(self.state.borrow(), |state| &state.producers)
    }

    /// The last stable offset, which limits `read_committed` consumers. Every transaction below it is
    /// complete and has its marker below the high watermark, so its outcome cannot be lost.
    #[inline]
    pub fn last_stable_offset(&self, high_watermark: i64) -> i64 {
        let mut state = self.state.borrow_mut();
        state.producers.replicated_up_to(high_watermark);
        let first_unstable = state.producers.first_unstable_offset().unwrap_or(i64::MAX);
        // An open transaction may have started below the log start offset; its remaining records are still
        // undecided.
        first_unstable.max(state.start.offset()).min(high_watermark)
    }

    /// Markers below the high watermark can no longer be lost; see [`Producers::replicated_up_to`].
    #[inline]
    pub fn replicated_up_to(&self, high_watermark: i64) {
        self.state.borrow_mut().producers.replicated_up_to(high_watermark);
    }

    /// Lets a producer continue at any sequence number, as if it had expired, unless it is in a transaction.
    pub fn forget_producer(&self, producer_id: i64) {
        self.state.borrow_mut().producers.forget(producer_id);
    }

    /// One short step of removing idle producers. Returns the producer id at which the next one starts.
    pub fn expire_producers(&self, from_id: i64, now_ms: i64) -> Option<i64> {
        let expiry_ms = self.config().producer_expiry_ms;
        self.state.borrow_mut().producers.expire(from_id, now_ms, expiry_ms)
    }

    /// The leader epoch of the last batch, or the one assigned since.
    pub fn latest_epoch(&self) -> Option<i32> {
        self.state.borrow().epochs.latest()
    }

    /// The largest leader epoch not above `epoch`, and its end offset. `None` if unknown.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        let state = self.state.borrow();
        state.epochs.end_offset_for(epoch, state.end.offset())
    }

    /// The leader epoch of the batch at `offset`.
    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.state.borrow().epochs.epoch_at(offset)
    }

    /// Starts a new leader epoch at the log end offset, even if the leader never writes a batch.
    pub fn assign_epoch(&self, epoch: i32) {
        let mut state = self.state.borrow_mut();
        let end_offset = state.end.offset();
        state.epochs_changed |= state.epochs.assign(epoch, end_offset);
    }

    /// Replaces the configuration, with effect from the next append.
    pub fn set_config(&self, config: impl Into<Rc<LogConfig>>) {
        *self.config.borrow_mut() = config.into();
    }

    /// Sets the disk-full flag. While it is true, appends are rejected with [`Error::Full`]. All logs on a
    /// disk share one flag, whose owner periodically compares the free space with the reserve.
    pub fn set_disk_full_flag(&self, is_full: Rc<Cell<bool>>) {
        *self.is_full.borrow_mut() = Some(is_full);
    }

    /// Returns, once, the ranges that recovery truncated or found missing. The caller that opened the log
    /// should report them.
    pub fn take_truncations(&self) -> Vec<TruncatedRange> {
        self.state
            .borrow_mut()
            .rare
            .as_mut()
            .map(|it| std::mem::take(&mut it.truncations))
            .unwrap_or_default()
    }

    /// Returns, once, the corruption that made recovery forget producers. The caller should report it.
    pub fn take_producer_corruption(&self) -> Option<Error> {
        self.state.borrow_mut().rare.as_mut()?.producer_corruption.take()
    }

    /// The reason why the log is fenced, if it is.
    #[inline]
    pub fn fenced(&self) -> Option<Error> {
        self.state.borrow().fence.clone()
    }

    #[inline]
    pub fn is_fenced(&self) -> bool {
        self.state.borrow().fence.is_some()
    }

    /// Resolves when the log stops accepting appends: with the error, or with `None` if the log was closed or
    /// deleted.
    pub fn failed(self: &Rc<Self>) -> LocalFuture<'static, Option<Error>> {
        let (log, all) = (Rc::clone(self), self.durable(i64::MAX));
        Box::pin(async move { all.await.err().filter(|_| !log.is_running(Activity::Close)) })
    }

    /// Resolves when everything below `next_offset` is durable, or can never become so. To wait for an
    /// append, call this before the next await: an append that finds no space is rolled back and its offsets
    /// are reused. If `next_offset` is beyond the log end offset, this waits for the log to grow.
    #[inline]
    pub fn durable(self: &Rc<Self>, next_offset: i64) -> Durable {
        let state = self.state.borrow();
        if next_offset <= state.end.durable() {
            return Durable::ready(Ok(()));
        }
        if let Some(fence) = &state.fence {
            return Durable::ready(Err(fence.clone()));
        }
        let is_appended = next_offset <= state.end.offset();
        let id = self.waiters.register(next_offset, is_appended);
        Durable::new(Rc::clone(self), next_offset, id)
    }

    /// As [`Self::durable`], but ready at once if the write cache has the batches.
    #[inline]
    pub fn acknowledged(self: &Rc<Self>, next_offset: i64) -> Durable {
        if next_offset <= self.acknowledged_offset() {
            Durable::ready(Ok(()))
        } else {
            self.durable(next_offset)
        }
    }

    fn config(&self) -> Rc<LogConfig> {
        Rc::clone(&self.config.borrow())
    }

    fn path(&self, base_offset: i64, file: SegmentFile) -> String {
        format!("{}/{}", self.dir.directory(), segment_file_name(base_offset, file))
    }

    /// Fences the log, so that it accepts no more appends. The first reason is kept.
    fn fence(&self, reason: &Error) {
        let fence = {
            let mut state = self.state.borrow_mut();
            let state = &mut *state;
            if state.fence.is_none() {
                state.fence = Some(Error::Fenced(reason.to_string()));
            }
            // Pending batches will never become durable, so free their memory, unless some are readable.
            if !state.has_cached() {
                state.segments.iter_mut().for_each(Segment::drop_pending);
            }
            state.is_stalled = false;
            state.fence.clone()
        };
        self.report_tail(false);
        if let Some(fence) = fence {
            self.waiters.fail(i64::MIN, true, &fence);
        }
        self.activity_changes.notify_all();
    }
}

impl State {
    #[inline]
    fn acknowledged_offset(&self) -> i64 {
        CacheState::of(self).and_then(CacheState::end_offset).unwrap_or(self.end.durable())
    }

    fn has_cached(&self) -> bool {
        self.acknowledged_offset() > self.end.durable()
    }

    #[inline]
    fn active(&self) -> &Segment {
        self.segments.last().expect("a log has a segment")
    }

    fn active_mut(&mut self) -> &mut Segment {
        self.segments.last_mut().expect("a log has a segment")
    }

    /// The index of the segment that would hold `offset`.
    #[inline]
    fn segment_of(&self, offset: i64) -> Option<usize> {
        let is_at_or_before = |segment: &Segment| segment.base_offset <= offset;
        if self.segments.last().is_some_and(is_at_or_before) {
            return Some(self.segments.len() - 1);
        }
        self.segments.partition_point(is_at_or_before).checked_sub(1)
    }

    fn segment_mut(&mut self, base_offset: i64) -> Option<&mut Segment> {
        let at = self.segment_of(base_offset)?;
        Some(&mut self.segments[at]).filter(|it| it.base_offset == base_offset)
    }

    fn open_mut(&mut self, base_offset: i64) -> Option<&mut OpenSegment> {
        self.segment_mut(base_offset)?.open.as_deref_mut()
    }

    fn segment(&self, base_offset: i64) -> Option<&Segment> {
        Some(&self.segments[self.segment_of(base_offset)?]).filter(|it| it.base_offset == base_offset)
    }

    /// The unsealed segments, oldest first. There are few of them, however long the log is.
    fn open_segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments[self.first_open..].iter().filter(|segment| segment.open.is_some())
    }

    fn skip_sealed(&mut self) {
        let open = self.segments.iter().skip(self.first_open).position(|segment| segment.open.is_some());
        self.first_open += open.unwrap_or(0);
    }

    /// Whether any segment has a file.
    fn is_on_disk(&self) -> bool {
        let has_file = |segment: &Segment| {
            segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::NotCreated))
        };
        self.segments.iter().any(has_file)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.leave_commit_log();
    }
}

/// Whether `timestamp` is set. Negative values mean that there is none.
fn has_timestamp(timestamp: i64) -> bool {
    timestamp > NO_TIMESTAMP
}
