//! How much of a command's output its reader has yet to take.

use std::ffi::c_int;
use std::fs::{File, FileType};
use std::os::unix::fs::FileTypeExt;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionread;
use rustix::ioctl::{Getter, Opcode, ioctl};

/// An output that loses what it holds when its reader exits.
#[derive(Clone, Copy)]
pub(super) enum Pipe {
    Fifo,
    /// What Node.js, among others, gives its children as a pipe.
    Socket,
}

const SIOCOUTQ: Opcode = 0x5411;

impl Pipe {
    pub(super) fn of(kind: FileType) -> Option<Self> {
        kind.is_fifo().then_some(Self::Fifo).or(kind.is_socket().then_some(Self::Socket))
    }

    /// At least the number of unread bytes; `None` if that is unknown.
    pub(super) fn held_bytes(self, out: &File) -> Option<usize> {
        match self {
            Self::Fifo => ioctl_fionread(out).ok().map(|it| it as usize),
            Self::Socket => {
                #[allow(unsafe_code, reason = "rustix has no wrapper for this request")]
                // SAFETY: on a socket, SIOCOUTQ writes one `int`.
                let queued = unsafe { ioctl(out, Getter::<SIOCOUTQ, c_int>::new()) }.ok()?;
                // Order: a reader that leaves unread bytes sets the error, and then empties the queue.
                let mut polled = [PollFd::new(out, PollFlags::empty())];
                poll(&mut polled, Some(&Timespec::default())).ok()?;
                (!polled[0].revents().contains(PollFlags::ERR)).then_some(queued as usize)
            }
        }
    }
}
