//! A core's data directory on the modelled device. Segments and commit logs keep only their length, since a
//! run writes gigabytes and reads nothing back.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::io;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

use bytes::Bytes;
use storage::buffer::Buffer;
use storage::commit_log::parse_file_name;
use storage::disk::memory::MemoryDisk;
use storage::disk::{BLOCK_BYTES, Class, Disk, Entry, File, LocalFuture, Mode, Space, Sync, SyncTarget};
use storage::format::METADATA_LOG;

use super::costs::Work;
use super::machine::Machine;

pub(super) struct ModelDisk {
    pub(super) files: MemoryDisk,
    pub(super) transfers: Rc<Transfers>,
}

/// One core's way to the device. As in the ring, only a few background transfers are in flight at a time.
pub(super) struct Transfers {
    machine: Weak<Machine>,
    core: usize,
    background_slots: Cell<usize>,
    waiting: RefCell<VecDeque<Rc<Transfer>>>,
}

struct Transfer {
    bytes: u64,
    class: Class,
    /// The filesystem then commits its journal, as after the first write to preallocated space.
    needs_journal: Cell<bool>,
    is_done: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl Transfers {
    pub(super) fn new(machine: Weak<Machine>, core: usize, cores: usize) -> Rc<Self> {
        let background_slots = Cell::new(reactor::background_transfers_max(cores));
        Rc::new(Self { machine, core, background_slots, waiting: RefCell::default() })
    }

    fn machine(&self) -> Rc<Machine> {
        self.machine.upgrade().expect("a machine outlives its tasks")
    }

    fn charge(&self, count: impl FnOnce(&mut Work)) {
        self.machine().charge(self.core, count);
    }

    /// Starts a transfer, and returns `result` once that has completed.
    fn run<'a, T: 'a>(
        self: &Rc<Self>,
        (bytes, class, needs_journal): (usize, Class, bool),
        result: LocalFuture<'a, T>,
    ) -> LocalFuture<'a, T> {
        let (needs_journal, (is_done, waker)) = (Cell::new(needs_journal), Default::default());
        let transfer = Rc::new(Transfer { bytes: bytes as u64, class, needs_journal, is_done, waker });
        let (this, queued) = (self.clone(), transfer.clone());
        self.charge(|work| work.transfers += 1);
        self.machine().defer(self.core, move || this.enqueue(queued));
        let completion = poll_fn(move |context| {
            transfer.waker.set(Some(context.waker().clone()));
            if transfer.is_done.get() { Poll::Ready(()) } else { Poll::Pending }
        });
        Box::pin(async move {
            let result = result.await;
            completion.await;
            result
        })
    }

    fn commit_journal<'a, T: 'a>(self: &Rc<Self>, result: LocalFuture<'a, T>) -> LocalFuture<'a, T> {
        self.run((BLOCK_BYTES, Class::Append, false), result)
    }

    fn enqueue(self: Rc<Self>, transfer: Rc<Transfer>) {
        if transfer.class == Class::Background {
            let Some(slots) = self.background_slots.get().checked_sub(1) else {
                return self.waiting.borrow_mut().push_back(transfer);
            };
            self.background_slots.set(slots);
        }
        self.start(transfer.bytes, transfer);
    }

    fn start(self: Rc<Self>, bytes: u64, transfer: Rc<Transfer>) {
        self.machine().transfer(bytes, move || self.complete(transfer));
    }

    fn complete(self: Rc<Self>, transfer: Rc<Transfer>) {
        if transfer.needs_journal.take() {
            return self.start(BLOCK_BYTES as u64, transfer);
        }
        transfer.is_done.set(true);
        transfer.waker.take().into_iter().for_each(Waker::wake);
        if transfer.class == Class::Background {
            self.background_slots.update(|slots| slots + 1);
            let next = self.waiting.borrow_mut().pop_front();
            next.into_iter().for_each(|next| self.clone().enqueue(next));
        }
    }
}

impl Disk for ModelDisk {
    fn buffer(&self, bytes: usize) -> Buffer {
        self.files.buffer(bytes)
    }

    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>> {
        let is_segment = path.ends_with(".log") && !path.starts_with(METADATA_LOG);
        let length = (is_segment || parse_file_name(path).is_some()).then(Cell::default);
        let opening = self.files.open(path, mode);
        Box::pin(async move {
            let (file, transfers) = (opening.await?, self.transfers.clone());
            Ok(Rc::new(ModelFile { file, length, is_segment, mode, transfers }) as Rc<dyn File>)
        })
    }

    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<Entry>>> {
        self.files.list(path)
    }

    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.files.create_dir(path)
    }

    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>> {
        self.files.rename(from, to)
    }

    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.files.remove(path)
    }

    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.transfers.commit_journal(self.files.sync_dir(path))
    }

    fn sync_together(&self, paths: Vec<String>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.transfers.commit_journal(self.files.sync_together(paths))
    }

    fn sync_all(&self, targets: Vec<SyncTarget>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.transfers.commit_journal(self.files.sync_all(targets))
    }

    fn space(&self) -> io::Result<Space> {
        self.files.space()
    }
}

struct ModelFile {
    file: Rc<dyn File>,
    /// `Some` if the contents are discarded.
    length: Option<Cell<u64>>,
    is_segment: bool,
    mode: Mode,
    transfers: Rc<Transfers>,
}

impl ModelFile {
    /// `None` if the contents are kept.
    fn resize(&self, to: impl FnOnce(u64) -> u64) -> Option<LocalFuture<'static, io::Result<()>>> {
        self.length.as_ref()?.update(to);
        Some(Box::pin(ready(Ok(()))))
    }
}

impl File for ModelFile {
    fn read_at(&self, position: u64, bytes: usize, class: Class) -> LocalFuture<'_, io::Result<Bytes>> {
        assert!(self.length.as_ref().is_none_or(|it| it.get() == 0), "discarded contents are read");
        self.file.read_at(position, bytes, class)
    }

    fn write_at(
        &self,
        position: u64,
        data: Bytes,
        sync: Sync,
        class: Class,
    ) -> LocalFuture<'_, io::Result<()>> {
        let bytes = data.len();
        let writing = self.resize(|length| length.max(position + bytes as u64));
        let writing = writing.unwrap_or_else(|| self.file.write_at(position, data, sync, class));
        if sync != Sync::Durable && self.mode == Mode::BufferedCreate {
            return writing;
        }
        // The zeros of a new region are not copied.
        let copied_bytes = if self.is_segment || class != Class::Background { bytes as u64 } else { 0 };
        self.transfers.charge(|work| work.written_bytes += copied_bytes);
        self.transfers.run((bytes, class, sync == Sync::Durable && self.is_segment), writing)
    }

    fn sync(&self) -> LocalFuture<'_, io::Result<()>> {
        self.transfers.commit_journal(self.file.sync())
    }

    fn allocate(&self, position: u64, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        let resizing = self.resize(|length| length.max(position + bytes));
        resizing.unwrap_or_else(|| self.file.allocate(position, bytes))
    }

    fn truncate(&self, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.resize(|_| bytes).unwrap_or_else(|| self.file.truncate(bytes))
    }

    fn len(&self) -> LocalFuture<'_, io::Result<u64>> {
        self.length.as_ref().map_or_else(|| self.file.len(), |it| Box::pin(ready(Ok(it.get()))))
    }
}
