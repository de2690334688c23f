//! Prepares the data directories at startup: creates them, locks them against a second broker, identifies
//! them by `meta.properties` and lists them once. Runs before the cores, so it uses blocking file I/O.
//! `cluster::data_dirs` evaluates the result. `config check` makes the same survey without changes or locks.
#![allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};

use cluster::cluster_id;
use cluster::data_dirs::{DataDir, MetadataLog, Owner};
use config::Config;
use protocol::ids::Uuid;
use rustix::rand::{GetRandomFlags, getrandom};
use server::ServerError;
use server::metadata::METADATA_NAME;
use server::startup::data_dirs::{DataDirs, add_entry, find_metadata_log};
use storage::checkpoint::{
    MetaProperties, parse_meta_properties, parse_partition_metadata, print_meta_properties,
};
use storage::data_dir::{PartitionDirState, partition_dir_name, suffixed_dir_name};
use storage::format::{META_PROPERTIES, METADATA_LOG, PARTITION_METADATA, TEMP_SUFFIX};

use super::dir_access::{check_creatable, check_writable, other_owner_note, owner_hint, split_existing};
use super::dir_lock::{DirLock, LockError};
use super::founding;

/// One data directory while it is being inspected.
struct OpenedDir {
    path: PathBuf,
    /// The device and inode numbers of the part of the path that exists, and the rest of the path.
    inode: (u64, u64, PathBuf),
    properties: Option<MetaProperties>,
    found: DataDir,
}

/// How a survey treats the data directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Creates and locks them.
    Exclusive,
    /// Only predicts whether that would succeed.
    ReadOnly,
}

/// Data directories on which the broker can start. None has been formatted yet.
pub(super) struct Survey {
    dirs: DataDirs,
    locks: Vec<DirLock>,
    /// Whether there is no metadata log yet.
    pub(super) is_new: bool,
    /// The directories whose metadata logs are set aside.
    duplicate_logs: Vec<PathBuf>,
    /// A message for each directory that the broker would run without.
    pub(super) offline: Vec<String>,
    /// With [`Access::ReadOnly`], a message for each directory that a running broker has locked.
    pub(super) in_use: Vec<String>,
    /// A message if the survey ran with more permissions than the broker is likely to have.
    pub(super) other_owner: Option<String>,
}

impl Survey {
    /// Lists every data directory and validates its identity. `is_founder` is whether the
    /// configuration names no controller but this node.
    pub(super) fn of(config: &Config, access: Access, is_founder: bool) -> Result<Self, ServerError> {
        check_before_creating(config, is_founder).map_err(ServerError::DataDir)?;
        let mut opener = Opener { access, locks: Vec::new(), in_use: Vec::new() };
        let (mut opened, mut failures) = (Vec::new(), Vec::new());
        for path in &config.log_dirs {
            match opener.open(path) {
                Ok(dir) => opened.push(dir),
                Err(error) if error.is_tolerable => failures.push(error),
                Err(error) => return Err(error.into()),
            }
        }
        check_distinct(&opened)?;
        let log_dirs = opened.len();
        let configured = match &config.metadata_log_dir {
            Some(path) => Some(find_or_add(opener.open(path)?, &mut opened)),
            None => None,
        };
        let has_metadata_log = opened.iter().any(|dir| dir.found.has_metadata_log);
        // A failed directory may hold the metadata log, or be the only one.
        if (log_dirs == 0 || !has_metadata_log) && !failures.is_empty() {
            return Err(failures.remove(0).into());
        }
        let known_id = cluster_id(config, &opened)?;
        let cluster_id = match &known_id {
            Some(id) => id.clone(),
            None if is_founder => random_id().to_string(),
            None => return Err(unknown_cluster(config, &opened)),
        };
        for dir in &opened {
            check(dir, &cluster_id, config.node_id)?;
        }
        if !has_metadata_log {
            opened.iter_mut().for_each(read_owners);
        }
        let other_owner = opened.iter().find_map(|dir| other_owner_note(&dir.path));
        let unformatted = opened.iter().filter(|dir| dir.properties.is_none());
        let unformatted: Vec<PathBuf> = unformatted.map(|dir| dir.path.clone()).collect();
        let mut found: Vec<DataDir> = opened.into_iter().map(|dir| dir.found).collect();
        let duplicate_logs =
            if config.has_controller_role() { Vec::new() } else { take_duplicate_logs(&mut found) };
        let located = find_metadata_log(config, is_founder, &found, log_dirs, configured)
            .map_err(ServerError::DataDir)?;
        let (MetadataLog::Found(metadata_log) | MetadataLog::New(metadata_log)) = located;
        let is_new = matches!(located, MetadataLog::New(_));
        if is_founder && is_new {
            let allowed = founding::check_formattable(config, &unformatted, known_id.as_deref());
            allowed.map_err(ServerError::DataDir)?;
        }
        let offline = |it: &DirError| format!("{}; its partitions are offline until the next start", it.text);
        Ok(Self {
            dirs: DataDirs { cluster_id, found, log_dirs, metadata_log, is_founder },
            locks: opener.locks,
            is_new,
            duplicate_logs,
            offline: failures.iter().map(offline).collect(),
            in_use: opener.in_use,
            other_owner,
        })
    }

