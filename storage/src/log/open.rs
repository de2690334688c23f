//! Opens a log: directly from a clean catalogue entry, or else through `recovery.rs`.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::num::NonZero;
use std::rc::Rc;

use super::activity::Activities;
use super::commit::CommitState;
use super::deferred::Pauses;
use super::remove::PendingDeletion;
use super::waiters::Waiters;
use super::{Log, LogConfig, LogIdentity, RareState, State};
use crate::Error;
use crate::cache::{LogCache, TailCache};
use crate::catalogue::{self, Entry};
use crate::checkpoint::read_small_file;
use crate::disk::{BLOCK_BYTES, Disk, LocalFuture};
use crate::format::TIERED;
use crate::leader_epochs::LeaderEpochs;
use crate::producers::Producers;
use crate::recovery::{Recovered, recover, truncation};
use crate::segment::tail::BatchBoundary;
use crate::segment::{Mark, MaxTimestamp, OnDisk, Segment};

impl Log {
    /// Opens a log, or creates an empty one. `known` is its catalogue entry. A clean entry is trusted without
    /// disk access, so pass one only if nothing was appended since it was created. With any other entry,
    /// recovery skips the data below the recovery point. An entry without segments but with a recovery offset
    /// or log start offset represents Kafka's checkpoint files.
    ///
    /// A log that has never been appended to has no files and no directory, unless [`Self::create_directory`]
    /// is called.
    pub fn open(
        disk: Rc<dyn Disk>,
        dir: LogIdentity,
        config: impl Into<Rc<LogConfig>>,
        known: Option<Entry>,
        cache: Rc<TailCache>,
        now_ms: i64,
    ) -> LocalFuture<'static, Result<Rc<Self>, Error>> {
        Self::open_as(false, disk, dir, config.into(), known, cache, now_ms)
    }

    /// As [`Self::open`], for a tiered topic: the log may start before its first segment. A log that has been
    /// tiered stays so, however it is opened, until [`Self::disable_tiering`].
    pub fn open_tiered(
        disk: Rc<dyn Disk>,
        dir: LogIdentity,
        config: impl Into<Rc<LogConfig>>,
        known: Option<Entry>,
        cache: Rc<TailCache>,
        now_ms: i64,
    ) -> LocalFuture<'static, Result<Rc<Self>, Error>> {
        Self::open_as(true, disk, dir, config.into(), known, cache, now_ms)
    }

    fn open_as(
        is_tiered: bool,
        disk: Rc<dyn Disk>,
        dir: LogIdentity,
        config: Rc<LogConfig>,
        known: Option<Entry>,
        cache: Rc<TailCache>,
        now_ms: i64,
    ) -> LocalFuture<'static, Result<Rc<Self>, Error>> {
        Box::pin(async move {
            // Ignore the entry of a deleted topic that had the same name.
            let is_same_topic = |known: &Entry| dir.topic_id.is_zero() || known.topic_id == dir.topic_id.0;
            let known = known.filter(is_same_topic);
            let known = match known {
                Some(known) if !known.is_clean => {
                    Some(truncation::trusted_entry(&*disk, &dir.directory(), known).await?)
                }
                known => known,
            };
            let mut state = match &known {
                Some(known) if known.is_clean => State::from_clean(known, &config, now_ms),
                known => {
                    let recovered = recover(&*disk, &dir, &config, known.as_ref(), is_tiered, now_ms).await?;
                    match recovered {
                        Some(recovered) => State::from_recovered(recovered),
                        None => State::empty(known.as_ref().map_or(0, first_offset), &config, now_ms),
                    }
                }
            };
            if let Some(known) = known.as_ref().filter(|known| known.is_clean || !state.has_directory) {
                state.restore_remote_range(&*disk, &dir, known, is_tiered).await?;
            }
            state.set_tiered(is_tiered || state.is_tiered);
            state.producers.reset_idle_times(now_ms);
            state.mark_start_saved();
            let is_recovered = state.has_directory && known.is_none_or(|known| !known.is_clean);
            let log = Rc::new(Self {
                disk,
                cache: LogCache::new(cache),
                readers: OnceCell::new(),
                dir,
                config: RefCell::new(config),
                is_full: RefCell::new(None),
                state: RefCell::new(state),
                waiters: Waiters::default(),
                commit: CommitState::default(),
                is_scheduled: Cell::new(false),
            });
            if is_recovered {
                log.restore_start(now_ms).await?;
            }
            Ok(log)
        })
    }
}

fn first_offset(known: &Entry) -> i64 {
    known.recovery.offset.max(known.log_start_offset)
}

