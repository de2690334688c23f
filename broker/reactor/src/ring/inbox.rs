//! Memory for what clients send while nobody has made room for it. The kernel picks a buffer when something comes, so that an
//! idle connection holds none. What came is copied out at once: a handful of buffers does for any number of connections.

use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::BytesMut;
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{BufRingEntry, Fd};
use io_uring::{Submitter, cqueue, opcode};
use storage::buffer::Buffer;

use crate::bytes_pool::BytesPool;

/// What a read brought.
pub(super) struct Received {
    pub(super) bytes: BytesMut,
    /// There is more in the socket.
    pub(super) more: bool,
}

pub(super) struct Inbox {
    /// Buffers that the kernel may use, as it wants to be told of them.
    entries: Buffer,
    memory: Buffer,
    /// Behind the last of the entries.
    tail: u16,
    copies: BytesPool,
}

impl Inbox {
    /// An error where the kernel knows no such thing (before Linux 5.19).
    pub(super) fn new(submitter: &Submitter<'_>) -> io::Result<Self> {
        let entries = Buffer::heap(usize::from(BUFFERS) * size_of::<BufRingEntry>());
        let memory = Buffer::heap(usize::from(BUFFERS) * BUFFER_BYTES);
        let mut inbox = Self { entries, memory, tail: 0, copies: BytesPool::default() };
        let address = inbox.entries.whole().as_mut_ptr() as u64;
        // SAFETY: the memory is aligned to pages and stays where it is until `leave`.
        unsafe { submitter.register_buf_ring_with_flags(address, BUFFERS, GROUP, 0)? };
        (0..BUFFERS).for_each(|buffer| inbox.give(buffer));
        Ok(inbox)
    }

    /// To be called before the memory goes: from then on the kernel finds no buffer. If it refuses, the ring still goes first.
    pub(super) fn leave(&self, submitter: &Submitter<'_>) {
        if let Err(error) = submitter.unregister_buf_ring(GROUP) {
            tracing::debug!(%error, "buffers for clients stay registered until the ring is gone");
        }
    }

    /// Waits until something comes, and takes it.
    pub(super) fn entry(socket: Fd) -> Entry {
        let receive = opcode::Recv::new(socket, std::ptr::null_mut(), 0).buf_group(GROUP);
        // There is nothing yet, as far as is known: no need to try before waiting.
        receive.ioprio(POLL_FIRST).build().flags(Flags::BUFFER_SELECT)
    }

    /// What a completion of such an entry brought.
    pub(super) fn take(&mut self, result: i32, flags: u32) -> Received {
        let mut bytes = BytesMut::new();
        if let Some(buffer) = cqueue::buffer_select(flags) {
            let came = usize::try_from(result).unwrap_or(0);
            bytes = self.copies.copy(&self.memory.whole()[usize::from(buffer) * BUFFER_BYTES..][..came]);
            self.give(buffer);
        }
        Received { bytes, more: cqueue::sock_nonempty(flags) }
    }

    fn give(&mut self, buffer: u16) {
        let memory = &mut self.memory.whole()[usize::from(buffer) * BUFFER_BYTES..][..BUFFER_BYTES];
        let address = memory.as_mut_ptr() as u64;
        let first: *mut BufRingEntry = self.entries.whole().as_mut_ptr().cast();
        // SAFETY: there are `BUFFERS` entries, aligned as the memory is. The kernel reads none behind the tail, which lies
        // in a field of the first entry that is of no other use.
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

/// A power of two. When more connections than these are read from in one turn, the others do with a call of their own.
const BUFFERS: u16 = 64;
/// Most requests are smaller. All buffers together are to stay in a core's cache.
pub(super) const BUFFER_BYTES: usize = 4 << 10;
/// There is one group of buffers.
const GROUP: u16 = 0;
/// `IORING_RECVSEND_POLL_FIRST`.
const POLL_FIRST: u16 = 1;
