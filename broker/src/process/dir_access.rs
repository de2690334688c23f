//! Predicts whether this process may create and write a data directory, without changing anything.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Access, AtFlags, CWD, PROC_SUPER_MAGIC, accessat, statfs};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// Returns the error that creating `dir` and its parents would cause.
pub(super) fn check_creatable(dir: &Path) -> io::Result<()> {
    match dir.metadata() {
        Ok(found) if found.is_dir() => Ok(()),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => match split_existing(dir).0 {
            // A file or a dangling symbolic link.
            existing if !existing.is_dir() => Err(Errno::EXIST.into()),
            existing if statfs(existing).is_ok_and(|it| it.f_type == PROC_SUPER_MAGIC) => {
                Err(Errno::NOENT.into())
            }
            existing => check_writable(existing),
        },
    }
}

/// Returns the error that creating a file in `dir` would cause.
pub(super) fn check_writable(dir: &Path) -> io::Result<()> {
    match accessat(CWD, dir, Access::WRITE_OK | Access::EXEC_OK, AtFlags::EACCESS) {
        Err(errno @ (Errno::ACCESS | Errno::ROFS)) => Err(errno.into()),
        // Any other error is about the call itself, which a sandbox may forbid.
        _ => Ok(()),
    }
}

/// Splits a path into the longest part that exists, and the rest.
pub(super) fn split_existing(path: &Path) -> (&Path, &Path) {
    match path.ancestors().find(|it| it.symlink_metadata().is_ok()) {
        Some(existing) => (existing, path.strip_prefix(existing).unwrap_or(path)),
        None => (Path::new("."), path),
    }
}

/// A hint to append to a permission error for `dir`, which may belong to another user, like a fresh mount in
/// a container.
pub(super) fn owner_hint(dir: &Path, error: &io::Error) -> String {
    if error.kind() != ErrorKind::PermissionDenied {
        return String::new();
    }
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    let first = match dir.metadata().map(|it| it.uid()) {
        Ok(owner) if owner != user => format!("it belongs to user {owner}, so run as that user or "),
        Ok(_) => String::new(),
        Err(_) => "create it and ".to_owned(),
    };
    format!(
        "; user {user} needs to own the directory: {first}run `chown -R {user}:{group} {}`",
        dir.display()
    )
}

/// Returns a note if root checks another user's directory, since root can read files that the user cannot.
pub(super) fn other_owner_note(dir: &Path) -> Option<String> {
    let owner = dir.metadata().ok()?.uid();
    (geteuid().is_root() && owner != 0).then(|| {
        format!("{} belongs to user {owner}: run the check as that user to test permissions", dir.display())
    })
}
