//! Inspects and measures one data directory.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use serde::Serialize;

use crate::measure::{Budget, DiskProbe};
use crate::system::{Disk, Mount, System};

#[derive(Clone, Debug, Serialize)]
pub(super) struct DataDir {
    pub(super) path: String,
    pub(super) mount: Option<Mount>,
    pub(super) disks: Vec<Disk>,
    pub(super) space: Option<Space>,
    pub(super) writes: Writes,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Space {
    pub(super) total_bytes: u64,
    /// What an unprivileged process may use.
    pub(super) free_bytes: u64,
    /// `None` if the file system allocates inodes as needed.
    pub(super) free_inodes: Option<u64>,
}

/// The result of writing a temporary file as the broker would.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Writes {
    Measured {
        is_direct: bool,
        samples: usize,
        median_us: u64,
        p99_us: u64,
    },
    /// The machine is a copy.
    NotLive,
    /// The file might have made a running broker reject writes.
    NoSpace,
    Denied,
    Failed(String),
    TimedOut,
}

impl DataDir {
    pub(super) fn inspect(system: &System, path: &Path, reserve_bytes: u64) -> Self {
        let shown = std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string();
        let unread =
            Self { path: shown, mount: None, disks: Vec::new(), space: None, writes: Writes::TimedOut };
        // A system call on a failing disk or a lost network mount cannot be interrupted, only abandoned.
        let (sender, receiver) = mpsc::channel();
        let (system, path, mut dir) = (system.clone(), path.to_owned(), unread.clone());
        let spawned = thread::Builder::new().spawn(move || {
            dir.read(&system, &path, reserve_bytes);
            let _ = sender.send(dir);
        });
        match spawned {
            Ok(_) => receiver.recv_timeout(TIMEOUT).unwrap_or(unread),
            Err(error) => {
                Self { writes: Writes::Failed(format!("cannot start a thread: {error}")), ..unread }
            }
        }
    }

    fn read(&mut self, system: &System, path: &Path, reserve_bytes: u64) {
        self.mount = system.mount_of(path);
        self.disks = self.mount.as_ref().map(|mount| system.disks_of(mount)).unwrap_or_default();
        if !system.is_live() {
            self.writes = Writes::NotLive;
            return;
        }
        // The broker creates a missing directory, on the file system of the nearest one that exists.
        let path = system.locate(path);
        let existing = path.ancestors().find(|dir| dir.exists()).unwrap_or(&path);
        // Some file systems report no size.
        self.space = rustix::fs::statvfs(existing).ok().filter(|it| it.f_blocks > 0).map(|it| Space {
            total_bytes: it.f_blocks.saturating_mul(it.f_frsize),
            free_bytes: it.f_bavail.saturating_mul(it.f_frsize),
            free_inodes: (it.f_files > 0).then_some(it.f_favail),
        });
        self.writes = measure(existing, reserve_bytes);
    }
}

fn measure(dir: &Path, reserve_bytes: u64) -> Writes {
    let measured = DiskProbe::create(dir, PROBE_BYTES, reserve_bytes).and_then(|probe| {
        let latency = probe.fsync_latency(&Budget::of(MEASURING_TIME))?;
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Ok(Writes::Measured {
            is_direct: probe.is_direct(),
            samples: latency.samples,
            median_us: micros(latency.median),
            p99_us: micros(latency.p99),
        })
    });
    measured.unwrap_or_else(|error| match error.kind() {
        ErrorKind::PermissionDenied => Writes::Denied,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Writes::NoSpace,
        _ => Writes::Failed(error.to_string()),
    })
}

const PROBE_BYTES: u64 = 1 << 20;
const MEASURING_TIME: Duration = Duration::from_millis(500);
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
