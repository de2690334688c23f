//! Reads and writes the index files of a segment.
//!
//! The offset and time indexes are created atomically and then appended to. Recovery relies on these rules:
//! - Only entries of fsynced batches are written, and none is overwritten: a file is first cut durably.
//! - At most [`APPEND_ENTRIES_MAX`] entries are written between two fsyncs. A crash can leave zeros among
//!   them, which break the order of the entries, so checking that many proves the whole file.
//! - The time index is extended first and cut last. It thus has the largest timestamp up to every entry of
//!   the offset index.

use std::io;
use std::marker::PhantomData;
use std::rc::Rc;

use bytes::Bytes;

use super::aborted_index::{AbortedDigest, AbortedIndex};
use super::index_search::{Page, search};
use super::offset_index::{self, OffsetIndex};
use super::sparse_index::{IndexEntry, Neighbors, SparseIndex, UnsavedEntries};
use super::time_index::{self, TimeIndex};
use super::{Indexes, UnsavedIndexes};
use crate::Error;
use crate::checkpoint::read_small_file;
use crate::config::LogConfig;
use crate::disk::{Class, Disk, File, Mode, Sync};
use crate::format::{ABORTED_INDEX_ENTRY_BYTES, Corruption, SegmentFile, segment_file_name};
use crate::syncer::Syncer;

pub(crate) struct IndexFiles<'a> {
    disk: &'a dyn Disk,
    directory: String,
    base_offset: i64,
}

pub(crate) struct IndexEnds {
    pub(crate) indexes: Indexes,
    /// The files hold nothing after these entries.
    pub(crate) is_whole: bool,
}

/// An offset or time index that is accessed without the cache.
pub(crate) struct IndexFile<E> {
    file: Rc<dyn File>,
    path: String,
    /// The length when it was opened.
    bytes: usize,
    entry: PhantomData<E>,
}

impl<'a> IndexFiles<'a> {
    pub(crate) fn new(disk: &'a dyn Disk, directory: String, base_offset: i64) -> Self {
        Self { disk, directory, base_offset }
    }

    /// Returns `None` if the offset or time index is missing or corrupt and has to be rebuilt.
    pub(crate) async fn read_whole(&self, config: &LogConfig) -> Result<Option<Indexes>, Error> {
        let (base_offset, index_bytes) = (self.base_offset, config.segment_index_bytes as usize);
        let read = async |file| {
            ignore_corruption(
                read_small_file(self.disk, &self.path(file), index_bytes.max(INDEX_BYTES_MAX)).await,
            )
        };
        let Some(bytes) = read(SegmentFile::OffsetIndex).await? else { return Ok(None) };
        let Ok(offsets) = OffsetIndex::decode(base_offset, index_bytes, &bytes) else { return Ok(None) };
        let Some(bytes) = read(SegmentFile::TimeIndex).await? else { return Ok(None) };
        let Ok(times) = TimeIndex::decode(base_offset, index_bytes, &bytes) else { return Ok(None) };
        let aborted = read_aborted(self.disk, &self.directory, base_offset).await?;
        Ok(Some(Indexes { offsets, times, aborted, ..Indexes::new(base_offset, config) }))
    }

    /// As [`Self::read_whole`], but reads only the last offset and time entries below the offset `before`.
    pub(crate) async fn read_ends(
        &self,
        before: i64,
        config: &LogConfig,
    ) -> Result<Option<IndexEnds>, Error> {
        let offsets = ignore_corruption(self.read_end(before, config).await)?;
        let Some((offsets, has_all_offsets)) = offsets else { return Ok(None) };
        let times = ignore_corruption(self.read_end(before, config).await)?;
        let Some((times, has_all_times)) = times else { return Ok(None) };
        let indexes = Indexes {
            offsets: OffsetIndex(offsets),
            times: TimeIndex(times),
            aborted: read_aborted(self.disk, &self.directory, self.base_offset).await?,
            ..Indexes::new(self.base_offset, config)
        };
        Ok(Some(IndexEnds { indexes, is_whole: has_all_offsets && has_all_times }))
    }

