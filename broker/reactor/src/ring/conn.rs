//! Sockets on io_uring. Data from a low-traffic client is received through the core's ring. If the caller
//! supplies buffer space, the ring only reports readiness and a non-blocking system call fills the buffer;
//! responses are sent with such calls too. The kernel never accesses a caller's memory asynchronously, so
//! read and write futures can be dropped at any time.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, ready};

use bytes::{Bytes, BytesMut};
use storage::disk::LocalFuture;

use super::driver::{Driver, Outcome, Pending};
use super::inbox::{BUFFER_BYTES, Received};
use super::pump::yield_now;
use crate::host::{Conn, Listener, Socket};
use crate::seat::Seat;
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

pub(super) struct Accepting {
    driver: Rc<Driver>,
    listener: TcpListener,
    local: SocketAddr,
}

impl Accepting {
    pub(super) fn new(driver: Rc<Driver>, listener: TcpListener) -> io::Result<Self> {
        let local = listener.local_addr()?;
        Ok(Self { driver, listener, local })
    }

    async fn next(&self) -> io::Result<Socket> {
        loop {
            match self.listener.accept() {
                Ok((stream, peer)) => return socket::named(stream, peer),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    readable(&self.driver, self.listener.as_raw_fd()).await?;
                }
                Err(error) if socket::is_peers_fault(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Listener for Accepting {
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

pub(super) struct Connected {
    seat: Rc<Seat>,
    driver: Rc<Driver>,
    stream: Rc<TcpStream>,
    /// The ring receive in flight. It outlives the future that started it, since the data it takes from the
    /// socket would otherwise be lost.
    receiving: RefCell<Option<Pending>>,
    /// The last read drained the socket, so wait before reading again.
    drained: Cell<bool>,
    /// The last read returned more than fits in one of the ring's provided buffers.
    says_much: Cell<bool>,
    released: Cell<bool>,
}

impl Connected {
    pub(super) fn new(seat: Rc<Seat>, driver: Rc<Driver>, stream: TcpStream) -> io::Result<Self> {
        socket::tune(&stream)?;
        Ok(Self {
            seat,
            driver,
            stream: Rc::new(stream),
            receiving: RefCell::default(),
            drained: Cell::new(true),
            says_much: Cell::new(false),
            released: Cell::new(false),
        })
    }

    async fn read_some(&self, into: &mut BytesMut) -> io::Result<usize> {
        loop {
            let mut came = 0;
            if self.drained.get() {
                let is_quiet = into.capacity() == 0 && !self.says_much.get();
                let by_ring = is_quiet || self.receiving.borrow().is_some();
                match if by_ring { self.receive().await? } else { None } {
                    Some(Received { bytes, more }) => {
                        came = bytes.len();
                        into.unsplit(bytes);
                        if !more {
                            return Ok(came);
                        }
                    }
                    None => readable(&self.driver, self.stream.as_raw_fd()).await?,
                }
            }
            match self.seat.receive(&*self.stream, into) {
                Ok((n, drained)) => {
                    self.drained.set(drained && n > 0);
                    self.says_much.set(came + n > BUFFER_BYTES);
                    return Ok(came + n);
                }
                Err(error) if socket::is_try_again(&error) => self.drained.set(true),
                // Return the data first; the next read gets the error again, or end of stream.
                Err(_) if came > 0 => {}
                Err(error) => return Err(error),
            }
            if came > 0 {
                return Ok(came);
            }
        }
    }

    async fn until_arrived(&self, bytes: usize) {
        if !self.drained.get() || self.receiving.borrow().is_some() {
            return;
        }
        let Ok(_mark) = LowWater::set(&self.stream, bytes) else { return };
        // The next read reports any socket error.
        let _ = readable(&self.driver, self.stream.as_raw_fd()).await;
        self.drained.set(false);
    }

    /// Receives the next data through the ring. Returns `None` if provided buffers are unsupported or
    /// exhausted.
    async fn receive(&self) -> io::Result<Option<Received>> {
        if self.receiving.borrow().is_none() {
            self.receiving.replace(self.driver.receive(&self.stream));
        }
        let done = poll_fn(|context| {
            let mut receiving = self.receiving.borrow_mut();
            let Some(pending) = &mut *receiving else { return Poll::Ready(None) };
            let done = ready!(Pin::new(pending).poll(context));
            *receiving = None;
            Poll::Ready(Some(done))
        });
        match done.await {
            Some((0.., Outcome::Received(received))) => Ok(Some(received)),
            Some((result, _)) if result != -libc::ENOBUFS => Err(io::Error::from_raw_os_error(-result)),
            _ => Ok(None),
        }
    }

    async fn write_all(&self, gather: &[Bytes]) -> io::Result<()> {
        let mut at = Cursor::default();
        let mut turn_bytes = 0;
        while !at.is_done(gather) {
            match sys::send(&*self.stream, gather, &mut at) {
                Ok(sent) => turn_bytes += sent,
                Err(error) if socket::is_try_again(&error) => {
                    turn_bytes = 0;
                    writable(&self.driver, self.stream.as_raw_fd()).await?;
                }
                Err(error) => return Err(error),
            }
            if turn_bytes >= socket::TURN_BYTES {
                turn_bytes = 0;
                yield_now().await;
            }
        }
        Ok(())
    }
}

impl Conn for Connected {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(self.read_some(into))
    }

    fn arrived(&self, bytes: usize) -> LocalFuture<'_, ()> {
        Box::pin(self.until_arrived(bytes))
    }

    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>> {
        Box::pin(self.write_all(gather))
    }

    fn write_now(&self, gather: &[IoSlice<'_>]) -> io::Result<usize> {
        match sys::send_slices(&*self.stream, gather) {
            Err(error) if socket::is_try_again(&error) => Ok(0),
            sent => sent,
        }
    }

    fn peer_is_done(&self) -> bool {
        socket::peer_is_done(&*self.stream)
    }

    fn close(&self) {
        if !self.released.get() {
            socket::shut(&*self.stream);
        }
    }

    fn release(&self) -> io::Result<Socket> {
        if self.receiving.borrow().is_some() {
            return Err(io::Error::other("cannot release the connection: a canceled read is still in flight"));
        }
        let socket = socket::again(&*self.stream)?;
        self.released.set(true);
        Ok(socket)
    }
}
