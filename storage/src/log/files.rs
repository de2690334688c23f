//! Lazy access to a log's files: a segment file is created by its first flush and opened on first use.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use super::activity::Activity;
use super::{Log, LogConfig};
use crate::Error;
use crate::checkpoint::{print_partition_metadata, write_atomically};
use crate::disk::{Class, File, Mode};
use crate::format::{
    Corruption, METADATA_LOG, OFFSET_INDEX_ENTRY_BYTES, PARTITION_METADATA, SegmentFile, bytes_at,
    segment_file_name,
};
use crate::lease;
use crate::recovery::scan::{first_timestamp, index_segment};
use crate::segment::index_files::{read_aborted, read_indexes};
use crate::segment::offset_index::OffsetIndex;
use crate::segment::time_index::TimeIndex;
use crate::segment::{Indexes, OnDisk, PaddedFile, Segment};

/// A sealed segment that is open for reading.
pub(super) struct Reader {
    pub(super) base_offset: i64,
    pub(super) file: Rc<dyn File>,
    /// A thinned-out offset index, because reads are large and there are many sealed segments.
    pub(super) offsets: OffsetIndex,
}

impl Reader {
    fn new(base_offset: i64, file: Rc<dyn File>, offsets: &OffsetIndex) -> Self {
        let mut next = 0;
        let mut is_far = |entry: &&[u8]| {
            let position = u32::from_be_bytes(bytes_at(entry, 4));
            let is_far = position >= next;
            if is_far {
                next = position.saturating_add(READER_INTERVAL_BYTES);
            }
            is_far
        };
        let encoded = offsets.encode();
        let kept: Vec<&[u8]> =
            encoded.chunks_exact(OFFSET_INDEX_ENTRY_BYTES).filter(|entry| is_far(entry)).collect();
        let offsets = OffsetIndex::decode(base_offset, encoded.len(), &kept.concat());
        Self { base_offset, file, offsets: offsets.unwrap_or_else(|_| OffsetIndex::new(base_offset, 0)) }
    }
}

/// An LRU cache of readers, most recently used last.
#[derive(Default)]
pub(super) struct Readers {
    slots: VecDeque<Rc<Reader>>,
}

impl Readers {
    fn get(&mut self, base_offset: i64) -> Option<Rc<Reader>> {
        let at = self.slots.iter().position(|reader| reader.base_offset == base_offset)?;
        let reader = self.slots.remove(at)?;
        self.slots.push_back(Rc::clone(&reader));
        Some(reader)
    }

    fn put(&mut self, reader: Rc<Reader>) {
        self.remove(reader.base_offset);
        if self.slots.len() >= READERS_MAX {
            self.slots.pop_front();
        }
        self.slots.push_back(reader);
    }

    pub(super) fn remove(&mut self, base_offset: i64) {
        self.slots.retain(|reader| reader.base_offset != base_offset);
    }
}

impl Log {
    /// Prepares a segment's file for writing: creates or opens it, and loads its last partial block.
    pub(super) async fn prepare_file(&self, base_offset: i64) -> Result<(), Error> {
        let is_new = {
            let state = self.state.borrow();
            let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
            open.is_some_and(|open| matches!(open.on_disk, OnDisk::NotCreated))
        };
        let file = if is_new { self.create(base_offset).await? } else { self.open_file(base_offset).await? };
        let missing = {
            let state = self.state.borrow();
            let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
            open.and_then(|open| open.tail.missing())
        };
        if let Some(missing) = missing {
            let bytes = (missing.end - missing.start) as usize;
            let path = self.path(base_offset, SegmentFile::Log);
            let read = file.read_at(u64::from(missing.start), bytes, Class::Append).await;
            let read = read.map_err(|error| Error::io(&path, error))?;
            if read.len() < bytes {
                return Err(
                    Corruption::new(missing.start as usize + read.len(), "unexpected end of file").at(&path)
                );
            }
            let mut state = self.state.borrow_mut();
            if let Some(open) = state.open_mut(base_offset) {
                open.tail.fill(&read);
            }
        }
        Ok(())
    }

    /// Creates a segment's file, and the log's directory if needed.
    pub(super) async fn create(&self, base_offset: i64) -> Result<Rc<dyn File>, Error> {
        // Two tasks creating the same file concurrently would truncate each other's writes.
        let _running = self.start(Activity::Open).await?;
        match self.ready_file(base_offset)? {
            Some(file) => Ok(file),
            None => self.create_exclusively(base_offset).await,
        }
    }

