//! Keeps the machine's other users away from records and credentials. What the group may do is the operator's
//! choice, because backups and the brokers of a shared tier directory may rely on it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

/// Closes whatever this process creates from now on. Call it before any thread starts.
pub(crate) fn restrict_umask() {
    umask(umask(Mode::RWXO) | Mode::RWXO);
}

/// Closes what Apache Kafka or an earlier version has left in a data directory. Its own mode covers all of its
/// files. Only the owner can change that, so in another user's directory, the entries are closed instead.
pub(super) fn close_to_others(dir: &Path) {
    let Ok(facts) = fs::metadata(dir) else { return };
    // A directory with the sticky bit, such as /tmp, also serves other programs.
    if Mode::from_raw_mode(facts.permissions().mode()).contains(Mode::SVTX) || close(dir, &facts) {
        return;
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if let Some(facts) = entry.metadata().ok().filter(|it| !it.is_symlink()) {
            close(&entry.path(), &facts);
        }
    }
}

/// Returns whether others have no access now.
fn close(path: &Path, facts: &fs::Metadata) -> bool {
    let (mode, others) = (facts.permissions().mode(), Mode::RWXO.bits());
    mode & others == 0 || fs::set_permissions(path, Permissions::from_mode(mode & !others)).is_ok()
}
