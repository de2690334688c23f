//! Writes the data directories of the restored node, all or nothing.
//!
//! Until the end, each `meta.properties` is a marker that no broker accepts. That of the metadata log's
//! directory is replaced last. It lists the ids of all directories, so that the next attempt knows which it
//! may clear.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and write plain files")]

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cli::failure::Failure;
use config::Config;
use protocol::ids::Uuid;
use server::metadata::snapshot::SnapshotId;
use server::startup::initial_quorum::InitialQuorum;
use storage::checkpoint::{MetaProperties, parse_meta_properties, print_meta_properties, write_atomically};
use storage::data_dir::parse_partition_dir_name;
use storage::format::{META_PROPERTIES, METADATA_LOG};

use super::logs;
use super::plan::{Plan, Target};
use crate::offline::core::run_on_core;
use crate::offline::format;
use crate::process::data_dirs::{OWNER_ONLY, RESTORE_MARKER, all_dirs, random_id};
use crate::process::dir_lock::DirLock;

const ASSIGNMENT_FILE: &str = "restored-assignment.json";

/// The first one holds the metadata log.
pub(super) struct Directories(Vec<Directory>);

struct Directory {
    path: PathBuf,
    id: Uuid,
    is_log_dir: bool,
}

impl Directories {
    pub(super) fn of(config: &Config) -> Self {
        let directory =
            |path| Directory { id: random_id(), is_log_dir: config.log_dirs.contains(&path), path };
        Self(all_dirs(&config.log_dirs, config).into_iter().map(directory).collect())
    }

    pub(super) fn log_dir_ids(&self) -> Vec<Uuid> {
        self.0.iter().filter(|dir| dir.is_log_dir).map(|dir| dir.id).collect()
    }

    pub(super) fn assignment_path(&self) -> PathBuf {
        self.0[0].path.join(ASSIGNMENT_FILE)
    }

    pub(super) fn is_interrupted(&self) -> Result<bool, Failure> {
        Ok(self.0[0].identity()?.is_some_and(|it| it.starts_with(RESTORE_MARKER.as_bytes())))
    }

    /// Checks that the directories have no data, except that of an interrupted restore.
    pub(super) fn check_unused(&self) -> Result<(), Failure> {
        let first = self.0[0].identity()?.unwrap_or_default();
        let marker =
            String::from_utf8_lossy(first.strip_prefix(RESTORE_MARKER.as_bytes()).unwrap_or_default());
        let is_marked = |id: Uuid| marker.contains(&id.to_string());
        for dir in &self.0 {
            let is_unused = match dir.identity()? {
                None => dir.logs().map_err(dir.failure())?.is_empty(),
                Some(bytes) if bytes.starts_with(RESTORE_MARKER.as_bytes()) => true,
                Some(bytes) => {
                    parse_meta_properties(&bytes).is_ok_and(|it| it.directory_id.is_some_and(is_marked))
                }
            };
            if !is_unused {
                return Err(Failure::failed(format!(
                    "{} is the data directory of a cluster",
                    dir.path.display()
                ))
                .hint("restore to empty directories, without `millstream format`"));
            }
        }
        Ok(())
    }

    /// Locks, marks and clears the directories.
    pub(super) fn begin(&self) -> Result<Vec<DirLock>, Failure> {
        let lock = |dir: &Directory| {
            create_durably(&dir.path).map_err(dir.failure())?;
            DirLock::exclusive(&dir.path).map_err(io::Error::other).map_err(dir.failure())
        };
        let locks = self.0.iter().map(lock).collect::<Result<_, _>>()?;
        // A broker may have run while the bucket was read.
        self.check_unused()?;
        let ids = Vec::from_iter(self.0.iter().map(|dir| dir.id.to_string())).join(" ");
        for dir in self.0.iter().rev() {
            format::write(&dir.path, format!("{RESTORE_MARKER}{ids}\n").as_bytes()).map_err(dir.failure())?;
            dir.logs()
                .and_then(|logs| logs.iter().try_for_each(fs::remove_dir_all))
                .map_err(dir.failure())?;
        }
        Ok(locks)
    }

    pub(super) fn write(&self, plan: &Arc<Plan>, target: &Target<'_>) -> Result<(), Failure> {
        let (config, first) = (target.config, &self.0[0]);
        let quorum = match config.quorum.static_voters.is_empty() {
            true => InitialQuorum::standalone(config, first.id),
            false => InitialQuorum::Static,
        };
        let id = SnapshotId { epoch: 1, offset: plan.image.offset + 1 };
        let snapshot =
            quorum.snapshot_of(plan.image.records(), plan.image.metadata_version(), id.epoch, target.now_ms);
        let created = fs::create_dir_all(first.path.join(METADATA_LOG));
        created.and_then(|()| File::open(&first.path)?.sync_all()).map_err(first.failure())?;
        let (ids, paths): (Vec<_>, _) = self.0.iter().map(|dir| (dir.id, dir.path.clone())).unzip();
        let plan = plan.clone();
        let written = run_on_core(config.reactor, paths, async move |disks| {
            write_atomically(&*disks[0], &id.path(), snapshot.clone()).await?;
            if plan.old_brokers().is_some() {
                write_atomically(
                    &*disks[0],
                    ASSIGNMENT_FILE,
                    format!("{:#}\n", plan.assignment()).into_bytes(),
                )
                .await?;
            }
            logs::write_all(&plan, &ids.iter().copied().zip(disks.iter().cloned()).collect()).await
        });
        written.and_then(|result| Ok(result?)).map_err(|error| {
            Failure::failed(format!("the restore is incomplete: {error}"))
                .hint("correct this and run the command again")
        })
    }

    pub(super) fn commit(&self, target: &Target<'_>) -> Result<(), Failure> {
        for dir in self.0.iter().rev() {
            let (cluster_id, node_id) = (target.cluster_id.clone(), target.config.node_id);
            let properties = MetaProperties { cluster_id, node_id, directory_id: Some(dir.id) };
            format::write(&dir.path, &print_meta_properties(&properties)).map_err(dir.failure())?;
        }
        Ok(())
    }
}

impl Directory {
    /// The contents of `meta.properties`.
    fn identity(&self) -> Result<Option<Vec<u8>>, Failure> {
        match fs::read(self.path.join(META_PROPERTIES)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(self.failure()),
        }
    }

    /// The directories of partitions and of the metadata log.
    fn logs(&self) -> io::Result<Vec<PathBuf>> {
        let mut entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries?.collect::<Result<_, _>>()?,
        };
        entries.retain(|it| it.file_name().to_str().and_then(parse_partition_dir_name).is_some());
        Ok(entries.iter().map(fs::DirEntry::path).collect())
    }

    fn failure(&self) -> impl Fn(io::Error) -> Failure {
        |error| Failure::failed(format!("cannot restore to {}: {error}", self.path.display()))
    }
}

fn create_durably(path: &Path) -> io::Result<()> {
    let missing: Vec<_> =
        path.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists()).collect();
    DirBuilder::new().recursive(true).mode(OWNER_ONLY).create(path)?;
    missing.iter().try_for_each(|created| File::open(created.join(".."))?.sync_all())
}
