//! Lazy access to a log's files: a segment file is created by its first flush and opened on first use.

use std::io;
use std::rc::Rc;

use super::Log;
use super::activity::Activity;
use crate::Error;
use crate::cache::OpenFile;
use crate::checkpoint::print_partition_metadata;
use crate::disk::{Class, File, Mode};
use crate::format::{Corruption, METADATA_LOG, PARTITION_METADATA, SegmentFile, segment_file_name};
use crate::lease;
use crate::recovery::scan::{first_timestamp, index_segment};
use crate::segment::index_files::read_aborted;
use crate::segment::{Indexes, OnDisk, PaddedFile, Segment};
use crate::syncer::Syncer;

impl Log {
    /// Prepares a segment's file for writing: creates or opens it, and loads its last partial block.
    pub(super) async fn prepare_file(&self, base_offset: i64) -> Result<(), Error> {
        let is_new = self.lacks_file(base_offset);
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
        if let Some(file) = self.ready_file(base_offset)? {
            return Ok(file);
        }
        let syncer = self.syncer().deferring_dirs();
        let file = self.create_unsynced(base_offset, &syncer).await?;
        self.finish_creation(base_offset, &file, &syncer).await.map(|()| file)
    }

    fn ready_file(&self, base_offset: i64) -> Result<Option<Rc<dyn File>>, Error> {
        let state = self.state.borrow();
        let segment = state.segment(base_offset).ok_or_else(|| segment_not_found(base_offset))?;
        Ok(segment.open.as_ref().and_then(|open| open.on_disk.file()))
    }

    /// The first half of [`Self::create`]. Other changes to the directory can share the second half's fsync.
    pub(super) async fn create_unsynced(
        &self,
        base_offset: i64,
        syncer: &Syncer<'_>,
    ) -> Result<Rc<dyn File>, Error> {
        assert!(self.is_running(Activity::Open), "one task creates a log's files at a time");
        // Order: the existence of a segment file implies that all earlier data is on stable storage.
        // Trimming fsyncs too, and usually leaves nothing for the last step.
        self.write_durable().await?;
        self.trim_before(base_offset).await?;
        self.sync_durable().await?;
        self.create_directory_unsynced(syncer).await?;
        if self.state.borrow().segments.get(1).is_some_and(|second| second.base_offset == base_offset) {
            // Order: with a second file, only the epochs show where a log without a catalogue entry starts
            // (`missing.rs`). A failure must not stop appends; the epochs' own job reports it.
            let _ = self.save_epochs(syncer).await;
        }
        let path = self.path(base_offset, SegmentFile::Log);
        let failed = |error| Error::io(&path, error);
        let file =
            self.disk.open(&path, Mode::DirectCreate).await.map_err(|error| Error::opening(&path, error))?;
        if file.len().await.map_err(failed)? > 0 {
            // The log was opened from an outdated catalogue entry. Recovery finds these records.
            return Err(Corruption::new(0, "a new segment's file exists already, and is not empty").at(&path));
        }
        syncer.add_dir(&self.dir.directory());
        Ok(file)
    }

    pub(super) async fn finish_creation(
        &self,
        base_offset: i64,
        file: &Rc<dyn File>,
        syncer: &Syncer<'_>,
    ) -> Result<(), Error> {
        // Order: only a file that survives a power loss takes batches, or appears in the catalogue.
        syncer
            .sync_dirs()
            .await
            .map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
        let mut state = self.state.borrow_mut();
        state.has_directory = true;
        if let Some(open) = state.open_mut(base_offset) {
            open.on_disk = OnDisk::Ready(Rc::clone(file));
        }
        Ok(())
    }

    /// Truncates earlier segments to their content. After a crash, Apache Kafka treats zeros after a
    /// segment's last batch as corruption and deletes all later segments.
    async fn trim_before(&self, base_offset: i64) -> Result<(), Error> {
        let (unsynced, swaps) = (self.state.borrow().first_unsynced(base_offset), self.swap_count());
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
        if let Some((trimmed, _, mark)) = unsynced {
            self.fenced().map_or(Ok(()), Err)?;
            self.record_sync(trimmed, mark, swaps);
        }
        Ok(())
    }

    pub(super) async fn ensure_directory(&self, syncer: &Syncer<'_>) -> Result<(), Error> {
        self.create_directory_unsynced(syncer).await?;
        syncer.sync_dirs().await.map_err(|error| Error::io(&self.dir.directory(), error))?;
        self.state.borrow_mut().has_directory = true;
        Ok(())
    }