    /// Like [`read_aborted`], but fails unless the index starts with the entries of `digest`.
    pub(crate) async fn read_vouched_aborted(&self, digest: AbortedDigest) -> Result<AbortedIndex, Error> {
        let index = read_aborted(self.disk, &self.directory, self.base_offset).await?;
        digest.check(&index).map_err(|it| it.at(&self.path(SegmentFile::AbortedIndex)))?;
        Ok(index)
    }

    pub(crate) async fn remove_aborted(&self) -> Result<(), Error> {
        let path = self.path(SegmentFile::AbortedIndex);
        match self.disk.remove(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io(&path, error)),
            _ => Ok(()),
        }
    }

    /// Durably adds entries. Returns false if a file has lost those before them.
    pub(crate) async fn save(
        &self,
        UnsavedIndexes { offsets, times }: &UnsavedIndexes,
        syncer: &Syncer<'_>,
    ) -> Result<bool, Error> {
        if offsets.first + times.first == 0 {
            syncer.write_atomically(&self.path(SegmentFile::TimeIndex), times.encoded.clone()).await?;
            syncer.write_atomically(&self.path(SegmentFile::OffsetIndex), offsets.encoded.clone()).await?;
            return Ok(true);
        }
        let Some(offset_file) = self.cut::<offset_index::Entry>(offsets.first).await? else {
            return Ok(false);
        };
        let Some(time_file) = self.cut::<time_index::Entry>(times.first).await? else { return Ok(false) };
        time_file.append(times, syncer).await?;
        offset_file.append(offsets, syncer).await?;
        Ok(true)
    }

    /// Durably removes what the files hold beyond the saved entries of `indexes`.
    pub(crate) async fn cut_to(&self, indexes: &Indexes) -> Result<(), Error> {
        self.cut::<offset_index::Entry>(indexes.offsets.0.saved()).await?;
        self.cut::<time_index::Entry>(indexes.times.0.saved()).await.map(drop)
    }

    /// Durably removes the transactions that ended at `offset` or above. Needs no free space.
    pub(crate) async fn cut_aborted(&self, offset: i64) -> Result<(), Error> {
        let stored = read_aborted(self.disk, &self.directory, self.base_offset).await?;
        let kept = stored.entries().partition_point(|entry| entry.last_offset < offset);
        if kept == stored.entries().len() {
            return Ok(());
        }
        let path = self.path(SegmentFile::AbortedIndex);
        let failed = |error| Error::io(&path, error);
        let file =
            self.disk.open(&path, Mode::Buffered).await.map_err(|error| Error::opening(&path, error))?;
        file.truncate((kept * ABORTED_INDEX_ENTRY_BYTES) as u64).await.map_err(failed)?;
        file.sync().await.map_err(failed)
    }

    /// Returns `None` if the file is missing.
    pub(crate) async fn open<E: IndexEntry>(&self) -> Result<Option<IndexFile<E>>, Error> {
        let path = self.path(E::FILE);
        let file = match self.disk.open(&path, Mode::Buffered).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|error| Error::opening(&path, error))?,
        };
        let bytes = file.len().await.map_err(|error| Error::io(&path, error))? as usize;
        Ok(Some(IndexFile { file, path, bytes, entry: PhantomData }))
    }

    /// Also returns whether the file ends with these entries.
    async fn read_end<E: IndexEntry>(
        &self,
        before: i64,
        config: &LogConfig,
    ) -> Result<Option<(SparseIndex<E>, bool)>, Error> {
        let Some(index) = self.open::<E>().await?.filter(|it| it.bytes.is_multiple_of(E::BYTES)) else {
            return Ok(None);
        };
        let is_before = |entry: E| entry.offset(self.base_offset) < before;
        let mut count = index.bytes / E::BYTES;
        let (mut first, mut bytes) = index.read_before(count).await?;
        // Usually the file ends with a wanted entry, and needs no search.
        let last = bytes.chunks_exact(E::BYTES).next_back();
        if last.is_some_and(|it| it.iter().all(|byte| *byte == 0) || !is_before(E::decode(it))) {
            count = index.search(is_before).await?.count;
            (first, bytes) = index.read_before(count).await?;
        }
        let is_whole = index.bytes == count * E::BYTES;
        if !is_whole && bytes.iter().all(|byte| *byte == 0) {
            // Kafka preallocated this file, and wrote no entry.
            bytes.clear();
        }
        let end =
            SparseIndex::decode_end(self.base_offset, config.segment_index_bytes as usize, first, &bytes);
        Ok(end.map(|end| (end, is_whole)))
    }

    /// Opens a file and shortens it to `count` entries. Returns `None` if it has fewer.
    async fn cut<E: IndexEntry>(&self, count: usize) -> Result<Option<IndexFile<E>>, Error> {
        let bytes = count * E::BYTES;
        let Some(index) = self.open::<E>().await?.filter(|it| it.bytes >= bytes) else { return Ok(None) };
        if index.bytes > bytes {
            let failed = |error| Error::io(&index.path, error);
            index.file.truncate(bytes as u64).await.map_err(failed)?;
            index.file.sync().await.map_err(failed)?;
        }
        Ok(Some(index))
    }

    fn path(&self, file: SegmentFile) -> String {
        format!("{}/{}", self.directory, segment_file_name(self.base_offset, file))
    }
}