    /// Formats the directories of a new cluster. Others are formatted only after they are validated against
    /// the metadata. The directories stay locked while the returned locks live.
    pub(super) fn prepare(self, config: &Config) -> Result<(DataDirs, Vec<DirLock>), ServerError> {
        let mut dirs = self.dirs;
        for failure in self.offline {
            tracing::error!("{failure}");
        }
        for path in &self.duplicate_logs {
            set_metadata_log_aside(path)?;
        }
        for dir in dirs.found.iter_mut().filter(|dir| self.is_new && dir.id.is_none()) {
            write(dir, &dirs.cluster_id, config.node_id)?;
            dir.id = Some(dir.fresh_id);
        }
        Ok((dirs, self.locks))
    }
}

/// Returns the metadata log's directory, followed by the other log directories.
pub(crate) fn all_dirs(log_dirs: &[PathBuf], config: &Config) -> Vec<PathBuf> {
    let others = log_dirs.iter().filter(|dir| Some(*dir) != config.metadata_log_dir.as_ref());
    config.metadata_log_dir.iter().chain(others).cloned().collect()
}

/// Refuses what it can before a directory is created on an empty mount point.
fn check_before_creating(config: &Config, is_founder: bool) -> Result<(), String> {
    founding::check_configured(config)?;
    let dirs = all_dirs(&config.log_dirs, config);
    if is_founder && dirs.iter().all(|dir| founding::is_blank(dir)) {
        founding::check_formattable(config, &dirs, config.cluster_id.as_deref())?;
    }
    Ok(())
}

/// Disregards all metadata logs if there are several, so that the log is fetched again, and returns their
/// directories. This happens when a disk returns after the log was fetched onto another one, and neither log
/// then shows reliably which broker ran last.
fn take_duplicate_logs(dirs: &mut [DataDir]) -> Vec<PathBuf> {
    let ids: BTreeSet<Uuid> =
        dirs.iter().filter(|dir| dir.has_metadata_log).filter_map(|dir| dir.id).collect();
    let mut paths = Vec::new();
    for dir in dirs.iter_mut().filter(|dir| ids.len() > 1 && dir.has_metadata_log) {
        dir.has_metadata_log = false;
        paths.push(PathBuf::from(&dir.path));
    }
    paths
}

fn set_metadata_log_aside(path: &Path) -> Result<(), ServerError> {
    let kept_as = path.join(suffixed_dir_name(METADATA_NAME, 0, PartitionDirState::Stray, random_id()));
    let renamed = fs::rename(path.join(METADATA_LOG), &kept_as).and_then(|()| File::open(path)?.sync_all());
    renamed.map_err(|error| dir_error(path, "cannot rename the metadata log in", &error))?;
    tracing::warn!(kept_as = %kept_as.display(), "found more than one metadata log; fetching it again");
    Ok(())
}

/// Why a data directory cannot be used.
struct DirError {
    text: String,
    /// Whether the broker may run on the other directories until this one is repaired.
    is_tolerable: bool,
}

impl From<DirError> for ServerError {
    fn from(error: DirError) -> Self {
        Self::DataDir(error.text)
    }
}

fn dir_error(path: &Path, what: &str, error: &dyn std::fmt::Display) -> DirError {
    DirError { text: format!("{what} {}: {error}", path.display()), is_tolerable: true }
}

/// Data directories hold records and credentials, so only their owner may access them.
pub(crate) const OWNER_ONLY: u32 = 0o700;

/// How `meta.properties` starts while `tier restore` writes to its directory.
pub(crate) const RESTORE_MARKER: &str = "version=incomplete restore of the directories ";

/// Opens data directories and keeps their locks.
struct Opener {
    access: Access,
    locks: Vec<DirLock>,
    in_use: Vec<String>,
}

