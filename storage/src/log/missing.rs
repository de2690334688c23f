//! Detects segment files that were removed or shortened externally. A clean catalogue entry is trusted
//! without disk access, and an open file survives being unlinked, so nothing else notices until a read fails.

use std::ops::Range;

use super::activity::Activity;
use super::start_offsets::StartOffsets;
use super::{Log, State};
use crate::Error;
use crate::catalogue::Entry;
use crate::checkpoint::{parse_epochs, read_small_file};
use crate::format::{Corruption, LEADER_EPOCHS, SegmentFile, WRITE_CACHING};
use crate::leader_epochs::LeaderEpochs;
use crate::recovery::{TEXT_BYTES_MAX, truncation};
use crate::segment::{MaxTimestamp, OnDisk, Segment};
use crate::verify::{is_hole, list_files, segment_file_lengths};

impl Log {
    /// Lists the log's directory, and fails with [`Error::Corrupt`] if a segment's file is missing or too
    /// short. May run at any time; it finds nothing while compaction or truncation replaces files.
    pub async fn check_files(&self) -> Result<(), Error> {
        self.find_lost_files().await?.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Like [`Self::check_files`], but returns the base offsets and errors of all such segments.
    pub async fn find_lost_files(&self) -> Result<Vec<(i64, Error)>, Error> {
        let (expected, swaps): (Vec<_>, _) = {
            let state = self.state.borrow();
            (state.segments.iter().filter_map(min_file_bytes).collect(), state.activities.swap_count())
        };
        let mut lost = Vec::new();
        if expected.is_empty() {
            return Ok(lost);
        }
        let files = list_files(&*self.disk, &self.dir.directory()).await?;
        if files.iter().any(|it| it.name == WRITE_CACHING) {
            self.write_cache().note_marker();
        }
        let found = segment_file_lengths(&files);
        let state = self.state.borrow();
        if state.activities.swap_count() != swaps
            || state.activities.has_any(&[Activity::Swap, Activity::Close])
        {
            return Ok(lost);
        }
        for (base_offset, bytes) in expected.into_iter().filter(|(base, _)| state.segment(*base).is_some()) {
            let corruption = match found.get(&base_offset) {
                Some(len) if *len >= u64::from(bytes) => continue,
                Some(len) => format!("the file has {len} bytes, but {bytes} were written"),
                None => "the file is missing".to_owned(),
            };
            lost.push((
                base_offset,
                Corruption::new(0, corruption).at(&self.path(base_offset, SegmentFile::Log)),
            ));
        }
        Ok(lost)
    }

    /// Recovery starts a log at its first file. This takes back the earlier segments of `known` that nothing
    /// has deleted, as if their files had vanished while the log was open, and returns their offsets. Call it
    /// right after opening. Records below `expired_offset` count as deleted, and so do those that `known` does not
    /// list if the log `is_compacted`.
    pub async fn reinstate_missing_start(
        &self,
        known: &Entry,
        expired_offset: i64,
        is_compacted: bool,
    ) -> Result<Option<Range<i64>>, Error> {
        let first = self.state.borrow().segments[0].base_offset;
        let absent = &known.segments[..known.segments.partition_point(|it| it.base_offset < first)];
        // A tiered log's start does not depend on its files.
        if first == 0
            || (absent.is_empty() && !known.segments.is_empty())
            || self.is_tiered()
            || self.start_offset() != first
            || known.topic_id != self.dir.topic_id.0
        {
            return Ok(None);
        }
        let saved_epochs = self.saved_epochs(known).await?;
        let Some(oldest) = saved_epochs.entries().first() else { return Ok(None) };
        let saved_start = self.read_start().await?.unwrap_or(0);
        let marked = self.state.borrow().deletions.marker().unwrap_or(0);
        let recorded = oldest.start_offset.max(marked).max(saved_start).max(known.log_start_offset);
        let start = recorded.max(expired_offset);
        let missing = &absent[absent.partition_point(|it| it.base_offset <= start).saturating_sub(1)..];
        if start >= first {
            return Ok(None);
        }
        let mut state = self.state.borrow_mut();
        let mut missing: Vec<_> = missing.iter().map(Segment::of_entry).collect();
        if missing.iter().all(|it| it.bytes == 0) {
            // Unless the catalogue lists their records, an empty segment stands for them. It expires with the next.
            if is_compacted || !is_hole(&(start..first)) {
                return Ok(None);
            }
            let timestamp =
                Some(state.segments[0].latest.timestamp).filter(|it| *it >= 0).unwrap_or(i64::MAX);
            let latest = MaxTimestamp { timestamp, offset: start };
            missing = vec![Segment::sealed(start, 0, latest)];
        }
        let start = start.max(missing[0].base_offset);
        assert_eq!(state.segments[0].base_offset, first, "nothing else uses a log that is being opened");
        state.prepend_segments(missing, start, &saved_epochs);
        Ok(Some(start..first))
    }

    /// The epochs begin at the log start offset. Unlike the catalogue, their file is saved before the second
    /// segment is created, and before a segment is deleted, if the disk allows.
    async fn saved_epochs(&self, known: &Entry) -> Result<LeaderEpochs, Error> {
        let directory = self.dir.directory();
        let path = format!("{directory}/{LEADER_EPOCHS}");
        let bytes = read_small_file(&*self.disk, &path, TEXT_BYTES_MAX).await?;
        if let Some(Ok(entries)) = bytes.map(|it| parse_epochs(&it)) {
            return Ok(LeaderEpochs::new(entries));
        }
        // A log that restarts at another offset removes the file.
        let known = truncation::trusted_entry(&*self.disk, &directory, known.clone()).await?;
        Ok(if known.segments.is_empty() {
            LeaderEpochs::default()
        } else {
            LeaderEpochs::new(known.epochs())
        })
    }
}

impl State {
    /// Starts the log at `start`, which is within `segments`.
    fn prepend_segments(&mut self, segments: Vec<Segment>, start: i64, saved_epochs: &LeaderEpochs) {
        let mut epochs = LeaderEpochs::default();
        epochs.extend_from(saved_epochs, 0, self.segments[0].base_offset);
        epochs.extend_from(&self.epochs, 0, i64::MAX);
        epochs.truncate_start(start);
        self.epochs = epochs;
        self.start = StartOffsets::at(start);
        self.first_open += segments.len();
        self.segments.splice(..0, segments);
    }
}

/// A segment's base offset and the minimum length of its file, or `None` if it has no file yet.
fn min_file_bytes(segment: &Segment) -> Option<(i64, u32)> {
    let bytes = match &segment.open {
        None => segment.bytes,
        Some(open) if matches!(open.on_disk, OnDisk::NotCreated) => return None,
        Some(open) => open.synced.end.position,
    };
    Some((segment.base_offset, bytes))
}