impl<E: IndexEntry> IndexFile<E> {
    /// Finds the point at which `is_before` turns false, which is expected near the end.
    pub(crate) async fn search(&self, is_before: impl Fn(E) -> bool) -> Result<Neighbors<E>, Error> {
        let count = self.bytes / E::BYTES;
        let load = async |page: Page| page.read(&*self.file, Class::Background).await;
        search(count, count.saturating_sub(1), load, is_before)
            .await
            .map_err(|error| Error::io(&self.path, error))
    }

    /// Reads enough of the first `count` entries to prove them all. Also returns how many it skipped.
    async fn read_before(&self, count: usize) -> Result<(usize, Bytes), Error> {
        let first = count.saturating_sub(APPEND_ENTRIES_MAX + 1);
        let reading =
            self.file.read_at((first * E::BYTES) as u64, (count - first) * E::BYTES, Class::Background);
        Ok((first, reading.await.map_err(|error| Error::io(&self.path, error))?))
    }

    async fn append(&self, entries: &UnsavedEntries, syncer: &Syncer<'_>) -> Result<(), Error> {
        let failed = |error| Error::io(&self.path, error);
        let mut position = (entries.first * E::BYTES) as u64;
        for step in entries.encoded.chunks(APPEND_ENTRIES_MAX * E::BYTES) {
            let data = Bytes::copy_from_slice(step);
            self.file.write_at(position, data, Sync::Later, Class::Background).await.map_err(failed)?;
            syncer.sync_file(&*self.file, &self.path).await.map_err(failed)?;
            position += step.len() as u64;
        }
        if entries.encoded.is_empty() {
            // A killed process may have left the last entries unsynced.
            syncer.sync_file(&*self.file, &self.path).await.map_err(failed)?;
        }
        Ok(())
    }
}

/// Reads a segment's aborted transaction index; most segments have no such file. A corrupt file is an error,
/// because rebuilding it requires the producer state at the start of the segment.
pub(crate) async fn read_aborted(
    disk: &dyn Disk,
    directory: &str,
    base_offset: i64,
) -> Result<AbortedIndex, Error> {
    let path = format!("{directory}/{}", segment_file_name(base_offset, SegmentFile::AbortedIndex));
    let bytes = read_small_file(disk, &path, INDEX_BYTES_MAX).await?.unwrap_or_default();
    AbortedIndex::decode(&bytes).map_err(|corruption| corruption.at(&path))
}

fn ignore_corruption<T>(read: Result<Option<T>, Error>) -> Result<Option<T>, Error> {
    read.or_else(|error| Corruption::of(error).map(|_| None))
}

/// An index file larger than this is corrupt.
pub(crate) const INDEX_BYTES_MAX: usize = 256 << 20;
const APPEND_ENTRIES_MAX: usize = 2048;
