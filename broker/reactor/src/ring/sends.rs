//! Sends through the ring, so that the responses of one event loop round share a system call.
//!
//! A send never waits in the kernel: it completes during its submission, with as many bytes as the socket
//! accepted. Waiting for a slow peer is left to the connection.

use std::cell::Cell;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::rc::Rc;

use bytes::Bytes;
use io_uring::opcode;
use io_uring::squeue::Entry;
use io_uring::types::Fd;

use crate::budget::BUDGET_NS;
use crate::sys::{SEND_FLAGS, SLICES_MAX};

/// Decides which sends are batched, and when the batch is submitted.
#[derive(Default)]
pub(super) struct SendBatch {
    has_sent_this_round: Cell<bool>,
    sends: Cell<usize>,
    bytes: Cell<usize>,
    delay_ns: Cell<u64>,
}

impl SendBatch {
    /// Whether a send should join the batch. The first of a round does not, so a lone response never waits
    /// for other tasks. Nor does one that no other can follow.
    pub(super) fn is_open(&self, may_others_follow: bool) -> bool {
        !self.is_empty() || (self.has_sent_this_round.get() && may_others_follow)
    }

    pub(super) fn fits(gather: &[Bytes]) -> bool {
        gather.len() <= SLICES_MAX && (1..=SEND_BYTES_MAX).contains(&total_bytes(gather))
    }

    pub(super) fn add(&self, gather: &[Bytes]) {
        self.sends.set(self.sends.get() + 1);
        self.bytes.set(self.bytes.get() + total_bytes(gather));
    }

    pub(super) fn add_delay(&self, delay_ns: u64) {
        if !self.is_empty() {
            self.delay_ns.set(self.delay_ns.get() + delay_ns);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sends.get() == 0
    }

    pub(super) fn is_due(&self) -> bool {
        self.sends.get() >= BATCH_SENDS_MAX
            || self.bytes.get() >= BATCH_BYTES_MAX
            || self.delay_ns.get() >= BUDGET_NS
    }

    pub(super) fn clear(&self) {
        self.sends.set(0);
        self.bytes.set(0);
        self.delay_ns.set(0);
    }

    pub(super) fn record_direct_send(&self) {
        self.has_sent_this_round.set(true);
    }

    pub(super) fn end_round(&self) {
        self.has_sent_this_round.set(false);
    }
}

/// Owns everything that a send's entry refers to. Moving it moves none of that.
pub(super) struct Message {
    /// Keeps the descriptor from being reused for another peer.
    socket: Rc<TcpStream>,
    payload: Payload,
}

enum Payload {
    Single(Bytes),
    Gather { header: Rc<libc::msghdr>, _slices: Vec<libc::iovec>, _parts: Vec<Bytes> },
}

impl Message {
    pub(super) fn new(socket: Rc<TcpStream>, gather: &[Bytes]) -> Self {
        if let [part] = gather {
            return Self { socket, payload: Payload::Single(part.clone()) };
        }
        let parts = gather.to_vec();
        let slice = |it: &Bytes| libc::iovec { iov_base: it.as_ptr().cast_mut().cast(), iov_len: it.len() };
        let mut slices: Vec<_> = parts.iter().map(slice).collect();
        // SAFETY: all zeros is a header without an address, data or control messages.
        let mut header: libc::msghdr = unsafe { std::mem::zeroed() };
        header.msg_iov = slices.as_mut_ptr();
        header.msg_iovlen = slices.len() as _;
        Self { socket, payload: Payload::Gather { header: Rc::new(header), _slices: slices, _parts: parts } }
    }

    pub(super) fn entry(&self) -> Entry {
        let fd = Fd(self.socket.as_raw_fd());
        match &self.payload {
            Payload::Single(part) => {
                let bytes = u32::try_from(part.len()).expect("bounded by SEND_BYTES_MAX");
                opcode::Send::new(fd, part.as_ptr(), bytes).flags(SEND_FLAGS).build()
            }
            Payload::Gather { header, .. } => {
                opcode::SendMsg::new(fd, Rc::as_ptr(header)).flags(SEND_FLAGS.cast_unsigned()).build()
            }
        }
    }
}

fn total_bytes(gather: &[Bytes]) -> usize {
    gather.iter().map(Bytes::len).sum()
}

/// Above this size the copy dwarfs the system call, and its time should count towards the sending task.
const SEND_BYTES_MAX: usize = 64 << 10;
/// These limits keep one submission from stalling the core.
const BATCH_SENDS_MAX: usize = 32;
const BATCH_BYTES_MAX: usize = 256 << 10;
