//! Replays the metadata at startup. Nothing is appended before
//! [`Voter::become_leader`](super::Voter::become_leader).
//!
//! Like Kafka, it reads the newest valid snapshot and then the log after it.

use std::rc::Rc;

use cluster::controller::Controller as Metadata;
use cluster::metadata::control::Quorum;
use cluster::metadata::features::{FEATURES, METADATA_VERSION};
use cluster::metadata::{Image, METADATA_VERSION_MIN, MetadataRecord, bootstrap};
use protocol::records::batch::BatchView;
use reactor::host;
use storage::Error;
use storage::catalogue::{Entry, RecoveryPoint};
use storage::disk::Disk;
use storage::format::{METADATA_LOG, parse_segment_file_name};
use storage::log::{Durability, Log, LogConfig, LogIdentity};

use super::maintenance::NewestSnapshot;
use super::node::was_registered_by_millstream;
use super::quorum_state::{KnownEpoch, QuorumState};
use super::reader::MetadataReader;
use super::snapshot::{BOOTSTRAP_SNAPSHOT, MetadataDirListing, SnapshotId};
use super::{ControllerError, METADATA_NAME, METADATA_TOPIC, Node};
use crate::partition::log_dir::LogDir;
use crate::partition::records::for_each_batch;
use crate::partition::recovery_report;

/// All metadata committed by earlier runs.
pub(crate) struct ReplayedMetadata {
    pub(super) disk: Rc<dyn Disk>,
    pub(super) log: Rc<Log>,
    pub(super) state_machine: Metadata,
    pub(super) records: Vec<(i64, MetadataRecord)>,
    pub(super) quorum: Quorum,
    /// The records that bootstrap a new cluster; empty for an existing one.
    pub(super) bootstrap_records: Vec<MetadataRecord>,
    /// The latest epoch.
    pub(super) quorum_state: QuorumState,
    pub(super) newest: NewestSnapshot,
}

impl ReplayedMetadata {
    /// Opens and reads the metadata log in a log directory. The catalogue is not consulted: Apache Kafka may
    /// have run since it was written, and this log is small.
    pub(crate) async fn read(log_dir: &LogDir, node: &Node) -> Result<Self, ControllerError> {
        let disk = log_dir.disk.clone();
        let directory = MetadataDirListing::read(&*disk).await?;
        let mut contents = ReplayState::newest_snapshot(&*disk, &directory, node).await?;
        let log = open(log_dir, node, contents.snapshot, Durability::Synced).await?;
        contents.read_log(&log).await?;
        let image = contents.state_machine.image();
        let is_bootstrapped = !contents.records.is_empty() && !image.is_in_transaction();
        let (is_new, is_millstream) = (
            !is_bootstrapped && !has_writable_version(image),
            was_registered_by_millstream(image, node.settings.node_id),
        );
        if is_bootstrapped && !has_writable_version(image) {
            return Err(ControllerError::VersionTooOld);
        }
        let mut bootstrap_records = Vec::new();
        if is_new {
            let formatted = BootstrapMetadata::read(&*disk, &directory).await?;
            if log.end_offset() == 0 {
                contents.quorum = formatted
                    .as_ref()
                    .map_or_else(|| node.initial_quorum(), |bootstrapped| bootstrapped.quorum.clone());
            }
            bootstrap_records = formatted
                .map(|bootstrapped| bootstrapped.records)
                .filter(|bootstrapped| !bootstrapped.is_empty())
                .unwrap_or_else(default_bootstrap_records);
        }
        let epochs = directory.snapshots.iter().map(|snapshot| snapshot.id.epoch).chain(log.latest_epoch());
        let epoch = epochs.max().unwrap_or(0);
        let known = KnownEpoch { epoch, is_millstream, lists_voters: contents.quorum.names_voters() };
        let quorum_state = QuorumState::read(&*disk, known).await?;
        let ReplayState { snapshot: id, corrupt_ids, new_bytes, state_machine, records, quorum } = contents;
        let newest = NewestSnapshot { id, corrupt_ids, new_bytes };
        Ok(Self { disk, log, state_machine, records, quorum, bootstrap_records, quorum_state, newest })
    }

