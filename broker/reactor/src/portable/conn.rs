//! Sockets on epoll.

use std::cell::{Cell, OnceCell};
use std::future::poll_fn;
use std::io;
use std::net::{self, SocketAddr};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use storage::disk::LocalFuture;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::yield_now;

use crate::core_context::CoreContext;
use crate::host::{Conn, Listener, Socket};
use crate::socket;
use crate::sys::{self, Cursor};

pub(super) struct EpollListener {
    bound: Cell<Option<net::TcpListener>>,
    /// Registered only once it listens, because epoll reports a hangup before that.
    listener: OnceCell<TcpListener>,
    local: SocketAddr,
    backlog: i32,
}

impl EpollListener {
    pub(super) fn new(listener: net::TcpListener, backlog: i32) -> io::Result<Self> {
        let local = listener.local_addr()?;
        Ok(Self { bound: Cell::new(Some(listener)), listener: OnceCell::new(), local, backlog })
    }

    async fn next(&self) -> io::Result<Socket> {
        loop {
            match self.listener.get().ok_or(io::ErrorKind::InvalidInput)?.accept().await {
                Ok((stream, peer)) => return socket::with_addresses(stream.into_std()?, peer),
                Err(error) if socket::is_transient_accept_error(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Listener for EpollListener {
    fn listen(&self) -> io::Result<()> {
        let Some(bound) = self.bound.take() else { return Ok(()) };
        socket::listen(&bound, self.backlog)?;
        let listener = TcpListener::from_std(bound)?;
        self.listener.get_or_init(|| listener);
        Ok(())
    }

    fn accept(&self) -> LocalFuture<'_, io::Result<Socket>> {
        Box::pin(self.next())
    }

    fn local(&self) -> SocketAddr {
        self.local
    }
}

pub(super) struct EpollConn {
    ctx: Rc<CoreContext>,
    stream: TcpStream,
    released: Cell<bool>,
}

impl EpollConn {
    pub(super) fn new(ctx: Rc<CoreContext>, stream: net::TcpStream) -> io::Result<Self> {
        socket::configure(&stream)?;
        Ok(Self { ctx, stream: TcpStream::from_std(stream)?, released: Cell::new(false) })
    }

    async fn write_all(&self, gather: &[Bytes]) -> io::Result<()> {
        let mut cursor = Cursor::default();
        let mut bytes_since_yield = 0;
        while !cursor.is_done(gather) {
            match self.stream.try_io(Interest::WRITABLE, || sys::send(&self.stream, gather, &mut cursor)) {
                Ok(sent) => bytes_since_yield += sent,
                Err(error) if socket::is_try_again(&error) => {
                    bytes_since_yield = 0;
                    self.stream.writable().await?;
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
}

impl Conn for EpollConn {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(poll_fn(|context| self.poll_read(context, into)))
    }

    fn poll_read(&self, context: &mut Context<'_>, into: &mut BytesMut) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.stream.poll_read_ready(context))?;
            match self.stream.try_io(Interest::READABLE, || self.ctx.receive(&self.stream, into)) {
                Ok((n, drained)) => {
                    if drained && n > 0 {
                        // The socket is drained, so clear its readiness to spare the next read a useless
                        // system call; epoll reports new data.
                        let would_block = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
                        let _ = self.stream.try_io(Interest::READABLE, would_block);
                    }
                    return Poll::Ready(Ok(n));
                }
                Err(error) if socket::is_try_again(&error) => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    fn read_into<'a>(&'a self, into: &'a mut [u8]) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(self.stream.async_io(Interest::READABLE, || sys::receive_slice(&self.stream, into)))
    }

    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>> {
        Box::pin(self.write_all(gather))
    }

    fn peer_is_done(&self) -> bool {
        socket::peer_is_done(&self.stream)
    }

    fn close(&self) {
        if !self.released.get() {
            socket::shutdown(&self.stream);
        }
    }

    fn release(&self) -> io::Result<Socket> {
        let socket = socket::duplicate(&self.stream)?;
        self.released.set(true);
        Ok(socket)
    }
}
