//! `Disk` and `File` on the core's ring. Operations other than direct I/O run on the helper threads.

use std::cell::{Cell, OnceCell};
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use storage::buffer::Buffer;
use storage::disk::{
    BLOCK_BYTES, Class, Disk, Entry, File, LocalFuture, Mode, Space, Sync, SyncTarget, WriteSlot,
};

use super::driver::{Driver, Operand, Pending};
use super::slots::Released;
use super::transfer::{Source, Transfer};

use crate::blocking::BlockingDisk;
use crate::core_context::CoreContext;
use crate::dir_ops::{self, Span};
use crate::file_system::Inline;
use crate::fsyncs;
use crate::host::recent_ns;
use crate::offload::resident_buffer;

pub(super) struct RingDisk {
    ctx: Rc<CoreContext>,
    driver: Rc<Driver>,
    blocking: BlockingDisk,
}

impl RingDisk {
    pub(super) fn new(ctx: Rc<CoreContext>, driver: Rc<Driver>, blocking: BlockingDisk) -> Self {
        Self { ctx, driver, blocking }
    }

    async fn open_direct(&self, path: &str, mode: Mode) -> io::Result<Rc<dyn File>> {
        let (ops, path) = (self.blocking.ops().clone(), path.to_owned());
        let file = self.ctx.blocking(self.blocking.dir(), move || ops.open(&path, mode, true)).await?;
        let slot = self.driver.register_file(&file);
        let file = Arc::new(file);
        let open_token = self.ctx.shared.files_open.clone();
        let open = OpenFile {
            file: Some(file),
            dir: self.blocking.dir(),
            slot,
            inline: self.ctx.shared.dirs[self.blocking.dir()].file_system.inline,
            written_end: Cell::new(0),
            driver: self.driver.clone(),
            cached: OnceCell::new(),
            _open_tokens: [open_token.clone(), open_token],
        };
        Ok(Rc::new(RingFile { ctx: self.ctx.clone(), open: Rc::new(open) }))
    }
}

impl Disk for RingDisk {
    fn buffer(&self, bytes: usize) -> Buffer {
        self.driver.buffer(bytes, &self.ctx.buffers)
    }

    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>> {
        if !(self.blocking.is_direct() && dir_ops::is_direct(mode)) {
            return self.blocking.open(path, mode);
        }
        let path = path.to_owned();
        Box::pin(async move { self.open_direct(&path, mode).await })
    }

    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<Entry>>> {
        self.blocking.list(path)
    }

    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.blocking.create_dir(path)
    }

    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>> {
        self.blocking.rename(from, to)
    }

    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.blocking.remove(path)
    }

    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.blocking.sync_dir(path)
    }

    fn sync_together(&self, paths: Vec<String>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.blocking.sync_together(paths)
    }

    fn sync_all(&self, targets: Vec<SyncTarget>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        self.blocking.sync_all(targets)
    }

    fn longest_in_flight(&self) -> Option<Duration> {
        self.blocking.longest_in_flight().max(Some(self.driver.longest_in_flight(self.blocking.dir())))
    }

    fn space(&self) -> io::Result<Space> {
        self.blocking.space()
    }

    fn measure_space(&self) -> LocalFuture<'_, io::Result<Space>> {
        self.blocking.measure_space()
    }

    fn device(&self) -> Option<String> {
        self.blocking.device()
    }

    /// Urgent I/O runs on the helper threads, and so bypasses the ring's lanes.
    fn urgent(&self) -> Option<Rc<dyn Disk>> {
        self.blocking.urgent()
    }
}

/// An open file and its slot in the ring's file table. It stays open while a transfer is in flight.
pub(super) struct OpenFile {
    /// `None` only during `drop`.
    file: Option<Arc<fs::File>>,
    /// The index of its data directory.
    dir: usize,
    slot: Option<u32>,
    inline: Inline,
    /// The end of the furthest completed write. Files are filled in order, so a write below it overwrites.
    written_end: Cell<u64>,
    driver: Rc<Driver>,
    /// A second descriptor for the file, without `O_DIRECT`, opened on first use.
    cached: OnceCell<Arc<fs::File>>,
    /// Counts both descriptors as open, since the second may be needed at any time.
    _open_tokens: [Arc<()>; 2],
}

impl OpenFile {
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

    pub(super) fn len(&self) -> io::Result<u64> {
        Ok(self.file().metadata()?.len())
    }

    pub(super) fn file(&self) -> &Arc<fs::File> {
        self.file.as_ref().expect("the file is only taken in drop")
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if let Some(cached) = self.cached.take() {
            self.driver.release_file(None, Released { dir: self.dir, file: cached });
        }
        if let Some(file) = self.file.take() {
            self.driver.release_file(self.slot, Released { dir: self.dir, file });
        }
    }
}

struct RingFile {
    ctx: Rc<CoreContext>,
    open: Rc<OpenFile>,
}

