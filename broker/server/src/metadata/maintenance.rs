//! Bounds the size of the metadata log by Kafka's rules: takes snapshots and deletes the segments that they
//! cover.
//!
//! A controller writes a clone of its committed state. Otherwise a snapshot is built from what a startup
//! would read: the previous snapshot and the log after it. Either is consistent even though commands continue
//! to be decided. It is read and written in small steps, so nothing waits for it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use cluster::metadata::control::{ControlRecord, Quorum, snapshot_footer, snapshot_header};
use cluster::metadata::{Image, MetadataRecord};
use config::metadata_log::MetadataLog;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::{Pool, host};
use storage::Error;
use storage::disk::{Class, Disk, File, Mode, Sync};
use storage::format::METADATA_LOG;
use storage::log::Log;

use super::ControllerError;
use super::reader::MetadataReader;
use super::snapshot::{MetadataDirListing, SnapshotId, remove_unfinished};
use crate::partition::maintenance_report;

/// Tracks the log's growth since the last snapshot and when the next snapshot is due.
pub(super) struct MetadataMaintenance {
    disk: Rc<dyn Disk>,
    log: Rc<Log>,
    config: MetadataLog,
    /// The newest valid snapshot.
    last_snapshot: Cell<Option<SnapshotId>>,
    /// The size of the log after that snapshot.
    new_bytes: Cell<u64>,
    last_snapshot_ns: Cell<u64>,
    /// When retention was last checked.
    retention_checked_ns: Cell<Option<u64>>,
    /// An offset at which the log could not be read. A snapshot of the state in memory takes its place.
    unreadable_offset: Cell<Option<i64>>,
}

/// The newest valid snapshot found at startup.
pub(super) struct NewestSnapshot {
    pub(super) id: Option<SnapshotId>,
    /// Newer snapshots that are incomplete or corrupt.
    pub(super) corrupt_ids: Vec<SnapshotId>,
    /// The size of the log after the snapshot.
    pub(super) new_bytes: u64,
}

/// The highest offset that a snapshot may cover now.
pub(super) struct SnapshotPoint {
    pub(super) offset: i64,
    /// The metadata below that offset, if the caller has it.
    pub(super) contents: Option<SnapshotContents>,
}

pub(super) struct SnapshotContents {
    pub(super) image: Image,
    pub(super) quorum: Quorum,
    pub(super) last_timestamp_ms: i64,
}

impl MetadataMaintenance {
    pub(super) async fn new(
        disk: Rc<dyn Disk>,
        log: Rc<Log>,
        config: MetadataLog,
        newest: NewestSnapshot,
    ) -> Result<Self, Error> {
        for corrupt_ids in newest.corrupt_ids {
            let path = corrupt_ids.path();
            disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
        }
        Ok(Self {
            disk,
            log,
            config,
            last_snapshot: Cell::new(newest.id),
            new_bytes: Cell::new(newest.new_bytes),
            last_snapshot_ns: Cell::new(host().now_ns()),
            retention_checked_ns: Cell::new(None),
            unreadable_offset: Cell::new(None),
        })
    }

    pub(super) fn newest(&self) -> Option<SnapshotId> {
        self.last_snapshot.get()
    }

    /// Records a snapshot fetched from the controller; the log continues after it.
    pub(super) fn record_snapshot(&self, id: SnapshotId) {
        self.last_snapshot.set(Some(id));
        self.new_bytes.set(0);
        self.last_snapshot_ns.set(host().now_ns());
    }

    pub(super) fn record_appended(&self, bytes: usize) {
        self.new_bytes.set(self.new_bytes.get() + bytes as u64);
    }

    pub(super) fn record_unreadable(&self, offset: i64) {
        self.unreadable_offset.update(|it| it.max(Some(offset)));
    }

    /// The end of the newest snapshot, once after it has come to cover an unreadable offset.
    pub(super) fn take_readable_start(&self) -> Option<i64> {
        let end_offset = self.newest()?.offset;
        self.unreadable_offset.get().filter(|it| *it < end_offset)?;
        self.unreadable_offset.take().map(|_| end_offset)
    }

    fn is_due(&self) -> bool {
        if self
            .unreadable_offset
            .get()
            .is_some_and(|offset| self.newest().is_none_or(|it| it.offset <= offset))
        {
            return true;
        }
        let waited_ms = (host().now_ns() - self.last_snapshot_ns.get()) / 1_000_000;
        let has_waited = self.config.snapshot_interval_ms.is_some_and(|interval_ms| waited_ms >= interval_ms);
        self.new_bytes.get() >= self.config.bytes_between_snapshots
            || (has_waited && self.new_bytes.get() > 0)
    }
}