impl Opener {
    fn open(&mut self, path: &Path) -> Result<OpenedDir, DirError> {
        let denied = |what: &str, error: io::Error| {
            dir_error(path, what, &format!("{error}{}", owner_hint(path, &error)))
        };
        let created = match self.access {
            Access::Exclusive => DirBuilder::new().recursive(true).mode(OWNER_ONLY).create(path),
            Access::ReadOnly => check_creatable(path),
        };
        created.map_err(|error| denied("cannot create data directory", error))?;
        self.lock(path)?;
        let opened = list(path)?;
        let unwritable =
            |error| DirError { is_tolerable: false, ..denied("cannot write to data directory", error) };
        check_writable(path).map_err(unwritable)?;
        Ok(opened)
    }

    fn lock(&mut self, path: &Path) -> Result<(), DirError> {
        let locked = match self.access {
            // Keep the lock even if a later step fails: closing the file would release the lock on the same
            // directory under another name.
            Access::Exclusive => DirLock::exclusive(path).map(|lock| self.locks.push(lock)),
            Access::ReadOnly => DirLock::probe(path),
        };
        let Err(error) = locked else { return Ok(()) };
        let is_held = matches!(error, LockError::Held(_));
        let error = DirError { is_tolerable: !is_held, ..dir_error(path, "data directory", &error) };
        if is_held && self.access == Access::ReadOnly {
            self.in_use.push(format!("{}; stop it before the start", error.text));
            return Ok(());
        }
        Err(error)
    }
}

/// Identifies and lists a directory. One that does not exist yet is empty.
fn list(path: &Path) -> Result<OpenedDir, DirError> {
    let failed = |error| dir_error(path, "cannot read data directory", &error);
    let (existing, rest) = split_existing(path);
    let facts = fs::metadata(existing).map_err(failed)?;
    let properties = read(path)?;
    let mut found = DataDir {
        path: path.display().to_string(),
        id: properties.as_ref().and_then(|properties| properties.directory_id),
        fresh_id: random_id(),
        ..DataDir::default()
    };
    let entries = rest.as_os_str().is_empty().then(|| fs::read_dir(path)).transpose().map_err(failed)?;
    for entry in entries.into_iter().flatten() {
        let entry = entry.map_err(failed)?;
        // A partition directory may be a symbolic link to another disk.
        let is_dir =
            entry.file_type().is_ok_and(|kind| kind.is_dir() || kind.is_symlink() && entry.path().is_dir());
        add_entry(&mut found, &entry.file_name().to_string_lossy(), is_dir, || owner(&entry.path()));
    }
    Ok(OpenedDir {
        path: path.to_owned(),
        inode: (facts.dev(), facts.ino(), rest.to_owned()),
        properties,
        found,
    })
}

