//! Writes a small file so that a crash leaves either its old or its new content.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Creates or replaces `path`. With a `model`, the file gets that file's mode, owner and group, so that the
/// same users can read it: a configuration may hold secrets.
pub fn write(path: &Path, bytes: &[u8], model: Option<&Metadata>) -> io::Result<()> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_string_lossy();
    let temporary = path.with_file_name(format!(".{name}.{}.tmp", std::process::id()));
    let mode = if model.is_some() { 0o600 } else { 0o644 };
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    if let Err(error) = fill(file, bytes, model).and_then(|()| fs::rename(&temporary, path)) {
        // The first error is the one to report.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    sync_parent(path)
}

/// Makes the creation or removal of `path` durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

fn fill(mut file: File, bytes: &[u8], model: Option<&Metadata>) -> io::Result<()> {
    if let Some(model) = model {
        // Only root can give a file away. The group's permissions must not pass to another group.
        let owners = [Some(model.uid()), None];
        let has_group = owners.into_iter().any(|owner| fchown(&file, owner, Some(model.gid())).is_ok());
        let mode = model.mode() & if has_group { 0o666 } else { 0o606 };
        rustix::fs::fchmod(&file, rustix::fs::Mode::from_raw_mode(mode))?;
    }
    file.write_all(bytes)?;
    file.sync_all()
}
