//! An open log's side of verification and repair.

use std::ops::Range;
use std::rc::Rc;

use super::Log;
use super::activity::Activity;
use super::read::SegmentExtent;
use crate::Error;
use crate::format::{Corruption, SegmentFile};
use crate::repair::Replacement;
use crate::verify::{LogLayout, SegmentLayout, has_gap_evidence, is_gap_accepted, is_hole};

impl Log {
    /// What the files hold now.
    pub fn layout(&self) -> LogLayout {
        let state = self.state.borrow();
        let segments = state.segments.iter().enumerate().map(|(at, segment)| SegmentLayout {
            base_offset: segment.base_offset,
            // A segment that recovery has reopened may end before the next one.
            next_offset: match state.extent_at(at) {
                SegmentExtent { next: Some(next), bytes, .. } if bytes == segment.bytes => next,
                extent => extent.next_offset,
            },
            bytes: segment.written_bytes(),
            is_sealed: segment.open.is_none(),
            aborted: segment.aborted,
        });
        LogLayout {
            directory: self.dir.directory(),
            topic_id: self.dir.topic_id,
            start_offset: state.start.local(),
            segments: segments.collect(),
            epochs: state.epochs.clone(),
            epochs_end_offset: i64::MAX,
            config: self.config(),
            was_compacted: false,
            is_exact: true,
        }
    }

    /// Whether a read fails at offsets that are missing between two segments, unless the log is or was compacted.
    /// By default it skips them, which is better only if no other replica can have them.
    pub fn set_refuses_holes(&self, refuses_holes: bool) {
        self.state.borrow_mut().refuses_holes = refuses_holes;
    }

    /// The missing offsets at which a read has last failed.
    pub fn refused_gap(&self) -> Option<Range<i64>> {
        self.state.borrow().rare.as_ref()?.refused_gap.clone()
    }

    /// The segments that recovery has found incomplete, until they are repaired.
    pub fn holes(&self) -> Vec<i64> {
        self.state.borrow().rare.iter().flat_map(|it| it.holes.keys().copied()).collect()
    }

    /// Returns, once, an error if the log was opened without records that had been flushed. It names the segment
    /// that would start with them.
    pub fn take_shortfall(&self) -> Option<Error> {
        self.state.borrow_mut().rare.as_mut()?.shortfall.take()
    }

    /// Opens the active segment's file if nothing has used it yet. Fails if it is not as the catalogue describes it.
    pub async fn check_active_file(&self) -> Result<(), Error> {
        let base_offset = self.active_base_offset();
        if self.is_untouched(base_offset) { self.open_file(base_offset).await.map(drop) } else { Ok(()) }
    }

    /// Replaces the files of a segment, unless the log has swapped any since [`Self::swap_count`] was `swaps`.
    pub async fn install(self: &Rc<Self>, replacement: &Replacement, swaps: u64) -> Result<(), Error> {
        let new = replacement.segment;
        let _maintenance = self.start(Activity::Maintenance).await?;
        let _replacing = self.start(Activity::Replace).await?;
        // No segment's file may be created under the name of a stray meanwhile.
        let _opening =
            if replacement.strays.is_empty() { None } else { Some(self.start(Activity::Open).await?) };
        self.check_can_compact()?;
        let has_segment = |base_offset: &i64| self.state.borrow().segment(*base_offset).is_some();
        if !self.is_unswapped(swaps)
            || !has_segment(&new.base_offset)
            || replacement.strays.iter().any(has_segment)
        {
            return Err(Error::Fenced("the segment has changed during its repair".to_owned()));
        }
        let _swapping = self.start(Activity::Swap).await?;
        let installed = replacement.install(&*self.disk).await;
        self.forget_reads();
        let mut state = self.state.borrow_mut();
        // The epochs may have changed since they were printed.
        state.epochs_changed = true;
        if let Some(rare) = &mut state.rare {
            rare.refused_gap = None;
            match replacement.damage.last().filter(|it| it.is_hole()) {
                _ if installed.is_err() => {}
                Some(hole) => _ = rare.holes.insert(new.base_offset, hole.offsets.clone()),
                None => _ = rare.holes.remove(&new.base_offset),
            }
        }
        if let Some(segment) =
            state.segment_mut(new.base_offset).filter(|_| installed.is_ok() && new.is_sealed)
        {
            (segment.bytes, segment.has_no_aborts) = (new.bytes, false);
            segment.latest = replacement.latest.unwrap_or(segment.latest);
            segment.aborted = new.aborted;
        }
        installed
    }

    /// Fails if records are known to be missing after a segment, because they may have aborted transactions.
    pub(super) async fn check_hole_after(&self, extent: SegmentExtent) -> Result<(), Error> {
        let hole =
            self.state.borrow().rare.as_ref().and_then(|it| it.holes.get(&extent.base_offset).cloned());
        if let Some(offsets) = hole {
            self.check_gap(extent.base_offset, extent.bytes, offsets).await?;
            // The gap is legitimate, which need not be looked up again.
            self.state.borrow_mut().rare.iter_mut().for_each(|it| _ = it.holes.remove(&extent.base_offset));
        }
        Ok(())
    }

    /// Fails unless a read may skip from `offset`, after the last batch of a segment, to the next segment.
    pub(super) async fn check_gap(
        &self,
        base_offset: i64,
        bytes: u32,
        offsets: Range<i64>,
    ) -> Result<(), Error> {
        let is_doubtful =
            self.state.borrow().refuses_holes && !self.config().is_compacted && is_hole(&offsets);
        let (disk, directory) = (&*self.disk, self.dir.directory());
        if !is_doubtful
            || has_gap_evidence(disk, &directory).await?
            || is_gap_accepted(disk, &directory, &offsets).await?
        {
            return Ok(());
        }
        self.state.borrow_mut().rare.get_or_insert_default().refused_gap = Some(offsets.clone());
        let found = format!("offsets {} to {} are missing", offsets.start, offsets.end - 1);
        Err(Corruption::new(bytes as usize, found).at(&self.path(base_offset, SegmentFile::Log)))
    }
}