impl RingFile {
    async fn run(&self, transfer: Transfer) -> io::Result<Transfer> {
        await_transfer(self.open.driver.transfer(transfer)).await
    }

    /// Submits the write immediately, since the returned future may not be polled for a long time.
    fn write_cached(&self, position: u64, data: Bytes) -> LocalFuture<'_, io::Result<()>> {
        let open = self.open.clone();
        let transfer =
            Transfer::write(open, position, Source::Shared(data.clone()), Sync::Kernel, Class::Append);
        let writing = self.open.driver.transfer(transfer);
        Box::pin(async move {
            match await_transfer(writing).await {
                Err(error) if is_worker_unavailable(&error) => {
                    let file = self.open.cached().clone();
                    let work = move || dir_ops::write_at(&file, position, &data, Sync::Kernel);
                    self.ctx.blocking(self.open.dir, work).await
                }
                written => written.map(drop),
            }
        })
    }

    fn on_file<T: Send + 'static>(
        &self,
        work: impl FnOnce(&fs::File) -> io::Result<T> + Send + 'static,
    ) -> LocalFuture<'_, io::Result<T>> {
        let file = self.open.file().clone();
        Box::pin(self.ctx.blocking(self.open.dir, move || work(&file)))
    }
}

impl File for RingFile {
    fn read_at(&self, position: u64, bytes: usize, class: Class) -> LocalFuture<'_, io::Result<Bytes>> {
        Box::pin(async move {
            if bytes == 0 {
                return Ok(Bytes::new());
            }
            let span = Span::around(position, bytes);
            let buffer = resident_buffer(span.bytes).await;
            let open = self.open.clone();
            let transfer = Transfer::read(open, span.position, buffer, span.bytes, class);
            match self.run(transfer).await {
                Err(error) if is_worker_unavailable(&error) => {
                    let buffer = self.ctx.buffers.take(span.bytes);
                    self.on_file(move |file| dir_ops::read_at(file, span, bytes, buffer)).await
                }
                read => Ok(span.extract(read?.into_read()?, bytes)),
            }
        })
    }

    fn write_at(
        &self,
        position: u64,
        data: Bytes,
        sync: Sync,
        class: Class,
    ) -> LocalFuture<'_, io::Result<()>> {
        if let Some(error) = misaligned(position, &data) {
            return Box::pin(std::future::ready(Err(error)));
        }
        if data.is_empty() && sync != Sync::Durable {
            return Box::pin(std::future::ready(Ok(())));
        }
        if sync == Sync::Kernel {
            return self.write_cached(position, data);
        }
        let open = self.open.clone();
        let transfer = match data.is_empty() {
            true => Transfer::fsync(open),
            false => Transfer::write(open, position, Source::Shared(data.clone()), sync, class),
        };
        let writing = async move {
            match self.run(transfer).await {
                Err(error) if is_worker_unavailable(&error) => {
                    self.on_file(move |file| dir_ops::write_at(file, position, &data, sync)).await
                }
                written => written.map(drop),
            }
        };
        if sync == Sync::Durable { Box::pin(fsyncs::timed(writing)) } else { Box::pin(writing) }
    }

    fn write_slot(self: Rc<Self>) -> Box<dyn WriteSlot> {
        Box::new(RingWriteSlot::new(self.ctx.clone(), self.open.driver.clone(), self.open.clone()))
    }

    fn sync(&self) -> LocalFuture<'_, io::Result<()>> {
        let transfer = Transfer::fsync(self.open.clone());
        Box::pin(fsyncs::timed(async move {
            match self.run(transfer).await {
                Err(error) if is_worker_unavailable(&error) => self.on_file(fs::File::sync_data).await,
                synced => synced.map(drop),
            }
        }))
    }

    fn allocate(&self, position: u64, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.on_file(move |file| dir_ops::allocate(file, position, bytes))
    }

    fn truncate(&self, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.open.written_end.update(|it| it.min(bytes));
        self.on_file(move |file| file.set_len(bytes))
    }

    fn len(&self) -> LocalFuture<'_, io::Result<u64>> {
        // `fstat` is served from memory, so it does not need a helper thread.
        Box::pin(std::future::ready(self.open.len()))
    }
}

async fn await_transfer(running: Pending) -> io::Result<Transfer> {
    let (result, outcome) = running.await;
    if result < 0 {
        return Err(io::Error::from_raw_os_error(-result));
    }
    match outcome {
        Operand::Transfer(transfer) => Ok(transfer),
        _ => unreachable!("the driver returns the transfer on completion"),
    }
}

/// Whether the kernel canceled an operation because it could not start a worker thread. Kernel workers run
/// operations that may block, and count against this process's thread limit. The operation has not started,
/// so it is retried on our helper pool, which always has a thread.
fn is_worker_unavailable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ECANCELED)
}