    async fn create_directory_unsynced(&self, syncer: &Syncer<'_>) -> Result<(), Error> {
        if self.state.borrow().has_directory {
            return Ok(());
        }
        let directory = &self.dir.directory();
        self.disk.create_dir(directory).await.map_err(|error| Error::opening(directory, error))?;
        syncer.add_dir("");
        if !self.dir.topic_id.is_zero() {
            if directory != METADATA_LOG {
                // Order: before the topic id, so that the frames of an earlier replica never count for this
                // one.
                lease::create(&*self.disk, directory, self.first_lease()).await?;
            }
            let path = format!("{directory}/{PARTITION_METADATA}");
            syncer.write_atomically(&path, print_partition_metadata(self.dir.topic_id)).await?;
        }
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
        let loaded = match self.index_files(base_offset).read_ends(i64::MAX, &self.config()).await? {
            Some(ends) if ends.indexes.offsets.last().is_none_or(|(_, position)| position < bytes) => {
                ends.indexes
            }
            _ => self.indexes_from_batches(&file, &path, base_offset, bytes).await?,
        };
        let known = self.state.borrow_mut().open_mut(base_offset).map(|open| open.age.first_timestamp());
        let first_timestamp = match known {
            Some(known @ 1..) => known,
            _ => first_timestamp(&*file, &path).await?,
        };
        let mut state = self.state.borrow_mut();
        let segment = state.segment_mut(base_offset).ok_or_else(|| segment_not_found(base_offset))?;
        Ok(segment.attach_file(file, loaded, first_timestamp))
    }

    /// Builds a segment's offset and time indexes from its batches, and loads its aborted transactions.
    pub(super) async fn indexes_from_batches(
        &self,
        file: &Rc<dyn File>,
        path: &str,
        base_offset: i64,
        bytes: u32,
    ) -> Result<Indexes, Error> {
        let (config, directory) = (self.config(), self.dir.directory());
        let aborted = read_aborted(&*self.disk, &directory, base_offset).await?;
        let rebuilt = index_segment(file, path, base_offset, bytes, &config).await?;
        Ok(Indexes { aborted, ..rebuilt })
    }

    /// Returns the file of any segment, for reading.
    pub(super) async fn segment_file(&self, base_offset: i64) -> Result<Rc<dyn File>, Error> {
        if self.is_open(base_offset) {
            return self.open_file(base_offset).await;
        }
        Ok(Rc::clone(&self.cached_file(base_offset, SegmentFile::Log).await?.file))
    }

    /// Opens a sealed segment or an index through the core's cache.
    pub(super) async fn cached_file(
        &self,
        base_offset: i64,
        kind: SegmentFile,
    ) -> Result<Rc<OpenFile>, Error> {
        let is_in_log = || self.state.borrow().segment(base_offset).is_some();
        if !is_in_log() {
            return Err(segment_not_found(base_offset));
        }
        let (id, swaps) = (self.cache.file_id(base_offset, kind), self.swap_count());
        if let Some(file) = self.cache.file(id) {
            return Ok(file);
        }
        let path = self.path(base_offset, kind);
        let mode = if kind == SegmentFile::Log { Mode::Direct } else { Mode::Buffered };
        let opened = self.disk.open(&path, mode).await.map_err(|error| Error::opening(&path, error));
        if opened.as_ref().is_err_and(Error::is_transient) {
            self.cache.release_descriptors();
        }
        let file = Rc::new(OpenFile::new(id, opened?));
        if is_in_log() && self.is_unswapped(swaps) {
            self.cache.insert_file(Rc::clone(&file));
        }
        Ok(file)
    }
}

impl Segment {
    /// Attaches the opened file, and puts its loaded indexes before the entries added since the log was
    /// opened.
    fn attach_file(&mut self, file: Rc<dyn File>, loaded: Indexes, first_timestamp: i64) -> Rc<dyn File> {
        let Some(open) = self.open.as_mut() else { return file };
        open.indexes.prepend(loaded);
        open.age.set_first_timestamp(first_timestamp);
        open.on_disk = OnDisk::Ready(Rc::clone(&file));
        file
    }
}

fn segment_not_found(base_offset: i64) -> Error {
    Error::io(&segment_file_name(base_offset, SegmentFile::Log), io::ErrorKind::NotFound.into())
}
