//! A disk whose operations are timed, so that one that hangs is noticed, and whose allocations are counted
//! against the core's spare space. Reads of its segments pass a gate, except for the metadata log.
//!
//! Time is counted in ticks, so an operation reads no clock and a pause of the whole process is no stall. An
//! operation counts only while a task waits for it: each tick wakes that task, which then polls it again. A
//! read-ahead that nobody polls may have completed long ago.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use reactor::{host, recent_ns};
use slab::Slab;
use storage::buffer::Buffer;
use storage::disk::{
    BLOCK_BYTES, Class, Disk, Entry, File, LocalFuture, Mode, Space, Sync, SyncTarget, WriteSlot,
};
use storage::read_gate::ReadGate;

use crate::memory::DiskGate;

/// How often [`DiskWatch::tick`] is called.
pub(crate) const TICK: Duration = Duration::from_millis(500);
/// An operation that was not polled for this many ticks has no task waiting for it.
const UNPOLLED_TICKS_MAX: u32 = 4;
/// A client's next operation is expected for up to this many ticks.
const CLIENT_TICKS: u32 = 2;
/// The start of an operation that waits no longer.
const COMPLETED: u32 = u32::MAX;

/// One core's operations on one disk.
pub(crate) struct DiskWatch {
    tick: Cell<u32>,
    waiting: RefCell<Slab<Waiting>>,
    spare_bytes: Cell<u64>,
    space: Cell<Option<Result<Space, io::ErrorKind>>>,
    /// The background writes in progress, and when the last one ended.
    background_writes: Cell<usize>,
    background_end_ns: Cell<u64>,
    /// Clients count as using the disk before this tick.
    clients_until_tick: Cell<u32>,
}

struct Waiting {
    operation: Operation,
    since_tick: u32,
    polled_tick: u32,
    waker: Waker,
}

#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) path: Rc<str>,
    /// It belongs to the metadata log.
    pub(crate) is_urgent: bool,
}

/// An operation that has not completed for at least a tick.
#[derive(Clone, Debug)]
pub(crate) struct Stall {
    pub(crate) operation: Operation,
    pub(crate) duration: Duration,
}

/// Takes the time in queues out of `stalls`: nothing has stalled for longer than the device has had its oldest
/// operation. What waits behind a stuck operation still counts, because no task may be waiting for that one.
pub(crate) fn discount_queueing(stalls: &mut [Stall], longest_in_flight: impl FnOnce() -> Option<Duration>) {
    if !stalls.is_empty()
        && let Some(longest) = longest_in_flight()
    {
        stalls.iter_mut().for_each(|it| it.duration = it.duration.min(longest));
    }
}

impl DiskWatch {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self {
            tick: Cell::new(0),
            waiting: RefCell::default(),
            spare_bytes: Cell::new(u64::MAX),
            space: Cell::new(None),
            background_writes: Cell::new(0),
            background_end_ns: Cell::new(0),
            clients_until_tick: Cell::new(0),
        })
    }

    pub(super) fn set_spare_bytes(&self, bytes: u64) {
        self.spare_bytes.set(bytes);
    }

    pub(super) fn has_written_in_background_since(&self, time_ns: u64) -> bool {
        self.background_writes.get() > 0 || self.background_end_ns.get() > time_ns
    }

    pub(super) fn has_clients(&self) -> bool {
        self.tick.get() < self.clients_until_tick.get()
    }

    fn record_client(&self) {
        self.clients_until_tick.set(self.tick.get() + CLIENT_TICKS);
    }

    /// Advances the time, and returns the operations that have stalled.
    pub(super) fn tick(&self) -> Vec<Stall> {
        let tick = self.tick.replace(self.tick.get() + 1);
        let (mut stalls, mut wakers) = (Vec::new(), Vec::new());
        for (_, it) in self.waiting.borrow().iter().filter(|(_, it)| it.since_tick < tick) {
            wakers.push(it.waker.clone());
            if tick - it.polled_tick < UNPOLLED_TICKS_MAX {
                let duration = TICK * (it.polled_tick - it.since_tick);
                stalls.push(Stall { operation: it.operation.clone(), duration });
            }
        }
        wakers.into_iter().for_each(Waker::wake);
        stalls
    }

    pub(super) fn watch<'a, T: 'a>(
        self: &Rc<Self>,
        operation: Operation,
        mut future: LocalFuture<'a, T>,
    ) -> LocalFuture<'a, T> {
        let mut registration = Registration::new(self, operation);
        Box::pin(poll_fn(move |context| registration.observe(future.as_mut().poll(context), context)))
    }
}

/// Counts a background write until it ends or is dropped.
struct BackgroundWrite<'a>(&'a DiskWatch);

impl<'a> BackgroundWrite<'a> {
    fn start(watch: &'a DiskWatch) -> Self {
        watch.background_writes.update(|it| it + 1);
        Self(watch)
    }
}

