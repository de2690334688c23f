//! The root of a directory store, and whether it is mounted.
//!
//! A mount point without its file system looks like an empty store, and segments copied there would vanish
//! with the next mount. So the first write creates the staging directory, the node records on its own disk
//! that it has seen it, and from then on a root without it is unavailable.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::files::{create_dirs, if_present, sync_dir};
use crate::store::ErrorKind;
use crate::store::backend::{Attempt, Failure, random};
use crate::store::key::STAGING_DIR;

pub(super) struct Root {
    path: PathBuf,
    staging_dir: PathBuf,
    is_default: bool,
    was_mounted: AtomicBool,
    /// The local directory for [`STATE_FILE`], until that is known to name this root.
    unrecorded_in: Mutex<Option<PathBuf>>,
    files_staged: AtomicU64,
}

impl Root {
    pub(super) fn new(path: &Path, is_default: bool, state_dir: Option<&Path>) -> Self {
        let path: PathBuf = path.components().collect();
        let recorded = state_dir.and_then(|dir| fs::read_to_string(dir.join(STATE_FILE)).ok());
        let was_mounted = recorded == Some(state(&path));
        Self {
            staging_dir: path.join(STAGING_DIR),
            path,
            is_default,
            was_mounted: AtomicBool::new(was_mounted),
            unrecorded_in: Mutex::new(state_dir.filter(|_| !was_mounted).map(Path::to_owned)),
            files_staged: AtomicU64::new(0),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn staged(&self, name: &str) -> PathBuf {
        self.staging_dir.join(name)
    }

    /// Creates an empty file in the staging directory, and returns its name.
    pub(super) fn stage(&self) -> Attempt<String> {
        if !self.check_mounted()? {
            self.initialize().map_err(|error| {
                io::Error::new(error.kind(), format!("cannot create {}: {error}", self.staging_dir.display()))
            })?;
        }
        if self.files_staged.fetch_add(1, Ordering::Relaxed).is_multiple_of(FILES_PER_CLEANUP) {
            self.remove_abandoned_files()?;
        }
        let name = format!("{:016x}", random());
        File::create_new(self.staged(&name))?;
        Ok(name)
    }

    /// Fails unless the root is mounted or new. Returns whether it has the staging directory.
    pub(super) fn check_mounted(&self) -> Attempt<bool> {
        // Order: first, because another thread may initialize the root meanwhile.
        let was_mounted = self.was_mounted.load(Ordering::Acquire);
        if if_present(fs::metadata(&self.staging_dir))?.is_some() {
            self.was_mounted.store(true, Ordering::Release);
            // A full local disk must not stop the copies that would free it. The next operation tries again.
            let _ = self.record();
            return Ok(true);
        }
        if !was_mounted && (self.is_default || self.path.is_dir()) {
            return Ok(false);
        }
        let missing = if was_mounted { &self.staging_dir } else { &self.path }.display();
        let reason = format!(
            "the directory {missing} is missing: mount its file system, or create it for a new store"
        );
        Err(Failure::permanent(ErrorKind::Unavailable, reason))
    }

    fn initialize(&self) -> io::Result<()> {
        create_dirs(&self.staging_dir)?;
        if self.is_default {
            sync_dir(&self.path.join(".."))?;
        }
        sync_dir(&self.path)
    }

    fn record(&self) -> io::Result<()> {
        let mut unrecorded_in = self.unrecorded_in.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(dir) = &*unrecorded_in else { return Ok(()) };
        let mut file = File::create(dir.join(STATE_FILE))?;
        file.write_all(state(&self.path).as_bytes())?;
        file.sync_all()?;
        sync_dir(dir)?;
        *unrecorded_in = None;
        Ok(())
    }

    /// Removes what crashes have left. Other brokers stage their files here too.
    fn remove_abandoned_files(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.staging_dir)?.flatten() {
            let modified = entry.metadata().and_then(|file| file.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > STAGED_AGE_MAX)) {
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(())
    }
}

/// The content of [`STATE_FILE`]: a version and the root.
fn state(root: &Path) -> String {
    format!("0\n{}\n", root.display())
}

const FILES_PER_CLEANUP: u64 = 100;
const STAGED_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
const STATE_FILE: &str = "millstream-tier-root";
