//! One direct read or write. It may take several ring operations, since the kernel may return a short count
//! and large background transfers are split.

use std::io;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use io_uring::squeue::{Entry, Flags};
use io_uring::{opcode, types};
use storage::buffer::Buffer;
use storage::disk::{BLOCK_BYTES, Class, Sync};

use super::lanes::{Kind, Lane};
use super::open_file::OpenFile;
use super::pacing::{PACED_BYTES_MIN, PIECE_BYTES};
use crate::sys;

pub(super) struct Transfer {
    /// Keeps the file open.
    file: Rc<OpenFile>,
    memory: Memory,
    position: u64,
    done: usize,
    total: usize,
    retries: u32,
    /// When the current operation was submitted. `None` while the transfer waits in its lane.
    started_ns: Option<u64>,
    sync: Sync,
    class: Class,
}

enum Memory {
    Read(Buffer),
    Write(Source),
    /// No data; the transfer is an fdatasync.
    Fsync,
}

/// What a transfer writes.
pub(super) enum Source {
    Shared(Bytes),
    Owned(Buffer),
}

impl Source {
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Shared(bytes) => bytes,
            Self::Owned(buffer) => buffer.as_ref(),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Done,
    /// Submit another [`Transfer::entry`].
    Again,
    Failed(i32),
}

impl Transfer {
    /// Reads `total` bytes, a multiple of the block size, into the start of `buffer`.
    pub(super) fn read(
        file: Rc<OpenFile>,
        position: u64,
        buffer: Buffer,
        total: usize,
        class: Class,
    ) -> Self {
        assert!(total <= buffer.capacity(), "the read must fit in the buffer");
        Self::new(file, Memory::Read(buffer), position, total, Sync::Later, class)
    }

    pub(super) fn write(file: Rc<OpenFile>, position: u64, data: Source, sync: Sync, class: Class) -> Self {
        let total = data.bytes().len();
        Self::new(file, Memory::Write(data), position, total, sync, class)
    }

    pub(super) fn fsync(file: Rc<OpenFile>) -> Self {
        Self::new(file, Memory::Fsync, 0, 0, Sync::Durable, Class::Append)
    }

    fn new(
        file: Rc<OpenFile>,
        memory: Memory,
        position: u64,
        total: usize,
        sync: Sync,
        class: Class,
    ) -> Self {
        Self { file, memory, position, done: 0, total, retries: 0, started_ns: None, sync, class }
    }

    pub(super) fn file(&self) -> &Rc<OpenFile> {
        &self.file
    }

    pub(super) fn lane(&self) -> Lane {
        let kind = match (&self.memory, self.class) {
            (Memory::Fsync, _) => Kind::Fsync,
            (_, Class::Append) => Kind::Append,
            (_, Class::Read) => Kind::Read,
            (Memory::Write(_), Class::Background) if self.total >= PACED_BYTES_MIN => Kind::BackgroundWrite,
            (_, Class::Background) => Kind::Background,
        };
        Lane { dir: self.file.dir(), kind }
    }

    pub(super) fn is_awaited_write(&self) -> bool {
        self.class == Class::Append && self.sync == Sync::Durable && self.total > 0
    }

    /// For how long the kernel has had the current operation.
    pub(super) fn time_in_flight(&self) -> Duration {
        Duration::from_nanos(self.started_ns.map_or(0, |it| sys::monotonic_ns() - it))
    }

    /// What counts towards its lane's limit: the next piece of a background write, and otherwise everything.
    pub(super) fn bytes(&self) -> usize {
        match self.lane().kind {
            Kind::BackgroundWrite => PIECE_BYTES.min(self.total - self.done),
            _ => self.total,
        }
    }

    /// Returns the start of the operation that has just completed.
    pub(super) fn take_start_ns(&mut self) -> u64 {
        self.started_ns.take().expect("an operation was submitted")
    }

    /// Returns the data that was read.
    pub(super) fn into_read(self) -> io::Result<Bytes> {
        match self.memory {
            Memory::Read(mut buffer) => {
                buffer.set_len(self.done);
                Ok(buffer.freeze())
            }
            Memory::Write(_) | Memory::Fsync => Err(io::Error::other("the transfer is not a read")),
        }
    }

    /// The position, data and kind of a write, in order to repeat it.
    pub(super) fn into_write(self) -> Option<(u64, Source, Sync)> {
        let Memory::Write(data) = self.memory else { return None };
        Some((self.position, data, self.sync))
    }

