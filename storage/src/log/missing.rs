//! Detects segment files that were removed or shortened externally. A clean catalogue entry is trusted
//! without disk access, and an open file survives being unlinked, so nothing else notices until a read fails.

use std::collections::BTreeMap;
use std::io;

use super::Log;
use super::activity::Activity;
use crate::Error;
use crate::format::{Corruption, FileState, SegmentFile, WRITE_CACHING, parse_segment_file_name};
use crate::segment::{OnDisk, Segment};

impl Log {
    /// Lists the log's directory, and fails with [`Error::Corrupt`] if a segment's file is missing or too
    /// short. May run at any time; it finds nothing while compaction or truncation replaces files.
    pub async fn check_files(&self) -> Result<(), Error> {
        let (expected, swaps): (Vec<_>, _) = {
            let state = self.state.borrow();
            (state.segments.iter().filter_map(min_file_bytes).collect(), state.activities.swap_count())
        };
        if expected.is_empty() {
            return Ok(());
        }
        let found = self.segment_file_lengths().await?;
        let state = self.state.borrow();
        if state.activities.swap_count() != swaps
            || state.activities.has_any(&[Activity::Swap, Activity::Close])
        {
            return Ok(());
        }
        for (base_offset, bytes) in expected.into_iter().filter(|(base, _)| state.segment(*base).is_some()) {
            let corruption = match found.get(&base_offset) {
                Some(len) if *len >= u64::from(bytes) => continue,
                Some(len) => format!("the file has {len} bytes, but {bytes} were written"),
                None => "the file is missing".to_owned(),
            };
            return Err(Corruption::new(0, corruption).at(&self.path(base_offset, SegmentFile::Log)));
        }
        Ok(())
    }

    /// Whether `error` means that the file of a current segment does not exist. A read that races with
    /// retention or compaction also misses a file, but of a segment that has left the log.
    pub fn has_lost_file(&self, error: &Error) -> bool {
        let Error::Io { path, source } = error else { return false };
        let state = self.state.borrow();
        let is_named = |segment: &Segment| *path == self.path(segment.base_offset, SegmentFile::Log);
        source.kind() == io::ErrorKind::NotFound
            && !state.activities.has_any(&[Activity::Swap, Activity::Close])
            && state.segments.iter().any(is_named)
    }

    async fn segment_file_lengths(&self) -> Result<BTreeMap<i64, u64>, Error> {
        let directory = self.dir.directory();
        let entries = match self.disk.list(&directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| Error::opening(&directory, error))?,
        };
        if entries.iter().any(|entry| entry.name == WRITE_CACHING) {
            self.write_cache().note_marker();
        }
        let length = |entry: crate::disk::Entry| match parse_segment_file_name(&entry.name)? {
            (base_offset, SegmentFile::Log, FileState::InUse) => Some((base_offset, entry.bytes)),
            _ => None,
        };
        Ok(entries.into_iter().filter_map(length).collect())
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
