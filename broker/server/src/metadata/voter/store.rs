//! The disk operations of the quorum: on the metadata log, `quorum-state` and snapshots. Each write is
//! durable when it returns.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use cluster::controller::{Controller, Settings};
use cluster::metadata::{MetadataRecord, control};
use cluster::quorum::BatchId;
use protocol::records::batch::batches;
use reactor::host;
use storage::Error;
use storage::checkpoint::write_atomically;
use storage::disk::{Class, Disk, File, Mode, Sync};
use storage::format::{BALLAST, METADATA_LOG};
use storage::log::{AppendError, Log, Offsets, ReadOutcome, ReadRequest, Stamp};

use crate::metadata::last_committed::LastCommittedFile;
use crate::metadata::maintenance::MetadataMaintenance;
use crate::metadata::quorum_state::{Ballot, QuorumState};
use crate::metadata::reader::MetadataReader;
use crate::metadata::snapshot::SnapshotId;
use crate::metadata::{ControllerError, Epochs, Node};

const PROBE_FILE: &str = ".millstream_trial-quorum";

pub(super) struct MetadataStore {
    disk: Rc<dyn Disk>,
    pub(super) log: Rc<Log>,
    pub(super) maintenance: MetadataMaintenance,
    /// What `quorum-state` holds.
    quorum_state: Cell<QuorumState>,
    last_committed: LastCommittedFile,
    /// The snapshot that is being fetched.
    download: RefCell<Option<(SnapshotId, Rc<dyn File>)>>,
    cluster_id: String,
    settings: Settings,
}

impl MetadataStore {
    pub(super) fn new(
        disk: Rc<dyn Disk>,
        log: Rc<Log>,
        maintenance: MetadataMaintenance,
        quorum_state: QuorumState,
        node: &Node,
    ) -> Self {
        Self {
            disk,
            log,
            maintenance,
            quorum_state: Cell::new(quorum_state),
            last_committed: LastCommittedFile::default(),
            download: RefCell::default(),
            cluster_id: node.cluster_id.clone(),
            settings: node.settings.clone(),
        }
    }

    pub(super) fn quorum_state(&self) -> QuorumState {
        self.quorum_state.get()
    }

    pub(super) fn epochs(&self) -> Epochs {
        self.quorum_state.get().epochs()
    }

    pub(super) async fn persist(&self, ballot: &Ballot) -> Result<(), Error> {
        self.quorum_state.set(self.quorum_state.get().write_ballot(&*self.disk, ballot).await?);
        Ok(())
    }

    pub(super) async fn probe(&self) -> bool {
        write_atomically(&*self.disk, PROBE_FILE, Vec::new()).await.is_ok()
            && self.disk.remove(PROBE_FILE).await.is_ok()
    }

    pub(super) async fn record_committed(&self, batch: Option<BatchId>) {
        self.last_committed.update(&*self.disk, batch).await;
    }

    /// Appends batches that have their offsets. After an error, some of them may remain in the log.
    pub(super) async fn append(&self, bytes: &[u8], is_sole_voter: bool) -> Result<(), Error> {
        match self.append_missing(bytes).await {
            // Deleting topics is the way out of a full disk, so it may use the space that is reserved for the
            // next startup. With other voters, a deletion comes only after an election and earlier records.
            Err(error)
                if error.is_full()
                    && (!is_sole_voter || deletes_topic(bytes).await)
                    && self.disk.remove(BALLAST).await.is_ok() =>
            {
                self.append_missing(bytes).await?;
            }
            appended => appended?,
        }
        self.maintenance.record_appended(bytes.len());
        Ok(())
    }

    async fn append_missing(&self, bytes: &[u8]) -> Result<(), Error> {
        let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
        let missing = batches(bytes).map(|batch| batch.expect("the quorum has verified the batches"));
        let appended = missing
            .filter(|batch| batch.next_offset() > self.log.end_offset())
            .try_for_each(|batch| self.log.append(batch.bytes(), stamp, host().wall_ms()).map(drop));
        // Order: the wait is registered before the flush. If the disk is full, the flush rolls the batches
        // back and their offsets become unassigned.
        let durable = self.log.durable(self.log.end_offset());
        self.log.flush().await;
        durable.await?;
        appended.map_err(AppendError::into_storage)
    }

