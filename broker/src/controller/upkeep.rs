//! Bounds the size of the metadata log by Kafka's rules: takes snapshots and deletes the segments that they
//! cover.
//!
//! A snapshot is built from what a startup would read: the previous snapshot and the log after it. It is
//! therefore consistent even though commands continue to be decided. It is read and written in small steps,
//! so nothing waits for it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use cluster::metadata::control::{ControlRecord, Quorum, foot_of_snapshot, head_of_snapshot};
use cluster::metadata::{Image, MetadataRecord};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;
use storage::Error;
use storage::disk::{Class, Disk, File, Mode, Sync};
use storage::format::METADATA_LOG;
use storage::log::Log;

use super::history::History;
use super::snapshot::{Folder, SnapshotId, remove_unfinished};
use super::{Controller, ControllerError};
use crate::config::metadata_log::MetadataLog;
use crate::partition::late;
use crate::partition::records::STEP_NS;

/// Tracks the log's growth since the last snapshot and when the next snapshot is due.
pub(super) struct Upkeep {
    disk: Rc<dyn Disk>,
    log: Rc<Log>,
    rules: MetadataLog,
    /// The newest valid snapshot.
    last: Cell<Option<SnapshotId>>,
    /// The size of the log after that snapshot.
    new_bytes: Cell<u64>,
    since_ns: Cell<u64>,
    /// When retention was last checked.
    looked_ns: Cell<Option<u64>>,
}

/// The newest valid snapshot found at startup.
pub(super) struct Newest {
    pub(super) id: Option<SnapshotId>,
    /// Newer snapshots that are incomplete or corrupt.
    pub(super) torn: Vec<SnapshotId>,
    /// The size of the log after the snapshot.
    pub(super) new_bytes: u64,
}

impl Upkeep {
    pub(super) async fn begin(
        disk: Rc<dyn Disk>,
        log: Rc<Log>,
        rules: MetadataLog,
        newest: Newest,
    ) -> Result<Self, Error> {
        for torn in newest.torn {
            let path = torn.path();
            disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
        }
        Ok(Self {
            disk,
            log,
            rules,
            last: Cell::new(newest.id),
            new_bytes: Cell::new(newest.new_bytes),
            since_ns: Cell::new(host().now_ns()),
            looked_ns: Cell::new(None),
        })
    }

    pub(super) fn newest(&self) -> Option<SnapshotId> {
        self.last.get()
    }

    /// Records a snapshot fetched from the controller; the log continues after it.
    pub(super) fn note_snapshot(&self, id: SnapshotId) {
        self.last.set(Some(id));
        self.new_bytes.set(0);
        self.since_ns.set(host().now_ns());
    }

    pub(super) fn note_appended(&self, bytes: usize) {
        self.new_bytes.set(self.new_bytes.get() + bytes as u64);
    }

    fn is_due(&self) -> bool {
        let waited_ms = (host().now_ns() - self.since_ns.get()) / 1_000_000;
        let has_waited = self.rules.snapshot_interval_ms.is_some_and(|interval_ms| waited_ms >= interval_ms);
        self.new_bytes.get() >= self.rules.bytes_between_snapshots || (has_waited && self.new_bytes.get() > 0)
    }
}

impl Controller {
    /// Spawns the maintenance task, which runs as long as the controller exists.
    pub(crate) fn start_upkeep(self: &Rc<Self>) {
        let this = Rc::downgrade(self);
        host().spawn(
            Class::Background,
            Box::pin(async move {
                while let Some(controller) = this.upgrade()
                    && controller.log.fenced().is_none()
                {
                    // Order: taking the lock waits until the topics that earlier records deleted are removed.
                    // A startup only sees deletions that come after the snapshot.
                    let settled = async || {
                        let _turn = controller.turn().await;
                        controller.log.durable_offset()
                    };
                    controller.upkeep.look(settled).await;
                    drop(controller);
                    host().sleep(LOOK_EVERY).await;
                }
            }),
        );
    }
}

impl Upkeep {
    /// Runs the maintenance that is due. `snapshot_offset` returns the highest offset that a snapshot may
    /// cover now.
    pub(super) async fn look(&self, settled: impl AsyncFn() -> i64) {
        if let Err(error) = self.tend(settled).await
            && self.log.fenced().is_none()
        {
            tracing::warn!(%error, "failed to snapshot or trim the metadata log; it keeps growing until a retry succeeds");
            host().sleep(RETRY_AFTER).await;
        }
    }

    async fn tend(&self, settled: impl AsyncFn() -> i64) -> Result<(), ControllerError> {
        if self.is_due() {
            let (last, new_bytes, offset) = (self.last.get(), self.new_bytes.get(), settled().await);
            if last.is_none_or(|last| last.offset < offset) {
                let id = self.take_snapshot(offset).await?;
                // A newer snapshot may have been fetched meanwhile.
                if self.last.get() == last {
                    self.last.set(Some(id));
                    self.new_bytes.set(self.new_bytes.get() - new_bytes);
                    self.since_ns.set(host().now_ns());
                    self.looked_ns.set(None);
                }
            }
        }
        let now_ns = host().now_ns();
        let looked_ns = self.looked_ns.get();
        if looked_ns.is_none_or(|looked_ns| now_ns - looked_ns >= REMOVE_EVERY.as_nanos() as u64) {
            self.looked_ns.set(Some(now_ns));
            self.remove_old().await?;
        }
        if self.log.next_sweep_ms().is_some() {
            self.log.sweep(host().wall_ms()).await?;
        }
        Ok(())
    }