    pub(crate) fn image(&self) -> &Image {
        self.state_machine.image()
    }
}

/// Whether `metadata.version` is new enough to be written. A version that is too new is rejected as soon as
/// it is read.
fn has_writable_version(image: &Image) -> bool {
    image.feature(METADATA_VERSION) >= METADATA_VERSION_MIN
}

fn default_bootstrap_records() -> Vec<MetadataRecord> {
    bootstrap::records(FEATURES)
}

/// The metadata read so far.
pub(super) struct ReplayState {
    pub(super) snapshot: Option<SnapshotId>,
    pub(super) corrupt_ids: Vec<SnapshotId>,
    new_bytes: u64,
    pub(super) state_machine: Metadata,
    records: Vec<(i64, MetadataRecord)>,
    pub(super) quorum: Quorum,
}

impl ReplayState {
    /// Loads the newest valid snapshot. Fails if there is a gap between the snapshots and the start of the
    /// log.
    pub(super) async fn newest_snapshot(
        disk: &dyn Disk,
        directory: &MetadataDirListing,
        node: &Node,
    ) -> Result<Self, ControllerError> {
        let start_offset = directory.log_start_offset.unwrap_or(0);
        let (mut corrupt_snapshots, mut corrupt_ids) = (Vec::new(), Vec::new());
        let reaches = |id: &SnapshotId| id.offset > 0 && id.offset >= start_offset;
        for id in directory.snapshots.iter().rev().map(|snapshot| snapshot.id).filter(reaches) {
            let mut contents = Self::empty(node);
            match contents.read_snapshot(disk, id).await {
                Ok(()) => return Ok(Self { corrupt_ids, ..contents }),
                Err(error @ ControllerError::CorruptSnapshot { .. }) => {
                    tracing::warn!(%error, "skipping an unreadable metadata snapshot; trying an older one");
                    corrupt_snapshots.push(error.to_string());
                    corrupt_ids.push(id);
                }
                Err(error) => return Err(error),
            }
        }
        if start_offset == 0 && (corrupt_snapshots.is_empty() || directory.log_start_offset.is_some()) {
            return Ok(Self { corrupt_ids, ..Self::empty(node) });
        }
        Err(ControllerError::MissingRecords { start_offset, corrupt_snapshots })
    }

    pub(super) fn empty(node: &Node) -> Self {
        Self {
            snapshot: None,
            corrupt_ids: Vec::new(),
            new_bytes: 0,
            state_machine: Metadata::new(node.cluster_id.as_str(), node.settings.clone()),
            records: Vec::new(),
            quorum: Quorum::default(),
        }
    }

    fn reader(&mut self) -> MetadataReader<impl FnMut(MetadataRecord, i64) -> Result<(), ControllerError>> {
        let (state_machine, records) = (&mut self.state_machine, &mut self.records);
        MetadataReader::new(|record, offset| {
            state_machine.replay(&record, offset)?;
            records.push((offset, record));
            Ok(())
        })
    }

    async fn read_snapshot(&mut self, disk: &dyn Disk, snapshot: SnapshotId) -> Result<(), ControllerError> {
        let quorum = {
            let mut reader = self.reader();
            reader.read_snapshot(disk, snapshot).await?;
            reader.quorum
        };
        self.quorum = quorum;
        self.snapshot = Some(snapshot);
        Ok(())
    }

    async fn read_log(&mut self, log: &Rc<Log>) -> Result<(), ControllerError> {
        let from = self.snapshot.map_or(0, |snapshot| snapshot.offset).max(log.start_offset());
        let known = std::mem::take(&mut self.quorum);
        let (quorum, new_bytes) = {
            let mut reader = self.reader();
            reader.quorum = known;
            reader.log(log, from, log.durable_offset()).await?;
            (reader.quorum, reader.bytes)
        };
        (self.quorum, self.new_bytes) = (quorum, new_bytes);
        Ok(())
    }
}

