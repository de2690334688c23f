//! What a log's files should hold.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::rc::Rc;

use protocol::ids::Uuid;

use crate::Error;
use crate::catalogue::Entry;
use crate::checkpoint::{parse_epochs, read_small_file};
use crate::config::LogConfig;
use crate::disk::{self, Disk, Mode};
use crate::format::{
    COMPACTED, FileState, GAPS, LEADER_EPOCHS, SEGMENT_BYTES_MAX, SegmentFile, gap_file_name,
    parse_segment_file_name, segment_file_name,
};
use crate::leader_epochs::LeaderEpochs;
use crate::recovery::swaps::{apply_compactions, read_journal};
use crate::recovery::{TEXT_BYTES_MAX, truncation};
use crate::segment::aborted_index::AbortedDigest;

/// A log at one moment. Whatever is found with an outdated layout must be confirmed with a current one.
#[derive(Clone, Debug)]
pub struct LogLayout {
    pub directory: String,
    /// Zero if unknown.
    pub topic_id: Uuid,
    pub start_offset: i64,
    pub segments: Vec<SegmentLayout>,
    pub epochs: LeaderEpochs,
    /// From this offset on, `epochs` may be outdated, because a batch is written before its epoch is saved.
    pub epochs_end_offset: i64,
    pub config: Rc<LogConfig>,
    /// A cleaner checkpoint shows that the log was compacted, whatever its policy is now.
    pub was_compacted: bool,
    /// If false, sizes are those of the files, which may end with preallocated space. The last segment may
    /// then also continue beyond its `next_offset`.
    pub is_exact: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentLayout {
    pub base_offset: i64,
    pub next_offset: i64,
    pub bytes: u32,
    /// Its indexes are complete, and no longer change.
    pub is_sealed: bool,
    pub aborted: AbortedDigest,
}

impl LogLayout {
    /// The part of a log that its catalogue entry describes.
    pub fn of_entry(entry: &Entry, config: Rc<LogConfig>) -> Self {
        let segments = entry.segments.iter().enumerate().map(|(at, segment)| SegmentLayout {
            base_offset: segment.base_offset,
            next_offset: segment.next_offset,
            bytes: segment.bytes,
            is_sealed: at + 1 < entry.segments.len() && !segment.was_open(),
            aborted: AbortedDigest::of_segment(segment),
        });
        Self {
            directory: format!("{}-{}", entry.topic, entry.partition),
            topic_id: Uuid(entry.topic_id),
            start_offset: entry.log_start_offset,
            segments: segments.collect(),
            epochs: LeaderEpochs::new(entry.epochs()),
            epochs_end_offset: i64::MAX,
            config,
            was_compacted: false,
            is_exact: true,
        }
    }

    /// The layout of a log that is not open. `known` adds what is missing of its files, and where the log ended.
    pub async fn of_files(
        disk: &dyn Disk,
        directory: &str,
        topic_id: Uuid,
        known: Option<Entry>,
        config: Rc<LogConfig>,
    ) -> Result<Self, Error> {
        let known = match known.filter(|it| it.topic_id == topic_id.0) {
            Some(known) if !known.is_clean => {
                let known = truncation::trusted_entry(disk, directory, known).await?;
                apply_compactions(&known, &read_journal(disk, directory).await?).into_owned()
            }
            known => known.unwrap_or_default(),
        };
        let described = Self::of_entry(&known, config);
        let mut layout = Self { directory: directory.to_owned(), topic_id, is_exact: false, ..described };
        let mut lengths = segment_file_lengths(&list_files(disk, directory).await?);
        let first = lengths.keys().next().copied().unwrap_or(0);
        for segment in layout.segments.iter().filter(|it| it.base_offset >= first) {
            let len = lengths.entry(segment.base_offset).or_default();
            *len = (*len).max(segment.bytes.into());
        }
        layout.set_segments(&lengths, known.recovery.offset);
        let saved = read_small_file(disk, &format!("{directory}/{LEADER_EPOCHS}"), TEXT_BYTES_MAX).await;
        let saved = saved.ok().flatten().and_then(|it| parse_epochs(&it).ok()).unwrap_or_default();
        let from = if known.segments.is_empty() { 0 } else { known.recovery.offset };
        layout.epochs.extend_from(&LeaderEpochs::new(saved), from, i64::MAX);
        layout.epochs_end_offset = known.recovery.offset;
        Ok(layout)
    }

