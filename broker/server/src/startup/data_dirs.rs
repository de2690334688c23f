//! What the data directories hold when the cores start. The process, or the simulator, does the listing.

use std::path::PathBuf;

use cluster::data_dirs::{DataDir, MetadataLog, Owner, PartitionDir, member, metadata_log};
use config::Config;
use storage::catalogue;
use storage::data_dir::{PartitionDirState, parse_partition_dir_name};
use storage::format::{HIGH_WATERMARKS, LOG_STARTS, METADATA_LOG, RECOVERY_POINTS};

use crate::partition::log_dir::DirLocation;

/// An empty file by which the operator declares that a directory is no mere mount point.
pub const NEW_DISK_MARKER: &str = ".millstream_new_disk";

/// The data directories as found at startup.
#[derive(Debug)]
pub struct DataDirs {
    pub cluster_id: String,
    /// The usable directories of `log.dirs` in order, followed by the metadata log's directory if it is
    /// separate.
    pub found: Vec<DataDir>,
    /// How many leading entries of `found` are in `log.dirs`.
    pub log_dirs: usize,
    /// The index of the directory with the metadata log.
    pub metadata_log: usize,
    /// Whether this node may start a new cluster as its only voter.
    pub is_founder: bool,
}

impl DataDirs {
    /// The path and role of every directory.
    pub(super) fn locations(&self) -> Vec<DirLocation> {
        let location = |(at, dir): (usize, &DataDir)| DirLocation {
            index: at,
            path: PathBuf::from(&dir.path),
            is_log_dir: at < self.log_dirs,
        };
        self.found.iter().enumerate().map(location).collect()
    }
}

/// A missing metadata log is fetched again, unless this node would start a new one in its place.
pub fn find_metadata_log(
    config: &Config,
    is_founder: bool,
    dirs: &[DataDir],
    log_dirs: usize,
    configured: Option<usize>,
) -> Result<MetadataLog, String> {
    if is_founder {
        return metadata_log(dirs, configured);
    }
    let located = member::metadata_log(dirs, log_dirs, configured)?;
    match (&config.growth_obstacle, config.quorum.bootstrap.first()) {
        (Some(why), Some(other)) if !dirs.iter().any(|dir| dir.has_metadata_log) => Err(format!(
            "this node cannot join the controller at {other}, because its own controller listener is not \
             opened: {why}. To start a new cluster instead, remove `controller.quorum.bootstrap.servers`"
        )),
        _ => Ok(located),
    }
}

/// Adds one directory entry to `found`.
pub fn add_entry(found: &mut DataDir, name: &str, is_dir: bool, owner: impl FnOnce() -> Owner) {
    match parse_partition_dir_name(name) {
        _ if !is_dir => {
            found.was_used |= catalogue::parse_file_name(name).is_some()
                || [RECOVERY_POINTS, LOG_STARTS, HIGH_WATERMARKS].contains(&name);
        }
        _ if name == METADATA_LOG => found.has_metadata_log = true,
        Some(directory) if directory.state == PartitionDirState::InUse => {
            let (topic, partition) = (directory.topic, directory.partition);
            found.folders.push(PartitionDir { topic, partition, owner: Owner::Unread });
        }
        Some(directory) if directory.state == PartitionDirState::Future => {
            let (topic, partition) = (directory.topic, directory.partition);
            found.copies.push(PartitionDir { topic, partition, owner: owner() });
        }
        _ => {}
    }
}
