//! The segments that have left a log and still have files. `remove.rs` does the I/O.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::disk::File;
use crate::segment::{OnDisk, PaddedFile, Segment};

/// Allocated by the first deletion, because idle logs must stay small.
#[derive(Default)]
pub(super) struct Deletions(Option<Box<Queues>>);

/// Each has its oldest segment first.
#[derive(Default)]
struct Queues {
    pending: VecDeque<PendingDeletion>,
    /// Pending segments that a power loss could still shorten, by base offset. No later segment file may be
    /// created until they are fsynced or renamed.
    unsynced: Vec<(i64, Rc<dyn File>)>,
    renamed: VecDeque<RenamedSegment>,
    /// The offset in the name of the deletion marker, while that file exists.
    marker: Option<i64>,
}

/// A segment whose files are not renamed yet.
struct PendingDeletion {
    base_offset: i64,
    since_ms: i64,
    /// Set if the segment was not sealed.
    padded: Option<PaddedFile>,
}

/// A segment whose files were renamed to `.deleted`.
struct RenamedSegment {
    base_offset: i64,
    /// When the files may be unlinked.
    due_ms: i64,
}

impl Deletions {
    /// Replaces the pending deletions with those that recovery has found, whose delay counts as elapsed.
    pub(super) fn reload(&mut self, base_offsets: impl IntoIterator<Item = i64>) {
        self.0.iter_mut().for_each(|it| it.pending.clear());
        for base_offset in base_offsets {
            self.push(PendingDeletion { base_offset, since_ms: i64::MIN, padded: None });
        }
    }

    /// Takes the log's oldest segment.
    pub(super) fn add(&mut self, segment: &Segment, now_ms: i64) {
        let base_offset = segment.base_offset;
        if segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::NotCreated)) {
            self.push(PendingDeletion { base_offset, since_ms: now_ms, padded: segment.padded() });
        }
        if let Some(open) = &segment.open
            && open.synced != open.durable
            && let Some(file) = open.on_disk.file()
        {
            self.queues().unsynced.push((base_offset, file));
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        self.0.as_ref().is_some_and(|it| !it.pending.is_empty())
    }

    /// The base offsets of the segments whose files are not renamed yet.
    pub(super) fn pending(&self) -> impl Iterator<Item = i64> {
        self.0.iter().flat_map(|it| &it.pending).map(|it| it.base_offset)
    }

    pub(super) fn padded_files(&self) -> impl Iterator<Item = PaddedFile> {
        self.0.iter().flat_map(|it| &it.pending).filter_map(|it| it.padded.clone())
    }

    pub(super) fn has_unsynced(&self) -> bool {
        self.0.as_ref().is_some_and(|it| !it.unsynced.is_empty())
    }

    pub(super) fn first_unsynced(&self) -> Option<(i64, Rc<dyn File>)> {
        self.0.as_ref()?.unsynced.first().cloned()
    }

    pub(super) fn record_synced(&mut self, base_offset: i64) {
        self.queues().unsynced.retain(|(it, _)| *it != base_offset);
    }

    pub(super) fn discard_unsynced(&mut self) {
        self.0.iter_mut().for_each(|it| it.unsynced.clear());
    }

    /// Records that the files of the oldest pending segment are durably renamed.
    pub(super) fn record_renamed(&mut self, base_offset: i64, delay_ms: i64) {
        let oldest = self.queues().pending.pop_front().expect("a deletion is pending");
        assert_eq!(oldest.base_offset, base_offset, "segments are renamed oldest first");
        self.record_synced(base_offset);
        self.add_renamed(base_offset, oldest.since_ms.saturating_add(delay_ms));
    }

    pub(super) fn add_renamed(&mut self, base_offset: i64, due_ms: i64) {
        self.queues().renamed.push_back(RenamedSegment { base_offset, due_ms });
    }

    pub(super) fn next_due_ms(&self) -> Option<i64> {
        Some(self.0.as_ref()?.renamed.front()?.due_ms)
    }

    /// Dequeues the next renamed segment whose deletion delay has elapsed.
    pub(super) fn pop_due(&mut self, now_ms: i64) -> Option<i64> {
        if self.next_due_ms()? > now_ms {
            return None;
        }
        self.queues().renamed.pop_front().map(|it| it.base_offset)
    }

    pub(super) fn marker(&self) -> Option<i64> {
        self.0.as_ref()?.marker
    }

    pub(super) fn set_marker(&mut self, offset: Option<i64>) {
        if self.marker() != offset {
            self.queues().marker = offset;
        }
    }

    fn push(&mut self, deletion: PendingDeletion) {
        let pending = &mut self.queues().pending;
        let is_in_order = pending.back().is_none_or(|last| last.base_offset <= deletion.base_offset);
        assert!(is_in_order, "segments leave the log oldest first");
        pending.push_back(deletion);
    }

    fn queues(&mut self) -> &mut Queues {
        self.0.get_or_insert_default()
    }
}