impl MetadataMaintenance {
    /// Runs the maintenance that is due.
    pub(super) async fn run_due(&self, snapshot_point: impl AsyncFn() -> SnapshotPoint) {
        if let Err(error) = self.try_run_due(snapshot_point).await
            && self.log.fenced().is_none()
        {
            tracing::warn!(%error, "failed to snapshot or trim the metadata log; it keeps growing until a retry succeeds");
            host().sleep(RETRY_BACKOFF).await;
        }
    }

    async fn try_run_due(
        &self,
        snapshot_point: impl AsyncFn() -> SnapshotPoint,
    ) -> Result<(), ControllerError> {
        if self.is_due() {
            let (last_snapshot, new_bytes, point) =
                (self.last_snapshot.get(), self.new_bytes.get(), snapshot_point().await);
            if last_snapshot.map_or(0, |last_snapshot| last_snapshot.offset) < point.offset
                && let Some(id) = self.take_snapshot(last_snapshot, point).await?
            {
                // A newer snapshot may have been fetched meanwhile.
                if self.last_snapshot.get() == last_snapshot {
                    self.last_snapshot.set(Some(id));
                    self.new_bytes.set(self.new_bytes.get() - new_bytes);
                    self.last_snapshot_ns.set(host().now_ns());
                    self.retention_checked_ns.set(None);
                }
            }
        }
        let now_ns = host().now_ns();
        let retention_checked_ns = self.retention_checked_ns.get();
        if retention_checked_ns.is_none_or(|retention_checked_ns| {
            now_ns - retention_checked_ns >= RETENTION_CHECK_INTERVAL.as_nanos() as u64
        }) {
            self.retention_checked_ns.set(Some(now_ns));
            self.remove_old().await?;
        }
        if self.log.next_sweep_ms().is_some() {
            self.log.sweep(host().wall_ms()).await?;
        }
        Ok(())
    }

    /// Takes none if `offset` is inside a metadata transaction, whose records the snapshot would lose, or if
    /// one was fetched since `last_snapshot`: its newer state must not be stored under `offset`.
    async fn take_snapshot(
        &self,
        last_snapshot: Option<SnapshotId>,
        SnapshotPoint { offset, contents }: SnapshotPoint,
    ) -> Result<Option<SnapshotId>, ControllerError> {
        if self.last_snapshot.get() != last_snapshot {
            return Ok(None);
        }
        let disk = &*self.disk;
        let epoch = self.log.epoch_at(offset - 1).or_else(|| self.log.latest_epoch());
        let id = SnapshotId { offset, epoch: epoch.unwrap_or(0) };
        let SnapshotContents { image, quorum, last_timestamp_ms } = match contents {
            Some(contents) => contents,
            None => self.read_contents(last_snapshot, offset).await?,
        };
        // A fetched snapshot may have replaced the log while it was being read.
        if image.is_in_transaction() || self.last_snapshot.get() != last_snapshot {
            return Ok(None);
        }
        remove_unfinished(disk).await?;
        let written = write(disk, id, &image, &quorum, last_timestamp_ms).await;
        // Dropping a large image is slow, so a helper thread does it.
        host().offload_to(Pool::Worker, Box::new(move || drop(image))).await;
        if written.is_err() {
            // The partial file may be what filled the disk.
            remove_unfinished(disk).await?;
        }
        written.map(|()| Some(id))
    }

    async fn read_contents(
        &self,
        last_snapshot: Option<SnapshotId>,
        offset: i64,
    ) -> Result<SnapshotContents, ControllerError> {
        let mut image = Image::new("");
        let (quorum, last_timestamp_ms) = {
            let mut reader = MetadataReader::new(|record: MetadataRecord, at| Ok(image.apply(&record, at)?));
            if let Some(last_snapshot) = last_snapshot {
                reader.read_snapshot(&*self.disk, last_snapshot).await?;
            }
            let from =
                last_snapshot.map_or(0, |last_snapshot| last_snapshot.offset).max(self.log.start_offset());
            reader.log(&self.log, from, offset).await?;
            (reader.quorum, reader.last_timestamp_ms)
        };
        Ok(SnapshotContents { image, quorum, last_timestamp_ms })
    }

