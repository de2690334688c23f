//! Finds the brokers that run on a machine, from `/proc` alone.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::setup::Setup;
use crate::system::System;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct RunningBroker {
    pub(crate) pid: u32,
    /// The CPU affinity of each core.
    pub(crate) cores: Vec<Vec<usize>>,
    /// `None` if its file descriptors cannot be read.
    pub(crate) uses_io_uring: Option<bool>,
    /// The directories that it has locked, as far as they are visible from here.
    #[serde(skip)]
    pub(crate) data_dirs: Vec<PathBuf>,
}

impl RunningBroker {
    /// Returns `None` if the process is not a broker.
    fn read(system: &System, pid: u32) -> Option<Self> {
        let threads = system.core_threads(pid).ok()?;
        let cores: Vec<_> = threads.values().filter_map(|dir| system.affinity(dir)).collect();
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
            cores,
            uses_io_uring: (!files.is_empty()).then(|| files.iter().any(is_ring)),
            data_dirs: locks.filter_map(|(_, target)| Some(target.parent()?.to_owned())).collect(),
        })
    }

    /// Whether it may be the broker of these directories. Another user's broker cannot be ruled out.
    fn may_use(&self, system: &System, dirs: &[PathBuf]) -> bool {
        let is_locked = |dir: &PathBuf| self.data_dirs.contains(&system.locate(dir));
        self.uses_io_uring.is_none() || dirs.iter().any(is_locked)
    }
}

/// Returns the broker to check, or the candidates if there are several.
pub(crate) fn select_broker(
    system: &System,
    setup: &Setup,
    pid: Option<u32>,
) -> Result<(Option<RunningBroker>, Vec<u32>), String> {
    if let Some(pid) = pid {
        let broker = RunningBroker::read(system, pid);
        let broker = broker.ok_or_else(|| format!("process {pid} is not a running Millstream broker"))?;
        return Ok((Some(broker), Vec::new()));
    }
    let brokers = system.pids().into_iter().filter_map(|pid| RunningBroker::read(system, pid));
    let mut brokers: Vec<_> =
        brokers.filter(|broker| !setup.is_configured || broker.may_use(system, &setup.data_dirs)).collect();
    if setup.is_configured && brokers.iter().any(|broker| !broker.data_dirs.is_empty()) {
        brokers.retain(|broker| !broker.data_dirs.is_empty());
    }
    Ok(match brokers.len() {
        0 | 1 => (brokers.pop(), Vec::new()),
        _ => (None, brokers.iter().map(|broker| broker.pid).collect()),
    })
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
