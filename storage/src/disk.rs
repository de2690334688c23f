//! The disk interface through which this crate does all its file access.
//!
//! Paths are relative to one data directory and use `/`. All futures are local to one core.

pub mod memory;
mod write_slot;

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use self::write_slot::BoxedWriteSlot;
pub use self::write_slot::WriteSlot;
pub use crate::buffer::BLOCK_BYTES;
use crate::buffer::Buffer;
use crate::read_gate::ReadGate;

/// A boxed future that stays on its core.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// An existing file, opened read-write with `O_DIRECT`. Writes must be block-aligned.
    Direct,
    /// As `Direct`, but creates a missing file. The caller must fsync the directory.
    DirectCreate,
    /// An existing file, read and written through the page cache at any position. Used for small files and
    /// indexes.
    Buffered,
    /// A new or truncated file, written through the page cache at any position.
    BufferedCreate,
}

/// The I/O class of a request, which selects the queue that it waits in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Appends that a client is waiting for.
    Append,
    /// Consumer reads of data that is no longer in memory.
    Read,
    /// Recovery, preallocation, compaction and deletion.
    Background,
}

/// Whether a write is on stable storage when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    /// The data, and the metadata needed to read it back, are on stable storage (`RWF_DSYNC`).
    Durable,
    /// Handed to the device only. A later [`File::sync`] makes it durable.
    Later,
    /// Handed to the kernel only, which is cheapest and survives a process crash. Concurrent writes that may
    /// touch the same 2 MiB of the file must be of this kind too.
    Kernel,
}

/// A path for [`Disk::sync_all`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncTarget {
    Directory(String),
    /// Keep the file open from its write until its sync, or the kernel may forget a failed write-back.
    File(String),
}

/// A shared sync costs two fsyncs, so fewer targets than this are fsynced singly.
pub const SHARED_SYNC_TARGETS_MIN: usize = 3;

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub name: String,
    pub is_dir: bool,
    pub bytes: u64,
    /// Modification time in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// Size and free space of the filesystem that holds the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

/// One data directory. Object-safe; one per core and directory.
pub trait Disk {
    /// An empty block-aligned buffer with a capacity of at least `bytes`, from registered memory if
    /// available.
    fn buffer(&self, bytes: usize) -> Buffer;
    /// As [`Self::buffer`], for records that may stay in memory for long.
    fn record_buffer(&self, bytes: usize) -> Buffer {
        self.buffer(bytes)
    }
    fn read_gate(&self) -> Option<&dyn ReadGate> {
        None
    }
    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>>;
    /// Lists a directory, sorted by name. The empty path is the data directory itself.
    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<Entry>>>;
    /// Creates a directory whose parent exists. Succeeds if the directory already exists.
    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>>;
    /// Renames atomically, replacing `to` if it is a file.
    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>>;
    /// Removes a file or an empty directory.
    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>>;
    /// Fsyncs a directory, which makes creations, renames and removals in it durable.
    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>>;
    /// Makes the completed writes to these open files durable with one shared sync, and returns a result for
    /// each. A file needs an fsync of its own after any error but that of a failed device.
    fn sync_together(&self, paths: Vec<String>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        Box::pin(async move { paths.iter().map(|_| Err(io::ErrorKind::Unsupported.into())).collect() })
    }
    /// Has the effect of an fsync of each target, in any order, and returns their results. It yields to other
    /// work, and costs about one fsync where the filesystem allows.
    fn sync_all(&self, targets: Vec<SyncTarget>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        Box::pin(join_all(targets.into_iter().map(move |target| async move {
            match target {
                SyncTarget::Directory(path) => self.sync_dir(&path).await,
                SyncTarget::File(path) => self.open(&path, Mode::Buffered).await?.sync().await,
            }
        })))
    }
    fn space(&self) -> io::Result<Space>;
    /// As [`Self::space`], without blocking the caller's thread if the filesystem does not respond.
    fn measure_space(&self) -> LocalFuture<'_, io::Result<Space>> {
        Box::pin(std::future::ready(self.space()))
    }
    /// How many bytes this core may still take before they are needed, for preallocation and commit logs,
    /// without using up the free space that the broker reserves.
    fn spare_bytes(&self) -> u64 {
        u64::MAX
    }
    /// For how long the kernel has had the oldest operation that this core's may be queued behind, or zero if
    /// it has none. `None` if this disk has no queue.
    fn longest_in_flight(&self) -> Option<Duration> {
        None
    }
    /// Whether group commits overlap whenever they can, whatever that gains. With this, a simulated disk
    /// reaches every order of completion under a light load.
    fn forces_overlap(&self) -> bool {
        false
    }
    /// The name of the device, for messages.
    fn device(&self) -> Option<String> {
        None
    }
    /// The same directory, with operations that start ahead of all queued ones. It is for small amounts of
    /// I/O that must meet a deadline under any load. `None` if this disk has no queue to overtake.
    fn urgent(&self) -> Option<Rc<dyn Disk>> {
        None
    }
}

/// An open file. Dropping the last handle closes it.
#[allow(clippy::len_without_is_empty, reason = "the length costs a system call")]
pub trait File {
    /// Reads `bytes` bytes at any `position`. Returns fewer only at the end of the file.
    fn read_at(&self, position: u64, bytes: usize, class: Class) -> LocalFuture<'_, io::Result<Bytes>>;
    /// Writes all of `data` or fails. With `O_DIRECT`, position, length and memory must be block-aligned (use
    /// [`Disk::buffer`]). The write continues if the future is dropped.
    fn write_at(
        &self,
        position: u64,
        data: Bytes,
        sync: Sync,
        class: Class,
    ) -> LocalFuture<'_, io::Result<()>>;
    fn write_slot(self: Rc<Self>) -> Box<dyn WriteSlot>
    where
        Self: 'static,
    {
        Box::new(BoxedWriteSlot::new(self))
    }
    /// Fsyncs the file. After an error the file's content can no longer be trusted.
    fn sync(&self) -> LocalFuture<'_, io::Result<()>>;
    /// Preallocates `[position, position + bytes)`, extending the file if needed. New space reads as zeros.
    fn allocate(&self, position: u64, bytes: u64) -> LocalFuture<'_, io::Result<()>>;
    /// Truncates the file to `bytes`, or extends it with a hole.
    fn truncate(&self, bytes: u64) -> LocalFuture<'_, io::Result<()>>;
    /// Physical length in bytes.
    fn len(&self) -> LocalFuture<'_, io::Result<u64>>;
    fn read_gate(&self) -> Option<&dyn ReadGate> {
        None
    }
}
