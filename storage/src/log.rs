//! One partition's log: an ordered list of segments, of which the last takes appends. Lives on one core.
//!
//! The life of a batch: [`Log::append`] gives it its offset and copies it into the tail, at once. A flush makes it
//! durable, in the core's commit log or in its segment; [`Log::durable`] resolves; from then on [`Log::read`] finds
//! it. It leaves the tail when it is written to its segment. What is not urgent (space ahead of the content, sealing
//! what was rolled, removing what was deleted) is [`Log::upkeep`]. The caller says when each of them runs; there is
//! no clock and no task in here.
//!
//! After a failed write or flush the log is fenced: what is durable is still read, nothing is accepted until
//! the log is opened anew. A full disk is no failure: what had no room is taken back and may be tried again. Nor does it
//! matter if a file beside the records cannot be written: it is made later.

mod activity;
mod ahead;
mod append;
mod commit;
mod compact;
mod end;
mod files;
mod flush;
mod late;
mod lookup;
mod missing;
mod open;
mod read;
mod refused;
mod remove;
mod replay;
mod start;
mod truncate;
mod upkeep;
mod waiting;
mod write;

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::num::NonZero;
use std::rc::Rc;

use protocol::ids::Uuid;
use protocol::records::batch::NO_TIMESTAMP;

use self::activity::{Activities, Activity};
use self::ahead::Ahead;
pub use self::append::{AppendError, Appended, Offsets, Stamp};
use self::commit::Committer;
pub(crate) use self::files::{read_aborted, read_indexes};
pub use self::flush::Flushed;
use self::late::Late;
pub use self::lookup::Timestamped;
pub use self::read::{ReadOutcome, Slices};
use self::refused::Refused;
use self::remove::{Aside, Doomed, DoomedUnsynced};
pub use self::replay::{GivenUp, Why};
pub use self::waiting::Durable;
use self::waiting::Waiting;
use crate::Error;
use crate::cache::{Shelf, TailCache};
pub use crate::config::{Durability, LogConfig};
use crate::copy::Lasting;
use crate::data_dir::folder_name;
use crate::disk::{Disk, LocalFuture};
pub use crate::folder::Removal;
use crate::format::{SegmentFile, segment_file_name};
use crate::leader_epochs::LeaderEpochs;
use crate::producers::{Producer, Producers};
use crate::recovery::Cut;
use crate::segment::{OnDisk, Open, Segment};

/// Which partition a log is of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDir {
    pub topic: String,
    pub partition: i32,
    /// Zero: not known; then no identity file is written and none is compared.
    pub topic_id: Uuid,
}

impl LogDir {
    /// `<topic>-<partition>`, below the data directory.
    pub fn folder(&self) -> String {
        folder_name(&self.topic, self.partition)
    }
}

impl fmt::Display for LogDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.folder())
    }
}

/// A segment, as retention and `DescribeLogDirs` see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: i64,
    /// One past its last offset.
    pub next_offset: i64,
    pub bytes: u32,
    /// -1 if no batch has a timestamp.
    pub max_timestamp: i64,
    pub is_active: bool,
}

pub struct Log {
    disk: Rc<dyn Disk>,
    cache: Rc<TailCache>,
    tails: Rc<Shelf>,
    windows: Rc<Shelf>,
    /// Made for the first who reads old records.
    ahead: OnceCell<Box<Ahead>>,
    dir: LogDir,
    config: RefCell<Rc<LogConfig>>,
    /// Shared by all logs of a data directory.
    is_full: RefCell<Option<Rc<Cell<bool>>>>,
    state: RefCell<State>,
    waiting: Waiting,
    /// Set if the core has a commit log.
    committer: OnceCell<Box<Committer>>,
    /// It is in the queue of a [`GroupCommit`](crate::group_commit::GroupCommit), or being flushed by it.
    pub(crate) is_scheduled: Cell<bool>,
    /// Up to here commit logs of earlier runs may have what the log has.
    left_offset: Cell<i64>,
}

/// Never borrowed across an await.
struct State {
    /// By base offset; never empty. The last one is open, and so are those not yet sealed before it.
    segments: Vec<Segment>,
    /// No segment before this one is open.
    first_open: usize,
    start_offset: i64,
    /// When the start last moved.
    start_moved_ms: i64,
    /// No crash takes the start below this.
    saved_start_offset: i64,
    /// Upkeep is to save the start.
    wants_start_saved: bool,
    end_offset: i64,
    durable_offset: i64,
    /// Followers were given batches up to here.
    replicated_offset: i64,
    /// Where the latest write to a segment ends.
    last_write_offset: i64,
    producers: Producers,
    epochs: LeaderEpochs,
    /// The epochs' file is behind.
    epochs_changed: bool,
    /// What each producer was before its batches that are not yet synced in their segments, oldest first.
    undo: VecDeque<Undo>,
    fence: Option<Error>,
    /// Part of a flush that was taken back may still be on disk.
    has_remains: bool,
    has_folder: bool,
    /// See [`Log::is_stalled`].
    is_stalled: bool,
    activities: Activities,
    /// Segments that are no longer part of the log, oldest first.
    doomed: VecDeque<Doomed>,
    /// Those of them that a power cut could still shorten: until they are synced or gone, their names must not
    /// be followed by another.
    doomed_unsynced: Vec<DoomedUnsynced>,
    /// Files that have lost their names, oldest first, until their time has come.
    aside: VecDeque<Aside>,
    /// Upkeep met a full disk; not tried again before something was written.
    upkeep_refused: bool,
    /// Even a removal had no room: for the file that must be there before the last one goes.
    removal_refused: bool,
    readers: files::Readers,
    /// The snapshot of the last clean end. Of no use once there is a newer one.
    stray_snapshot: Option<NonZero<i64>>,
    /// Most have none, and there are many logs.
    unusual: Option<Box<Unusual>>,
}