fn read(dir: &Path) -> Result<Option<MetaProperties>, DirError> {
    let path = dir.join(META_PROPERTIES);
    match fs::read(&path) {
        Ok(bytes) if bytes.starts_with(RESTORE_MARKER.as_bytes()) => {
            let remedy = "run `millstream tier restore` again";
            Err(DirError { is_tolerable: false, ..dir_error(dir, "a restore was interrupted in", &remedy) })
        }
        Ok(bytes) => match parse_meta_properties(&bytes) {
            Ok(found) => Ok(Some(found)),
            Err(error) => Err(DirError { is_tolerable: false, ..dir_error(&path, "cannot parse", &error) }),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(dir_error(&path, "cannot read", &format!("{error}{}", owner_hint(dir, &error)))),
    }
}

fn read_owners(dir: &mut OpenedDir) {
    for directory in &mut dir.found.folders {
        directory.owner = owner(&dir.path.join(partition_dir_name(&directory.topic, directory.partition)));
    }
}

fn owner(directory: &Path) -> Owner {
    let owner = fs::read(directory.join(PARTITION_METADATA)).ok();
    let owner = owner.and_then(|bytes| parse_partition_metadata(&bytes).ok());
    owner.map_or(Owner::Unknown, Owner::Topic)
}

/// Rejects a directory that is configured under two names. Locking does not catch this, because a process may
/// take its own lock again.
fn check_distinct(opened: &[OpenedDir]) -> Result<(), ServerError> {
    let mut seen = BTreeMap::new();
    for dir in opened {
        if let Some(other) = seen.insert(&dir.inode, &dir.found.path) {
            let text = format!("data directories {other} and {} are the same", dir.found.path);
            return Err(ServerError::DataDir(text));
        }
    }
    Ok(())
}

/// Returns the index of the metadata log's directory, adding it unless it is one of `opened`.
fn find_or_add(metadata: OpenedDir, opened: &mut Vec<OpenedDir>) -> usize {
    opened.iter().position(|dir| dir.inode == metadata.inode).unwrap_or_else(|| {
        opened.push(metadata);
        opened.len() - 1
    })
}

/// Returns the cluster id of the directories or of the configuration, if there is one.
fn cluster_id(config: &Config, opened: &[OpenedDir]) -> Result<Option<String>, ServerError> {
    let known = opened.iter().find_map(|dir| dir.properties.as_ref());
    match (known, &config.cluster_id) {
        (Some(known), Some(wanted)) if !cluster_id::is_same(&known.cluster_id, wanted) => {
            let text = format!("the data directory belongs to cluster {}, not {wanted}", known.cluster_id);
            Err(ServerError::DataDir(text))
        }
        (Some(known), _) => Ok(Some(known.cluster_id.clone())),
        (None, wanted) => Ok(wanted.clone()),
    }
}

fn unknown_cluster(config: &Config, opened: &[OpenedDir]) -> ServerError {
    let dirs = opened.iter().map(|dir| &*dir.found.path).collect::<Vec<_>>().join(" ");
    let remedy = match config.has_controller_role() && config.quorum.static_voters.is_empty() {
        true => {
            "millstream format --config FILE --cluster-id ID, with --standalone or --initial-controllers for \
                 a new cluster, or --no-initial-controllers to join one"
                .to_owned()
        }
        false => format!("millstream format {dirs} --cluster-id ID --node-id {}", config.node_id),
    };
    ServerError::DataDir(format!(
        "no data directory is formatted, so the cluster to join is unknown. If the disk is not mounted, \
         mount it; else run: {remedy}"
    ))
}

fn check(dir: &OpenedDir, cluster_id: &str, node_id: i32) -> Result<(), ServerError> {
    let Some(found) = &dir.properties else { return Ok(()) };
    let path = dir.path.display();
    if !cluster_id::is_same(&found.cluster_id, cluster_id) {
        let theirs = &found.cluster_id;
        let text = format!("data directory {path} belongs to cluster {theirs}, others to {cluster_id}");
        return Err(ServerError::DataDir(text));
    }
    if found.node_id != node_id {
        let text = format!("data directory {path} belongs to node {}, node.id is {node_id}", found.node_id);
        return Err(ServerError::DataDir(text));
    }
    Ok(())
}

fn write(dir: &DataDir, cluster_id: &str, node_id: i32) -> Result<(), ServerError> {
    let properties =
        MetaProperties { cluster_id: cluster_id.to_owned(), node_id, directory_id: Some(dir.fresh_id) };
    let path = Path::new(&dir.path).join(META_PROPERTIES);
    let written = replace_file(&path, &print_meta_properties(&properties), None);
    written.map_err(|error| dir_error(&path, "cannot write", &error).into())
}

/// Creates or replaces a file atomically and durably, and gives it the user and group of `owner`. The temporary
/// name is fixed, so that crashes leave at most one such file.
pub(crate) fn replace_file(path: &Path, content: &[u8], owner: Option<&Metadata>) -> io::Result<()> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(TEMP_SUFFIX);
    match fs::remove_file(&temp_path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = File::create_new(&temp_path)?;
    if let Some(owner) = owner {
        fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
    }
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temp_path, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

pub(crate) fn random_id() -> Uuid {
    let mut bytes = [0; 16];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("getrandom does not fail once Linux has booted");
    Uuid::from_random(bytes)
}

#[cfg(test)]
mod tests {
    use test_support::test_dir::TestDir;

    use super::*;

    #[test]
    fn a_directory_under_two_names_is_rejected() {
        let root = TestDir::new("data-dirs");
        let names = [root.join("a"), root.join("b"), root.join("same")];
        fs::create_dir_all(&names[0]).unwrap();
        std::os::unix::fs::symlink(&names[0], &names[2]).unwrap();
        let mut opener = Opener { access: Access::Exclusive, locks: Vec::new(), in_use: Vec::new() };
        let mut open = |name: &PathBuf| opener.open(name).unwrap_or_else(|error| panic!("{}", error.text));
        let mut opened: Vec<_> = names[..2].iter().map(&mut open).collect();
        check_distinct(&opened).unwrap();
        assert_eq!(
            find_or_add(open(&names[2]), &mut opened),
            0,
            "the metadata log may share a directory with partitions"
        );
        opened.push(open(&names[2]));
        let message = check_distinct(&opened).unwrap_err().to_string();
        assert!(message.ends_with("same are the same") && message.contains("/a and "), "{message}");
    }
}
