//! Remembers across restarts that a log directory may have lost records. Otherwise a clean shutdown would
//! make it look intact while its replicas are still candidates for an election.

use cluster::controller::Integrity;
use storage::Error;
use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::Disk;

const UNSYNCED: &str = ".millstream_was_unsynced";
const RESTORED: &str = ".millstream_was_restored";
/// The files are empty.
const BYTES_MAX: usize = 4096;

/// Stores what this startup has found, and returns the worst of that and of earlier findings.
pub(crate) async fn remember(disk: &dyn Disk, found: Integrity) -> Result<Integrity, Error> {
    for (integrity, name) in [(Integrity::Restored, RESTORED), (Integrity::Unsynced, UNSYNCED)] {
        if read_small_file(disk, name, BYTES_MAX).await?.is_some() {
            return Ok(integrity);
        }
        if found == integrity {
            return write_atomically(disk, name, Vec::new()).await.map(|()| found);
        }
    }
    Ok(found)
}

/// For when this broker is no candidate any more. A file that stays makes elections only more cautious.
pub(super) async fn forget(disk: &dyn Disk) {
    for name in [RESTORED, UNSYNCED] {
        let _ = disk.remove(name).await;
    }
    let _ = disk.sync_dir("").await;
}
