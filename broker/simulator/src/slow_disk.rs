//! An in-memory disk with latency, which can also hang. A write is in flight, and can be torn, for its entire
//! duration.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use reactor::host;
use storage::buffer::{Buffer, has_poison};
use storage::disk::memory::MemoryDisk;
use storage::disk::{Class, Disk, Entry, File, LocalFuture, Mode, Space, Sync, SyncTarget};

use crate::world::World;

#[derive(Clone)]
pub(crate) struct SlowDisk {
    pub(crate) disk: MemoryDisk,
    pub(crate) latency: Latency,
}

/// The latency of disk operations: usually up to `us_max`, occasionally seconds, like a failing disk.
#[derive(Clone)]
pub(crate) struct Latency {
    pub(crate) world: World,
    pub(crate) us_max: u64,
    /// Extra latency of each fsync and each synchronous write.
    pub(crate) sync_delay: Rc<Cell<Duration>>,
    /// Extra latency of each rename.
    pub(crate) rename_delay: Rc<Cell<Duration>>,
    pub(crate) gate: Rc<Gate>,
}

/// The operations that do not complete on a hung disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hang {
    All,
    /// As on a frozen file system.
    Writes,
}

/// Holds back the operations of a hung or stalling disk.
#[derive(Default)]
pub(crate) struct Gate {
    hang: Cell<Option<Hang>>,
    /// Writes stop for this long after every [`BETWEEN_STALLS`], on all such disks at the same time.
    stall: Cell<Duration>,
    /// Directories are listed one after another, and each takes this long.
    listing: Cell<Duration>,
    listed_until_ns: Cell<u64>,
    waiting: RefCell<Vec<Waker>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

impl Gate {
    pub(crate) fn close(&self, hang: Hang) {
        self.hang.set(Some(hang));
    }

    /// Returns whether the gate was closed.
    pub(crate) fn open(&self) -> bool {
        self.waiting.take().into_iter().for_each(Waker::wake);
        self.hang.take().is_some()
    }

    pub(crate) fn set_stall(&self, stall: Duration) {
        self.stall.set(stall);
    }

    pub(crate) fn set_listing(&self, listing: Duration) {
        self.listing.set(listing);
    }

    /// Queues a listing, and returns the time until it ends.
    fn queue_listing(&self, now_ns: u64) -> Duration {
        self.listed_until_ns.update(|it| it.max(now_ns) + self.listing.get().as_nanos() as u64);
        Duration::from_nanos(self.listed_until_ns.get() - now_ns)
    }

    fn rest_of_stall(&self, now_ns: u64) -> Duration {
        let period_ns = (self.stall.get() + BETWEEN_STALLS).as_nanos() as u64;
        self.stall.get().saturating_sub(Duration::from_nanos(now_ns % period_ns))
    }

    fn holds(&self, access: Access) -> bool {
        self.hang.get().is_some_and(|hang| hang == Hang::All || access == Access::Write)
    }