    pub(super) async fn read_records(&self, offset: i64, bytes_max: usize) -> Result<Bytes, Error> {
        let mut slices = match self.log.read(ReadRequest::new(offset, bytes_max, i64::MAX, true)) {
            ReadOutcome::Now(slices) => slices?,
            ReadOutcome::Later(slices) => slices.await?,
        };
        Ok(if slices.parts.len() == 1 {
            slices.parts.remove(0).into_bytes()
        } else {
            slices.parts.concat().into()
        })
    }

    /// Returns the size of a snapshot, and its bytes from `position` on.
    pub(super) async fn read_snapshot(
        &self,
        id: SnapshotId,
        position: u64,
        bytes_max: usize,
    ) -> std::io::Result<(u64, Bytes)> {
        let file = self.disk.open(&id.path(), Mode::Buffered).await?;
        let size = file.len().await?;
        let bytes = size.saturating_sub(position).min(bytes_max.min(CHUNK_BYTES_MAX) as u64) as usize;
        let chunk =
            if bytes == 0 { Bytes::new() } else { file.read_at(position, bytes, Class::Read).await? };
        Ok((size, chunk))
    }

    /// Writes part of a fetched snapshot to its temporary file.
    pub(super) async fn write_snapshot(
        &self,
        id: SnapshotId,
        position: u64,
        bytes: Bytes,
    ) -> Result<(), ControllerError> {
        let path = id.unfinished_path();
        let failed = |error| Error::io(&path, error);
        if position == 0 {
            tracing::info!(end_offset = id.offset, epoch = id.epoch, "fetching a metadata snapshot");
            self.discard_download().await;
            // An earlier run may have left a longer file.
            let _ = self.disk.remove(&path).await;
            let file = self.disk.open(&path, Mode::BufferedCreate).await.map_err(failed)?;
            self.download.replace(Some((id, file)));
        }
        let (_, file) = self.download.borrow().clone().expect("a download starts at position 0");
        Ok(file.write_at(position, bytes, Sync::Later, Class::Append).await.map_err(failed)?)
    }

    /// Loads the fetched snapshot, and gives it its final name if it is valid and passes `check`.
    pub(super) async fn finish_snapshot(
        &self,
        check: impl Fn(&control::Quorum) -> Result<(), String>,
    ) -> Result<(Controller, control::Quorum), ControllerError> {
        let (id, file) = self.download.borrow().clone().expect("a download starts at position 0");
        let (path, unfinished) = (id.path(), id.unfinished_path());
        let failed = |error| Error::io(&path, error);
        file.sync().await.map_err(failed)?;
        let mut controller = Controller::new(&*self.cluster_id, self.settings.clone());
        let quorum = {
            let mut reader = MetadataReader::new(|record, offset| Ok(controller.replay(&record, offset)?));
            reader.file(&*self.disk, &unfinished, id.offset - 1).await?;
            reader.quorum
        };
        check(&quorum).map_err(|why| ControllerError::Record { offset: id.offset, why })?;
        self.disk.rename(&unfinished, &path).await.map_err(failed)?;
        self.disk.sync_dir(METADATA_LOG).await.map_err(failed)?;
        self.download.take();
        Ok((controller, quorum))
    }

    /// Removes a partly fetched snapshot, which may be what filled the disk.
    pub(super) async fn discard_download(&self) {
        if let Some((id, _)) = self.download.take() {
            let _ = self.disk.remove(&id.unfinished_path()).await;
        }
    }
}

async fn deletes_topic(bytes: &[u8]) -> bool {
    let mut is_deletion = false;
    let mut reader = MetadataReader::new(|record, _| {
        is_deletion |= matches!(record, MetadataRecord::RemoveTopic(_));
        Ok(())
    });
    for batch in batches(bytes).flatten() {
        // An invalid record is reported when it is applied.
        let _ = reader.batch(&batch, None).await;
    }
    drop(reader);
    is_deletion
}

const CHUNK_BYTES_MAX: usize = 8 << 20;
