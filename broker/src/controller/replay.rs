//! Replays the metadata at startup. Nothing is appended before
//! [`Controller::become_leader`](super::Controller::become_leader).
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
use storage::log::{Durability, Log, LogConfig, LogDir};

use super::history::History;
use super::node::was_registered_by_us;
use super::quorum_state::{KnownEpoch, QuorumState};
use super::snapshot::{FIRST, Folder, SnapshotId};
use super::upkeep::Newest;
use super::{ControllerError, METADATA_NAME, METADATA_TOPIC, Node};
use crate::partition::cuts;
use crate::partition::home::Home;
use crate::partition::records::each_batch;

/// All metadata committed by earlier runs.
pub(crate) struct Replayed {
    pub(super) disk: Rc<dyn Disk>,
    pub(super) log: Rc<Log>,
    pub(super) machine: Metadata,
    pub(super) records: Vec<(i64, MetadataRecord)>,
    pub(super) quorum: Quorum,
    /// The records that bootstrap a new cluster; empty for an existing one.
    pub(super) first: Vec<MetadataRecord>,
    /// The latest epoch.
    pub(super) term: QuorumState,
    pub(super) newest: Newest,
}

impl Replayed {
    /// Opens and reads the metadata log in a log directory. The catalogue is not consulted: Apache Kafka may
    /// have run since it was written, and this log is small.
    pub(crate) async fn read(home: &Home, node: &Node) -> Result<Self, ControllerError> {
        let disk = home.disk.clone();
        let folder = Folder::look(&*disk).await?;
        let mut found = Contents::newest_snapshot(&*disk, &folder, node).await?;
        let log = open(home, node, found.snapshot, Durability::Synced).await?;
        found.read_log(&log).await?;
        let image = found.machine.image();
        let is_begun = !found.records.is_empty() && !image.is_in_transaction();
        let (is_new, is_ours) =
            (!is_begun && !has_version(image), was_registered_by_us(image, node.settings.node_id));
        if is_begun && !has_version(image) {
            return Err(ControllerError::TooOld);
        }
        let mut first = Vec::new();
        if is_new {
            let formatted = Formatted::read(&*disk, &folder).await?;
            if log.end_offset() == 0 {
                found.quorum = formatted.as_ref().map_or_else(|| node.quorum(), |told| told.quorum.clone());
            }
            first = formatted.map(|told| told.records).filter(|told| !told.is_empty()).unwrap_or_else(fresh);
        }
        let epochs = folder.snapshots.iter().map(|snapshot| snapshot.id.epoch).chain(log.latest_epoch());
        let epoch = epochs.max().unwrap_or(0);
        let known = KnownEpoch { epoch, is_ours, names_voters: found.quorum.names_voters() };
        let term = QuorumState::read(&*disk, known).await?;
        let Contents { snapshot: id, torn, new_bytes, machine, records, quorum } = found;
        let newest = Newest { id, torn, new_bytes };
        Ok(Self { disk, log, machine, records, quorum, first, term, newest })
    }

    pub(crate) fn image(&self) -> &Image {
        self.machine.image()
    }
}

/// Whether `metadata.version` is new enough to be written. A version that is too new is rejected as soon as
/// it is read.
fn has_version(image: &Image) -> bool {
    image.feature(METADATA_VERSION) >= METADATA_VERSION_MIN
}

fn fresh() -> Vec<MetadataRecord> {
    bootstrap::records(FEATURES)
}

/// The metadata read so far.
pub(super) struct Contents {
    pub(super) snapshot: Option<SnapshotId>,
    pub(super) torn: Vec<SnapshotId>,
    new_bytes: u64,
    pub(super) machine: Metadata,
    records: Vec<(i64, MetadataRecord)>,
    pub(super) quorum: Quorum,
}

impl Contents {
    /// Loads the newest valid snapshot. Fails if there is a gap between the snapshots and the start of the
    /// log.
    pub(super) async fn newest_snapshot(
        disk: &dyn Disk,
        folder: &Folder,
        node: &Node,
    ) -> Result<Self, ControllerError> {
        let begins_at = folder.log_begins_at.unwrap_or(0);
        let (mut damaged, mut torn) = (Vec::new(), Vec::new());
        let reaches = |id: &SnapshotId| id.offset > 0 && id.offset >= begins_at;
        for id in folder.snapshots.iter().rev().map(|snapshot| snapshot.id).filter(reaches) {
            let mut found = Self::nothing(node);
            match found.read_snapshot(disk, id).await {
                Ok(()) => return Ok(Self { torn, ..found }),
                Err(error @ ControllerError::Torn { .. }) => {
                    tracing::warn!(%error, "skipping an unreadable metadata snapshot; trying an older one");
                    damaged.push(error.to_string());
                    torn.push(id);
                }
                Err(error) => return Err(error),
            }
        }
        if begins_at == 0 && (damaged.is_empty() || folder.log_begins_at.is_some()) {
            return Ok(Self { torn, ..Self::nothing(node) });
        }
        Err(ControllerError::Hole { begins_at, damaged })
    }