impl Drop for BackgroundWrite<'_> {
    fn drop(&mut self) {
        self.0.background_writes.update(|it| it - 1);
    }
}

/// Lists an operation in its watch while that is pending.
struct Registration {
    watch: Rc<DiskWatch>,
    operation: Operation,
    key: Option<usize>,
}

impl Registration {
    fn new(watch: &Rc<DiskWatch>, operation: Operation) -> Self {
        Self { watch: watch.clone(), operation, key: None }
    }

    fn observe<T>(&mut self, polled: Poll<T>, context: &Context<'_>) -> Poll<T> {
        if polled.is_ready() {
            self.complete();
        } else {
            self.register(context.waker());
        }
        polled
    }

    #[inline]
    fn register(&mut self, waker: &Waker) {
        let tick = self.watch.tick.get();
        let mut all = self.watch.waiting.borrow_mut();
        if let Some(key) = self.key {
            let waiting = &mut all[key];
            if waiting.since_tick == COMPLETED || tick - waiting.polled_tick > UNPOLLED_TICKS_MAX {
                waiting.since_tick = tick;
            }
            waiting.polled_tick = tick;
            waiting.waker.clone_from(waker);
        } else {
            let operation = self.operation.clone();
            self.key = Some(all.insert(Waiting {
                operation,
                since_tick: tick,
                polled_tick: tick,
                waker: waker.clone(),
            }));
        }
    }

    /// The entry stays, because a write slot soon needs it again.
    fn complete(&self) {
        if let Some(key) = self.key {
            self.watch.waiting.borrow_mut()[key].since_tick = COMPLETED;
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let _waiting = self.key.map(|key| self.watch.waiting.borrow_mut().remove(key));
    }
}

struct WatchedSlot {
    slot: Box<dyn WriteSlot>,
    registration: Registration,
}

impl WriteSlot for WatchedSlot {
    fn start(&mut self, position: u64, data: Buffer, sync: Sync) {
        self.registration.watch.record_client();
        self.slot.start(position, data, sync);
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registration.observe(self.slot.poll(context), context)
    }
}

pub(super) struct WatchedDisk {
    gate: Rc<DiskGate>,
    disk: Rc<dyn Disk>,
    watch: Rc<DiskWatch>,
    is_urgent: bool,
}

impl WatchedDisk {
    pub(super) fn new(disk: Rc<dyn Disk>, watch: Rc<DiskWatch>, gate: DiskGate) -> Self {
        Self { gate: Rc::new(gate), disk, watch, is_urgent: false }
    }

    fn run<'a, T: 'a>(
        &'a self,
        name: &'static str,
        path: &str,
        future: LocalFuture<'a, T>,
    ) -> LocalFuture<'a, T> {
        self.watch.watch(Operation { name, path: path.into(), is_urgent: self.is_urgent }, future)
    }
}

impl Disk for WatchedDisk {
    fn buffer(&self, bytes: usize) -> Buffer {
        self.disk.buffer(bytes)
    }

    fn record_buffer(&self, bytes: usize) -> Buffer {
        host().buffers().take(bytes)
    }

    fn read_gate(&self) -> Option<&dyn ReadGate> {
        if self.is_urgent { None } else { Some(&*self.gate) }
    }

    fn forces_overlap(&self) -> bool {
        self.disk.forces_overlap()
    }

    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>> {
        let (opening, path) = (self.run("open", path, self.disk.open(path, mode)), Rc::from(path));
        Box::pin(async move {
            let (file, watch) = (opening.await?, self.watch.clone());
            Ok(Rc::new(WatchedFile { gate: self.gate.clone(), file, watch, path, is_urgent: self.is_urgent })
                as Rc<dyn File>)
        })
    }

    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<Entry>>> {
        self.run("list", path, self.disk.list(path))
    }

    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.run("mkdir", path, self.disk.create_dir(path))
    }

    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>> {
        self.run("rename", from, self.disk.rename(from, to))
    }

    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.run("remove", path, self.disk.remove(path))
    }

    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.run("fsync", path, self.disk.sync_dir(path))
    }

    fn sync_together(&self, paths: Vec<String>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.run("fsync", "", self.disk.sync_together(paths))
    }

    fn sync_all(&self, targets: Vec<SyncTarget>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.run("fsync", "", self.disk.sync_all(targets))
    }

    fn longest_in_flight(&self) -> Option<Duration> {
        self.disk.longest_in_flight()
    }

    /// The result of the last measurement, once there is one.
    fn space(&self) -> io::Result<Space> {
        self.watch.space.get().map_or_else(|| self.disk.space(), |space| Ok(space?))
    }

    fn measure_space(&self) -> LocalFuture<'_, io::Result<Space>> {
        Box::pin(async move {
            let space = self.run("statfs", "", self.disk.measure_space()).await;
            self.watch.space.set(Some(space.as_ref().copied().map_err(io::Error::kind)));
            space
        })
    }

    fn spare_bytes(&self) -> u64 {
        self.watch.spare_bytes.get()
    }

    fn device(&self) -> Option<String> {
        self.disk.device()
    }

    fn urgent(&self) -> Option<Rc<dyn Disk>> {
        let disk = self.disk.urgent().unwrap_or_else(|| self.disk.clone());
        Some(Rc::new(Self { gate: self.gate.clone(), disk, watch: self.watch.clone(), is_urgent: true }))
    }
}