pub(super) async fn open(
    log_dir: &LogDir,
    node: &Node,
    snapshot: Option<SnapshotId>,
    durability: Durability,
) -> Result<Rc<Log>, ControllerError> {
    let config = LogConfig {
        segment_bytes: node.metadata_log.segment_bytes,
        segment_ms: node.metadata_log.segment_ms,
        durability,
        ..LogConfig::default()
    };
    let open = |known: Option<Entry>| {
        let dir = LogIdentity { topic: METADATA_NAME.to_owned(), partition: 0, topic_id: METADATA_TOPIC };
        let (disk, cache) = (log_dir.disk.clone(), log_dir.cache.clone());
        Log::open(disk, dir, config.clone(), known, cache, host().wall_ms())
    };
    let log = open(None).await?;
    recovery_report::report(&log);
    let Some(snapshot) = snapshot else { return Ok(log) };
    if continues_snapshot(&log, snapshot).await? {
        return Ok(log);
    }
    // Kafka: a follower fetched a snapshot and crashed before dropping the log that it replaces.
    drop(log);
    remove_segments(&*log_dir.disk).await?;
    let offset = snapshot.offset;
    let known = Entry {
        topic: METADATA_NAME.to_owned(),
        topic_id: METADATA_TOPIC.0,
        log_start_offset: offset,
        recovery: RecoveryPoint { offset, ..RecoveryPoint::default() },
        ..Entry::default()
    };
    Ok(open(Some(known)).await?)
}

/// Whether the log continues the snapshot, based on the epoch of the last record that both cover.
async fn continues_snapshot(
    log: &Rc<Log>,
    SnapshotId { epoch, offset }: SnapshotId,
) -> Result<bool, ControllerError> {
    let mut last = epoch;
    let each = async |batch: &BatchView<'_>| {
        last = batch.leader_epoch();
        Ok::<(), ControllerError>(())
    };
    for_each_batch(log, (offset - 1).max(log.start_offset()), offset, each).await?;
    Ok(offset <= log.end_offset() && last >= epoch)
}

async fn remove_segments(disk: &dyn Disk) -> Result<(), Error> {
    let failed = |error| Error::io(METADATA_LOG, error);
    let entries = match disk.list(METADATA_LOG).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        listed => listed.map_err(failed)?,
    };
    for entry in entries.iter().filter(|entry| parse_segment_file_name(&entry.name).is_some()) {
        disk.remove(&format!("{METADATA_LOG}/{}", entry.name)).await.map_err(failed)?;
    }
    disk.sync_dir(METADATA_LOG).await.map_err(failed)
}

/// The bootstrap metadata of a directory that was formatted but never started: features, users and voters.
struct BootstrapMetadata {
    /// Empty if the defaults of Kafka's release apply.
    records: Vec<MetadataRecord>,
    quorum: Quorum,
}

impl BootstrapMetadata {
    async fn read(disk: &dyn Disk, directory: &MetadataDirListing) -> Result<Option<Self>, ControllerError> {
        let entries = disk.list("").await.map_err(|error| Error::io("", error))?;
        let has_bootstrap = entries.iter().any(|entry| entry.name == BOOTSTRAP);
        let has_first = directory.snapshots.iter().any(|snapshot| snapshot.id == BOOTSTRAP_SNAPSHOT);
        if !has_bootstrap && !has_first {
            return Ok(None);
        }
        let (mut bootstrapped, mut image) = (Vec::new(), Image::new(""));
        let mut reader = MetadataReader::new(|record, offset| {
            // These records have not been validated yet.
            image.apply(&record, offset)?;
            bootstrapped.push(record);
            Ok(())
        });
        if has_first {
            reader.read_snapshot(disk, BOOTSTRAP_SNAPSHOT).await?;
        }
        // Kafka: 4.3 and older store the bootstrap records in a separate file.
        if has_bootstrap && reader.records == 0 {
            reader.file(disk, BOOTSTRAP, -1).await?;
        }
        let quorum = reader.quorum;
        if !bootstrapped.is_empty() && !has_writable_version(&image) {
            return Err(ControllerError::VersionTooOld);
        }
        let records = if bootstrapped.is_empty() { bootstrapped } else { bootstrap::of(bootstrapped) };
        Ok(Some(Self { records, quorum }))
    }
}

/// The file next to `meta.properties` with the features and users passed to `kafka-storage format`.
const BOOTSTRAP: &str = "bootstrap.checkpoint";