    fn ready_file(&self, base_offset: i64) -> Result<Option<Rc<dyn File>>, Error> {
        let state = self.state.borrow();
        let segment = state.segment(base_offset).ok_or_else(|| segment_not_found(base_offset))?;
        Ok(segment.open.as_ref().and_then(|open| open.on_disk.file()))
    }

    async fn create_exclusively(&self, base_offset: i64) -> Result<Rc<dyn File>, Error> {
        // Order: the existence of a segment file implies that all earlier data is on stable storage.
        self.sync_durable().await?;
        self.trim_before(base_offset).await?;
        let directory = self.dir.directory();
        self.ensure_directory(&directory).await?;
        let path = self.path(base_offset, SegmentFile::Log);
        let failed = |error| Error::io(&path, error);
        let file =
            self.disk.open(&path, Mode::DirectCreate).await.map_err(|error| Error::opening(&path, error))?;
        if file.len().await.map_err(failed)? > 0 {
            // The log was opened from an outdated catalogue entry. Recovery finds these records.
            return Err(Corruption::new(0, "a new segment's file exists already, and is not empty").at(&path));
        }
        self.disk.sync_dir(&directory).await.map_err(failed)?;
        let mut state = self.state.borrow_mut();
        if let Some(open) = state.open_mut(base_offset) {
            open.on_disk = OnDisk::Ready(Rc::clone(&file));
        }
        Ok(file)
    }

    /// Truncates earlier segments to their content. After a crash, Apache Kafka treats zeros after a
    /// segment's last batch as corruption and deletes all later segments.
    async fn trim_before(&self, base_offset: i64) -> Result<(), Error> {
        let padded: Vec<PaddedFile> = {
            let state = self.state.borrow();
            let deleted = state.deletions.padded_files();
            let earlier = state.open_segments().filter(|segment| segment.base_offset < base_offset);
            deleted.chain(earlier.filter_map(Segment::padded)).collect()
        };
        for PaddedFile { file, bytes } in padded {
            self.truncate_and_sync(&*file, bytes)
                .await
                .map_err(|error| Error::io(&self.dir.directory(), error))?;
        }
        Ok(())
    }

    pub(super) async fn ensure_directory(&self, directory: &str) -> Result<(), Error> {
        if self.state.borrow().has_directory {
            return Ok(());
        }
        let failed = |error| Error::io(directory, error);
        self.disk.create_dir(directory).await.map_err(|error| Error::opening(directory, error))?;
        self.disk.sync_dir("").await.map_err(failed)?;
        if !self.dir.topic_id.is_zero() {
            if directory != METADATA_LOG {
                // Order: before the topic id, so that the frames of an earlier replica never count for this
                // one.
                lease::create(&*self.disk, directory, self.first_lease()).await?;
            }
            let path = format!("{directory}/{PARTITION_METADATA}");
            write_atomically(&*self.disk, &path, print_partition_metadata(self.dir.topic_id)).await?;
        }
        self.state.borrow_mut().has_directory = true;
        Ok(())
    }

    /// Returns the file of an unsealed segment. On first use, checks the file's length against the catalogue.
    pub(super) async fn open_file(&self, base_offset: i64) -> Result<Rc<dyn File>, Error> {
        if let Some(file) = self.ready_file(base_offset)? {
            return Ok(file);
        }
        // A concurrent second open would mistake the first one's new writes for corruption.
        let _running = self.start(Activity::Open).await?;
        if let Some(file) = self.ready_file(base_offset)? {
            return Ok(file);
        }
        let bytes = {
            let state = self.state.borrow();
            state.segment(base_offset).ok_or_else(|| segment_not_found(base_offset))?.written_bytes()
        };
        let path = self.path(base_offset, SegmentFile::Log);
        let file = self.disk.open(&path, Mode::Direct).await.map_err(|error| Error::opening(&path, error))?;
        let len = file.len().await.map_err(|error| Error::io(&path, error))?;
        if len != u64::from(bytes) {
            let position =
                usize::try_from(len.min(u64::from(bytes))).expect("a segment position fits in usize");
            let found = format!("the file has {len} bytes, but had {bytes} at the last clean shutdown");
            return Err(Corruption::new(position, found).at(&path));
        }
        let config = self.config();
        let loaded = self.indexes(&file, &path, base_offset, bytes).await?;
        let first_timestamp = first_timestamp(&*file, &path).await?;
        let mut state = self.state.borrow_mut();
        let segment = state.segment_mut(base_offset).ok_or_else(|| segment_not_found(base_offset))?;
        Ok(segment.attach_file(file, loaded, first_timestamp, &config))
    }

