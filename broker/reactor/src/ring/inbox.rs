//! A provided buffer ring for receives where the caller has no buffer. The kernel picks a buffer when data
//! arrives, so an idle connection holds none. The data is copied out immediately, so a few buffers serve any
//! number of connections.

use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::BytesMut;
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{BufRingEntry, Fd};
use io_uring::{Submitter, cqueue, opcode};
use storage::buffer::{BLOCK_BYTES, Buffer};

use crate::buffers::page_bytes;
use crate::bytes_pool::BytesPool;

pub(super) struct Inbox {
    /// The ring of `BufRingEntry` descriptors through which buffers are provided to the kernel.
    entries: Buffer,
    /// Where the ring starts in `entries`. The kernel needs the start of a page, which may be larger than a block.
    ring_start: usize,
    memory: Buffer,
    /// The index after the last provided entry.
    tail: u16,
    copies: BytesPool,
}

impl Inbox {
    /// Fails if the kernel does not support provided buffer rings (before Linux 5.19).
    pub(super) fn new(submitter: &Submitter<'_>) -> io::Result<Self> {
        let ring_bytes = (usize::from(BUFFERS) * size_of::<BufRingEntry>()).next_multiple_of(page_bytes());
        let mut entries = Buffer::heap(ring_bytes + page_bytes() - BLOCK_BYTES);
        let ring_start = entries.as_mut_capacity().as_ptr().align_offset(page_bytes());
        let memory = Buffer::heap(usize::from(BUFFERS) * BUFFER_BYTES);
        let mut inbox = Self { entries, ring_start, memory, tail: 0, copies: BytesPool::default() };
        let address = inbox.ring() as u64;
        // SAFETY: the memory is page-aligned and does not move until `unregister`.
        unsafe { submitter.register_buf_ring_with_flags(address, BUFFERS, GROUP, 0)? };
        (0..BUFFERS).for_each(|buffer| inbox.provide(buffer));
        Ok(inbox)
    }

    /// Stops the kernel from using the buffers. Must be called before the memory is freed. If it fails, the
    /// ring is still dropped before the memory.
    pub(super) fn unregister(&self, submitter: &Submitter<'_>) {
        if let Err(error) = submitter.unregister_buf_ring(GROUP) {
            tracing::debug!(%error, "failed to unregister the receive buffers; they stay registered until the ring is closed");
        }
    }

    /// Builds the submission entry that receives a socket's next data.
    pub(super) fn entry(socket: Fd) -> Entry {
        // Before Linux 6.0, a length of 0 does not stand for the whole buffer.
        let receive = opcode::Recv::new(socket, std::ptr::null_mut(), BUFFER_BYTES as u32).buf_group(GROUP);
        // No data is expected yet, so poll first instead of attempting a read.
        receive.ioprio(POLL_FIRST).build().flags(Flags::BUFFER_SELECT)
    }

    /// Copies out the data of a completed receive and provides its buffer to the kernel again.
    #[inline]
    pub(super) fn take(&mut self, completion: &cqueue::Entry) -> Option<BytesMut> {
        let buffer = cqueue::buffer_select(completion.flags())?;
        let len = usize::try_from(completion.result()).unwrap_or(0);
        let bytes =
            self.copies.copy(&self.memory.as_mut_capacity()[usize::from(buffer) * BUFFER_BYTES..][..len]);
        self.provide(buffer);
        Some(bytes)
    }

    fn ring(&mut self) -> *mut BufRingEntry {
        self.entries.as_mut_capacity()[self.ring_start..].as_mut_ptr().cast()
    }

    fn provide(&mut self, buffer: u16) {
        let memory = &mut self.memory.as_mut_capacity()[usize::from(buffer) * BUFFER_BYTES..][..BUFFER_BYTES];
        let address = memory.as_mut_ptr() as u64;
        let first = self.ring();
        // SAFETY: there are `BUFFERS` entries, aligned like the memory. The kernel reads none past the tail,
        // which is stored in an otherwise unused field of the first entry.
        unsafe {
            let entry = first.add(usize::from(self.tail % BUFFERS));
            (*entry).set_addr(address);
            (*entry).set_len(BUFFER_BYTES as u32);
            (*entry).set_bid(buffer);
            self.tail = self.tail.wrapping_add(1);
            (*BufRingEntry::tail(first).cast::<AtomicU16>()).store(self.tail, Ordering::Release);
        }
    }
}

/// Must be a power of two. If more connections than this receive data in one round of the event loop, the rest fall
/// back to a system call.
const BUFFERS: u16 = 64;
/// Most requests are smaller than this. All buffers together should fit in a core's cache.
pub(super) const BUFFER_BYTES: usize = 4 << 10;
/// The id of the only buffer group.
const GROUP: u16 = 0;
/// `IORING_RECVSEND_POLL_FIRST`.
const POLL_FIRST: u16 = 1;
