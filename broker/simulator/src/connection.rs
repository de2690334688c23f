//! The reactor's `Listener` and `Conn` traits, implemented on the simulated network.

use std::cell::Cell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use reactor::{Conn, Listener, Socket, Stream};
use storage::buffer::has_poison;
use storage::disk::LocalFuture;

use crate::network::{ATTEMPTS_MAX, Packet, RETRANSMIT_TIMEOUT, SharedNetwork, State, random_latency};

/// A listening socket of one process.
pub(crate) struct SimulatedListener {
    pub(crate) network: SharedNetwork,
    pub(crate) process: u64,
    pub(crate) address: SocketAddr,
}

impl Listener for SimulatedListener {
    fn listen(&self) -> io::Result<()> {
        self.network
            .borrow_mut()
            .listening(self.process, self.address)
            .ok_or(ErrorKind::NotConnected)?
            .is_open = true;
        Ok(())
    }

    fn accept(&self) -> LocalFuture<'_, io::Result<Socket>> {
        Box::pin(poll_fn(|context| {
            let mut network = self.network.borrow_mut();
            let listening = network.listening(self.process, self.address);
            let listening = listening.ok_or(ErrorKind::NotConnected)?;
            match listening.arrived.pop_front() {
                Some(socket) => Poll::Ready(Ok(socket)),
                None => {
                    listening.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }

    fn local(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for SimulatedListener {
    fn drop(&mut self) {
        self.network.borrow_mut().stop_listening(self.process, self.address);
    }
}

/// Connects, retrying with exponential backoff as a kernel does.
pub(crate) async fn connect(
    network: SharedNetwork,
    process: u64,
    from: IpAddr,
    to: SocketAddr,
) -> io::Result<Rc<dyn Conn>> {
    let timeline = network.borrow().timeline().clone();
    for attempt in 0..ATTEMPTS_MAX {
        let delay = network.borrow().links.delay((from, to));
        timeline.sleep(delay + random_latency(&timeline)).await;
        let is_dropped = |from, to| network.borrow().drops_packets(from, to);
        let is_cut = network.borrow().links.is_cut((from, to));
        if !is_cut && !is_dropped(from, to.ip()) && !is_dropped(to.ip(), from) {
            let end = network.borrow_mut().connect(process, from, to)?;
            let connected = SimulatedConn::open(&network, end);
            timeline.sleep(delay + random_latency(&timeline)).await;
            return Ok(connected);
        }
        timeline.sleep(RETRANSMIT_TIMEOUT * (1 << attempt)).await;
    }
    Err(ErrorKind::TimedOut.into())
}

/// One end of a connection. Dropping it closes that end.
pub(crate) struct SimulatedConn {
    network: SharedNetwork,
    end: u64,
    is_released: Cell<bool>,
}

impl SimulatedConn {
    pub(crate) fn open(network: &SharedNetwork, end: u64) -> Rc<dyn Conn> {
        Rc::new(Self { network: network.clone(), end, is_released: Cell::new(false) })
    }

    fn poll_read(&self, context: &Context<'_>, into: &mut BytesMut) -> Poll<io::Result<usize>> {
        let mut network = self.network.borrow_mut();
        let Some(end) = network.end(self.end) else { return Poll::Ready(Ok(0)) };
        if let Some(first) = end.arrived.front_mut() {
            let spare_capacity = into.capacity() - into.len();
            let taken = if spare_capacity == 0 { first.len() } else { first.len().min(spare_capacity) };
            into.extend_from_slice(&first[..taken]);
            first.advance(taken);
            if first.is_empty() {
                end.arrived.pop_front();
            }
            end.consume(taken);
            return Poll::Ready(Ok(taken));
        }
        match end.state {
            State::Open => {
                end.reader = Some(context.waker().clone());
                Poll::Pending
            }
            State::Broken(kind) => Poll::Ready(Err(kind.into())),
            State::Finished | State::Closed | State::Silent => Poll::Ready(Ok(0)),
        }
    }

    /// Sends as much of `rest` as the peer's window allows, in packets of random size.
    fn poll_write(&self, context: &Context<'_>, rest: &mut Bytes) -> Poll<io::Result<()>> {
        let mut network = self.network.borrow_mut();
        match network.end(self.end).map(|end| end.state) {
            Some(State::Open | State::Finished) => {}
            Some(State::Broken(kind)) => return Poll::Ready(Err(kind.into())),
            _ => return Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
        }
        while !rest.is_empty() {
            let peer = network.end(self.end ^ 1).ok_or(ErrorKind::BrokenPipe)?;
            if peer.is_full() {
                peer.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            let remaining = rest.len() as u64;
            let piece = if network.timeline().below(4) == 0 {
                1 + network.timeline().below(remaining)
            } else {
                remaining
            };
            let piece = rest.split_to(piece.min(PIECE_BYTES_MAX) as usize);
            assert!(!has_poison(&piece), "a message has stale bytes of a reused buffer");
            // A copy, as in a kernel, or the peer would keep the sender's buffer.
            network.send(self.end ^ 1, Packet::Data(Bytes::copy_from_slice(&piece)));
        }
        Poll::Ready(Ok(()))
    }
}

impl Conn for SimulatedConn {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(poll_fn(|context| self.poll_read(context, into)))
    }

    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>> {
        Box::pin(async move {
            for part in gather {
                let mut rest = part.clone();
                poll_fn(|context| self.poll_write(context, &mut rest)).await?;
            }
            Ok(())
        })
    }

    fn peer_is_done(&self) -> bool {
        let mut network = self.network.borrow_mut();
        network.end(self.end).is_none_or(|end| end.state != State::Open)
    }

    fn close(&self) {
        if !self.is_released.get() {
            self.network.borrow_mut().close(self.end);
        }
    }

    fn release(&self) -> io::Result<Socket> {
        let (local, peer) = {
            let mut network = self.network.borrow_mut();
            network.end(self.end).ok_or(ErrorKind::NotConnected)?.addresses()
        };
        self.is_released.set(true);
        Ok(Socket { stream: Stream::Simulated(self.end), peer, local })
    }
}

impl Drop for SimulatedConn {
    fn drop(&mut self) {
        self.close();
    }
}

const PIECE_BYTES_MAX: u64 = 16 << 10;
