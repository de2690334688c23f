//! `Disk` and `File` on the core's ring. Operations other than direct I/O run on the helper threads.

use std::fs;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use storage::buffer::Buffer;
use storage::disk::{
    BLOCK_BYTES, Class, Disk, Entry, File, LocalFuture, Mode, Space, Sync, SyncTarget, WriteSlot,
};

use super::driver::{Driver, Operand, Pending};
use super::open_file::OpenFile;
use super::transfer::{Source, Transfer};

use crate::blocking::BlockingDisk;
use crate::core_context::CoreContext;
use crate::dir_ops::{self, Span};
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
        let (dir, shared) = (self.blocking.dir(), &self.ctx.shared);
        let open = OpenFile::new(file, dir, slot, shared.dirs[dir].file_system.inline, &shared.files_open);
        Ok(Rc::new(RingFile { ctx: self.ctx.clone(), driver: self.driver.clone(), open: Rc::new(open) }))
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

/// A handle of an open file. It outlives the futures of its transfers, but not always the transfers.
#[derive(Clone)]
struct RingFile {
    ctx: Rc<CoreContext>,
    driver: Rc<Driver>,
    open: Rc<OpenFile>,
}

impl Drop for RingFile {
    fn drop(&mut self) {
        self.driver.release_file(&self.open);
    }
}

impl RingFile {
    async fn run(&self, transfer: Transfer) -> io::Result<Transfer> {
        await_transfer(self.driver.transfer(transfer)).await
    }

    /// Submits the write immediately, since the returned future may not be polled for a long time.
    fn write_cached(&self, position: u64, data: Bytes) -> LocalFuture<'_, io::Result<()>> {
        let open = self.open.clone();
        let transfer =
            Transfer::write(open, position, Source::Shared(data.clone()), Sync::Kernel, Class::Append);
        let writing = self.driver.transfer(transfer);
        Box::pin(async move {
            match await_transfer(writing).await {
                Err(error) if is_worker_unavailable(&error) => {
                    let file = self.open.cached().clone();
                    let work = move || dir_ops::write_at(&file, position, &data, Sync::Kernel);
                    self.ctx.blocking(self.open.dir(), work).await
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
        Box::pin(self.ctx.blocking(self.open.dir(), move || work(&file)))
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
        Box::new(RingWriteSlot { write: None, file: Rc::unwrap_or_clone(self), durable_since_ns: None })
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
        self.open.record_truncation(bytes);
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
    // Order: a finished write is dropped before the handle, which must be the file's last owner to release it.
    write: Option<Write>,
    file: RingFile,
    /// The start of the write, if it counts as an fsync.
    durable_since_ns: Option<u64>,
}

enum Write {
    InRing(Pending),
    Elsewhere(LocalFuture<'static, io::Result<()>>),
}

impl RingWriteSlot {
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
        let file = self.file.open.file().clone();
        let work = move || dir_ops::write_at(&file, position, data.bytes(), sync);
        Write::Elsewhere(Box::pin(self.file.ctx.blocking(self.file.open.dir(), work)))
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
                let transfer = Transfer::write(
                    self.file.open.clone(),
                    position,
                    Source::Owned(data),
                    sync,
                    Class::Append,
                );
                Write::InRing(self.file.driver.transfer(transfer))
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
