//! Detects whether the last run may have served records that are now lost, because it ran with
//! `durability=written` and did not shut down cleanly. In that case leader epochs are raised, so that clients
//! that read such records detect the truncation.
//!
//! A marker file in the log directories records this, whatever the setting is at the next startup. All
//! directories are checked, because earlier versions wrote it only to the first one and the order may have
//! changed.

use std::rc::Rc;

use storage::Error;
use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::Disk;
use storage::format::UNSYNCED;
use storage::log::Durability;

use crate::partition::log_dir::LogDir;

/// The size limit for reading the marker file, which is empty.
const BYTES_MAX: usize = 4096;

/// At startup, returns whether an earlier run left its marker behind.
pub(crate) async fn has_leftover_marker(log_dirs: &[Rc<LogDir>]) -> Result<bool, Error> {
    for log_dir in log_dirs {
        if is_marked(&*log_dir.disk, UNSYNCED).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Sets or clears the marker for this run. Call after leader epochs were raised for a leftover marker, and
/// before any record is served.
pub(crate) async fn mark_run(log_dirs: &[Rc<LogDir>]) -> Result<(), Error> {
    for log_dir in log_dirs {
        mark(&*log_dir.disk, UNSYNCED, log_dir.durability == Durability::Written).await?;
    }
    Ok(())
}

/// Removes the marker at a clean shutdown, when every log is closed and therefore synced.
pub(crate) async fn clear_marker(log_dirs: &[Rc<LogDir>]) -> Result<(), Error> {
    for log_dir in log_dirs {
        mark(&*log_dir.disk, UNSYNCED, false).await?;
    }
    Ok(())
}

pub(crate) async fn is_marked(disk: &dyn Disk, name: &str) -> Result<bool, Error> {
    Ok(read_small_file(disk, name, BYTES_MAX).await?.is_some())
}

/// Durably creates or removes an empty file in a data directory.
pub(crate) async fn mark(disk: &dyn Disk, name: &str, is_wanted: bool) -> Result<(), Error> {
    match (is_wanted, is_marked(disk, name).await?) {
        (true, false) => write_atomically(disk, name, Vec::new()).await,
        (false, true) => {
            disk.remove(name).await.map_err(|error| Error::io(name, error))?;
            disk.sync_dir("").await.map_err(|error| Error::io("", error))
        }
        (true, true) | (false, false) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use storage::disk::memory::{Executor, MemoryDisk};

    use super::*;

    #[test]
    fn marker_exists_from_unsynced_start_until_clean_shutdown() {
        let disk = MemoryDisk::new(1);
        let run = |may_lose: bool, expected: bool| {
            let disk = disk.clone();
            Executor::new(1).block_on(async move {
                assert_eq!(is_marked(&disk, UNSYNCED).await.unwrap(), expected);
                mark(&disk, UNSYNCED, may_lose).await.unwrap();
            });
        };
        run(false, false);
        run(true, false);
        assert!(disk.is_durable(UNSYNCED));
        run(true, true);
        run(false, true);
        run(false, false);
    }
}
