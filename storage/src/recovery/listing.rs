//! Lists the files in a log's directory, after removing the leftovers of a crash.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;

use super::blank::is_blank;
use super::swaps;
use crate::Error;
use crate::catalogue::{self, Entry};
use crate::disk::{self, Disk, Mode};
use crate::format::{
    ABORTED_INDEX_ENTRY_BYTES, Corruption, FileState, LOG_START, SegmentFile, TEMP_SUFFIX, TIERED,
    deletion_marker_name, parse_deletion_marker_name, parse_segment_file_name, segment_file_name,
};

pub(super) struct Listing<'a> {
    /// The catalogue entry, if there is one, reduced to what is still valid.
    pub(super) known: Option<Cow<'a, Entry>>,
    /// The file length of each segment, by base offset.
    pub(super) logs: BTreeMap<i64, u64>,
    /// The segments that have an offset index.
    pub(super) indexed: BTreeSet<i64>,
    /// The number of entries in each transaction index.
    pub(super) aborted_counts: BTreeMap<i64, usize>,
    pub(super) snapshots: BTreeSet<i64>,
    /// Compaction may have removed batches below this offset.
    compacted_end: i64,
    /// Segments entirely below the log start offset, which are pending deletion.
    pub(super) pending_deletion: VecDeque<i64>,
    /// The offset in the name of the deletion marker.
    pub(super) deletion_marker: Option<i64>,
    /// The segments that are listed as the catalogue has them, although their files are missing or short.
    pub(super) lost: Vec<i64>,
    pub(super) has_saved_start: bool,
    pub(super) has_tiered_marker: bool,
    pub(super) is_tiered: bool,
}

