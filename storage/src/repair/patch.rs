//! Writes a copy of a segment in which some parts are replaced.

use std::rc::Rc;

use super::replacement::temp_path;
use crate::Error;
use crate::disk::{Class, Disk, File, Mode, Sync};
use crate::format::{SegmentFile, segment_file_name};
use crate::verify::{LogLayout, READ_BYTES, SegmentLayout, read_tolerantly};

pub(super) struct Patch<'a> {
    disk: &'a dyn Disk,
    segment: SegmentLayout,
    original_path: String,
    path: String,
    /// Nothing is copied before the first part is replaced.
    files: Option<Files>,
    /// What follows the `written` bytes.
    pending: Vec<u8>,
    written: u32,
}

struct Files {
    /// `None` if it is missing or cannot be opened.
    original: Option<Rc<dyn File>>,
    copy: Rc<dyn File>,
}

impl<'a> Patch<'a> {
    pub(super) fn new(disk: &'a dyn Disk, layout: &LogLayout, segment: SegmentLayout) -> Self {
        let path = temp_path(layout, &segment_file_name(segment.base_offset, SegmentFile::Log));
        let original_path = layout.path(segment.base_offset, SegmentFile::Log);
        Self { disk, segment, original_path, path, files: None, pending: Vec::new(), written: 0 }
    }

    pub(super) fn segment(&self) -> SegmentLayout {
        self.segment
    }

    /// Call it in the order of the positions.
    pub(super) async fn write_at(&mut self, position: u32, batch: &[u8]) -> Result<(), Error> {
        if self.files.is_none() {
            self.files = Some(self.open().await?);
        }
        self.copy_until(position).await?;
        assert_eq!(self.end(), position, "replaced parts do not overlap");
        self.pending.extend_from_slice(batch);
        self.write_full_buffers().await
    }

    /// Makes the copy durable, and returns its size. `None` if nothing was replaced.
    pub(super) async fn finish(mut self) -> Result<Option<u32>, Error> {
        let Some(copy) = self.files.as_ref().map(|it| it.copy.clone()) else { return Ok(None) };
        self.copy_until(self.segment.bytes).await?;
        let bytes = self.end();
        self.write(self.pending.len()).await?;
        let failed = |error| Error::io(&self.path, error);
        copy.truncate(bytes.into()).await.map_err(failed)?;
        copy.sync().await.map_err(failed)?;
        Ok(Some(bytes))
    }

    async fn open(&self) -> Result<Files, Error> {
        if self
            .disk
            .space()
            .is_ok_and(|it| it.total_bytes > 0 && it.free_bytes / 2 < self.segment.bytes.into())
        {
            return Err(Error::Full);
        }
        let opened = self.disk.open(&self.original_path, Mode::Direct).await;
        let original = match opened.map_err(|error| Error::opening(&self.original_path, error)) {
            Err(error) if error.damaged_file().is_some() => None,
            opened => Some(opened?),
        };
        let failed = |error| Error::opening(&self.path, error);
        let copy = self.disk.open(&self.path, Mode::DirectCreate).await.map_err(failed)?;
        copy.truncate(0).await.map_err(failed)?;
        Ok(Files { original, copy })
    }

    fn end(&self) -> u32 {
        self.written + self.pending.len() as u32
    }

    async fn copy_until(&mut self, position: u32) -> Result<(), Error> {
        let (original, mut unreadable) = (self.files.as_ref().and_then(|it| it.original.clone()), Vec::new());
        while self.end() < position {
            let range = self.end()..position.min((self.end() + 1).next_multiple_of(READ_BYTES));
            match &original {
                Some(file) => read_tolerantly(&**file, range, &mut self.pending, &mut unreadable)
                    .await
                    .map_err(|error| Error::io(&self.original_path, error))?,
                None => self.pending.resize(self.pending.len() + range.len(), 0),
            }
            self.write_full_buffers().await?;
        }
        Ok(())
    }

    async fn write_full_buffers(&mut self) -> Result<(), Error> {
        while self.pending.len() >= WRITE_BYTES {
            self.write(WRITE_BYTES).await?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: usize) -> Result<(), Error> {
        let Some(files) = self.files.as_ref().filter(|_| bytes > 0) else { return Ok(()) };
        let mut buffer = self.disk.buffer(bytes);
        buffer.extend(&self.pending[..bytes]);
        buffer.pad_to_block();
        // A later flush of the device would make appends wait for all of the copy at once.
        let writing =
            files.copy.write_at(self.written.into(), buffer.freeze(), Sync::Durable, Class::Background);
        writing.await.map_err(|error| Error::io(&self.path, error))?;
        self.pending.drain(..bytes);
        self.written += bytes as u32;
        Ok(())
    }
}

const WRITE_BYTES: usize = 1 << 20;
