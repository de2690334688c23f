//! The ring's table of registered files, which saves the kernel a descriptor lookup per operation. Used by
//! one core only.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

use io_uring::Submitter;

use super::open_file::OpenFile;
use crate::limits;

/// A file that is no longer used, with the index of its data directory.
pub(super) struct Released {
    pub(super) dir: usize,
    pub(super) file: Arc<File>,
}

pub(super) struct FileSlots {
    /// The number of slots; 0 if the kernel does not support the table.
    capacity: u32,
    free: RefCell<Vec<u32>>,
    /// The number of slots that have ever been used.
    used: Cell<u32>,
    /// Released files whose slots have not been cleared in the kernel yet.
    to_unregister: RefCell<Vec<(u32, Released)>>,
    /// Files to close on a helper thread, since closing may block.
    to_close: RefCell<Vec<Released>>,
    /// The length of both lists, which every pass of the event loop checks.
    released: Cell<usize>,
}

impl FileSlots {
    pub(super) fn new(submitter: &Submitter<'_>) -> Self {
        // The kernel rejects a table larger than the open-file limit.
        let capacity = SLOTS_MAX.min(u32::try_from(limits::open_files()).unwrap_or(u32::MAX));
        let is_supported = submitter.register_files_sparse(capacity).is_ok();
        Self {
            capacity: if is_supported { capacity } else { 0 },
            free: RefCell::default(),
            used: Cell::new(0),
            to_unregister: RefCell::default(),
            to_close: RefCell::default(),
            released: Cell::new(0),
        }
    }

    /// Registers a file and returns its slot, if one is available.
    pub(super) fn register(&self, submitter: &Submitter<'_>, fd: RawFd) -> Option<u32> {
        let free = self.free.borrow_mut().pop();
        let slot = match free {
            Some(slot) => slot,
            None if self.used.get() < self.capacity => self.used.replace(self.used.get() + 1),
            None => return None,
        };
        if submitter.register_files_update(slot, &[fd]).is_ok() {
            return Some(slot);
        }
        self.free.borrow_mut().push(slot);
        None
    }

    /// Queues a file that is no longer used for unregistering and closing.
    pub(super) fn release_file(&self, open: &OpenFile) {
        if let Some(cached) = open.opened_cached() {
            self.release_descriptor(None, Released { dir: open.dir(), file: cached.clone() });
        }
        self.release_descriptor(open.slot(), Released { dir: open.dir(), file: open.file().clone() });
    }

    fn release_descriptor(&self, slot: Option<u32>, file: Released) {
        self.released.update(|it| it + 1);
        match slot {
            Some(slot) => self.to_unregister.borrow_mut().push((slot, file)),
            None => self.to_close.borrow_mut().push(file),
        }
    }

    /// Whether any file has yet to be unregistered or closed.
    #[inline]
    pub(super) fn has_released(&self) -> bool {
        self.released.get() > 0
    }

    /// Clears the slots of released files in the kernel.
    pub(super) fn unregister_released(&self, submitter: &Submitter<'_>) {
        for (slot, file) in self.to_unregister.take() {
            // A slot that cannot be cleared keeps its file open and is never reused.
            match submitter.register_files_update(slot, &[EMPTY]) {
                Ok(_) => self.free.borrow_mut().push(slot),
                Err(error) => {
                    tracing::warn!(%error, fd = file.file.as_raw_fd(), "failed to remove a closed file from the io_uring file table; the file stays open");
                }
            }
            // Order: close the descriptor last, so that the final close, which may free a deleted file's
            // blocks, does not run on this thread during the table update.
            self.to_close.borrow_mut().push(file);
        }
    }

    /// Returns the files to close on a helper thread.
    pub(super) fn take_files_to_close(&self) -> Vec<Released> {
        self.released.set(self.to_unregister.borrow().len());
        self.to_close.take()
    }
}

/// Files beyond this number are accessed by their plain descriptor.
const SLOTS_MAX: u32 = 4096;
const EMPTY: RawFd = -1;