impl<'a> Listing<'a> {
    /// Lists the directory. Fails if it lacks a segment that was expected.
    pub(super) async fn read(
        disk: &dyn Disk,
        directory: &str,
        known: Option<&'a Entry>,
        is_tiered: bool,
    ) -> Result<Self, Error> {
        let mut entries = list(disk, directory).await?;
        let settled = swaps::complete_swaps(disk, directory, &entries).await?;
        if settled.has_changed {
            entries = list(disk, directory).await?;
        }
        let has_tiered_marker = entries.iter().any(|entry| entry.name == TIERED);
        let has_saved_start = entries.iter().any(|entry| entry.name == LOG_START);
        let is_tiered = is_tiered || has_tiered_marker;
        let (mut logs, mut snapshots, mut indexed) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let (mut leftovers, mut indexes) = (Vec::new(), Vec::new());
        let mut aborted_counts = BTreeMap::new();
        for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
            match parse_segment_file_name(&entry.name) {
                Some((base_offset, SegmentFile::Log, FileState::InUse)) => {
                    logs.insert(base_offset, entry.bytes);
                }
                Some((offset, SegmentFile::Snapshot, FileState::InUse)) => {
                    snapshots.insert(offset);
                }
                Some((base_offset, file, FileState::InUse)) => {
                    if file == SegmentFile::OffsetIndex {
                        indexed.insert(base_offset);
                    } else if file == SegmentFile::AbortedIndex {
                        aborted_counts.insert(base_offset, entry.bytes as usize / ABORTED_INDEX_ENTRY_BYTES);
                    }
                    indexes.push((base_offset, entry.name));
                }
                Some((_, _, FileState::Deleted | FileState::Cleaned | FileState::Swap)) => {
                    leftovers.push(entry.name)
                }
                None if entry.name.ends_with(TEMP_SUFFIX) => leftovers.push(entry.name),
                None => {}
            }
        }
        let orphans = indexes.into_iter().filter(|(base_offset, _)| !logs.contains_key(base_offset));
        leftovers.extend(orphans.map(|(_, name)| name));
        let deletion_marker = if logs.is_empty() { None } else { take_deletion_marker(&mut leftovers) };
        for name in leftovers {
            let path = format!("{directory}/{name}");
            match disk.remove(&path).await {
                // The log is in use, and another task removed the file first.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(|error| Error::io(&path, error))?,
            }
        }
        let known = known.map(|known| swaps::apply_compactions(known, &settled.compacted));
        let mut listing = Self {
            known,
            logs,
            indexed,
            aborted_counts,
            snapshots,
            compacted_end: settled.compacted.iter().map(|line| line.next_offset).max().unwrap_or(0),
            pending_deletion: VecDeque::new(),
            deletion_marker,
            lost: Vec::new(),
            has_saved_start,
            has_tiered_marker,
            is_tiered,
        };
        listing.find_pending_deletions();
        listing.find_lost_tiered();
        listing.compare_with_catalogue(disk, directory).await?;
        Ok(listing)
    }

    /// The snapshots from which a replay also rebuilds the lost entries of transaction indexes: those from
    /// the offset `damaged` on, those beyond the recovery point, for which nothing vouches, and those of files
    /// that were deleted together with their offset index.
    pub(super) fn snapshots_before(&self, damaged: Option<i64>) -> BTreeSet<i64> {
        let is_unindexed =
            |(base_offset, bytes): &(&i64, &u64)| **bytes > 0 && !self.indexed.contains(base_offset);
        let unindexed = self.logs.iter().find(is_unindexed).map(|(base_offset, _)| *base_offset);
        let (first, mut snapshots) = (self.logs.keys().next().copied().unwrap_or(0), self.snapshots.clone());
        // Without an early snapshot, the replay would forget the producers of deleted segments.
        let has_start = |offset: &i64| first == 0 || self.snapshots.range(first..=*offset).next().is_some();
        let recovery_point = self.known.as_ref().map(|it| it.recovery.offset).filter(|it| *it > 0);
        // A replay of compacted batches would replace correct entries with different ones.
        let unvouched = recovery_point.map(|it| it.max(self.compacted_end));
        let doubts = [damaged, unvouched, unindexed].into_iter().flatten();
        if let Some(offset) = doubts.map(|it| it.max(first)).filter(has_start).min() {
            snapshots.retain(|it| *it <= offset);
        }
        snapshots
    }

    /// Moves segments whose deletion a crash interrupted to `pending_deletion`.
    fn find_pending_deletions(&mut self) {
        let Some(known) = &self.known else { return };
        let start_offset = known.log_start_offset;
        let first_known = known.segments.first().map_or(0, |first| first.base_offset);
        let bases: Vec<i64> = self.logs.keys().copied().collect();
        for pair in bases.windows(2) {
            if known.segments.is_empty()
                && !self.is_tiered
                && self.snapshots.range(pair[1]..).next().is_none()
            {
                // Only its batches have the producer state. Retention deletes it later.
                break;
            }
            if pair[0] < first_known || pair[1] <= start_offset {
                self.logs.remove(&pair[0]);
                self.pending_deletion.push_back(pair[0]);
            }
        }
    }

    /// Only an open log can be repaired from the tier, so it opens with such files as it does after a clean stop.
    fn find_lost_tiered(&mut self) {
        let Some((_, sealed)) = self.known.as_ref().and_then(|it| it.segments.split_last()) else { return };
        let Some((&first, &newest)) = self.logs.keys().next().zip(self.logs.keys().next_back()) else {
            return;
        };
        for segment in sealed.iter().filter(|it| (first..newest).contains(&it.base_offset)) {
            let is_lost = self.logs.get(&segment.base_offset).is_none_or(|len| *len < segment.bytes.into());
            if is_lost && self.is_tiered && !segment.was_open() {
                self.logs.insert(segment.base_offset, segment.bytes.into());
                self.indexed.insert(segment.base_offset);
                self.lost.push(segment.base_offset);
            }
        }
    }

    /// Compares the files with the catalogue. Segments may be missing at the front, where they are deleted.
    /// If the files end earlier than the catalogue, as in a copy of a running broker, the files win and the
    /// catalogue's segments are ignored. A hole in the middle is corruption.
    async fn compare_with_catalogue(&mut self, disk: &dyn Disk, directory: &str) -> Result<(), Error> {
        let Some(known) = &self.known else { return Ok(()) };
        let Some(last) = known.segments.last() else { return Ok(()) };
        let missing = |base_offset| {
            let path = format!("{directory}/{}", segment_file_name(base_offset, SegmentFile::Log));
            Err(Corruption::new(0, "the file is missing").at(&path))
        };
        let (Some(first), Some(newest)) = (self.logs.keys().next(), self.logs.last_key_value()) else {
            return missing(last.base_offset);
        };
        // All catalogued segments may have been deleted, once a later one existed.
        if *first > last.base_offset {
            if *first < known.recovery.offset {
                return missing(last.base_offset);
            }
            if self.is_tiered || *first > known.recovery.offset {
                // The entry lacks the epochs and producers of batches that no segment has any more.
                self.forget_segments();
            }
            return Ok(());
        }
        let mut before = None;
        for segment in known.segments.iter().filter(|known| (*first..*newest.0).contains(&known.base_offset))
        {
            match before {
                _ if self.logs.contains_key(&segment.base_offset) => before = Some(segment),
                // Apache Kafka's cleaner has merged this segment into the previous one.
                Some(before) if has_grown(disk, directory, before).await? => {
                    self.forget_segments();
                    return Ok(());
                }
                _ => return missing(segment.base_offset),
            }
        }
        let is_short = |segment: &catalogue::Segment| {
            segment.base_offset == *newest.0 && *newest.1 < u64::from(segment.bytes)
        };
        if *newest.0 < last.base_offset || known.segments.iter().any(is_short) {
            self.forget_segments();
        }
        Ok(())
    }

    /// Reduces the catalogue entry to the information in Kafka's checkpoint files.
    fn forget_segments(&mut self) {
        if let Some(known) = &mut self.known {
            known.to_mut().segments.clear();
        }
    }
}

/// Keeps the deletion marker from being removed with the other temporary files, and returns its offset.
fn take_deletion_marker(leftovers: &mut Vec<String>) -> Option<i64> {
    let offset = leftovers.iter().filter_map(|name| parse_deletion_marker_name(name)).max()?;
    let marker = deletion_marker_name(offset);
    leftovers.retain(|name| *name != marker);
    Some(offset)
}

/// Whether a segment's file continues after its catalogued batches, with more than preallocated space.
async fn has_grown(disk: &dyn Disk, directory: &str, segment: &catalogue::Segment) -> Result<bool, Error> {
    let path = format!("{directory}/{}", segment_file_name(segment.base_offset, SegmentFile::Log));
    let file = disk.open(&path, Mode::Direct).await.map_err(|error| Error::opening(&path, error))?;
    Ok(!is_blank(&*file, &path, segment.bytes).await?)
}

async fn list(disk: &dyn Disk, directory: &str) -> Result<Vec<disk::Entry>, Error> {
    match disk.list(directory).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| Error::io(directory, error)),
    }
}