#[derive(Default)]
struct Unusual {
    /// What recovery has to say, until somebody asks.
    cuts: Vec<Cut>,
    /// Upkeep that failed and is tried again.
    late: Vec<Late>,
    refused: Refused,
}

struct Undo {
    last_offset: i64,
    producer_id: i64,
    /// Epoch and sequence of the batch, if it has one.
    sequence: Option<(i16, i32)>,
    before: Option<Producer>,
}

impl Log {
    /// The first offset that may be read.
    pub fn start_offset(&self) -> i64 {
        self.state.borrow().start_offset
    }

    /// The offset the next batch gets: Kafka's log end offset.
    pub fn end_offset(&self) -> i64 {
        self.state.borrow().end_offset
    }

    /// Everything below is as durable as the log's [`Durability`] asks, and may be read.
    pub fn durable_offset(&self) -> i64 {
        self.state.borrow().durable_offset
    }

    /// Content of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.state.borrow().segments.iter().map(|segment| u64::from(segment.bytes)).sum()
    }

    /// No more than so many bytes lie from an offset on. Counted up to `bytes_max`.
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

    pub fn dir(&self) -> &LogDir {
        &self.dir
    }

    /// Oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let state = self.state.borrow();
        let ends = state.segments.iter().skip(1).map(|next| next.base_offset).chain([state.end_offset]);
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

    /// What of its segments no longer changes, but by compaction. Oldest first.
    pub fn lasting(&self) -> Vec<Lasting> {
        let lasting = |segment: &Segment| Lasting {
            base_offset: segment.base_offset,
            bytes: segment.written_bytes(),
            is_sealed: segment.open.is_none(),
        };
        self.state.borrow().segments.iter().map(lasting).collect()
    }

    /// Another number when compaction has put segments in the place of others.
    pub(crate) fn swaps(&self) -> u64 {
        self.state.borrow().activities.swaps()
    }

    pub fn is_compacting(&self) -> bool {
        self.is_running(Activity::Compact)
    }

    /// Whether a [`GroupCommit`](crate::group_commit::GroupCommit) is still to flush it.
    pub fn is_scheduled(&self) -> bool {
        self.is_scheduled.get()
    }

    /// State of idempotent and transactional producers, up to the log's end. Not to be held across an await.
    pub fn producers(&self) -> Ref<'_, Producers> {
        Ref::map(self.state.borrow(), |state| &state.producers)
    }

    /// Up to where a reader of committed records may go: every transaction below it is decided, and its marker lies
    /// below the high watermark, so that the decision cannot be lost.
    pub fn last_stable_offset(&self, high_watermark: i64) -> i64 {
        let mut state = self.state.borrow_mut();
        state.producers.replicated_up_to(high_watermark);
        let undecided = state.producers.first_unstable_offset().unwrap_or(i64::MAX);
        // Of a transaction that began below the log's start the rest is still to be read, or not.
        undecided.max(state.start_offset).min(high_watermark)
    }

    /// Markers below the high watermark can no longer be lost; see [`Producers::replicated_up_to`].
    pub fn replicated_up_to(&self, high_watermark: i64) {
        self.state.borrow_mut().producers.replicated_up_to(high_watermark);
    }

    /// Forgets producers that were silent for too long.
    pub fn expire_producers(&self, now_ms: i64) {
        let expiry_ms = self.config().producer_expiry_ms;
        self.state.borrow_mut().producers.expire(now_ms, expiry_ms);
    }

    /// The epoch of the last batch, or the one assigned since.
    pub fn latest_epoch(&self) -> Option<i32> {
        self.state.borrow().epochs.latest()
    }

    /// The largest epoch not above `epoch` and where it ends. None if nothing is known of it.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        let state = self.state.borrow();
        state.epochs.end_offset_for(epoch, state.end_offset)
    }

    /// The epoch of the batch at an offset.
    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.state.borrow().epochs.epoch_at(offset)
    }

    /// A new leader's epoch begins at the log's end, also if it never writes a batch.
    pub fn assign_epoch(&self, epoch: i32) {
        let mut state = self.state.borrow_mut();
        let end_offset = state.end_offset;
        state.epochs_changed |= state.epochs.assign(epoch, end_offset);
    }

    /// Takes effect with the next append.
    pub fn set_config(&self, config: impl Into<Rc<LogConfig>>) {
        *self.config.borrow_mut() = config.into();
    }

    /// While the flag is set, appends are refused with [`Error::Full`]. One flag serves all logs of a disk;
    /// whoever owns it compares the free space with the reserve, now and then.
    pub fn watch_room(&self, is_full: Rc<Cell<bool>>) {
        *self.is_full.borrow_mut() = Some(is_full);
    }

    /// What the log no longer had when it was opened. Whoever opens it is to say so, once.
    pub fn take_cuts(&self) -> Vec<Cut> {
        self.state.borrow_mut().unusual.as_mut().map(|it| std::mem::take(&mut it.cuts)).unwrap_or_default()
    }

    /// Why nothing is accepted any more, if so.
    pub fn fenced(&self) -> Option<Error> {
        self.state.borrow().fence.clone()
    }

    /// Resolves when the log accepts nothing more: with the reason, or with None if it was closed or deleted.
    pub fn failed(self: &Rc<Self>) -> LocalFuture<'static, Option<Error>> {
        let (log, all) = (Rc::clone(self), self.durable(i64::MAX));
        Box::pin(async move { all.await.err().filter(|_| !log.is_running(Activity::End)) })
    }

    /// Resolves when everything below `next_offset` is durable, or is known never to be. If that has been
    /// appended, ask in the same turn: an append that found no room is taken back, and its offsets are given
    /// to others. If it has not, this waits for the log to grow.
    pub fn durable(self: &Rc<Self>, next_offset: i64) -> Durable {
        let state = self.state.borrow();
        if next_offset <= state.durable_offset {
            return Durable::over(Ok(()));
        }
        if let Some(fence) = &state.fence {
            return Durable::over(Err(fence.clone()));
        }
        let is_appended = next_offset <= state.end_offset;
        let id = self.waiting.register(next_offset, is_appended);
        Durable::new(Rc::clone(self), next_offset, id)
    }

    fn config(&self) -> Rc<LogConfig> {
        Rc::clone(&self.config.borrow())
    }

    fn path(&self, base_offset: i64, file: SegmentFile) -> String {
        format!("{}/{}", self.dir.folder(), segment_file_name(base_offset, file))
    }

    /// Nothing more is accepted. The first reason stays.
    fn fence(&self, reason: &Error) {
        let fence = {
            let mut state = self.state.borrow_mut();
            let state = &mut *state;
            if state.fence.is_none() {
                state.fence = Some(Error::Fenced(reason.to_string()));
            }
            for segment in &mut state.segments {
                // What is not durable never will be; its memory is of no use.
                segment.drop_pending();
            }
            state.is_stalled = false;
            state.fence.clone()
        };
        self.report_tail(false);
        if let Some(fence) = fence {
            self.waiting.fail(i64::MIN, true, &fence);
        }
        self.waiting.wake_idle();
    }
}