    /// Builds the submission entry for the remaining work. It points to memory owned by this transfer, which
    /// must outlive the operation; moving a [`Buffer`] or [`Bytes`] does not move its contents.
    pub(super) fn entry(&mut self, registered: impl FnOnce(&[u8]) -> Option<u16>) -> Entry {
        let slot = self.file.slot().filter(|_| self.sync != Sync::Kernel);
        let fd = types::Fd(match (slot, self.sync) {
            (Some(slot), _) => slot.cast_signed(),
            (None, Sync::Kernel) => self.file.cached().as_raw_fd(),
            (None, _) => self.file.fd(),
        });
        let to = self.total.min(self.done + piece_bytes(self.class));
        let position = self.position + self.done as u64;
        let entry = match &mut self.memory {
            Memory::Fsync => opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build(),
            Memory::Read(buffer) => {
                let piece = &mut buffer.as_mut_capacity()[self.done..to];
                let (start, len) = (piece.as_mut_ptr(), length(piece));
                match registered(piece) {
                    Some(index) => opcode::ReadFixed::new(fd, start, len, index).offset(position).build(),
                    None => opcode::Read::new(fd, start, len).offset(position).build(),
                }
            }
            Memory::Write(data) => {
                let piece = &data.bytes()[self.done..to];
                let (start, len) = (piece.as_ptr(), length(piece));
                let flags = if self.sync == Sync::Durable { libc::RWF_DSYNC } else { 0 };
                match registered(piece) {
                    Some(index) => {
                        let write = opcode::WriteFixed::new(fd, start, len, index);
                        write.offset(position).rw_flags(flags).build()
                    }
                    None => opcode::Write::new(fd, start, len).offset(position).rw_flags(flags).build(),
                }
            }
        };
        self.started_ns = Some(sys::monotonic_ns());
        let write_end = matches!(self.memory, Memory::Write(_)).then_some(self.position + to as u64);
        let mut flags = Flags::empty();
        flags.set(Flags::FIXED_FILE, slot.is_some());
        flags.set(Flags::ASYNC, self.file.needs_worker(write_end));
        entry.flags(flags)
    }

    /// Handles the kernel's result for the last operation.
    pub(super) fn completed(&mut self, result: i32) -> Progress {
        let n = match usize::try_from(result) {
            Ok(n) => n,
            Err(_) if matches!(-result, libc::EINTR | libc::EAGAIN) => return self.retry(-result),
            Err(_) => return Progress::Failed(-result),
        };
        match self.memory {
            Memory::Fsync => Progress::Done,
            Memory::Read(_) => self.on_read(n),
            Memory::Write(_) => self.on_write(n),
        }
    }

    fn on_read(&mut self, n: usize) -> Progress {
        self.done += n;
        if n == 0 || self.done == self.total {
            return Progress::Done;
        }
        if self.done.is_multiple_of(BLOCK_BYTES) {
            return Progress::Again;
        }
        // The read stopped inside a block: either at the end of the file, or it was a short read.
        match self.file.len() {
            Ok(len) if self.position + self.done as u64 >= len => Progress::Done,
            Ok(_) => self.retry_from_block_start(libc::EIO),
            Err(error) => Progress::Failed(error.raw_os_error().unwrap_or(libc::EIO)),
        }
    }

    fn on_write(&mut self, n: usize) -> Progress {
        self.done += n;
        self.file.record_write(self.position + self.done as u64);
        match self.done {
            done if done == self.total => Progress::Done,
            done if n > 0 && done.is_multiple_of(BLOCK_BYTES) => Progress::Again,
            _ => self.retry_from_block_start(libc::EIO),
        }
    }

    /// Retries from the last block boundary, as direct I/O requires.
    fn retry_from_block_start(&mut self, errno: i32) -> Progress {
        self.done -= self.done % BLOCK_BYTES;
        self.retry(errno)
    }

    fn retry(&mut self, errno: i32) -> Progress {
        self.retries += 1;
        if self.retries <= RETRIES_MAX { Progress::Again } else { Progress::Failed(errno) }
    }
}

fn length(piece: &[u8]) -> u32 {
    u32::try_from(piece.len()).expect("bounded by piece_bytes")
}

/// The maximum size of one operation. Background transfers use small pieces, so that an append never waits
/// long behind them. Appends are not split, since each durable piece would cost a device cache flush.
fn piece_bytes(class: Class) -> usize {
    match class {
        Class::Append => 1 << 30,
        Class::Read => 1 << 20,
        Class::Background => PIECE_BYTES,
    }
}

/// Maximum retries of an operation that is repeatedly interrupted or returns a short count.
const RETRIES_MAX: u32 = 16;

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::sync::Arc;

    use super::*;
    use crate::file_system::Inline;

    #[test]
    fn only_transfers_that_could_sleep_go_to_a_worker() {
        let is_async = |mut transfer: Transfer| {
            let entry = transfer.entry(|_| None);
            transfer.completed(4096);
            // An entry shows its flags only in this way.
            format!("{entry:?}") == format!("{:?}", entry.flags(Flags::ASYNC))
        };
        let found = [Inline::All, Inline::Overwrites, Inline::None].map(|inline| {
            let file = File::open("/dev/null").unwrap();
            let open = Rc::new(OpenFile::new(file, 0, None, inline, &Arc::default()));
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
