//! Reads the metadata at startup, without changing it. Like Kafka, it reads the newest valid snapshot and
//! then the log after it.
//!
//! Only the snapshot is known to be committed: the log's tail may yet be truncated, and is applied when the
//! quorum commits it. The exception is a sole voter, whose log nobody can overrule.

use std::rc::Rc;

use cluster::controller::Controller as Metadata;
use cluster::metadata::control::Quorum;
use cluster::metadata::features::{FEATURES, METADATA_VERSION};
use cluster::metadata::{Image, METADATA_VERSION_MIN, MetadataRecord, bootstrap};
use cluster::quorum::{self, LogIndex, Recovered};
use protocol::records::batch::BatchView;
use reactor::host;
use storage::Error;
use storage::catalogue::{Entry, RecoveryPoint};
use storage::disk::Disk;
use storage::format::{METADATA_LOG, parse_segment_file_name};
use storage::log::{Durability, Log, LogConfig, LogIdentity};

use super::last_committed::LastCommittedFile;
use super::maintenance::NewestSnapshot;
use super::node::was_registered_by_millstream;
use super::quorum_state::{self, KnownEpoch, QuorumState, Writer};
use super::reader::MetadataReader;
use super::snapshot::{BOOTSTRAP_SNAPSHOT, MetadataDirListing, SnapshotId};
use super::{ControllerError, METADATA_NAME, METADATA_TOPIC, Node};
use crate::metrics::Metrics;
use crate::partition::log_dir::LogDir;
use crate::partition::records::for_each_batch;
use crate::partition::recovery_report;

mod electorate;

/// The metadata that earlier runs of a controller node left.
pub(crate) struct ReplayedMetadata {
    pub(super) disk: Rc<dyn Disk>,
    pub(super) log: Rc<Log>,
    pub(super) metrics: Rc<Metrics>,
    /// The committed state.
    pub(super) contents: ReplayState,
    /// The records that bootstrap a new cluster; empty if it is known to exist.
    pub(super) bootstrap_records: Vec<MetadataRecord>,
    pub(super) quorum_state: QuorumState,
    index: LogIndex,
    is_joining: bool,
    is_sole_voter: bool,
    /// This is the first start after `recover-quorum`.
    pub(super) is_recovered: bool,
}

impl ReplayedMetadata {
    /// Opens and reads the metadata log in a log directory. The catalogue is not consulted: Apache Kafka may
    /// have run since it was written, and this log is small.
    pub(crate) async fn read(log_dir: &LogDir, node: &Node) -> Result<Self, ControllerError> {
        let (disk, node_id) = (log_dir.urgent_disk(), node.settings.node_id);
        let directory = MetadataDirListing::read(&*disk).await?;
        let mut contents = ReplayState::newest_snapshot(&*disk, &directory, node, node.is_broker()).await?;
        let log = open(log_dir, node, contents.snapshot, Durability::Synced).await?;
        let (mut index, is_joining) = contents.index(&log, &*disk, &directory, node).await?;
        let epochs = directory.snapshots.iter().map(|snapshot| snapshot.id.epoch).chain(log.latest_epoch());
        let (epoch, lists_voters) = (epochs.max().unwrap_or(0), index.voters().is_some());
        let file = quorum_state::read_file(&*disk).await?;
        let parse = |image: &Image| {
            let is_millstream = was_registered_by_millstream(image, node_id);
            QuorumState::of_file(file.as_deref(), KnownEpoch { epoch, is_millstream, lists_voters })
        };
        let mut quorum_state = parse(contents.state_machine.image())?;
        let (settings, recovered) =
            electorate::starting_point(node, index.clone(), is_joining, &quorum_state);
        // To the quorum, a node that knows no controller is a sole voter, even one formatted to join.
        let is_catching_up = quorum_state.is_incomplete && log.end_offset() > 0;
        let is_sole_voter =
            quorum::Quorum::new(settings, recovered).is_sole_voter() && !is_joining && !is_catching_up;
        if !is_sole_voter {
            if quorum_state.is_incomplete || log.end_offset() == 0 && file.is_none() {
                index.set_incomplete();
            }
            LastCommittedFile::read(&*disk).await.into_iter().for_each(|batch| index.set_committed(batch));
        }
        quorum_state.check_usable(is_sole_voter)?;
        // Only a broker needs the metadata before its quorum runs, to learn whether it is a single node.
        let is_single_node = is_sole_voter && node.is_broker();
        if is_single_node {
            contents.read_log(&log).await?;
            quorum_state = parse(contents.state_machine.image())?;
        }
        let bootstrap_records = contents.bootstrap_records(&*disk, &directory, node).await?;
        let metrics = log_dir.metrics.clone();
        Ok(Self {
            disk,
            log,
            metrics,
            contents,
            bootstrap_records,
            quorum_state,
            index,
            is_joining,
            is_sole_voter,
            is_recovered: quorum_state.is_recovered(node_id, epoch),
        })
    }