impl State {
    /// The state of an empty log that starts at `offset`.
    fn empty(offset: i64, config: &LogConfig, now_ms: i64) -> Self {
        Self {
            segments: vec![Segment::fresh(offset, config, now_ms)],
            first_open: 0,
            start_offset: offset,
            local_start_offset: offset,
            is_tiered: false,
            tiering_changes: 0,
            is_tiered_marker_stale: false,
            start_moved_ms: i64::MIN,
            saved_start_offset: offset,
            needs_start_checkpoint: false,
            end_offset: offset,
            durable_offset: offset,
            replicated_offset: 0,
            last_write_offset: offset,
            producers: Producers::default(),
            epochs: LeaderEpochs::default(),
            epochs_changed: false,
            undo: VecDeque::new(),
            fence: None,
            has_rolled_back_data: false,
            has_directory: false,
            is_stalled: false,
            activities: Activities::default(),
            pending_deletion: VecDeque::new(),
            unsynced_deletions: Vec::new(),
            renamed: VecDeque::new(),
            pauses: Pauses::default(),
            stray_snapshot: None,
            rare: None,
        }
    }

    fn from_clean(known: &Entry, config: &LogConfig, now_ms: i64) -> Self {
        let Some((active, sealed)) = known.segments.split_last() else {
            return Self {
                epochs: LeaderEpochs::new(known.epochs()),
                ..Self::empty(first_offset(known), config, now_ms)
            };
        };
        let mut segments = Vec::with_capacity(known.segments.len());
        segments.extend(
            sealed.iter().map(|segment| Segment::sealed(segment.base_offset, segment.bytes, latest(segment))),
        );
        segments.push(unopened_active_segment(active, config, now_ms));
        Self {
            first_open: segments.len() - 1,
            segments,
            start_offset: known.log_start_offset,
            local_start_offset: known.log_start_offset,
            end_offset: active.next_offset,
            durable_offset: active.next_offset,
            last_write_offset: active.next_offset,
            producers: known.producers(),
            epochs: LeaderEpochs::new(known.epochs()),
            has_directory: true,
            stray_snapshot: NonZero::new(active.next_offset)
                .filter(|offset| offset.get() != active.base_offset),
            ..Self::empty(0, config, now_ms)
        }
    }

    /// Lets a tiered log that was opened from `known` alone start before its first segment.
    async fn restore_remote_range(
        &mut self,
        disk: &dyn Disk,
        dir: &LogIdentity,
        known: &Entry,
        is_tiered: bool,
    ) -> Result<(), Error> {
        let first = self.segments[0].base_offset;
        if known.log_start_offset < first {
            let path = format!("{}/{TIERED}", dir.directory());
            self.is_tiered = read_small_file(disk, &path, BLOCK_BYTES).await?.is_some();
            if is_tiered || self.is_tiered {
                (self.start_offset, self.local_start_offset) = (known.log_start_offset, first);
            }
        }
        Ok(())
    }

    pub(super) fn from_recovered(recovered: Recovered) -> Self {
        let mut state = Self {
            local_start_offset: recovered.start_offset.max(recovered.segments[0].base_offset),
            is_tiered: recovered.has_tiered_marker,
            segments: recovered.segments,
            start_offset: recovered.start_offset,
            end_offset: recovered.end_offset,
            durable_offset: recovered.end_offset,
            last_write_offset: recovered.end_offset,
            producers: recovered.producers,
            epochs: recovered.epochs,
            epochs_changed: true,
            has_directory: true,
            rare: (!recovered.truncations.is_empty())
                .then(|| Box::new(RareState { truncations: recovered.truncations, ..RareState::default() })),
            pending_deletion: recovered
                .pending_deletion
                .into_iter()
                .map(PendingDeletion::from_earlier_run)
                .collect(),
            ..Self::empty(0, &LogConfig::default(), 0)
        };
        state.skip_sealed();
        state
    }
}

/// The active segment of a cleanly closed log. Its file is opened on first use.
fn unopened_active_segment(active: &catalogue::Segment, config: &LogConfig, now_ms: i64) -> Segment {
    let end = BatchBoundary { position: active.bytes, offset: active.next_offset };
    let mut segment = Segment::fresh(active.base_offset, config, now_ms);
    segment.bytes = active.bytes;
    segment.latest = latest(active);
    if let Some(open) = &mut segment.open {
        open.continue_at(active.base_offset, Mark { end, latest: segment.latest });
        open.age.set_first_timestamp(active.first_timestamp);
        open.on_disk = OnDisk::Unopened;
        open.indexed_bytes = active.bytes;
    }
    segment
}

fn latest(segment: &catalogue::Segment) -> MaxTimestamp {
    MaxTimestamp { timestamp: segment.max_timestamp, offset: segment.offset_of_max_timestamp }
}
