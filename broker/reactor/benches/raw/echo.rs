//! A bare io_uring loop that responds to fixed-size requests. It measures the network's baseline performance
//! for each way of reading and writing.
#![allow(unsafe_code, reason = "the baseline uses io_uring without any wrapper")]

use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::squeue::Entry;
use io_uring::types::BufRingEntry;
use io_uring::{IoUring, cqueue, opcode, types};
use storage::buffer::Buffer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceiveMode {
    /// The ring reports readiness, then a system call reads the available data.
    Readiness,
    /// One ring operation per read. The kernel picks a buffer when data arrives.
    Once,
    /// One ring operation for all reads of a connection.
    Multishot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendMode {
    Syscall,
    Ring,
}

struct Server {
    ring: IoUring,
    sockets: Vec<TcpStream>,
    /// Bytes of the current request received so far, per connection.
    buffered: Vec<usize>,
    pool: Pool,
    receive: ReceiveMode,
    send: SendMode,
    request_bytes: usize,
    response: Vec<u8>,
}

/// Accepts `connections` connections and serves them until all are closed.
pub(crate) fn serve(
    listener: &TcpListener,
    connections: usize,
    (receive, send): (ReceiveMode, SendMode),
    (request_bytes, response_bytes): (usize, usize),
) {
    let mut builder = IoUring::builder();
    builder.setup_defer_taskrun().setup_single_issuer().setup_cqsize(32_768);
    let ring: IoUring = builder.build(4096).unwrap();
    let pool = Pool::new(&ring);
    let sockets: Vec<_> = (0..connections).map(|_| listener.accept().unwrap().0).collect();
    for socket in &sockets {
        socket.set_nonblocking(true).unwrap();
        socket.set_nodelay(true).unwrap();
    }
    let (buffered, response) = (vec![0; connections], vec![1; response_bytes]);
    let mut server = Server { ring, sockets, buffered, pool, receive, send, request_bytes, response };
    (0..connections).for_each(|at| server.read(at));
    let mut remaining = connections;
    while remaining > 0 {
        server.ring.submit_and_wait(1).unwrap();
        let done: Vec<_> = server.ring.completion().collect();
        for completion in done.iter().filter(|completion| completion.user_data() != SENT) {
            remaining -= usize::from(!server.on_receive(completion));
        }
    }
}

impl Server {
    fn push(&mut self, entry: &Entry) {
        // SAFETY: the pool and the response outlive the ring's use of them: all connections are closed at the
        // end.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            self.ring.submit().unwrap();
        }
    }

    fn read(&mut self, at: usize) {
        let fd = types::Fd(self.sockets[at].as_raw_fd());
        let entry = match self.receive {
            ReceiveMode::Readiness => opcode::PollAdd::new(fd, libc::POLLIN as u32).build(),
            ReceiveMode::Once => opcode::Recv::new(fd, std::ptr::null_mut(), 0)
                .buf_group(0)
                // No data is available yet, so the kernel can skip the initial read attempt.
                .ioprio(RECVSEND_POLL_FIRST)
                .build()
                .flags(io_uring::squeue::Flags::BUFFER_SELECT),
            ReceiveMode::Multishot => opcode::RecvMulti::new(fd, 0).build(),
        };
        self.push(&entry.user_data(at as u64));
    }

    /// Handles a read completion. Returns false if the connection is closed.
    fn on_receive(&mut self, completion: &cqueue::Entry) -> bool {
        let at = completion.user_data() as usize;
        let bytes = if self.receive == ReceiveMode::Readiness {
            receive(self.sockets[at].as_raw_fd(), &mut self.pool.memory.as_mut_capacity()[..BUFFER_BYTES])
        } else {
            if let Some(buffer) = cqueue::buffer_select(completion.flags()) {
                self.pool.provide(buffer);
            }
            match completion.result() {
                out_of_buffers if out_of_buffers == -libc::ENOBUFS => None,
                result => Some(usize::try_from(result).unwrap_or(0)),
            }
        };
        if bytes == Some(0) {
            return false;
        }
        self.buffered[at] += bytes.unwrap_or(0);
        while self.buffered[at] >= self.request_bytes {
            self.buffered[at] -= self.request_bytes;
            self.respond(at);
        }
        if !cqueue::more(completion.flags()) {
            self.read(at);
        }
        true
    }

    fn respond(&mut self, at: usize) {
        let (fd, bytes) = (self.sockets[at].as_raw_fd(), self.response.len());
        match self.send {
            SendMode::Syscall => {
                // SAFETY: the response buffer is valid for the duration of the call.
                let sent =
                    unsafe { libc::send(fd, self.response.as_ptr().cast(), bytes, libc::MSG_DONTWAIT) };
                assert!(sent == bytes as isize || sent < 0, "a small response was only partly sent");
            }
            SendMode::Ring => {
                let send = opcode::Send::new(types::Fd(fd), self.response.as_ptr(), bytes as u32);
                self.push(&send.build().user_data(SENT));
            }
        }
    }
}

/// Reads without blocking. Returns `None` if no data was available.
fn receive(fd: RawFd, into: &mut [u8]) -> Option<usize> {
    // SAFETY: the kernel writes into the slice only.
    let received = unsafe { libc::recv(fd, into.as_mut_ptr().cast(), into.len(), libc::MSG_DONTWAIT) };
    let is_empty = received < 0 && std::io::Error::last_os_error().raw_os_error() == Some(libc::EAGAIN);
    (!is_empty).then_some(usize::try_from(received).unwrap_or(0))
}

/// Provided buffers, from which the kernel picks one for each read.
struct Pool {
    entries: Buffer,
    memory: Buffer,
    tail: u16,
}

impl Pool {
    fn new(ring: &IoUring) -> Self {
        let entries = Buffer::heap(usize::from(BUFFERS) * size_of::<BufRingEntry>());
        let mut pool = Self { entries, memory: Buffer::heap(usize::from(BUFFERS) * BUFFER_BYTES), tail: 0 };
        let address = pool.entries.as_mut_capacity().as_mut_ptr() as u64;
        // SAFETY: the memory is page-aligned and outlives the ring's use of it.
        unsafe { ring.submitter().register_buf_ring_with_flags(address, BUFFERS, 0, 0) }.unwrap();
        (0..BUFFERS).for_each(|buffer| pool.provide(buffer));
        pool
    }

    fn provide(&mut self, buffer: u16) {
        let first: *mut BufRingEntry = self.entries.as_mut_capacity().as_mut_ptr().cast();
        let memory = &mut self.memory.as_mut_capacity()[usize::from(buffer) * BUFFER_BYTES..][..BUFFER_BYTES];
        // SAFETY: there are `BUFFERS` entries, and the kernel reads none past the tail.
        unsafe {
            let entry = &mut *first.add(usize::from(self.tail % BUFFERS));
            entry.set_addr(memory.as_mut_ptr() as u64);
            entry.set_len(BUFFER_BYTES as u32);
            entry.set_bid(buffer);
            self.tail = self.tail.wrapping_add(1);
            let tail = BufRingEntry::tail(first).cast::<AtomicU16>();
            (*tail).store(self.tail, Ordering::Release);
        }
    }
}

const BUFFERS: u16 = 256;
const BUFFER_BYTES: usize = 16 << 10;
/// The `user_data` of send completions.
const SENT: u64 = u64::MAX;
/// `IORING_RECVSEND_POLL_FIRST`.
const RECVSEND_POLL_FIRST: u16 = 1;
