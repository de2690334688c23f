//! The traits through which a shard uses its runtime, and the current thread's `Host`.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use storage::disk::{Class, Disk, LocalFuture};

use crate::buffers::BufferPool;
use crate::plan::{Hardware, Kind, Layout};

/// Work sent to another core. It runs there between other tasks, in the order sent.
pub type Job = Box<dyn FnOnce() + Send>;

/// A [`Job`] that keeps its allocation, so that it can be sent back and used again.
pub trait Message: Send {
    fn deliver(self: Box<Self>);
}

/// The helper threads that run a job. Each kind of work has its own, so that it never waits behind another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// Blocking or long work. Only these threads have a low priority: a tenth of a CPU that a core wants.
    Worker,
    /// A short computation that never blocks and that a client waits for, such as a TLS handshake step.
    Handshake,
    /// [`Pool::Handshake`] ahead of the jobs that wait, for a connection between nodes.
    UrgentHandshake,
    /// Work that may block and that a connection or a request waits for, such as a DNS lookup.
    Lookup,
    /// The validation or decompression of records that a client waits for. It may be long.
    Validator,
    /// A computation of some milliseconds that never blocks.
    Bulk,
    /// [`Pool::Bulk`] ahead of the jobs that wait.
    UrgentBulk,
    /// [`Pool::Worker`] at the cores' priority, for work that has fallen behind.
    PromptWorker,
    /// A step of a client's authentication that may block.
    Login,
    /// Mapping the memory of a buffer.
    Pager,
}

/// An accepted connection being handed to the core that will serve it.
#[derive(Debug)]
pub struct Socket {
    pub stream: Stream,
    pub peer: SocketAddr,
    pub local: SocketAddr,
}

/// The underlying connection. Only the kind of runtime that created it can adopt it.
#[derive(Debug)]
pub enum Stream {
    Kernel(TcpStream),
    /// The connection's id in a simulated network.
    Simulated(u64),
}

