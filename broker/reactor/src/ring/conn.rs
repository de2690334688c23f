//! Sockets on io_uring. Data from a low-traffic client is received through the core's ring. If the caller
//! supplies buffer space, the ring only reports readiness and a non-blocking system call fills the buffer.
//! Responses are sent with such calls too, unless they join a [batch](super::sends). The kernel never
//! accesses borrowed memory asynchronously, so read and write futures can be dropped at any time.

use std::cell::Cell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use rustix::event::epoll;
use storage::disk::LocalFuture;

use super::driver::Driver;
use super::inbox::BUFFER_BYTES;
use super::input::{Input, InputState};
use super::sends::SendBatch;
use super::tasks::{RunnableCount, yield_now};
use crate::core_context::CoreContext;
use crate::host::{Conn, Listener, Socket};
use crate::socket;
use crate::sys::{self, Cursor, LowWater};

/// Waits until a descriptor is readable, at end of stream or failed; the next system call shows which.
async fn readable(driver: &Rc<Driver>, fd: RawFd) -> io::Result<()> {
    ready(driver, fd, libc::POLLIN).await
}

async fn writable(driver: &Rc<Driver>, fd: RawFd) -> io::Result<()> {
    ready(driver, fd, libc::POLLOUT).await
}

async fn ready(driver: &Rc<Driver>, fd: RawFd, events: i16) -> io::Result<()> {
    let (result, _) = driver.ready(fd, events as u32).await;
    if result < 0 { Err(io::Error::from_raw_os_error(-result)) } else { Ok(()) }
}

pub(super) struct RingListener {
    driver: Rc<Driver>,
    listener: TcpListener,
    /// An epoll instance that watches the socket, and that the ring polls in its place. A ring outlives a
    /// killed process and keeps what it polls open, so the port would still accept connections for a while.
    readiness: OwnedFd,
    local: SocketAddr,
    backlog: i32,
}

impl RingListener {
    pub(super) fn new(driver: Rc<Driver>, listener: TcpListener, backlog: i32) -> io::Result<Self> {
        let local = listener.local_addr()?;
        let readiness = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&readiness, &listener, epoll::EventData::new_u64(0), epoll::EventFlags::IN)?;
        Ok(Self { driver, listener, readiness, local, backlog })
    }

    async fn next(&self) -> io::Result<Socket> {
        loop {
            match self.listener.accept() {
                Ok((stream, peer)) => return socket::with_addresses(stream, peer),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    readable(&self.driver, self.readiness.as_raw_fd()).await?;
                }
                Err(error) if socket::is_transient_accept_error(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Listener for RingListener {
    fn listen(&self) -> io::Result<()> {
        socket::listen(&self.listener, self.backlog)
    }

    fn accept(&self) -> LocalFuture<'_, io::Result<Socket>> {
        Box::pin(self.next())
    }

    fn local(&self) -> SocketAddr {
        self.local
    }
}

pub(super) async fn connect(driver: &Rc<Driver>, address: SocketAddr) -> io::Result<TcpStream> {
    let (socket, pending) = socket::dial(address)?;
    if pending {
        writable(driver, socket.as_raw_fd()).await?;
        if let Some(error) = socket.take_error()? {
            return Err(error);
        }
    }
    Ok(socket.into())
}

pub(super) struct RingConn {
    ctx: Rc<CoreContext>,
    driver: Rc<Driver>,
    runnable: Arc<RunnableCount>,
    stream: Rc<TcpStream>,
    input: Rc<Input>,
    /// The last read drained the socket, so wait before reading again.
    drained: Cell<bool>,
    /// Of the last read with a system call.
    last_read_bytes: Cell<usize>,
    last_write_was_batched: Cell<bool>,
    released: Cell<bool>,
}

impl RingConn {
    pub(super) fn new(
        ctx: Rc<CoreContext>,
        driver: Rc<Driver>,
        runnable: Arc<RunnableCount>,
        stream: TcpStream,
    ) -> io::Result<Self> {
        socket::configure(&stream)?;
        let stream = Rc::new(stream);
        Ok(Self {
            ctx,
            driver,
            runnable,
            input: Rc::new(Input::new(stream.clone())),
            stream,
            drained: Cell::new(true),
            last_read_bytes: Cell::new(0),
            last_write_was_batched: Cell::new(false),
            released: Cell::new(false),
        })
    }

    async fn fill(&self, into: &mut [u8]) -> io::Result<usize> {
        assert!(!self.input.is_receiving(), "the ring receives only the start of a message");
        loop {
            if self.drained.get() {
                readable(&self.driver, self.stream.as_raw_fd()).await?;
            }
            match sys::receive_slice(&*self.stream, into) {
                Err(error) if socket::is_try_again(&error) => self.drained.set(true),
                received => return received.inspect(|n| self.drained.set((1..into.len()).contains(n))),
            }
        }
    }

    async fn wait_for_bytes(&self, bytes: usize) {
        if !self.drained.get() || self.input.is_receiving() {
            return;
        }
        let Ok(_low_water) = LowWater::set(&self.stream, bytes) else { return };
        // The next read reports any socket error.
        let _ = readable(&self.driver, self.stream.as_raw_fd()).await;
        self.drained.set(false);
    }

    /// Returns what a completed wait has received, and what else the socket has. `None` if that is nothing.
    fn read_available(&self, into: &mut BytesMut) -> Option<io::Result<usize>> {
        let before = into.len();
        if self.drained.get() {
            let state = self.input.state();
            match self.input.finish() {
                Some(received) if into.capacity() == 0 => *into = received,
                Some(received) => into.unsplit(received),
                None => {}
            }
            match state {
                InputState::Received { has_more: false } => return Some(Ok(into.len() - before)),
                InputState::Failed { errno } => return Some(Err(io::Error::from_raw_os_error(errno))),
                _ => {}
            }
        }
        match self.ctx.receive(&*self.stream, into) {
            Ok((n, drained)) => {
                self.drained.set(drained && n > 0);
                self.last_read_bytes.set(into.len() - before);
                return Some(Ok(into.len() - before));
            }
            Err(error) if socket::is_try_again(&error) => self.drained.set(true),
            // Return the data first; the next read gets the error again, or end of stream.
            Err(_) if into.len() > before => {}
            Err(error) => return Some(Err(error)),
        }
        (into.len() > before).then(|| Ok(into.len() - before))
    }

    async fn write_all(&self, gather: &[Bytes]) -> io::Result<()> {
        let mut cursor = Cursor::default();
        if self.would_batch(gather) {
            cursor.advance(gather, self.send_batched(gather).await?);
        }
        self.last_write_was_batched.set(cursor.is_done(gather));
        let mut bytes_since_yield = 0;
        while !cursor.is_done(gather) {
            self.driver.begin_direct_send();
            match sys::send(&*self.stream, gather, &mut cursor) {
                Ok(sent) => bytes_since_yield += sent,
                Err(error) if socket::is_try_again(&error) => {
                    bytes_since_yield = 0;
                    writable(&self.driver, self.stream.as_raw_fd()).await?;
                }
                Err(error) => return Err(error),
            }
            if bytes_since_yield >= socket::YIELD_AFTER_BYTES {
                bytes_since_yield = 0;
                yield_now().await;
            }
        }
        Ok(())
    }

    /// Returns the number of bytes that the socket accepted.
    async fn send_batched(&self, gather: &[Bytes]) -> io::Result<usize> {
        let (result, _) = self.driver.send(&self.stream, gather).await;
        match usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result)) {
            Err(error) if socket::is_try_again(&error) => Ok(0),
            sent => sent,
        }
    }
}

