//! Reads what the metadata is made of, record by record: a snapshot, then the log behind it. In small steps: the log's
//! own controller does so, too, while it serves.

use std::rc::Rc;

use bytes::Bytes;
use cluster::metadata::MetadataRecord;
use cluster::metadata::control::Quorum;
use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;
use protocol::records::control::ControlRecord;
use reactor::host;
use storage::Error;
use storage::disk::{Class, Disk, Mode};
use storage::log::Log;

use super::ControllerError;
use super::snapshot::SnapshotId;
use crate::partition::records::{BATCH_BYTES_MAX, ReadError, STEP_NS, each_batch};

/// Hands on each record with its offset.
pub(super) struct History<F> {
    take: F,
    /// How many there were.
    pub(super) records: u64,
    /// Of the log's batches.
    pub(super) bytes: u64,
    pub(super) last_timestamp_ms: i64,
    /// What the quorum last wrote for itself.
    pub(super) quorum: Quorum,
    decompressor: Decompressor,
    began_ns: u64,
}

/// Where the reader is in a snapshot's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Before,
    Within,
    Behind,
}

impl<F: FnMut(MetadataRecord, i64) -> Result<(), ControllerError>> History<F> {
    pub(super) fn new(take: F) -> Self {
        Self {
            take,
            records: 0,
            bytes: 0,
            last_timestamp_ms: 0,
            quorum: Quorum::default(),
            decompressor: Decompressor::new(),
            began_ns: host().now_ns(),
        }
    }

    /// All of a snapshot, as if it were one record at the offset before its end. [`ControllerError::Torn`] if it is
    /// not whole.
    pub(super) async fn snapshot(&mut self, disk: &dyn Disk, id: SnapshotId) -> Result<(), ControllerError> {
        self.file(disk, &id.path(), id.offset - 1).await
    }

    /// As `snapshot`, of any file that is made like one.
    pub(super) async fn file(
        &mut self,
        disk: &dyn Disk,
        path: &str,
        offset: i64,
    ) -> Result<(), ControllerError> {
        let torn = |why: &str| ControllerError::Torn { path: path.to_owned(), why: why.to_owned() };
        let failed = |error| Error::io(path, error);
        let file = disk.open(path, Mode::Buffered).await.map_err(failed)?;
        let len = file.len().await.map_err(failed)?;
        let (mut position, mut window, mut part) = (0, WINDOW_BYTES, Part::Before);
        while position < len {
            let bytes: Bytes = file.read_at(position, window, Class::Background).await.map_err(failed)?;
            let mut walk = batches(&bytes);
            let mut read = 0;
            for batch in &mut walk {
                let batch = batch.map_err(|error| torn(&error.to_string()))?;
                part = part.after(&batch).ok_or_else(|| torn("its header or footer is missing"))?;
                self.batch(&batch, Some(offset)).await?;
                read += batch.batch_len();
            }
            position += read as u64;
            // A batch that is larger than the window; it is never larger than the file.
            window = if read > 0 { WINDOW_BYTES } else { window * 2 };
            if read == 0 && bytes.len() as u64 >= len - position {
                return Err(torn("it ends within a batch"));
            }
        }
        if part == Part::Behind { Ok(()) } else { Err(torn("its end is missing")) }
    }

    /// The log from one offset to another.
    pub(super) async fn log(&mut self, log: &Rc<Log>, from: i64, to: i64) -> Result<(), ControllerError> {
        let each = async |batch: &BatchView<'_>| {
            self.bytes += batch.batch_len() as u64;
            self.last_timestamp_ms = batch.max_timestamp();
            self.batch(batch, None).await
        };
        each_batch(log, from, to, each).await
    }

    /// `at`: the offset of all its records, if not their own.
    pub(super) async fn batch(
        &mut self,
        batch: &BatchView<'_>,
        at: Option<i64>,
    ) -> Result<(), ControllerError> {
        let damaged = |why: String| ReadError::Batch { offset: batch.base_offset(), why };
        let mut decompressor = std::mem::take(&mut self.decompressor);
        let records = batch.records(&mut decompressor, BATCH_BYTES_MAX);
        for record in records.map_err(|error| damaged(error.to_string()))? {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            if batch.is_control() {
                self.quorum.note(record.key.unwrap_or_default(), record.value.unwrap_or_default());
                continue;
            }
            let offset = at.unwrap_or_else(|| batch.offset_of(&record));
            let decoded = MetadataRecord::from_bytes(record.value.unwrap_or_default());
            let decoded = decoded.map_err(|why| ControllerError::Record { offset, why: why.to_string() })?;
            (self.take)(decoded, offset)?;
            self.records += 1;
            if host().now_ns() - self.began_ns > STEP_NS {
                host().breathe().await;
                self.began_ns = host().now_ns();
            }
        }
        self.decompressor = decompressor;
        Ok(())
    }
}

impl Part {
    /// Where the reader is behind a batch; none if it does not belong there.
    fn after(self, batch: &BatchView<'_>) -> Option<Self> {
        let mut decompressor = Decompressor::new();
        let first = match batch.is_control() {
            true => batch.records(&mut decompressor, BATCH_BYTES_MAX).ok()?.next()?.ok(),
            false => None,
        };
        match (self, first.and_then(|record| ControlRecord::decode(&record).ok())) {
            (Self::Before, Some(ControlRecord::SnapshotHeader(_))) => Some(Self::Within),
            (Self::Within, Some(ControlRecord::SnapshotFooter(_))) => Some(Self::Behind),
            (Self::Within, _) => Some(Self::Within),
            _ => None,
        }
    }
}

const WINDOW_BYTES: usize = 1 << 20;