impl State {
    fn active(&self) -> &Segment {
        self.segments.last().expect("a log has a segment")
    }

    fn active_mut(&mut self) -> &mut Segment {
        self.segments.last_mut().expect("a log has a segment")
    }

    /// The segment that would hold `offset`.
    fn segment_of(&self, offset: i64) -> Option<usize> {
        self.segments.partition_point(|segment| segment.base_offset <= offset).checked_sub(1)
    }

    fn segment_mut(&mut self, base_offset: i64) -> Option<&mut Segment> {
        let at = self.segments.binary_search_by_key(&base_offset, |segment| segment.base_offset).ok()?;
        Some(&mut self.segments[at])
    }

    fn open_mut(&mut self, base_offset: i64) -> Option<&mut Open> {
        self.segment_mut(base_offset)?.open.as_deref_mut()
    }

    fn segment(&self, base_offset: i64) -> Option<&Segment> {
        let at = self.segments.binary_search_by_key(&base_offset, |segment| segment.base_offset).ok()?;
        Some(&self.segments[at])
    }

    /// Those that still change, oldest first. However many segments there are, these are few.
    fn open_segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments[self.first_open..].iter().filter(|segment| segment.open.is_some())
    }

    fn skip_sealed(&mut self) {
        let open = self.segments.iter().skip(self.first_open).position(|segment| segment.open.is_some());
        self.first_open += open.unwrap_or(0);
    }

    /// Whether anything is on disk, or is about to be.
    fn is_on_disk(&self) -> bool {
        let is_there = |segment: &Segment| {
            segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::Nothing))
        };
        self.segments.iter().any(is_there)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.cache.forget(&self.tails, &self.windows);
        self.leave_commit_log();
    }
}

/// Timestamps below 0 mean "none".
fn is_time(timestamp: i64) -> bool {
    timestamp > NO_TIMESTAMP
}
