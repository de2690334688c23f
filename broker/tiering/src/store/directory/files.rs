//! Durable writes, and the meaning of the file system's errors.

use std::fs::{DirBuilder, File};
use std::io;
use std::io::ErrorKind::{
    InvalidFilename, NotADirectory, NotFound, PermissionDenied, StaleNetworkFileHandle,
};
use std::num::NonZeroU64;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::Path;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};

use crate::store::ErrorKind;
use crate::store::backend::Failure;

/// Writes into an existing file. One fsync for a whole segment would stall the logs on the same disk.
pub(super) fn write_durably(path: &Path, start: u64, content: &[Bytes]) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let mut end = start;
    for bytes in content {
        file.write_all_at(bytes, end)?;
        end += bytes.len() as u64;
    }
    file.sync_data()?;
    // Readers use the local segment for a long time yet.
    let _ = fadvise(&file, start, NonZeroU64::new(end - start), Advice::DontNeed);
    Ok(())
}

/// Other users get no access, even under a shared directory's default ACL, which overrides the umask.
pub(super) fn create_dirs(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o770).create(path)
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// `None` if no file has the path, or could have it.
pub(super) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | InvalidFilename) => Ok(None),
        result => result.map(Some),
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // A concurrent deletion has removed an empty directory.
            NotFound | StaleNetworkFileHandle => Self::transient(ErrorKind::Unavailable, error.to_string()),
            PermissionDenied => Self::permanent(ErrorKind::AccessDenied, error.to_string()),
            InvalidFilename => Self::permanent(ErrorKind::Unsupported, error.to_string()),
            _ => Self::permanent(ErrorKind::Unavailable, error.to_string()),
        }
    }
}
