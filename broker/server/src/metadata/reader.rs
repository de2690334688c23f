//! Reads metadata record by record: a snapshot, then the log after it. The reader yields often, because the
//! controller also uses it while serving requests.

use std::rc::Rc;

use bytes::Bytes;
use cluster::metadata::MetadataRecord;
use cluster::metadata::control::Quorum;
use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;
use protocol::records::control::ControlRecord;
use reactor::budget;
use storage::Error;
use storage::disk::{Class, Disk, Mode};
use storage::log::Log;

use super::ControllerError;
use super::snapshot::SnapshotId;
use crate::partition::records::{BATCH_BYTES_MAX, ReadError, for_each_batch};

/// Passes each metadata record and its offset to a callback.
pub(super) struct MetadataReader<F> {
    on_record: F,
    /// The number of records read.
    pub(super) records: u64,
    /// The size of the log batches read.
    pub(super) bytes: u64,
    pub(super) last_timestamp_ms: i64,
    /// The quorum's state according to the control records read so far.
    pub(super) quorum: Quorum,
    decompressor: Decompressor,
}

/// The reader's position in a snapshot file, relative to its header and footer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SnapshotSection {
    BeforeHeader,
    Body,
    AfterFooter,
}

impl<F: FnMut(MetadataRecord, i64) -> Result<(), ControllerError>> MetadataReader<F> {
    pub(super) fn new(on_record: F) -> Self {
        Self {
            on_record,
            records: 0,
            bytes: 0,
            last_timestamp_ms: 0,
            quorum: Quorum::default(),
            decompressor: Decompressor::new(),
        }
    }

    /// Reads a snapshot. All its records get the last offset that it covers. Fails with
    /// [`ControllerError::CorruptSnapshot`] if the file is incomplete or corrupt.
    pub(super) async fn read_snapshot(
        &mut self,
        disk: &dyn Disk,
        id: SnapshotId,
    ) -> Result<(), ControllerError> {
        self.file(disk, &id.path(), id.offset - 1).await
    }

    /// Like `read_snapshot`, for any file in the snapshot format.
    pub(super) async fn file(
        &mut self,
        disk: &dyn Disk,
        path: &str,
        offset: i64,
    ) -> Result<(), ControllerError> {
        let corrupt =
            |why: &str| ControllerError::CorruptSnapshot { path: path.to_owned(), why: why.to_owned() };
        let failed = |error| Error::io(path, error);
        let file = disk.open(path, Mode::Buffered).await.map_err(failed)?;
        let len = file.len().await.map_err(failed)?;
        let (mut position, mut window, mut section) = (0, WINDOW_BYTES, SnapshotSection::BeforeHeader);
        while position < len {
            let bytes: Bytes = file.read_at(position, window, Class::Background).await.map_err(failed)?;
            let mut iter = batches(&bytes);
            let mut read = 0;
            for batch in &mut iter {
                let batch = batch.map_err(|error| corrupt(&error.to_string()))?;
                section = section.after(&batch).ok_or_else(|| corrupt("the header or footer is missing"))?;
                self.batch(&batch, Some(offset)).await?;
                read += batch.batch_len();
            }
            position += read as u64;
            // Grow the window for a batch that does not fit. A valid batch is never larger than the file.
            window = if read > 0 { WINDOW_BYTES } else { window * 2 };
            if read == 0 && bytes.len() as u64 >= len - position {
                return Err(corrupt("the file ends within a batch"));
            }
        }
        if section == SnapshotSection::AfterFooter { Ok(()) } else { Err(corrupt("the footer is missing")) }
    }

    /// Reads the log from offset `from` up to `to`.
    pub(super) async fn log(&mut self, log: &Rc<Log>, from: i64, to: i64) -> Result<(), ControllerError> {
        let each = async |batch: &BatchView<'_>| {
            self.bytes += batch.batch_len() as u64;
            self.last_timestamp_ms = batch.max_timestamp();
            self.batch(batch, None).await
        };
        for_each_batch(log, from, to, each).await
    }

    /// Reads one batch. If `fixed_offset` is set, it replaces the offsets of all records.
    pub(super) async fn batch(
        &mut self,
        batch: &BatchView<'_>,
        fixed_offset: Option<i64>,
    ) -> Result<(), ControllerError> {
        let corrupt = |why: String| ReadError::Batch { offset: batch.base_offset(), why };
        let mut decompressor = std::mem::take(&mut self.decompressor);
        let records = batch.records(&mut decompressor, BATCH_BYTES_MAX);
        for record in records.map_err(|error| corrupt(error.to_string()))? {
            let record = record.map_err(|error| corrupt(error.to_string()))?;
            if batch.is_control() {
                self.quorum.apply(record.key.unwrap_or_default(), record.value.unwrap_or_default());
                continue;
            }
            let offset = fixed_offset.unwrap_or_else(|| batch.offset_of(&record));
            let decoded = MetadataRecord::from_bytes(record.value.unwrap_or_default());
            let decoded = decoded.map_err(|why| ControllerError::Record { offset, why: why.to_string() })?;
            (self.on_record)(decoded, offset)?;
            self.records += 1;
            budget::yield_if_spent().await;
        }
        self.decompressor = decompressor;
        Ok(())
    }
}

impl SnapshotSection {
    /// Returns the position after `batch`, or `None` if the batch is not valid here.
    fn after(self, batch: &BatchView<'_>) -> Option<Self> {
        let mut decompressor = Decompressor::new();
        let first = match batch.is_control() {
            true => batch.records(&mut decompressor, BATCH_BYTES_MAX).ok()?.next()?.ok(),
            false => None,
        };
        match (self, first.and_then(|record| ControlRecord::decode(&record).ok())) {
            (Self::BeforeHeader, Some(ControlRecord::SnapshotHeader(_))) => Some(Self::Body),
            (Self::Body, Some(ControlRecord::SnapshotFooter(_))) => Some(Self::AfterFooter),
            (Self::Body, _) => Some(Self::Body),
            _ => None,
        }
    }
}

const WINDOW_BYTES: usize = 1 << 20;