/// Checks alignment here, because some filesystems silently fall back to the page cache instead of failing.
fn misaligned(position: u64, data: &[u8]) -> Option<io::Error> {
    let aligned = position.is_multiple_of(BLOCK_BYTES as u64)
        && data.len().is_multiple_of(BLOCK_BYTES)
        && (data.is_empty() || data.as_ptr().addr().is_multiple_of(BLOCK_BYTES));
    let message = "the position, length and buffer address of a direct write must be block-aligned";
    (!aligned).then(|| io::Error::new(io::ErrorKind::InvalidInput, message))
}

struct RingWriteSlot {
    ctx: Rc<CoreContext>,
    driver: Rc<Driver>,
    file: Rc<OpenFile>,
    write: Option<Write>,
    /// The start of the write, if it counts as an fsync.
    durable_since_ns: Option<u64>,
}

enum Write {
    InRing(Pending),
    Elsewhere(LocalFuture<'static, io::Result<()>>),
}

impl RingWriteSlot {
    fn new(ctx: Rc<CoreContext>, driver: Rc<Driver>, file: Rc<OpenFile>) -> Self {
        Self { ctx, driver, file, write: None, durable_since_ns: None }
    }

    #[inline]
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let pending = match self.write.as_mut().expect("a write has started") {
            Write::InRing(pending) => pending,
            Write::Elsewhere(write) => return write.as_mut().poll(context),
        };
        let result = ready!(pending.poll_result(context));
        if result >= 0 {
            return Poll::Ready(Ok(()));
        }
        let operand = pending.take_operand();
        self.poll_failed(io::Error::from_raw_os_error(-result), operand, context)
    }

    #[cold]
    fn poll_failed(
        &mut self,
        error: io::Error,
        operand: Operand,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        match operand {
            Operand::Transfer(transfer) if is_worker_unavailable(&error) => {
                self.write = Some(self.repeat_on_helper(transfer));
                self.poll_write(context)
            }
            _ => Poll::Ready(Err(error)),
        }
    }

    fn repeat_on_helper(&self, transfer: Transfer) -> Write {
        let (position, data, sync) = transfer.into_write().expect("a slot only writes");
        let file = self.file.file().clone();
        let work = move || dir_ops::write_at(&file, position, data.bytes(), sync);
        Write::Elsewhere(Box::pin(self.ctx.blocking(self.file.dir(), work)))
    }
}

impl WriteSlot for RingWriteSlot {
    fn start(&mut self, position: u64, data: Buffer, sync: Sync) {
        assert!(self.write.is_none(), "a slot has one write at a time");
        assert!(sync != Sync::Kernel && !data.is_empty(), "a slot makes direct writes");
        self.durable_since_ns = (sync == Sync::Durable).then(recent_ns);
        self.write = Some(match misaligned(position, data.as_ref()) {
            Some(error) => Write::Elsewhere(Box::pin(std::future::ready(Err(error)))),
            None => {
                let transfer =
                    Transfer::write(self.file.clone(), position, Source::Owned(data), sync, Class::Append);
                Write::InRing(self.driver.transfer(transfer))
            }
        });
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = ready!(self.poll_write(context));
        self.write = None;
        if let Some(since_ns) = self.durable_since_ns {
            fsyncs::record(Duration::from_nanos(recent_ns() - since_ns));
        }
        Poll::Ready(written)
    }
}

#[cfg(test)]
mod tests {
    use io_uring::squeue::Flags;
    use test_support::prerequisites::skip;

    use super::super::wakeups::Eventfd;
    use super::*;

    #[test]
    fn only_transfers_that_could_sleep_go_to_a_worker() {
        let Ok(driver) = Driver::new(Eventfd::new().unwrap().try_clone().unwrap(), 0, 1, 1) else {
            return skip("io_uring is not available");
        };
        let is_async = |mut transfer: Transfer| {
            let entry = transfer.entry(|_| None);
            transfer.completed(4096);
            // An entry shows its flags only in this way.
            format!("{entry:?}") == format!("{:?}", entry.flags(Flags::ASYNC))
        };
        let found = [Inline::All, Inline::Overwrites, Inline::None].map(|inline| {
            let (file, driver) = (Some(Arc::new(fs::File::open("/dev/null").unwrap())), driver.clone());
            let (dir, slot, written_end, cached, _open_tokens) = Default::default();
            let open =
                Rc::new(OpenFile { file, dir, slot, inline, written_end, driver, cached, _open_tokens });
            let write = |at| {
                Transfer::write(
                    open.clone(),
                    at,
                    Source::Shared(vec![0; 4096].into()),
                    Sync::Later,
                    Class::Append,
                )
            };
            let read = Transfer::read(open.clone(), 0, Buffer::heap(4096), 4096, Class::Read);
            [write(0), write(0), write(4096), read].map(is_async)
        });
        assert_eq!(found, [[false; 4], [true, false, true, true], [true; 4]]);
    }
}