    pub(super) fn nothing(node: &Node) -> Self {
        Self {
            snapshot: None,
            torn: Vec::new(),
            new_bytes: 0,
            machine: Metadata::new(node.cluster_id.as_str(), node.settings.clone()),
            records: Vec::new(),
            quorum: Quorum::default(),
        }
    }

    fn history(&mut self) -> History<impl FnMut(MetadataRecord, i64) -> Result<(), ControllerError>> {
        let (machine, records) = (&mut self.machine, &mut self.records);
        History::new(|record, at| {
            machine.replay(&record, at)?;
            records.push((at, record));
            Ok(())
        })
    }

    async fn read_snapshot(&mut self, disk: &dyn Disk, snapshot: SnapshotId) -> Result<(), ControllerError> {
        let quorum = {
            let mut history = self.history();
            history.snapshot(disk, snapshot).await?;
            history.quorum
        };
        self.quorum = quorum;
        self.snapshot = Some(snapshot);
        Ok(())
    }

    async fn read_log(&mut self, log: &Rc<Log>) -> Result<(), ControllerError> {
        let from = self.snapshot.map_or(0, |snapshot| snapshot.offset).max(log.start_offset());
        let known = std::mem::take(&mut self.quorum);
        let (quorum, new_bytes) = {
            let mut history = self.history();
            history.quorum = known;
            history.log(log, from, log.durable_offset()).await?;
            (history.quorum, history.bytes)
        };
        (self.quorum, self.new_bytes) = (quorum, new_bytes);
        Ok(())
    }
}

pub(super) async fn open(
    home: &Home,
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
        let dir = LogDir { topic: METADATA_NAME.to_owned(), partition: 0, topic_id: METADATA_TOPIC };
        let (disk, cache) = (home.disk.clone(), home.cache.clone());
        Log::open(disk, dir, config.clone(), known, cache, host().wall_ms())
    };
    let log = open(None).await?;
    cuts::tell(&log);
    let Some(snapshot) = snapshot else { return Ok(log) };
    if follows(&log, snapshot).await? {
        return Ok(log);
    }
    // Kafka: a follower fetched a snapshot and crashed before dropping the log that it replaces.
    drop(log);
    remove_segments(&*home.disk).await?;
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
async fn follows(log: &Rc<Log>, SnapshotId { epoch, offset }: SnapshotId) -> Result<bool, ControllerError> {
    let mut last = epoch;
    let each = async |batch: &BatchView<'_>| {
        last = batch.leader_epoch();
        Ok::<(), ControllerError>(())
    };
    each_batch(log, (offset - 1).max(log.start_offset()), offset, each).await?;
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
struct Formatted {
    /// Empty if the defaults of Kafka's release apply.
    records: Vec<MetadataRecord>,
    quorum: Quorum,
}

impl Formatted {
    async fn read(disk: &dyn Disk, folder: &Folder) -> Result<Option<Self>, ControllerError> {
        let entries = disk.list("").await.map_err(|error| Error::io("", error))?;
        let has_bootstrap = entries.iter().any(|entry| entry.name == BOOTSTRAP);
        let has_first = folder.snapshots.iter().any(|snapshot| snapshot.id == FIRST);
        if !has_bootstrap && !has_first {
            return Ok(None);
        }
        let (mut told, mut image) = (Vec::new(), Image::new(""));
        let mut history = History::new(|record, at| {
            // These records have not been validated yet.
            image.apply(&record, at)?;
            told.push(record);
            Ok(())
        });
        if has_first {
            history.snapshot(disk, FIRST).await?;
        }
        // Kafka: 4.3 and older store the bootstrap records in a separate file.
        if has_bootstrap && history.records == 0 {
            history.file(disk, BOOTSTRAP, -1).await?;
        }
        let quorum = history.quorum;
        if !told.is_empty() && !has_version(&image) {
            return Err(ControllerError::TooOld);
        }
        let records = if told.is_empty() { told } else { bootstrap::of(told) };
        Ok(Some(Self { records, quorum }))
    }
}

/// The file next to `meta.properties` with the features and users passed to `kafka-storage format`.
const BOOTSTRAP: &str = "bootstrap.checkpoint";