    /// The committed metadata. It is complete only if this node is a broker and the sole voter.
    pub(crate) fn image(&self) -> &Image {
        self.contents.state_machine.image()
    }

    /// Whether the directory was formatted to be added to a quorum, and is still empty.
    pub(crate) fn is_joining(&self) -> bool {
        self.is_joining
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.is_sole_voter
    }

    /// Whether Apache Kafka has not run on this data since Millstream last did.
    pub(crate) fn millstream_ran_last(&self) -> bool {
        let QuorumState { millstream_since, epoch, writer, .. } = self.quorum_state;
        // Without Millstream's mark, only the whole log shows that.
        millstream_since <= epoch && (writer != Writer::Other || self.is_sole_voter)
    }

    pub(super) fn starting_point(&self, node: &Node) -> (quorum::Settings, Recovered) {
        electorate::starting_point(node, self.index.clone(), self.is_joining, &self.quorum_state)
    }
}

/// The voters of a directory that has no records yet.
async fn initial_quorum(
    disk: &dyn Disk,
    directory: &MetadataDirListing,
    node: &Node,
) -> Result<Quorum, ControllerError> {
    Ok(match BootstrapMetadata::read(disk, directory).await? {
        Some(formatted) => formatted.quorum,
        None if node.is_founder && node.quorum.static_voters.len() <= 1 => node.initial_quorum(),
        None => Quorum::default(),
    })
}

/// Whether `metadata.version` is new enough to be written. A version that is too new is rejected as soon as
/// it is read.
fn has_writable_version(image: &Image) -> bool {
    image.feature(METADATA_VERSION) >= METADATA_VERSION_MIN
}

/// The metadata read so far.
pub(super) struct ReplayState {
    pub(super) snapshot: Option<SnapshotId>,
    pub(super) corrupt_ids: Vec<SnapshotId>,
    new_bytes: u64,
    pub(super) state_machine: Metadata,
    /// The offset after the last record in the state machine.
    pub(super) end_offset: i64,
    /// Those records, if they are kept.
    pub(super) records: Option<Vec<(i64, MetadataRecord)>>,
    pub(super) quorum: Quorum,
}

impl ReplayState {
    /// Loads the newest valid snapshot. Fails if there is a gap between the snapshots and the start of the
    /// log.
    pub(super) async fn newest_snapshot(
        disk: &dyn Disk,
        directory: &MetadataDirListing,
        node: &Node,
        keeps_records: bool,
    ) -> Result<Self, ControllerError> {
        let start_offset = directory.log_start_offset.unwrap_or(0);
        let (mut corrupt_snapshots, mut corrupt_ids) = (Vec::new(), Vec::new());
        let reaches = |id: &SnapshotId| id.offset > 0 && id.offset >= start_offset;
        for id in directory.snapshots.iter().rev().map(|snapshot| snapshot.id).filter(reaches) {
            let mut contents = Self::empty(node, keeps_records);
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
            return Ok(Self { corrupt_ids, ..Self::empty(node, keeps_records) });
        }
        Err(ControllerError::MissingRecords { start_offset, corrupt_snapshots })
    }

    fn empty(node: &Node, keeps_records: bool) -> Self {
        Self {
            snapshot: None,
            corrupt_ids: Vec::new(),
            new_bytes: 0,
            state_machine: Metadata::new(node.cluster_id.as_str(), node.settings.clone()),
            end_offset: 0,
            records: keeps_records.then(Vec::new),
            quorum: Quorum::default(),
        }
    }

