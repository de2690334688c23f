//! Finds the brokers that run on a machine, from `/proc` alone.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::system::System;

#[derive(Clone, Debug, Serialize)]
pub(super) struct RunningBroker {
    pub(super) pid: u32,
    /// The CPU affinity of each core.
    pub(super) cores: Vec<Vec<usize>>,
    /// `None` if its file descriptors cannot be read.
    pub(super) uses_io_uring: Option<bool>,
    /// The directories that it has locked, as far as they are visible from here.
    #[serde(skip)]
    pub(super) data_dirs: Vec<PathBuf>,
}

impl RunningBroker {
    /// Returns `None` if the process is not a broker.
    pub(super) fn read(system: &System, pid: u32) -> Option<Self> {
        let threads = system.threads(pid);
        // Other programs may also have threads named `core-N`, and the binary may have any name.
        threads.iter().find(|(name, _)| name == "signals")?;
        let mut cores = BTreeMap::new();
        for (name, cpus) in threads {
            if let Some(core) = name.strip_prefix("core-").and_then(|core| core.parse::<usize>().ok()) {
                // A thread that a core spawns has the core's name until it sets its own.
                cores.entry(core).or_insert(cpus);
            }
        }
        if cores.is_empty() {
            return None;
        }
        let files = open_files(system, pid);
        let is_ring = |(_, target): &(PathBuf, PathBuf)| target == Path::new("anon_inode:[io_uring]");
        let locks = files.iter().filter(|(_, target)| target.ends_with(storage::format::LOCK));
        // In another mount namespace, the same path names another file.
        let locks = locks.filter(|(link, target)| !system.is_live() || identity(link) == identity(target));
        Some(Self {
            pid,
            cores: cores.into_values().collect(),
            uses_io_uring: (!files.is_empty()).then(|| files.iter().any(is_ring)),
            data_dirs: locks.filter_map(|(_, target)| Some(target.parent()?.to_owned())).collect(),
        })
    }

    /// Whether it may be the broker of these directories. Another user's broker cannot be ruled out.
    pub(super) fn may_use(&self, system: &System, dirs: &[PathBuf]) -> bool {
        let is_locked = |dir: &PathBuf| self.data_dirs.contains(&system.locate(dir));
        self.uses_io_uring.is_none() || dirs.iter().any(is_locked)
    }
}

/// Returns each descriptor's link and its target.
fn open_files(system: &System, pid: u32) -> Vec<(PathBuf, PathBuf)> {
    let dir = format!("/proc/{pid}/fd");
    let links = system.list(&dir).into_iter().map(|name| system.path(&dir).join(name));
    links.filter_map(|link| fs::read_link(&link).ok().map(|target| (link, target))).collect()
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}
