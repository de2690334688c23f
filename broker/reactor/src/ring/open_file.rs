//! A file that is open for direct I/O: its descriptors, and its slot in the ring's file table.

use std::cell::{Cell, OnceCell};
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

use crate::file_system::Inline;

/// Shared by the file's handles and transfers. The last of them passes it to `Driver::release_file`.
pub(super) struct OpenFile {
    file: Arc<fs::File>,
    /// The index of its data directory.
    dir: usize,
    slot: Option<u32>,
    inline: Inline,
    /// The end of the furthest completed write. Files are filled in order, so a write below it overwrites.
    written_end: Cell<u64>,
    /// A second descriptor for the file, without `O_DIRECT`, opened on first use.
    cached: OnceCell<Arc<fs::File>>,
    /// Counts both descriptors as open, since the second may be needed at any time.
    _open_tokens: [Arc<()>; 2],
}

impl OpenFile {
    pub(super) fn new(
        file: fs::File,
        dir: usize,
        slot: Option<u32>,
        inline: Inline,
        open_token: &Arc<()>,
    ) -> Self {
        Self {
            file: Arc::new(file),
            dir,
            slot,
            inline,
            written_end: Cell::new(0),
            cached: OnceCell::new(),
            _open_tokens: [open_token.clone(), open_token.clone()],
        }
    }

    pub(super) fn dir(&self) -> usize {
        self.dir
    }

    pub(super) fn slot(&self) -> Option<u32> {
        self.slot
    }

    /// Whether starting a read, or a write up to `write_end`, could put the core to sleep.
    pub(super) fn needs_worker(&self, write_end: Option<u64>) -> bool {
        match self.inline {
            Inline::All => false,
            Inline::Overwrites => write_end.is_none_or(|end| end > self.written_end.get()),
            Inline::None => true,
        }
    }

    pub(super) fn record_write(&self, end: u64) {
        self.written_end.update(|it| it.max(end));
    }

    pub(super) fn record_truncation(&self, bytes: u64) {
        self.written_end.update(|it| it.min(bytes));
    }

    pub(super) fn fd(&self) -> RawFd {
        self.file().as_raw_fd()
    }

    /// Returns a page-cache descriptor, for writes that only have to survive a process crash; they cost a
    /// tenth of a direct write. Falls back to the direct descriptor if no second one can be opened.
    pub(super) fn cached(&self) -> &Arc<fs::File> {
        self.cached.get().unwrap_or_else(|| {
            // Reopen through `/proc`, since the file may have been renamed.
            let proc_path = format!("/proc/self/fd/{}", self.fd());
            match fs::OpenOptions::new().write(true).open(proc_path) {
                Ok(file) => self.cached.get_or_init(|| Arc::new(file)),
                Err(_) => self.file(),
            }
        })
    }

    /// The page-cache descriptor, if it has been opened.
    pub(super) fn opened_cached(&self) -> Option<&Arc<fs::File>> {
        self.cached.get()
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        Ok(self.file().metadata()?.len())
    }

    pub(super) fn file(&self) -> &Arc<fs::File> {
        &self.file
    }
}