    async fn take_snapshot(&self, offset: i64) -> Result<SnapshotId, ControllerError> {
        let (disk, last) = (&*self.disk, self.last.get());
        let epoch = self.log.epoch_at(offset - 1).or_else(|| self.log.latest_epoch());
        let id = SnapshotId { offset, epoch: epoch.unwrap_or(0) };
        let mut image = Image::new("");
        let (quorum, last_timestamp_ms) = {
            let mut history = History::new(|record: MetadataRecord, at| Ok(image.apply(&record, at)?));
            if let Some(last) = last {
                history.snapshot(disk, last).await?;
            }
            let from = last.map_or(0, |last| last.offset).max(self.log.start_offset());
            history.log(&self.log, from, offset).await?;
            (history.quorum, history.last_timestamp_ms)
        };
        remove_unfinished(disk).await?;
        let written = write(disk, id, &image, &quorum, last_timestamp_ms).await;
        // Dropping a large image is slow, so a helper thread does it.
        host().offload(Box::new(move || drop(image))).await;
        if written.is_err() {
            // The partial file may be what filled the disk.
            remove_unfinished(disk).await?;
        }
        written.map(|()| id)
    }

    /// Deletes old snapshots and segments that exceed the retention size or age. The newest snapshot and the
    /// log after it always stay.
    async fn remove_old(&self) -> Result<(), ControllerError> {
        let now_ms = host().wall_ms();
        let folder = Folder::look(&*self.disk).await?;
        let mut left = &folder.snapshots[..];
        while let [oldest, next, ..] = left {
            let bytes = self.log.size_bytes() + left.iter().map(|snapshot| snapshot.bytes).sum::<u64>();
            let is_large = self.rules.retention_bytes.is_some_and(|bytes_max| bytes > bytes_max);
            let age_ms = now_ms.saturating_sub(oldest.modified_ms);
            if !is_large && self.rules.retention_ms.is_none_or(|retention_ms| age_ms <= retention_ms) {
                break;
            }
            // Order: the log after the next snapshot stays, so there is never a gap.
            self.log.delete_before(next.id.offset, now_ms)?;
            let path = oldest.id.path();
            self.disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
            left = &left[1..];
        }
        if left.len() < folder.snapshots.len() || self.log.segments().len() > 1 {
            self.log.retry_upkeep();
            self.log.upkeep().await;
            late::tell(&self.log);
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
    let mut writer =
        Writer { file, id, position: 0, next_offset: 0, now_ms: host().wall_ms(), began_ns: host().now_ns() };
    writer.control(&head_of_snapshot(last_timestamp_ms, quorum)).await.map_err(failed)?;
    writer.records(image).await.map_err(failed)?;
    writer.control(&[foot_of_snapshot()]).await.map_err(failed)?;
    writer.file.sync().await.map_err(failed)?;
    disk.rename(&unfinished, &path).await.map_err(failed)?;
    disk.sync_dir(METADATA_LOG).await.map_err(failed)?;
    Ok(())
}

struct Writer {
    file: Rc<dyn File>,
    id: SnapshotId,
    position: u64,
    next_offset: i64,
    now_ms: i64,
    began_ns: u64,
}

impl Writer {
    fn batch(&self, control: bool) -> BatchBuilder {
        let (base_offset, leader_epoch) = (self.next_offset, self.id.epoch);
        BatchBuilder::new(BatchHeader { base_offset, leader_epoch, control, ..BatchHeader::default() })
    }

    async fn control(&mut self, records: &[ControlRecord]) -> std::io::Result<()> {
        let mut batch = self.batch(true);
        for record in records {
            batch.append(self.now_ms, Some(&record.key), Some(&record.value), &[]).expect(SMALL);
        }
        self.put(batch).await
    }

    async fn records(&mut self, image: &Image) -> std::io::Result<()> {
        let metadata_version = image.metadata_version();
        let mut batch = self.batch(false);
        for mut record in image.records() {
            record.lower_to(metadata_version);
            let value = record.to_bytes_of(metadata_version);
            batch.append(self.now_ms, None, Some(&value), &[]).expect(SMALL);
            if batch.uncompressed_bytes() >= BATCH_BYTES {
                self.put(batch).await?;
                batch = self.batch(false);
            }
            if host().now_ns() - self.began_ns > STEP_NS {
                host().breathe().await;
                self.began_ns = host().now_ns();
            }
        }
        if batch.is_empty() { Ok(()) } else { self.put(batch).await }
    }

    async fn put(&mut self, batch: BatchBuilder) -> std::io::Result<()> {
        self.next_offset += i64::from(batch.count());
        let bytes = Bytes::from(batch.build().expect(SMALL));
        let position = self.position;
        self.position += bytes.len() as u64;
        self.file.write_at(position, bytes, Sync::Later, Class::Background).await
    }
}

const SMALL: &str = "batches are written long before they are full";
const BATCH_BYTES: usize = 64 << 10;
const LOOK_EVERY: Duration = Duration::from_secs(1);
const REMOVE_EVERY: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(60);
