//! Write caching: a log acknowledges pending batches from memory, and flushes them together a little later.
//!
//! - The file [`WRITE_CACHING`] is durable before the first batch is cached, and stays until the last one is
//!   durable. A log that finds the file may therefore have lost acknowledged records.
//! - A log that has been idle *rests*: it removes the file, and caches nothing until that is durable again.
//! - A cached batch is readable, and is never rolled back.
//! - Nothing is cached beyond the [`CacheLimits`], or while a transaction's batch or marker is pending.

use std::collections::VecDeque;

use super::activity::Activity;
use super::{AppendError, Log, State};
use crate::Error;
use crate::checkpoint::write_atomically;
use crate::format::WRITE_CACHING;

/// How long a log is idle before its first rest.
const IDLE_NS_MIN: u64 = 30_000_000_000;
/// A log learns to keep its marker through pauses of up to an hour. Longer ones cause little work.
const PAUSE_NS_MAX: u64 = 3_600_000_000_000;

/// The most that a log may have acknowledged and not made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheLimits {
    /// Of the oldest cached batch.
    pub age_ns: u64,
    pub bytes: usize,
    pub records: i64,
}

/// The write cache of a log.
#[derive(Clone, Copy)]
pub struct WriteCache<'a>(pub(super) &'a Log);

impl WriteCache<'_> {
    /// Advances [`Log::acknowledged_offset`] to the log end offset if the limits allow it, and returns
    /// whether it did. It does not until [`Log::maintain`] has run after the first call.
    pub fn admit(self, limits: CacheLimits, now_ns: u64) -> bool {
        let bytes = self.0.pending_bytes();
        let mut state = self.0.state.borrow_mut();
        let can_flush = state.fence.is_none()
            && !state.is_stalled
            && !state.has_rolled_back_data
            && !state.activities.has_any(&[Activity::Truncate, Activity::Close]);
        let pending = Pending { durable_offset: state.end.durable(), end_offset: state.end.offset(), bytes };
        can_flush && bytes > 0 && state.write_cache.get_or_insert_default().admit(pending, limits, now_ns)
    }

    /// Whether all pending batches are cached, and none is due for a flush.
    pub fn defers_flush(self) -> bool {
        let state = self.0.state.borrow();
        CacheState::of(&state).is_some_and(|it| {
            it.end_offset() == Some(state.end.offset()) && it.due_offset <= state.end.durable()
        })
    }

    /// Makes the cached batches due. Returns whether there are any that a flush can make durable.
    pub fn expire(self) -> bool {
        let is_fenced = self.0.state.borrow().fence.is_some();
        !is_fenced && self.update(|it| it.end_offset().map(|offset| it.due_offset = offset).is_some())
    }

    /// Records whether a timer of the caller will call [`Self::expire`]. Returns the previous value.
    pub fn replace_timer(self, has_timer: bool) -> bool {
        self.update(|it| std::mem::replace(&mut it.has_timer, has_timer))
    }

    /// Lets maintenance remove the marker file once the cached batches are durable.
    pub fn disable(self) {
        self.update(|it| it.is_enabled = false);
    }

    /// Whether the log has a marker file that it has not needed for a while.
    pub fn is_idle(self, now_ns: u64) -> bool {
        let state = self.0.state.borrow();
        CacheState::of(&state).is_some_and(|it| it.is_idle(now_ns)) && state.fence.is_none()
    }

    /// Lets maintenance remove the marker file if the log is idle, so that a crash reports no loss.
    pub fn rest_if_idle(self, now_ns: u64) {
        if self.is_idle(now_ns) {
            self.update(|it| it.phase = Phase::Resting);
        }
    }

    /// Call after an append. Returns true once per rest, and the caller must then call [`Self::wake`].
    pub fn start_waking(self, now_ns: u64) -> bool {
        self.update(|it| it.start_waking(now_ns))
    }

    /// Lets maintenance write the marker file again.
    pub fn wake(self) {
        self.update(|it| it.phase = Phase::Awake);
    }

    /// Whether an earlier run may have lost cached batches. Known after [`Log::replay`] or
    /// [`Log::check_files`]. It lasts, also across restarts, until [`Self::forget_loss`], or until a
    /// gap over the lost offsets is durable.
    pub fn may_have_lost(self) -> bool {
        CacheState::of(&self.0.state.borrow()).is_some_and(|it| it.marker == Marker::Inherited)
    }

    /// Call once the log has the lost records again, or a new leader epoch has given them up.
    pub fn forget_loss(self) {
        if self.needs_gap() {
            self.update(|it| it.marker = Marker::Uncertain);
        }
    }

    /// Whether the next append could get the offset of a lost record.
    pub fn needs_gap(self) -> bool {
        self.may_have_lost() && CacheState::of(&self.0.state.borrow()).is_some_and(|it| it.gap_end.is_none())
    }

    /// Appends a gap over the `count` offsets that a lost cache could have held. The caller flushes it.
    pub fn skip_offsets(self, count: i32, leader_epoch: i32, now_ms: i64) -> Result<(), AppendError> {
        self.0.append_gap(count, leader_epoch, now_ms)?;
        let gap_end = self.may_have_lost().then(|| self.0.end_offset());
        self.update(|it| it.gap_end = gap_end);
        Ok(())
    }

    /// Whether the log has found a marker file, or has been asked to cache, since it was opened.
    #[inline]
    pub fn was_used(self) -> bool {
        self.0.state.borrow().write_cache.is_some()
    }

    /// Whether maintenance has to write or remove the marker file.
    pub fn is_marker_stale(self) -> bool {
        let state = self.0.state.borrow();
        state.has_directory && CacheState::of(&state).is_some_and(|it| it.next_marker().is_some())
    }

    /// Records that a listing of the directory has the marker file.
    pub(super) fn note_marker(self) {
        let mut state = self.0.state.borrow_mut();
        let cache = state.write_cache.get_or_insert_default();
        if cache.marker == Marker::Unseen {
            cache.marker = Marker::Inherited;
        }
    }

    pub(super) async fn save_marker(self) -> Result<(), Error> {
        let Some(next) = self.update(|it| it.next_marker()) else { return Ok(()) };
        // Order: nothing is cached while the file changes.
        self.update(|it| it.marker = Marker::Uncertain);
        if next == Marker::Durable {
            let path = format!("{}/{WRITE_CACHING}", self.0.dir.directory());
            write_atomically(&*self.0.disk, &path, Vec::new()).await?;
        } else {
            self.0.remove_durably(WRITE_CACHING).await?;
        }
        self.update(|it| it.marker = next);
        Ok(())
    }

    /// Does nothing in a log that has never used its cache.
    fn update<T: Default>(self, change: impl FnOnce(&mut CacheState) -> T) -> T {
        self.0.state.borrow_mut().write_cache.as_deref_mut().map(change).unwrap_or_default()
    }
}