impl Stream {
    pub(crate) fn into_tcp(self) -> io::Result<TcpStream> {
        match self {
            Self::Kernel(stream) => Ok(stream),
            Self::Simulated(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// One core's interface to the runtime. Each core thread sets its own once, at startup.
pub trait Host {
    /// This core's index, from 0 to `cores() - 1`.
    fn core(&self) -> usize;
    fn cores(&self) -> usize;
    /// The event loop implementation in use, and the CPUs of all cores.
    fn layout(&self) -> Layout {
        Layout { kind: Kind::Portable, pinned_cpus: Vec::new() }
    }
    fn hardware(&self) -> Hardware {
        Hardware::default()
    }
    /// Monotonic nanoseconds.
    fn now_ns(&self) -> u64;
    /// Milliseconds since the epoch.
    fn wall_ms(&self) -> i64;
    fn random(&self) -> u64;
    fn sleep(&self, duration: Duration) -> LocalFuture<'static, ()>;
    /// Runs a task on this core. `Background` tasks must await [`Host::yield_as`] after every 50 us of work.
    /// A stall of the task is reported with the place of this call.
    #[track_caller]
    fn spawn(&self, class: Class, task: LocalFuture<'static, ()>);
    /// See [`crate::budget`].
    fn is_budget_spent(&self) -> bool {
        false
    }
    /// Lets other work run. On a busy core the task continues within the share of `class`, towards which its
    /// time counts until it next waits. Work that a client waits for yields as `Append` or `Read`.
    fn yield_as(&self, class: Class) -> LocalFuture<'static, ()>;
    /// Like yielding as `Append`, but in a queue of its own, so that no other task waits behind all clients.
    fn yield_as_client(&self) -> LocalFuture<'static, ()> {
        self.yield_as(Class::Append)
    }
    /// Whether the tasks or messages before this one have kept the event loop from new events for
    /// [`crate::budget::ROUND_NS`]. Reads no clock.
    fn is_round_spent(&self) -> bool {
        false
    }
    /// Runs a job on another core (or later on this one). Order is preserved per pair of cores. Returns true
    /// if the target core was asleep.
    fn send(&self, core: usize, job: Job) -> bool;
    /// Like [`Host::send`], and in order with its jobs.
    fn send_message(&self, core: usize, message: Box<dyn Message>) -> bool {
        self.send(core, Box::new(move || message.deliver()))
    }

    /// Runs a job on a helper thread, even if the future is dropped. Resolves to the job's CPU time in
    /// nanoseconds, or to 0 if that is unknown.
    fn offload_to(&self, pool: Pool, job: Job) -> LocalFuture<'static, u64>;
    fn listen(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>>;
    /// Like [`Host::listen`], but only reserves the port: connections are refused until [`Listener::listen`].
    fn bind(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
        self.listen(address, backlog)
    }
    /// Connects to a peer. Only the kernel's timeout applies, so callers should add their own.
    fn connect(&self, address: SocketAddr) -> LocalFuture<'static, io::Result<Rc<dyn Conn>>>;
    /// Takes over a connection that a listener (possibly on another core) accepted, or that another core
    /// released.
    fn adopt(&self, socket: Socket) -> io::Result<Rc<dyn Conn>>;
    /// The maximum number of connections, across all cores, that leaves enough descriptors for files. It
    /// changes as files are opened and closed.
    fn connections_max(&self) -> usize;
    /// This core's pool.
    fn buffers(&self) -> Rc<BufferPool>;
    /// The data directories, in configured order.
    fn disks(&self) -> Vec<Rc<dyn Disk>>;
    /// The current queue lengths of this core and its disks.
    fn load(&self) -> Load;
    /// The CPU time that this core has spent working, which excludes spinning for work. Not cheap.
    fn busy_ns(&self) -> u64 {
        crate::busy::thread_cpu_ns()
    }
    /// Exits the process immediately, without any cleanup, like a crash.
    fn exit(&self, status: i32) -> ! {
        std::process::exit(status)
    }
}

/// A snapshot of a core's queue lengths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Jobs sent to this core that have not run yet.
    pub mailbox: usize,
    /// File reads and writes in flight: in this core's ring, or on the helper threads, which all cores share
    /// and core 0 reports.
    pub transfers: usize,
    /// File reads and writes that are queued and not started yet.
    pub transfers_waiting: usize,
}

/// A listening socket.
pub trait Listener {
    /// Does nothing if the socket listens already.
    fn listen(&self) -> io::Result<()> {
        Ok(())
    }
    fn accept(&self) -> LocalFuture<'_, io::Result<Socket>>;
    fn local(&self) -> SocketAddr;
}

/// A byte stream to a client. One task may read while another writes.
pub trait Conn {
    /// Waits for data and appends it to `into`, up to its spare capacity. If there is no spare capacity, the
    /// runtime allocates when data arrives, so an idle connection holds no buffer. Returns 0 at end of
    /// stream. Cancel safe: dropping the future loses no data.
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>>;
    /// [`Conn::read`] without an allocation. The default suits reads whose wakeup outlasts their future.
    fn poll_read(&self, context: &mut Context<'_>, into: &mut BytesMut) -> Poll<io::Result<usize>> {
        self.read(into).as_mut().poll(context)
    }

    /// Like [`Conn::read`], for the rest of a message whose start that has returned.
    fn read_into<'a>(&'a self, into: &'a mut [u8]) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(async move {
            let mut received = BytesMut::with_capacity(into.len());
            let bytes = self.read(&mut received).await?;
            into[..bytes].copy_from_slice(&received);
            Ok(bytes)
        })
    }
    /// Resolves when the given number of bytes can be read, or earlier. Spares a caller that expects that
    /// many bytes a wakeup per packet. The peer may never send them, so add a timeout.
    fn arrived(&self, _bytes: usize) -> LocalFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Writes an entire gather list, in order. Not cancel safe: if the future is dropped, part of the data
    /// may have been sent and the connection must be closed.
    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>>;
    /// Writes as much as possible without blocking and returns the number of bytes, possibly 0. Meant for
    /// borrowed data. No other write may be in progress.
    fn write_now(&self, _gather: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(0)
    }
    /// Whether [`Conn::write`] would now share a system call with other connections, which
    /// [`Conn::write_now`] never does.
    fn would_batch(&self, _gather: &[Bytes]) -> bool {
        false
    }

    /// [`Conn::would_batch`] for any small write.
    fn is_batching(&self) -> bool {
        false
    }
    /// Whether all of the last [`Conn::write`] went out in a batch, so that it waited only for its core.
    fn was_batched(&self) -> bool {
        false
    }
    /// Whether the peer has closed its sending side. Data it sent earlier may still be unread.
    fn peer_is_done(&self) -> bool;
    /// Shuts down both directions; pending reads and writes return. Does nothing after `release`.
    fn close(&self);
    /// Detaches the connection so that any core can adopt it. No read or write may be in progress or start
    /// afterwards.
    fn release(&self) -> io::Result<Socket>;
}

thread_local! {
    static HOST: RefCell<Option<Rc<dyn Host>>> = const { RefCell::new(None) };
    /// The last reading of a real core's clock. 0 on any other host.
    static RECENT_NS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the current core's `Host`.
///
/// # Panics
/// If the current thread is not a core of a running runtime.
#[inline]
pub fn host() -> Rc<dyn Host> {
    HOST.with(|host| host.borrow().clone()).expect("host() must be called on a core thread")
}

/// This core's last reading of [`Host::now_ns`], which is no older than the running poll or message.
#[inline]
pub fn recent_ns() -> u64 {
    match RECENT_NS.get() {
        0 => ask_host_ns(),
        time_ns => time_ns,
    }
}

#[cold]
fn ask_host_ns() -> u64 {
    host().now_ns()
}

pub(crate) fn set_recent_ns(time_ns: u64) {
    RECENT_NS.set(time_ns);
}

/// Sets the current thread's `Host`. Called when a core starts, and by tests.
pub fn set_host(host: Rc<dyn Host>) {
    HOST.with(|slot| *slot.borrow_mut() = Some(host));
}

/// Clears the current thread's `Host` when its core exits.
pub(crate) fn clear_host() {
    RECENT_NS.set(0);
    HOST.with(|slot| slot.borrow_mut().take());
}
