//! A sender's or reader's socket to one broker, which may be down, connecting or up.

use std::io;

use crate::client::link::Link;
use crate::client::poller::Poller;

#[derive(Debug, Default)]
pub(super) struct Wire {
    state: State,
    /// The negotiated version of the only API used on this socket.
    pub(super) version: i16,
    watches_writes: bool,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Down,
    Dialing,
    Up(Link),
}

impl Wire {
    pub(super) fn is_down(&self) -> bool {
        matches!(self.state, State::Down)
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.state, State::Up(_))
    }

    /// Whether the socket is up and has no buffered output.
    pub(super) fn has_room(&self) -> bool {
        matches!(&self.state, State::Up(link) if !link.has_output())
    }

    /// Returns the connection if it is up.
    pub(super) fn link(&mut self) -> Option<&mut Link> {
        match &mut self.state {
            State::Up(link) => Some(link),
            State::Down | State::Dialing => None,
        }
    }

    pub(super) fn dial(&mut self) {
        self.state = State::Dialing;
    }

    pub(super) fn connect(&mut self, link: Link, version: i16) {
        *self = Self { state: State::Up(link), version, watches_writes: false };
    }

    pub(super) fn hang_up(&mut self) {
        self.state = State::Down;
    }

    /// Polls for writability exactly while output is buffered.
    pub(super) fn watch_writes(&mut self, poller: &Poller, token: u64) -> io::Result<()> {
        let State::Up(link) = &self.state else { return Ok(()) };
        let watch = link.has_output();
        if watch == self.watches_writes {
            return Ok(());
        }
        self.watches_writes = watch;
        poller.watch_writes(link, token, watch)
    }

    pub(super) fn flush(&mut self, poller: &Poller, token: u64) -> io::Result<()> {
        if let State::Up(link) = &mut self.state {
            link.flush()?;
        }
        self.watch_writes(poller, token)
    }
}

/// Packs a producer or consumer index and a connection index into an epoll token, also used as the
/// connector's ticket.
pub(super) fn token(at: usize, line: usize) -> u64 {
    (at as u64) << 32 | line as u64
}

pub(super) fn place(token: u64) -> (usize, usize) {
    ((token >> 32) as usize, token as u32 as usize)
}