    fn set_segments(&mut self, lengths: &BTreeMap<i64, u64>, recovery_offset: i64) {
        let nexts = lengths.keys().skip(1).copied().map(Some).chain([None]);
        let segments = lengths.iter().zip(nexts).map(|((&base_offset, &bytes), next)| SegmentLayout {
            base_offset,
            next_offset: next.unwrap_or(recovery_offset.max(base_offset)),
            bytes: bytes.min(SEGMENT_BYTES_MAX) as u32,
            is_sealed: true,
            aborted: self.segment(base_offset).map(|it| it.aborted).unwrap_or_default(),
        });
        self.segments = segments.collect();
    }

    pub fn segment(&self, base_offset: i64) -> Option<SegmentLayout> {
        let at = self.segments.binary_search_by_key(&base_offset, |it| it.base_offset).ok()?;
        Some(self.segments[at])
    }

    /// Whether a segment file with this base offset has no place in the log, nor awaits deletion.
    pub fn is_stray(&self, base_offset: i64) -> bool {
        self.segments.first().is_some_and(|it| it.base_offset < base_offset)
            && self.segment(base_offset).is_none()
    }

    pub(crate) fn is_first(&self, segment: SegmentLayout) -> bool {
        self.segments.first().is_some_and(|it| it.base_offset == segment.base_offset)
    }

    /// No batch of the segment reaches this offset.
    pub(crate) fn end_offset_max(&self, segment: SegmentLayout) -> i64 {
        let is_last = self.segments.last().is_some_and(|it| it.base_offset == segment.base_offset);
        if is_last && !self.is_exact { i64::MAX } else { segment.next_offset }
    }

    pub(crate) fn path(&self, base_offset: i64, file: SegmentFile) -> String {
        format!("{}/{}", self.directory, segment_file_name(base_offset, file))
    }

    /// Whether the log is or ever was compacted.
    pub(crate) async fn may_have_gaps(&self, disk: &dyn Disk) -> Result<bool, Error> {
        Ok(self.config.is_compacted || self.was_compacted || has_gap_evidence(disk, &self.directory).await?)
    }
}

/// Whether a file in the log's directory explains gaps between its segments.
pub(crate) async fn has_gap_evidence(disk: &dyn Disk, directory: &str) -> Result<bool, Error> {
    Ok(has_marker(disk, directory, COMPACTED).await? || has_marker(disk, directory, GAPS).await?)
}

pub(crate) async fn is_gap_accepted(
    disk: &dyn Disk,
    directory: &str,
    offsets: &Range<i64>,
) -> Result<bool, Error> {
    has_marker(disk, directory, &gap_file_name(offsets)).await
}

/// Fails during a shortage, which says nothing about the file.
async fn has_marker(disk: &dyn Disk, directory: &str, name: &str) -> Result<bool, Error> {
    let path = format!("{directory}/{name}");
    match disk.open(&path, Mode::Buffered).await.map_err(|error| Error::opening(&path, error)) {
        Err(error) if error.is_transient() => Err(error),
        opened => Ok(opened.is_ok()),
    }
}

/// Lists a log's directory, which may not exist.
pub(crate) async fn list_files(disk: &dyn Disk, directory: &str) -> Result<Vec<disk::Entry>, Error> {
    match disk.list(directory).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| Error::opening(directory, error)),
    }
}

/// The lengths of the segments in use, by base offset.
pub(crate) fn segment_file_lengths(files: &[disk::Entry]) -> BTreeMap<i64, u64> {
    let length = |file: &disk::Entry| match parse_segment_file_name(&file.name)? {
        (base_offset, SegmentFile::Log, FileState::InUse) => Some((base_offset, file.bytes)),
        _ => None,
    };
    files.iter().filter_map(length).collect()
}