struct WatchedFile {
    gate: Rc<DiskGate>,
    file: Rc<dyn File>,
    watch: Rc<DiskWatch>,
    path: Rc<str>,
    is_urgent: bool,
}

impl WatchedFile {
    fn run<'a, T: 'a>(&'a self, name: &'static str, future: LocalFuture<'a, T>) -> LocalFuture<'a, T> {
        self.watch.watch(Operation { name, path: self.path.clone(), is_urgent: self.is_urgent }, future)
    }
}

impl File for WatchedFile {
    fn read_gate(&self) -> Option<&dyn ReadGate> {
        if self.is_urgent { None } else { Some(&*self.gate) }
    }

    fn read_at(&self, position: u64, bytes: usize, class: Class) -> LocalFuture<'_, io::Result<Bytes>> {
        // The scrubber reads producer snapshots in this class too.
        if class == Class::Read && !self.is_urgent && self.path.ends_with(".log") {
            self.watch.record_client();
        }
        self.run("read", self.file.read_at(position, bytes, class))
    }

    fn write_at(
        &self,
        position: u64,
        data: Bytes,
        sync: Sync,
        class: Class,
    ) -> LocalFuture<'_, io::Result<()>> {
        if class == Class::Append && !self.is_urgent {
            self.watch.record_client();
        }
        let bytes = data.len();
        let writing = self.run("write", self.file.write_at(position, data, sync, class));
        // The commit log's header is written twice a second, and delays nothing.
        if class != Class::Background || bytes <= BLOCK_BYTES {
            return writing;
        }
        Box::pin(async move {
            let _counted = BackgroundWrite::start(&self.watch);
            let written = writing.await;
            self.watch.background_end_ns.set(recent_ns());
            written
        })
    }

    fn write_slot(self: Rc<Self>) -> Box<dyn WriteSlot> {
        let operation = Operation { name: "write", path: self.path.clone(), is_urgent: self.is_urgent };
        let registration = Registration::new(&self.watch, operation);
        Box::new(WatchedSlot { slot: self.file.clone().write_slot(), registration })
    }

    fn sync(&self) -> LocalFuture<'_, io::Result<()>> {
        self.run("fsync", self.file.sync())
    }

    fn allocate(&self, position: u64, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        // Only a measurement of the free space brings it to 0, at which commit logs shrink.
        let spare_bytes = self.watch.spare_bytes.get();
        self.watch.spare_bytes.set(spare_bytes.saturating_sub(bytes).max(spare_bytes.min(1)));
        self.run("fallocate", self.file.allocate(position, bytes))
    }

    fn truncate(&self, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.run("truncate", self.file.truncate(bytes))
    }

    fn len(&self) -> LocalFuture<'_, io::Result<u64>> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    fn poll(future: &mut LocalFuture<'_, ()>) {
        assert!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    fn longest(watch: &DiskWatch) -> Option<Duration> {
        watch.tick().iter().map(|it| it.duration).max()
    }

    #[test]
    fn an_operation_stalls_only_while_a_task_waits_for_it() {
        let watch = DiskWatch::new();
        let operation = Operation { name: "read", path: "a".into(), is_urgent: false };
        let mut future = watch.watch(operation, Box::pin(pending()));
        for _ in 0..10 {
            poll(&mut future);
            watch.tick();
        }
        poll(&mut future);
        assert_eq!(longest(&watch), Some(10 * TICK));
        (0..UNPOLLED_TICKS_MAX).for_each(|_| drop(watch.tick()));
        assert_eq!(longest(&watch), None);
        poll(&mut future);
        watch.tick();
        assert_eq!(longest(&watch), Some(Duration::ZERO));
        drop(future);
        assert_eq!(longest(&watch), None);
    }

    #[test]
    fn only_time_at_the_device_counts() {
        let ticks = |in_flight: Option<u32>| {
            let operation = Operation { name: "fsync", path: "a".into(), is_urgent: false };
            let mut stalls = [Stall { operation, duration: 60 * TICK }];
            discount_queueing(&mut stalls, || in_flight.map(|it| it * TICK));
            stalls[0].duration
        };
        assert_eq!([Some(1), Some(90), None].map(ticks), [TICK, 60 * TICK, 60 * TICK]);
    }
}
