//! Connections with a fixed latency, and no limit on bandwidth. They never close.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reactor::{Conn, Listener, Socket, Stream};
use storage::disk::LocalFuture;

use super::machine::Machine;

/// One way, within a rack.
const LATENCY: Duration = Duration::from_micros(25);
/// What the ring receives for a caller without a buffer.
const INBOX_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Links {
    listener: OnceCell<Rc<ModelListener>>,
    /// The two ends of a connection have consecutive indexes, the first of them even.
    ends: RefCell<Vec<Rc<Arrivals<Bytes>>>>,
}

struct Arrivals<T> {
    queue: RefCell<VecDeque<T>>,
    waker: Cell<Option<Waker>>,
}

impl<T> Arrivals<T> {
    fn new() -> Self {
        Self { queue: RefCell::default(), waker: Cell::new(None) }
    }

    fn push(&self, item: T) {
        self.queue.borrow_mut().push_back(item);
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    fn poll_pop(&self, context: &Context<'_>) -> Poll<T> {
        let item = self.queue.borrow_mut().pop_front();
        self.waker.set(item.is_none().then(|| context.waker().clone()));
        item.map_or(Poll::Pending, Poll::Ready)
    }
}

impl Links {
    pub(super) fn listen(&self, address: SocketAddr) -> Rc<dyn Listener> {
        self.listener.get_or_init(|| Rc::new(ModelListener { address, sockets: Arrivals::new() })).clone()
    }

    /// Returns the caller's end.
    pub(super) fn connect(&self, to: SocketAddr) -> Socket {
        let mut ends = self.ends.borrow_mut();
        let (end, from) = (ends.len() as u64, SocketAddr::new(to.ip(), 10_000 + ends.len() as u16));
        ends.extend([Arrivals::new(), Arrivals::new()].map(Rc::new));
        let accepted = Socket { stream: Stream::Simulated(end + 1), peer: from, local: to };
        self.listener.get().expect("the broker listens").sockets.push(accepted);
        Socket { stream: Stream::Simulated(end), peer: to, local: from }
    }

    pub(super) fn adopt(
        &self,
        machine: &Rc<Machine>,
        core: usize,
        socket: Socket,
    ) -> io::Result<Rc<dyn Conn>> {
        let Stream::Simulated(end) = socket.stream else { return Err(io::ErrorKind::Unsupported.into()) };
        let [incoming, outgoing] = [end, end ^ 1].map(|end| self.ends.borrow()[end as usize].clone());
        let addresses = (socket.local, socket.peer);
        Ok(Rc::new(Link { machine: Rc::downgrade(machine), core, end, addresses, incoming, outgoing }))
    }
}

struct ModelListener {
    address: SocketAddr,
    sockets: Arrivals<Socket>,
}

impl Listener for ModelListener {
    fn accept(&self) -> LocalFuture<'_, io::Result<Socket>> {
        Box::pin(poll_fn(|context| self.sockets.poll_pop(context).map(Ok)))
    }

    fn local(&self) -> SocketAddr {
        self.address
    }
}

struct Link {
    machine: Weak<Machine>,
    core: usize,
    end: u64,
    /// The local one and the peer's.
    addresses: (SocketAddr, SocketAddr),
    incoming: Rc<Arrivals<Bytes>>,
    outgoing: Rc<Arrivals<Bytes>>,
}

impl Link {
    /// A producer writes each request in one piece.
    fn poll_read(&self, context: &Context<'_>, into: &mut BytesMut) -> Poll<io::Result<usize>> {
        let (start, mut requests) = (into.len(), 0);
        let end = if into.capacity() == start { start + INBOX_BYTES } else { into.capacity() };
        while into.len() < end {
            let Poll::Ready(mut piece) = self.incoming.poll_pop(context) else { break };
            into.extend_from_slice(&piece.split_to(piece.len().min(end - into.len())));
            if piece.is_empty() {
                requests += 1;
            } else {
                self.incoming.queue.borrow_mut().push_front(piece);
            }
        }
        let bytes = into.len() - start;
        self.machine().charge(self.core, |work| {
            (work.requests, work.received_bytes) =
                (work.requests + requests, work.received_bytes + bytes as u64);
        });
        if bytes == 0 { Poll::Pending } else { Poll::Ready(Ok(bytes)) }
    }

    fn machine(&self) -> Rc<Machine> {
        self.machine.upgrade().expect("a machine outlives its tasks")
    }
}

impl Conn for Link {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(poll_fn(|context| self.poll_read(context, into)))
    }

    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>> {
        let (machine, outgoing, pieces) = (self.machine(), self.outgoing.clone(), gather.to_vec());
        let (world, arrive) =
            (machine.world.clone(), move || pieces.into_iter().for_each(|it| outgoing.push(it)));
        machine.after_step(self.core, move || _ = world.after(LATENCY, arrive));
        Box::pin(ready(Ok(())))
    }

    fn peer_is_done(&self) -> bool {
        false
    }

    fn close(&self) {}

    fn release(&self) -> io::Result<Socket> {
        Ok(Socket { stream: Stream::Simulated(self.end), local: self.addresses.0, peer: self.addresses.1 })
    }
}