    /// Loads a segment's indexes from their files, or rebuilds them from its batches.
    pub(super) async fn indexes(
        &self,
        file: &Rc<dyn File>,
        path: &str,
        base_offset: i64,
        bytes: u32,
    ) -> Result<Indexes, Error> {
        let (config, directory) = (self.config(), self.dir.directory());
        if let Some(indexes) = read_indexes(&*self.disk, &directory, base_offset, &config).await? {
            return Ok(indexes);
        }
        let aborted = read_aborted(&*self.disk, &directory, base_offset).await?;
        let rebuilt = index_segment(file, path, base_offset, bytes, &config).await?;
        Ok(Indexes { aborted, ..rebuilt })
    }

    /// Rebuilds the offset index from the segment's batches, after a well-formed index file proved wrong.
    pub(super) async fn rebuild_indexes(&self, base_offset: i64) -> Result<(), Error> {
        let swaps = self.swap_count();
        let (file, is_open) = match self.is_open(base_offset) {
            true => (self.open_file(base_offset).await?, true),
            false => (Rc::clone(&self.reader(base_offset).await?.file), false),
        };
        let Some(extent) = self.state.borrow().segment_extent(base_offset) else { return Ok(()) };
        let path = self.path(base_offset, SegmentFile::Log);
        let rebuilt = index_segment(&file, &path, base_offset, extent.bytes, &self.config()).await?;
        let mut state = self.state.borrow_mut();
        if state.activities.swap_count() != swaps {
            return Ok(());
        }
        if !is_open {
            state.readers.put(Rc::new(Reader::new(base_offset, file, &rebuilt.offsets)));
        } else if let Some(open) = state.open_mut(base_offset) {
            // Batches appended meanwhile are not indexed, which is safe because an index may omit entries.
            open.indexes.offsets = rebuilt.offsets;
        }
        Ok(())
    }

    /// Loads a sealed segment's time index. It is rarely needed and so not cached.
    pub(super) async fn times(&self, base_offset: i64) -> Result<TimeIndex, Error> {
        let reader = self.reader(base_offset).await?;
        let extent =
            self.state.borrow().segment_extent(base_offset).ok_or_else(|| segment_not_found(base_offset))?;
        let path = self.path(base_offset, SegmentFile::Log);
        Ok(self.indexes(&reader.file, &path, base_offset, extent.bytes).await?.times)
    }

    /// Returns the file and offset index of a sealed segment.
    pub(super) async fn reader(&self, base_offset: i64) -> Result<Rc<Reader>, Error> {
        let (known, bytes, swaps) = {
            let mut state = self.state.borrow_mut();
            let bytes = state.segment(base_offset).map(|segment| segment.bytes);
            (
                state.readers.get(base_offset),
                bytes.ok_or_else(|| segment_not_found(base_offset))?,
                state.activities.swap_count(),
            )
        };
        if let Some(reader) = known {
            return Ok(reader);
        }
        let path = self.path(base_offset, SegmentFile::Log);
        let file = self.disk.open(&path, Mode::Direct).await.map_err(|error| Error::opening(&path, error))?;
        let indexes = self.indexes(&file, &path, base_offset, bytes).await?;
        let reader = Rc::new(Reader::new(base_offset, file, &indexes.offsets));
        let mut state = self.state.borrow_mut();
        // Do not cache a file that was opened while segments were being swapped.
        if state.segment(base_offset).is_some()
            && state.activities.swap_count() == swaps
            && !state.activities.has(Activity::Swap)
        {
            state.readers.put(Rc::clone(&reader));
        }
        Ok(reader)
    }
}

impl Segment {
    /// Attaches the opened file, and puts its loaded indexes before the entries added since the log was
    /// opened.
    fn attach_file(
        &mut self,
        file: Rc<dyn File>,
        loaded: Indexes,
        first_timestamp: i64,
        config: &LogConfig,
    ) -> Rc<dyn File> {
        let Some(open) = self.open.as_mut() else { return file };
        open.indexes.prepend(loaded, self.base_offset, config);
        open.age.set_first_timestamp(first_timestamp);
        open.on_disk = OnDisk::Ready(Rc::clone(&file));
        file
    }
}

fn segment_not_found(base_offset: i64) -> Error {
    Error::io(&segment_file_name(base_offset, SegmentFile::Log), io::ErrorKind::NotFound.into())
}

/// The distance between in-memory index entries of a sealed segment.
const READER_INTERVAL_BYTES: u32 = 64 << 10;
/// The number of sealed segments whose files and indexes one log keeps open.
const READERS_MAX: usize = 4;
