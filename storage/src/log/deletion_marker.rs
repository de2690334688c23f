//! After a crash, the leader epoch file tells deleted segments from missing ones (`missing.rs`). A full disk cannot
//! rewrite that file, so until it can, the offset is in the name of a marker file.

use super::Log;
use crate::Error;
use crate::disk::Mode;
use crate::format::{DELETED, SegmentFile, deletion_marker_name};

impl Log {
    /// Records that the segments before `offset` are being deleted. The caller fsyncs the directory.
    pub(super) async fn record_deletion(&self, offset: i64) -> Result<(), Error> {
        // The epochs' own job reports a failure.
        if self.save_epochs(&self.syncer()).await.is_ok() {
            return Ok(());
        }
        let marked = self.state.borrow().deletions.marker();
        match marked {
            Some(marked) if marked >= offset => Ok(()),
            Some(marked) => self.rename_to_marker(&self.marker_path(marked), offset).await,
            None => {
                let path = self.marker_path(offset);
                self.disk
                    .open(&path, Mode::BufferedCreate)
                    .await
                    .map_err(|error| Error::opening(&path, error))?;
                self.state.borrow_mut().deletions.set_marker(Some(offset));
                Ok(())
            }
        }
    }

    /// Makes the marker from a small file of a deleted segment. A full XFS creates no files, but renames them.
    pub(super) async fn reuse_as_marker(&self, base_offset: i64, offset: i64) -> Result<(), Error> {
        let path = format!("{}{DELETED}", self.path(base_offset, SegmentFile::TimeIndex));
        self.rename_to_marker(&path, offset).await
    }

    /// Call once the epochs are saved. After a truncation, the marker would hide the loss of new records.
    pub(super) async fn remove_deletion_marker(&self) -> Result<(), Error> {
        let Some(marked) = self.state.borrow().deletions.marker() else { return Ok(()) };
        self.remove_durably(&deletion_marker_name(marked)).await?;
        self.state.borrow_mut().deletions.set_marker(None);
        Ok(())
    }

    async fn rename_to_marker(&self, from: &str, offset: i64) -> Result<(), Error> {
        self.disk.rename(from, &self.marker_path(offset)).await.map_err(|error| Error::io(from, error))?;
        self.state.borrow_mut().deletions.set_marker(Some(offset));
        Ok(())
    }

    fn marker_path(&self, offset: i64) -> String {
        format!("{}/{}", self.dir.directory(), deletion_marker_name(offset))
    }
}
