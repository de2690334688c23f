//! Writes producer snapshots: at a roll, at a close, and in between for a log whose catalogue entry omits its
//! producers. That bounds the batches that recovery replays.

use super::{Log, State};
use crate::catalogue;
use crate::format::{SNAPSHOT_ENTRY_BYTES, SegmentFile};
use crate::producers::Producers;
use crate::syncer::Syncer;
use crate::{Error, snapshot_file};

/// The least data between two snapshots in one segment.
const INTERVAL_BYTES_MIN: usize = 4 << 20;
/// That data is also at least this many times the size of a snapshot.
const INTERVAL_FACTOR: usize = 8;

/// A log's two newest snapshots. The catalogue may still need the older one. Offset 0 needs no file.
#[derive(Default)]
pub(super) struct Snapshots {
    older: i64,
    newest: i64,
    /// That of `newest` in its segment, or 0 if unknown.
    position: u32,
    /// How many producers `newest` has, if this log has written or read it.
    producers: Option<u32>,
    is_due: bool,
}

impl Snapshots {
    pub(super) fn at(offset: i64, position: u32) -> Self {
        Self { newest: offset, position, ..Self::default() }
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Whether the batches from `first_offset` on lead from a snapshot to the state at `offset`.
    pub(super) fn covers(&self, first_offset: i64, offset: i64) -> bool {
        [self.older, self.newest].iter().any(|it| (first_offset..=offset).contains(it))
    }

    /// Makes a snapshot due if the recovery point, at the end of `last`, is far beyond the newest.
    pub(super) fn plan(&mut self, last: &catalogue::Segment, producers: usize) {
        let interval = INTERVAL_BYTES_MIN.max(INTERVAL_FACTOR * producers * SNAPSHOT_ENTRY_BYTES);
        let is_far =
            self.newest < last.base_offset || last.bytes.saturating_sub(self.position) as usize >= interval;
        self.is_due = is_far && self.newest < last.next_offset;
    }

    pub(super) fn record_content(&mut self, producers: &Producers) {
        self.producers = u32::try_from(producers.len()).ok();
    }

    /// Without an append, producers can only expire.
    fn has(&self, offset: i64, producers: &Producers) -> bool {
        self.newest == offset && self.producers.is_some_and(|count| count as usize == producers.len())
    }

    /// Returns the offset of the snapshot that the new one supersedes.
    fn record(&mut self, offset: i64, position: u32, producers: &Producers) -> Option<i64> {
        if offset < self.newest {
            return None;
        }
        let superseded = (offset > self.newest).then(|| std::mem::replace(&mut self.older, self.newest));
        (self.newest, self.position, self.is_due) = (offset, position, false);
        self.record_content(producers);
        superseded
    }
}

impl Log {
    /// Writes the producer snapshot for a segment's base offset.
    pub(super) async fn save_snapshot(&self, base_offset: i64) -> Result<(), Error> {
        let unsaved = self.state.borrow_mut().open_mut(base_offset).and_then(|open| open.snapshot.clone());
        let Some(producers) = unsaved else { return Ok(()) };
        self.write_producers(base_offset, 0, &producers).await?;
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.snapshot = None;
        }
        Ok(())
    }

    /// Writes a snapshot at the end of the fsynced batches.
    pub(super) async fn save_interim_snapshot(&self) -> Result<(), Error> {
        // Few batches are then left to undo.
        self.sync_durable().await?;
        let (last, producers, unsaved) = {
            let state = self.state.borrow();
            let last = state.describe_segment(state.recovery_segment());
            let unsaved = state.open_segments().filter(|it| it.aborted_unsaved() > 0);
            (last, state.producers_at(last.next_offset), Vec::from_iter(unsaved.map(|it| it.base_offset)))
        };
        // Order: recovery rebuilds aborted transactions only from the batches after the newest snapshot.
        for base_offset in unsaved {
            self.save_aborted(base_offset).await?;
        }
        self.write_producers(last.next_offset, last.bytes, &producers).await?;
        self.state.borrow_mut().snapshots.is_due = false;
        Ok(())
    }

    /// Kafka: write a producer snapshot at the log end offset, so that the next startup replays nothing.
    /// Returns the producers, unless they were saved already.
    pub(super) async fn write_last_snapshot(&self, syncer: &Syncer<'_>) -> Result<Option<Producers>, Error> {
        let (end_offset, producers) = (self.end_offset(), self.producers().clone());
        if self.state.borrow().snapshots.has(end_offset, &producers) {
            return Ok(None);
        }
        snapshot_file::write(syncer, &self.path(end_offset, SegmentFile::Snapshot), &producers).await?;
        Ok(Some(producers))
    }

    /// Call with the result of [`Self::write_last_snapshot`], once the file is durable.
    pub(super) async fn record_last_snapshot(&self, written: Option<Producers>) {
        if let Some(producers) = written {
            let position = self.state.borrow().active().bytes;
            self.record_snapshot(self.end_offset(), position, &producers).await;
        }
        let older = std::mem::take(&mut self.state.borrow_mut().snapshots.older);
        self.remove_stray_snapshot(older).await;
    }

    async fn write_producers(&self, offset: i64, position: u32, producers: &Producers) -> Result<(), Error> {
        snapshot_file::write(&self.syncer(), &self.path(offset, SegmentFile::Snapshot), producers).await?;
        self.record_snapshot(offset, position, producers).await;
        Ok(())
    }

    async fn record_snapshot(&self, offset: i64, position: u32, producers: &Producers) {
        let superseded = self.state.borrow_mut().snapshots.record(offset, position, producers);
        if let Some(offset) = superseded {
            self.remove_stray_snapshot(offset).await;
        }
    }

    /// A segment's own snapshot stays as long as the segment.
    async fn remove_stray_snapshot(&self, offset: i64) {
        let has_segment = {
            let state = self.state.borrow();
            state.segment(offset).is_some() || state.deletions.pending().any(|it| it == offset)
        };
        if offset > 0 && !has_segment {
            // A file that stays is still correct, and the next recovery removes it.
            let _ = self.disk.remove(&self.path(offset, SegmentFile::Snapshot)).await;
        }
    }
}

impl State {
    /// The producer state without the batches from `offset` on, which are not fsynced in their segments.
    pub(super) fn producers_at(&self, offset: i64) -> Producers {
        let mut producers = self.producers.clone();
        for undo in self.undo.iter().rev().take_while(|undo| undo.last_offset >= offset) {
            producers.roll_back(undo.producer_id, undo.before.clone());
        }
        producers
    }
}
