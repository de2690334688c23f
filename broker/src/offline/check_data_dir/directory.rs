//! Scans one data directory without starting a broker.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and read plain files")]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cli::failure::Failure;
use indicatif::HumanBytes;
use protocol::ids::Uuid;
use storage::catalogue;
use storage::checkpoint::{MetaProperties, parse_meta_properties, parse_partition_metadata};
use storage::data_dir::{PartitionDirState, parse_partition_dir_name};
use storage::format::{
    CLEAN_SHUTDOWN, FileState, HIGH_WATERMARKS, LOG_STARTS, META_PROPERTIES, METADATA_LOG,
    PARTITION_METADATA, RECOVERY_POINTS, SegmentFile, parse_segment_file_name,
};

use crate::offline::commit_logs::CommitLogs;
use crate::process::dir_lock::{DirLock, LockError};

#[derive(Debug, Default)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
    pub(super) is_clean: bool,
    pub(super) has_metadata_log: bool,
    /// Whether a broker has run on the directory and left checkpoint or catalogue files.
    pub(super) was_used: bool,
    pub(super) commit_logs: CommitLogs,
    pub(super) partition_dirs: Vec<PartitionDir>,
    /// Prevents a broker from starting on the directory during the check.
    pub(super) _lock: Option<DirLock>,
}

/// The contents of `meta.properties`.
#[derive(Debug, Default)]
pub(super) enum Identity {
    #[default]
    Missing,
    Formatted(MetaProperties),
    /// Written by a Kafka broker in ZooKeeper mode.
    ZooKeeperMode,
    Corrupt(String),
}

/// The directory of one partition.
#[derive(Debug, Default)]
pub(super) struct PartitionDir {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) topic_id: Option<Uuid>,
    /// The segments' log files, in offset order.
    pub(super) segments: Vec<PathBuf>,
    pub(super) bytes: u64,
    /// The message format version (magic byte) of the first batch in each segment.
    pub(super) formats: BTreeSet<u8>,
}

/// The position of the magic byte in a batch, which is the same in all message formats.
const MAGIC_POSITION: u64 = 16;

impl Directory {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::failed(format!("cannot read {}: {error}", path.display()));
        let entries = fs::read_dir(path).map_err(failed)?;
        let mut scanned = Self { path: path.to_owned(), _lock: lock(path)?, ..Self::default() };
        scanned.identity = identity(path).map_err(failed)?;
        scanned.commit_logs = CommitLogs::find(path).map_err(failed)?;
        for entry in entries {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() {
                scanned.add_subdirectory(&name).map_err(failed)?;
            } else {
                scanned.is_clean |= name == CLEAN_SHUTDOWN;
                scanned.was_used |= [RECOVERY_POINTS, LOG_STARTS, HIGH_WATERMARKS].contains(&&*name)
                    || catalogue::parse_file_name(&name).is_some();
            }
        }
        scanned.partition_dirs.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(scanned)
    }

    fn add_subdirectory(&mut self, name: &str) -> io::Result<()> {
        if name == METADATA_LOG {
            self.has_metadata_log = true;
        } else if let Some(partition_dir) =
            parse_partition_dir_name(name).filter(|it| it.state == PartitionDirState::InUse)
        {
            self.partition_dirs.push(PartitionDir::read(
                &self.path.join(name),
                partition_dir.topic,
                partition_dir.partition,
            )?);
        }
        Ok(())
    }

    pub(super) fn owner(&self) -> Option<&MetaProperties> {
        match &self.identity {
            Identity::Formatted(owner) => Some(owner),
            _ => None,
        }
    }

    pub(super) fn summary(&self) -> String {
        let owner_text = match &self.identity {
            Identity::Missing => "not formatted".to_owned(),
            Identity::ZooKeeperMode => "written by Kafka in ZooKeeper mode".to_owned(),
            Identity::Corrupt(_) => "meta.properties is unreadable".to_owned(),
            Identity::Formatted(owner) => {
                let id = owner.directory_id.map_or_else(|| "without an id".to_owned(), |id| id.to_string());
                format!("node {} of cluster {}, directory {id}", owner.node_id, owner.cluster_id)
            }
        };
        let bytes = self.partition_dirs.iter().map(|partition_dir| partition_dir.bytes).sum();
        let stop = match (self.is_clean, self.was_used) {
            (true, _) => ", shut down cleanly",
            (false, true) => ", not shut down cleanly",
            (false, false) => "",
        };
        format!(
            "{owner_text}; partition directories: {}, {}{stop}",
            self.partition_dirs.len(),
            HumanBytes(bytes)
        )
    }
}

fn lock(path: &Path) -> Result<Option<DirLock>, Failure> {
    match DirLock::shared(path) {
        Ok(lock) => Ok(Some(lock)),
        Err(error @ LockError::Held(_)) => {
            let failure = Failure::failed(format!("{}: {error}", path.display()));
            Err(failure.hint("stop that broker first, or check a snapshot of the filesystem"))
        }
        // No broker has run here yet, or the filesystem does not support locks. Read without a lock instead
        // of failing.
        Err(_) => Ok(None),
    }
}

fn identity(dir: &Path) -> io::Result<Identity> {
    let bytes = match fs::read(dir.join(META_PROPERTIES)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Identity::Missing),
        read => read?,
    };
    let is_old = bytes.split(|byte| *byte == b'\n').any(|line| line.starts_with(b"broker.id="));
    Ok(match parse_meta_properties(&bytes) {
        Ok(owner) => Identity::Formatted(owner),
        Err(_) if is_old => Identity::ZooKeeperMode,
        Err(corruption) => Identity::Corrupt(corruption.to_string()),
    })
}

impl PartitionDir {
    fn read(path: &Path, topic: String, partition: i32) -> io::Result<Self> {
        let mut partition_dir = Self { topic, partition, ..Self::default() };
        let id = fs::read(path.join(PARTITION_METADATA)).ok();
        partition_dir.topic_id = id.and_then(|bytes| parse_partition_metadata(&bytes).ok());
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let parsed = parse_segment_file_name(&entry.file_name().to_string_lossy());
            if let Some((_, SegmentFile::Log, FileState::InUse)) = parsed {
                partition_dir.bytes += entry.metadata()?.len();
                partition_dir.formats.extend(read_magic(&entry.path())?);
                partition_dir.segments.push(entry.path());
            }
        }
        partition_dir.segments.sort();
        Ok(partition_dir)
    }
}

/// Returns the magic byte of the segment's first batch, or `None` if the segment is empty or only
/// preallocated.
fn read_magic(segment: &Path) -> io::Result<Option<u8>> {
    let mut head = [0; MAGIC_POSITION as usize + 1];
    match File::open(segment)?.read_exact_at(&mut head, 0) {
        Ok(()) if head == [0; MAGIC_POSITION as usize + 1] => Ok(None),
        Ok(()) => Ok(Some(head[MAGIC_POSITION as usize])),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}