#[derive(Default)]
pub(super) struct CacheState {
    is_enabled: bool,
    marker: Marker,
    /// The end of a pending gap. An inherited marker stays until that is durable.
    gap_end: Option<i64>,
    /// Those that are not durable yet, oldest first.
    admissions: VecDeque<Admission>,
    /// Nothing is cached until the log is durable up to this offset.
    barrier_offset: i64,
    /// Flushes continue until the log is durable up to this offset.
    due_offset: i64,
    has_timer: bool,
    phase: Phase,
    /// The time of the last append, other than during a rest.
    used_ns: u64,
    /// The last pause between appends for which the log rested in vain.
    pause_ns: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Awake,
    Resting,
    /// The log is in use again, and waits for its turn to write the marker.
    Waking,
}

/// What the log knows of the file [`WRITE_CACHING`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Marker {
    #[default]
    Unseen,
    /// An earlier run left it.
    Inherited,
    /// It may or may not exist after a crash.
    Uncertain,
    Durable,
    Removed,
}

struct Admission {
    end_offset: i64,
    at_ns: u64,
}

/// The batches that are not durable, cached or not.
#[derive(Clone, Copy)]
struct Pending {
    durable_offset: i64,
    end_offset: i64,
    bytes: usize,
}

impl CacheState {
    pub(super) fn of(state: &State) -> Option<&Self> {
        state.write_cache.as_deref()
    }

    /// The end of the cached batches, if there are any.
    pub(super) fn end_offset(&self) -> Option<i64> {
        self.admissions.back().map(|it| it.end_offset)
    }

    /// Keeps the batches below `offset` from being cached.
    pub(super) fn require_durable(&mut self, offset: i64) {
        self.barrier_offset = offset;
    }

    pub(super) fn advance_durable(&mut self, offset: i64) {
        self.admissions.drain(..self.admissions.partition_point(|it| it.end_offset <= offset));
        if self.gap_end.take_if(|end| *end <= offset).is_some() {
            self.marker = Marker::Uncertain;
        }
    }

    /// Call when the log end offset has fallen, and nothing is pending.
    pub(super) fn rewind(&mut self) {
        assert!(self.admissions.is_empty(), "cached batches are durable before the log is shortened");
        (self.barrier_offset, self.due_offset, self.gap_end) = (0, 0, None);
    }

    fn admit(&mut self, pending: Pending, limits: CacheLimits, now_ns: u64) -> bool {
        let Pending { durable_offset, end_offset, bytes } = pending;
        if !std::mem::replace(&mut self.is_enabled, true) {
            // Any earlier batch may belong to a transaction.
            self.barrier_offset = end_offset;
        }
        if self.phase != Phase::Resting {
            self.used_ns = now_ns;
        }
        let records = end_offset - durable_offset;
        let age_ns = self.admissions.front().map_or(0, |oldest| now_ns.saturating_sub(oldest.at_ns));
        let is_admitted = self.marker == Marker::Durable
            && self.phase == Phase::Awake
            && self.barrier_offset <= durable_offset
            && age_ns < limits.age_ns
            && bytes <= limits.bytes
            && records <= limits.records;
        if is_admitted {
            self.admissions.push_back(Admission { end_offset, at_ns: now_ns });
        }
        // The other half takes the appends that arrive during the flush.
        let is_half_full = bytes > limits.bytes / 2 || records > limits.records / 2;
        if !is_admitted || (is_half_full && self.due_offset <= durable_offset) {
            self.due_offset = end_offset;
        }
        is_admitted
    }

    fn is_idle(&self, now_ns: u64) -> bool {
        (self.marker, self.phase) == (Marker::Durable, Phase::Awake)
            && self.admissions.is_empty()
            && now_ns.saturating_sub(self.used_ns) >= IDLE_NS_MIN.max(2 * self.pause_ns)
    }

    fn start_waking(&mut self, now_ns: u64) -> bool {
        if self.phase != Phase::Resting {
            return false;
        }
        let pause_ns = now_ns.saturating_sub(self.used_ns);
        if pause_ns <= PAUSE_NS_MAX {
            self.pause_ns = pause_ns;
        }
        (self.phase, self.used_ns) = (Phase::Waking, now_ns);
        true
    }

    fn next_marker(&self) -> Option<Marker> {
        let is_needed = (self.is_enabled && self.phase == Phase::Awake) || !self.admissions.is_empty();
        match (self.marker, is_needed) {
            (Marker::Unseen | Marker::Uncertain | Marker::Removed, true) => Some(Marker::Durable),
            (Marker::Uncertain | Marker::Durable, false) => Some(Marker::Removed),
            _ => None,
        }
    }
}