    fn pass<'a, T: 'a>(self: &Rc<Self>, access: Access, operation: LocalFuture<'a, T>) -> LocalFuture<'a, T> {
        if !self.holds(access) {
            return operation;
        }
        let gate = self.clone();
        let opened = poll_fn(move |context| {
            if !gate.holds(access) {
                return Poll::Ready(());
            }
            gate.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        });
        Box::pin(async move {
            opened.await;
            operation.await
        })
    }
}

const BETWEEN_STALLS: Duration = Duration::from_millis(10);
const HANGS_ONE_IN: u64 = 2000;
const HANG_US_MAX: u64 = 3_000_000;

impl Latency {
    /// Delays the completion of an operation that has already been submitted.
    fn apply<'a, T: 'a>(&self, access: Access, operation: LocalFuture<'a, T>) -> LocalFuture<'a, T> {
        let mut operation = self.gate.pass(access, operation);
        let stall = self.gate.rest_of_stall(self.world.now_ns());
        if access == Access::Write && !stall.is_zero() {
            operation = self.delay(stall, operation);
        }
        if self.us_max == 0 {
            return operation;
        }
        let hangs = self.world.is_outlier(HANGS_ONE_IN);
        let us = self.world.below(if hangs { HANG_US_MAX } else { self.us_max });
        self.delay(Duration::from_micros(us), operation)
    }

    fn apply_to_sync<'a, T: 'a>(&self, operation: LocalFuture<'a, T>) -> LocalFuture<'a, T> {
        self.apply_to_write(self.sync_delay.get(), operation)
    }

    fn apply_to_write<'a, T: 'a>(
        &self,
        extra: Duration,
        operation: LocalFuture<'a, T>,
    ) -> LocalFuture<'a, T> {
        match extra {
            Duration::ZERO => self.apply(Access::Write, operation),
            delay => self.delay(delay, self.apply(Access::Write, operation)),
        }
    }

    fn delay<'a, T: 'a>(&self, delay: Duration, operation: LocalFuture<'a, T>) -> LocalFuture<'a, T> {
        let timer = self.world.sleep(delay);
        Box::pin(async move {
            timer.await;
            operation.await
        })
    }
}

impl Disk for SlowDisk {
    fn buffer(&self, bytes: usize) -> Buffer {
        self.disk.buffer(bytes)
    }

    fn forces_overlap(&self) -> bool {
        self.disk.forces_overlap()
    }

    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>> {
        let access = if matches!(mode, Mode::Direct | Mode::Buffered) { Access::Read } else { Access::Write };
        let opening = self.latency.apply(access, self.disk.open(path, mode));
        Box::pin(async move {
            let file = opening.await?;
            Ok(Rc::new(SlowFile { file, latency: self.latency.clone() }) as Rc<dyn File>)
        })
    }

    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<Entry>>> {
        let listing = self.latency.apply(Access::Read, self.disk.list(path));
        match self.latency.gate.queue_listing(self.latency.world.now_ns()) {
            Duration::ZERO => listing,
            delay => self.latency.delay(delay, listing),
        }
    }

    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.latency.apply(Access::Write, self.disk.create_dir(path))
    }

    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>> {
        self.latency.apply_to_write(self.latency.rename_delay.get(), self.disk.rename(from, to))
    }

    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.latency.apply(Access::Write, self.disk.remove(path))
    }

    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.latency.apply(Access::Write, self.disk.sync_dir(path))
    }

    fn sync_together(&self, paths: Vec<String>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.latency.apply_to_sync(self.disk.sync_together(paths))
    }

    fn sync_all(&self, targets: Vec<SyncTarget>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.latency.apply_to_sync(self.disk.sync_all(targets))
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }
}

struct SlowFile {
    file: Rc<dyn File>,
    latency: Latency,
}

impl File for SlowFile {
    fn read_at(&self, position: u64, bytes: usize, class: Class) -> LocalFuture<'_, io::Result<Bytes>> {
        let reading = self.latency.apply(Access::Read, self.file.read_at(position, bytes, class));
        Box::pin(async move {
            let data = reading.await?;
            let mut buffer = host().buffers().take(data.len());
            buffer.extend(&data);
            Ok(buffer.freeze())
        })
    }

    fn write_at(
        &self,
        position: u64,
        data: Bytes,
        sync: Sync,
        class: Class,
    ) -> LocalFuture<'_, io::Result<()>> {
        assert!(!has_poison(&data), "a write at {position} has stale bytes of a reused buffer");
        let operation = self.file.write_at(position, data, sync, class);
        if sync == Sync::Durable {
            self.latency.apply_to_sync(operation)
        } else {
            self.latency.apply(Access::Write, operation)
        }
    }

    fn sync(&self) -> LocalFuture<'_, io::Result<()>> {
        self.latency.apply_to_sync(self.file.sync())
    }

    fn allocate(&self, position: u64, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.latency.apply(Access::Write, self.file.allocate(position, bytes))
    }

    fn truncate(&self, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.latency.apply(Access::Write, self.file.truncate(bytes))
    }

    fn len(&self) -> LocalFuture<'_, io::Result<u64>> {
        self.latency.apply(Access::Read, self.file.len())
    }
}
