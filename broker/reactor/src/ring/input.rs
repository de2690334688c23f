//! A connection's wait for its next data. Every poll of the connection looks at it, so the driver completes
//! it in place.

use std::cell::{Cell, RefCell};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::task::Waker;

use bytes::BytesMut;
use io_uring::squeue::Entry;
use io_uring::types::Fd;
use io_uring::{cqueue, opcode};

use super::inbox::Inbox;

/// It outlives the read that started the wait, since data that it takes from the socket would be lost.
pub(super) struct Input {
    /// Keeps the socket open; otherwise a new socket with the same descriptor could lose data to this wait.
    socket: Rc<TcpStream>,
    state: Cell<InputState>,
    received: Cell<Option<BytesMut>>,
    reader: RefCell<Waker>,
}

#[derive(Clone, Copy, Default)]
pub(super) enum InputState {
    #[default]
    Idle,
    /// Unless the ring `receives` the data itself, it only reports readiness.
    Waiting {
        key: usize,
        receives: bool,
    },
    /// The socket has data, has ended or has failed. A system call tells which.
    Readable,
    Received {
        has_more: bool,
    },
    Failed {
        errno: i32,
    },
}

impl Input {
    pub(super) fn new(socket: Rc<TcpStream>) -> Self {
        Self {
            socket,
            state: Cell::default(),
            received: Cell::default(),
            reader: RefCell::new(Waker::noop().clone()),
        }
    }

    pub(super) fn state(&self) -> InputState {
        self.state.get()
    }

    /// Whether data may have left the socket that the reader has not taken.
    pub(super) fn is_receiving(&self) -> bool {
        matches!(self.state(), InputState::Waiting { receives: true, .. } | InputState::Received { .. })
    }

    pub(super) fn set_reader(&self, reader: &Waker) {
        self.reader.borrow_mut().clone_from(reader);
    }

    /// Returns the entry to submit.
    pub(super) fn start(&self, key: usize, receives: bool) -> Entry {
        self.state.set(InputState::Waiting { key, receives });
        let socket = Fd(self.socket.as_raw_fd());
        if receives {
            Inbox::entry(socket)
        } else {
            opcode::PollAdd::new(socket, libc::POLLIN as u32).build()
        }
    }

    pub(super) fn complete(&self, completion: &cqueue::Entry, received: Option<BytesMut>) {
        self.state.set(match -completion.result() {
            errno @ 1.. if errno != libc::ENOBUFS => InputState::Failed { errno },
            _ if received.is_some() => {
                InputState::Received { has_more: cqueue::sock_nonempty(completion.flags()) }
            }
            _ => InputState::Readable,
        });
        self.received.set(received);
        self.reader.borrow().wake_by_ref();
    }

    /// Ends a completed wait, and returns what the ring has received.
    pub(super) fn finish(&self) -> Option<BytesMut> {
        self.state.take();
        self.received.take()
    }
}