    /// Deletes old snapshots and segments that exceed the retention size or age. The newest snapshot and the
    /// log after it always stay.
    async fn remove_old(&self) -> Result<(), ControllerError> {
        let now_ms = host().wall_ms();
        let directory = MetadataDirListing::read(&*self.disk).await?;
        let mut remaining = &directory.snapshots[..];
        while let [oldest, next, ..] = remaining {
            let bytes = self.log.size_bytes() + remaining.iter().map(|snapshot| snapshot.bytes).sum::<u64>();
            let is_large = self.config.retention_bytes.is_some_and(|bytes_max| bytes > bytes_max);
            let age_ms = now_ms.saturating_sub(oldest.modified_ms);
            if !is_large && self.config.retention_ms.is_none_or(|retention_ms| age_ms <= retention_ms) {
                break;
            }
            // Order: the log after the next snapshot stays, so there is never a gap.
            self.log.delete_before(next.id.offset, now_ms)?;
            let path = oldest.id.path();
            self.disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
            remaining = &remaining[1..];
        }
        if remaining.len() < directory.snapshots.len() || self.log.segments().len() > 1 {
            self.log.retry_maintenance();
            self.log.maintain().await;
            maintenance_report::report(&self.log);
        }
        Ok(())
    }
}

/// Writes a snapshot under a temporary name and renames it, so that a file with the final name is always
/// complete.
async fn write(
    disk: &dyn Disk,
    id: SnapshotId,
    image: &Image,
    quorum: &Quorum,
    last_timestamp_ms: i64,
) -> Result<(), ControllerError> {
    let (path, unfinished) = (id.path(), id.unfinished_path());
    let failed = |error| Error::io(&path, error);
    let file = disk.open(&unfinished, Mode::BufferedCreate).await.map_err(failed)?;
    let mut writer = SnapshotWriter {
        file,
        id,
        position: 0,
        next_offset: 0,
        now_ms: host().wall_ms(),
        started_ns: host().now_ns(),
    };
    writer.write_control(&snapshot_header(last_timestamp_ms, quorum)).await.map_err(failed)?;
    writer.write_records(image).await.map_err(failed)?;
    writer.write_control(&[snapshot_footer()]).await.map_err(failed)?;
    writer.file.sync().await.map_err(failed)?;
    disk.rename(&unfinished, &path).await.map_err(failed)?;
    disk.sync_dir(METADATA_LOG).await.map_err(failed)?;
    Ok(())
}

struct SnapshotWriter {
    file: Rc<dyn File>,
    id: SnapshotId,
    position: u64,
    next_offset: i64,
    now_ms: i64,
    started_ns: u64,
}

impl SnapshotWriter {
    fn batch(&self, control: bool) -> BatchBuilder {
        let (base_offset, leader_epoch) = (self.next_offset, self.id.epoch);
        BatchBuilder::new(BatchHeader { base_offset, leader_epoch, control, ..BatchHeader::default() })
    }

    async fn write_control(&mut self, records: &[ControlRecord]) -> std::io::Result<()> {
        let mut batch = self.batch(true);
        for record in records {
            batch.append(self.now_ms, Some(&record.key), Some(&record.value), &[]).expect(BATCH_FITS);
        }
        self.write_batch(batch).await
    }

    async fn write_records(&mut self, image: &Image) -> std::io::Result<()> {
        let metadata_version = image.metadata_version();
        let mut batch = self.batch(false);
        for mut record in image.records() {
            record.lower_to(metadata_version);
            let value = record.to_bytes_of(metadata_version);
            batch.append(self.now_ms, None, Some(&value), &[]).expect(BATCH_FITS);
            if batch.uncompressed_bytes() >= BATCH_BYTES {
                self.write_batch(batch).await?;
                batch = self.batch(false);
            }
            if host().now_ns() - self.started_ns > STEP_NS {
                host().yield_as(Class::Background).await;
                self.started_ns = host().now_ns();
            }
        }
        if batch.is_empty() { Ok(()) } else { self.write_batch(batch).await }
    }

    async fn write_batch(&mut self, batch: BatchBuilder) -> std::io::Result<()> {
        self.next_offset += i64::from(batch.count());
        let bytes = Bytes::from(batch.build().expect(BATCH_FITS));
        let position = self.position;
        self.position += bytes.len() as u64;
        self.file.write_at(position, bytes, Sync::Later, Class::Background).await
    }
}

const BATCH_FITS: &str = "batches are written long before they are full";
/// Writing a snapshot yields to the core's other tasks after this long.
const STEP_NS: u64 = 50_000;
const BATCH_BYTES: usize = 64 << 10;
const RETENTION_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_secs(60);
