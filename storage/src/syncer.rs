//! Makes changes to files durable, either with their own fsyncs or [in bulk](crate::bulk).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

use bytes::Bytes;

use crate::Error;
use crate::bulk::{BulkQueue, Rank, Slot};
use crate::disk::{Class, Disk, File, Mode, Sync, SyncTarget};
use crate::error::is_out_of_descriptors;
use crate::format::TEMP_SUFFIX;

/// Serves one task. Changes to a directory become durable in order, so several can share its fsync.
pub(crate) struct Syncer<'a> {
    disk: &'a dyn Disk,
    slot: Option<Slot>,
    unsynced_dirs: RefCell<BTreeSet<String>>,
    defers_dirs: bool,
}

impl<'a> Syncer<'a> {
    /// One that waits for no other log.
    pub(crate) fn alone(disk: &'a dyn Disk) -> Self {
        Self { disk, slot: None, unsynced_dirs: RefCell::default(), defers_dirs: false }
    }

    /// Waits for a slot, if there is a queue.
    pub(crate) async fn in_bulk(disk: &'a dyn Disk, queue: Option<&Rc<BulkQueue>>, rank: Rank) -> Self {
        let Some(queue) = queue else { return Self::alone(disk) };
        Self { slot: Some(queue.take_slot(rank).await), ..Self::alone(disk) }
    }

    /// Replaced files then become durable only with the next fsync of the directories.
    pub(crate) fn deferring_dirs(self) -> Self {
        Self { defers_dirs: true, ..self }
    }

    pub(crate) fn disk(&self) -> &'a dyn Disk {
        self.disk
    }

    pub(crate) async fn sync_file(&self, file: &dyn File, path: &str) -> io::Result<()> {
        let Some(slot) = &self.slot else { return file.sync().await };
        match slot.sync(vec![SyncTarget::File(path.to_owned())]).await {
            // The round could not open the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_out_of_descriptors(&error) => {
                file.sync().await
            }
            synced => synced,
        }
    }

    /// Includes a directory in the next [`Self::sync_dirs`].
    pub(crate) fn add_dir(&self, path: &str) {
        self.unsynced_dirs.borrow_mut().insert(path.to_owned());
    }

    pub(crate) async fn sync_dirs(&self) -> io::Result<()> {
        let paths = self.unsynced_dirs.borrow().clone();
        if let Some(slot) = self.slot.as_ref().filter(|_| !paths.is_empty()) {
            slot.sync(paths.into_iter().map(SyncTarget::Directory).collect()).await?;
        } else {
            for path in paths {
                self.disk.sync_dir(&path).await?;
            }
        }
        self.unsynced_dirs.borrow_mut().clear();
        Ok(())
    }

    /// Fsyncs this directory, and those that were added.
    pub(crate) async fn sync_dir(&self, path: &str) -> Result<(), Error> {
        self.add_dir(path);
        self.sync_dirs().await.map_err(|error| Error::io(path, error))
    }

    /// Replaces a file, which after a crash has either the old or the new content.
    pub(crate) async fn write_atomically(&self, path: &str, bytes: Vec<u8>) -> Result<(), Error> {
        let temp_path = format!("{path}{TEMP_SUFFIX}");
        let opened = self.disk.open(&temp_path, Mode::BufferedCreate).await;
        let file = opened.map_err(|error| Error::opening(&temp_path, error))?;
        let written = file.write_at(0, Bytes::from(bytes), Sync::Later, Class::Background).await;
        written.map_err(|error| Error::io(path, error))?;
        self.publish(&*file, &temp_path, path).await
    }

    /// Gives a completely written file its final name.
    pub(crate) async fn publish(&self, file: &dyn File, temp_path: &str, path: &str) -> Result<(), Error> {
        let failed = |error| Error::io(path, error);
        // Order: fsync before the rename, or a crash could leave an empty file under the final name.
        self.sync_file(file, temp_path).await.map_err(failed)?;
        self.disk.rename(temp_path, path).await.map_err(failed)?;
        self.add_dir(path.rsplit_once('/').map_or("", |(parent, _)| parent));
        if self.defers_dirs { Ok(()) } else { self.sync_dirs().await.map_err(failed) }
    }
}