impl Drop for RingConn {
    fn drop(&mut self) {
        self.driver.cancel_input(&self.input);
    }
}

impl Conn for RingConn {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(poll_fn(|context| self.poll_read(context, into)))
    }

    fn poll_read(&self, context: &mut Context<'_>, into: &mut BytesMut) -> Poll<io::Result<usize>> {
        let has_completed = !matches!(self.input.state(), InputState::Idle | InputState::Waiting { .. });
        if (has_completed || !self.drained.get())
            && let Some(read) = self.read_available(into)
        {
            return Poll::Ready(read);
        }
        match self.input.state() {
            InputState::Idle => {
                let is_quiet = into.capacity() == 0 && self.last_read_bytes.get() <= BUFFER_BYTES;
                self.driver.start_input(&self.input, is_quiet);
            }
            InputState::Waiting { .. } => {}
            // The wait of a canceled read has completed.
            _ => context.waker().wake_by_ref(),
        }
        self.input.set_reader(context.waker());
        Poll::Pending
    }

    fn read_into<'a>(&'a self, into: &'a mut [u8]) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(self.fill(into))
    }

    fn arrived(&self, bytes: usize) -> LocalFuture<'_, ()> {
        Box::pin(self.wait_for_bytes(bytes))
    }

    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>> {
        Box::pin(self.write_all(gather))
    }

    fn write_now(&self, gather: &[IoSlice<'_>]) -> io::Result<usize> {
        self.driver.begin_direct_send();
        match sys::send_slices(&*self.stream, gather) {
            Err(error) if socket::is_try_again(&error) => Ok(0),
            sent => sent,
        }
    }

    fn would_batch(&self, gather: &[Bytes]) -> bool {
        self.is_batching() && SendBatch::fits(gather)
    }

    fn is_batching(&self) -> bool {
        self.driver.is_batching(self.runnable.any())
    }

    fn was_batched(&self) -> bool {
        self.last_write_was_batched.get()
    }

    fn peer_is_done(&self) -> bool {
        socket::peer_is_done(&*self.stream)
    }

    fn close(&self) {
        if !self.released.get() {
            // Order: a response that waits in the batch would fail after the shutdown.
            self.driver.submit_sends();
            socket::shutdown(&*self.stream);
        }
    }

    fn release(&self) -> io::Result<Socket> {
        if self.input.is_receiving() {
            return Err(io::Error::other(
                "cannot release the connection: a canceled read is still in flight",
            ));
        }
        let socket = socket::duplicate(&*self.stream)?;
        self.released.set(true);
        Ok(socket)
    }
}
