//! Remembers across restarts that a log directory may have lost records. Otherwise a clean shutdown would
//! make it look intact while its replicas are still candidates for an election.

use cluster::controller::Integrity;
use storage::Error;
use storage::disk::Disk;

use crate::maintenance::unsynced::{is_marked, mark};

const UNSYNCED: &str = ".millstream_was_unsynced";
const RESTORED: &str = ".millstream_was_restored";

/// Stores what this startup has found, and returns the worst of that and of earlier findings.
pub(crate) async fn remember(disk: &dyn Disk, found: Integrity) -> Result<Integrity, Error> {
    for (integrity, name) in [(Integrity::Restored, RESTORED), (Integrity::Unsynced, UNSYNCED)] {
        if found == integrity {
            return mark(disk, name, true).await.map(|()| found);
        }
        if is_marked(disk, name).await? {
            return Ok(integrity);
        }
    }
    Ok(found)
}

/// For when this broker is no candidate any more. A file that stays makes elections only more cautious.
pub(super) async fn forget(disk: &dyn Disk) {
    for name in [RESTORED, UNSYNCED] {
        let _ = mark(disk, name, false).await;
    }
}
