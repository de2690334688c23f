//! Locks a data directory with a POSIX record lock on the same file as Apache Kafka, so that only one broker
//! of either kind runs on it.
//!
//! The lock belongs to the process and is released as soon as the process closes any descriptor of the file,
//! so no other code may open it.
#![allow(clippy::disallowed_methods, reason = "before the cores start, or without any, there is no reactor")]

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};

use super::dir_access::{check_writable, owner_hint};
use super::privacy::close_to_others;

/// Keeps a data directory locked while it lives.
#[derive(Debug)]
pub(crate) struct DirLock {
    _file: File,
}

/// Why a directory cannot be locked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    /// Another process holds the lock; its id, if the kernel reports one.
    #[error("{}", held_message(*.0))]
    Held(Option<i32>),
    #[error("cannot open {}: {source}{}", path.display(), owner_hint(path.parent().unwrap_or(path), source))]
    Open { path: PathBuf, source: io::Error },
    #[error("cannot lock {}: {source}", path.display())]
    Lock { path: PathBuf, source: io::Error },
}

fn held_message(by: Option<i32>) -> String {
    match by {
        Some(pid) => format!("another broker runs on it, as process {pid}"),
        None => "another broker runs on it".to_owned(),
    }
}

impl DirLock {
    /// Takes the exclusive lock that a broker needs, and closes the directory to other users.
    pub(crate) fn exclusive(dir: &Path) -> Result<Self, LockError> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).write(true);
        take(dir, &options, FlockOperation::NonBlockingLockExclusive).inspect(|_| close_to_others(dir))
    }

    /// Returns the error that [`Self::exclusive`] would return, without creating the file or locking it.
    pub(super) fn probe(dir: &Path) -> Result<(), LockError> {
        let path = dir.join(storage::format::LOCK);
        let file = match OpenOptions::new().write(true).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return check_writable(dir).map_err(|source| LockError::Open { path, source });
            }
            Err(source) => return Err(LockError::Open { path, source }),
        };
        match fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)) {
            Ok(Some(_)) => Err(LockError::Held(holder(&file))),
            _ => Ok(()),
        }
    }

    /// Takes a shared lock for a read-only tool, which keeps brokers out. The lock file must exist.
    pub(crate) fn shared(dir: &Path) -> Result<Self, LockError> {
        take(dir, OpenOptions::new().read(true), FlockOperation::NonBlockingLockShared)
    }
}

fn take(dir: &Path, options: &OpenOptions, operation: FlockOperation) -> Result<DirLock, LockError> {
    let path = dir.join(storage::format::LOCK);
    let file = match options.open(&path) {
        Ok(file) => file,
        Err(source) => return Err(LockError::Open { path, source }),
    };
    match fcntl_lock(&file, operation) {
        Ok(()) => Ok(DirLock { _file: file }),
        Err(Errno::AGAIN | Errno::ACCESS) => Err(LockError::Held(holder(&file))),
        Err(errno) => Err(LockError::Lock { path, source: errno.into() }),
    }
}

/// The id of the process that holds the lock. Also `None` if that process is not visible to this one.
fn holder(file: &File) -> Option<i32> {
    let lock = fcntl_getlk(file, &Flock::from(FlockType::WriteLock)).ok()??;
    lock.pid.map(|pid| pid.as_raw_pid()).filter(|pid| *pid > 0)
}

impl LockError {
    /// Whether the lock file is missing, which means that no broker has ever run in the directory.
    pub(crate) fn is_missing_file(&self) -> bool {
        matches!(self, Self::Open { source, .. } if source.kind() == ErrorKind::NotFound)
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{getegid, geteuid};

    use super::*;

    #[test]
    fn denied_directory_names_the_user_that_needs_it() {
        let error = |kind: ErrorKind| LockError::Open { path: "/data/.lock".into(), source: kind.into() };
        let chown = format!("`chown -R {}:{} /data`", geteuid().as_raw(), getegid().as_raw());
        assert!(error(ErrorKind::PermissionDenied).to_string().ends_with(&chown));
        assert!(!error(ErrorKind::NotFound).to_string().contains("chown"));
    }
}