    fn reader(&mut self) -> MetadataReader<impl FnMut(MetadataRecord, i64) -> Result<(), ControllerError>> {
        let (state_machine, records) = (&mut self.state_machine, &mut self.records);
        MetadataReader::new(move |record, offset| {
            state_machine.replay(&record, offset)?;
            if let Some(records) = records {
                records.push((offset, record));
            }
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
        (self.snapshot, self.end_offset) = (Some(snapshot), snapshot.offset);
        Ok(())
    }

    pub(super) fn newest(&self) -> NewestSnapshot {
        NewestSnapshot { id: self.snapshot, corrupt_ids: self.corrupt_ids.clone(), new_bytes: self.new_bytes }
    }

    /// Returns the quorum's index of the log, and whether the directory is empty and formatted for a node
    /// that joins a quorum.
    async fn index(
        &mut self,
        log: &Rc<Log>,
        disk: &dyn Disk,
        directory: &MetadataDirListing,
        node: &Node,
    ) -> Result<(LogIndex, bool), ControllerError> {
        if log.end_offset() == 0 {
            let initial = initial_quorum(disk, directory, node).await?;
            // `--no-initial-controllers` writes a `kraft.version`, but no voters.
            let is_joining = initial != Quorum::default() && !initial.names_voters();
            return Ok((self.index_log(log, &initial).await?, is_joining));
        }
        let mut index = self.index_log(log, &self.quorum.clone()).await?;
        // The first batch repeats the initial voters, but another leader may still replace that batch.
        if self.snapshot.is_none()
            && index.voters().is_some_and(|voters| voters.len() > 1)
            && let Some(formatted) = BootstrapMetadata::read(disk, directory).await?
        {
            index = self.index_log(log, &formatted.quorum).await?;
        }
        Ok((index, false))
    }

    /// Reads the epochs and control records of the log after the snapshot.
    async fn index_log(&mut self, log: &Rc<Log>, initial: &Quorum) -> Result<LogIndex, ControllerError> {
        let invalid = |offset| move |why| ControllerError::Record { offset, why };
        let mut index =
            LogIndex::new(self.snapshot.map(Into::into), initial).map_err(invalid(self.end_offset))?;
        let from = self.end_offset;
        self.new_bytes = 0;
        let each = async |batch: &BatchView<'_>| {
            self.new_bytes += batch.batch_len() as u64;
            index.push(batch).map_err(invalid(batch.base_offset()))
        };
        for_each_batch(log, from, i64::MAX, each).await?;
        Ok(index)
    }

    async fn read_log(&mut self, log: &Rc<Log>) -> Result<(), ControllerError> {
        let (from, known) = (self.end_offset, std::mem::take(&mut self.quorum));
        let quorum = {
            let mut reader = self.reader();
            reader.quorum = known;
            reader.log(log, from, log.durable_offset()).await?;
            reader.quorum
        };
        (self.quorum, self.end_offset) = (quorum, log.durable_offset());
        Ok(())
    }

    /// Returns the records with which this node would found the cluster, unless that is known to exist.
    async fn bootstrap_records(
        &self,
        disk: &dyn Disk,
        directory: &MetadataDirListing,
        node: &Node,
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        let image = self.state_machine.image();
        if has_writable_version(image) {
            return Ok(Vec::new());
        }
        if image.offset >= 0 && !image.is_in_transaction() {
            return Err(ControllerError::VersionTooOld);
        }
        let formatted = BootstrapMetadata::read(disk, directory).await?.map(|formatted| formatted.records);
        let mut records =
            formatted.filter(|it| !it.is_empty()).unwrap_or_else(|| bootstrap::records(FEATURES));
        bootstrap::set_min_insync_replicas(&mut records, &node.settings.statics);
        Ok(records)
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
        let (disk, cache) = (log_dir.urgent_disk(), log_dir.cache.clone());
        Log::open(disk, dir, config.clone(), known, cache, host().wall_ms())
    };
    let log = open(None).await?;
    recovery_report::report(&log, &[]);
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
