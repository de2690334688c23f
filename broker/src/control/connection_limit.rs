//! Limits the number of HTTP connections, because they compete with logs for file descriptors. At the limit
//! the oldest connection is closed, so that idle connections cannot lock out health checks. Browsers keep
//! many connections open, so once the console has half of all, the oldest of those is closed instead.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

const CONNECTIONS_MAX: usize = 64;

pub(super) struct LimitedListener {
    listener: TcpListener,
    open: OpenConnections,
}

/// Oldest first.
#[derive(Clone, Default)]
pub(super) struct OpenConnections(Arc<Mutex<VecDeque<Slot>>>);

struct Slot {
    peer: SocketAddr,
    is_console: bool,
    /// Dropping it closes the connection.
    receiver: oneshot::Receiver<()>,
}

pub(super) struct LimitedStream {
    stream: TcpStream,
    slot: oneshot::Sender<()>,
}

impl LimitedListener {
    pub(super) fn new(listener: TcpListener, open: OpenConnections) -> Self {
        Self { listener, open }
    }
}

impl OpenConnections {
    pub(super) fn mark_as_console(&self, peer: SocketAddr) {
        self.slots().iter_mut().filter(|slot| slot.peer == peer).for_each(|slot| slot.is_console = true);
    }

    fn admit(&self, peer: SocketAddr) -> oneshot::Sender<()> {
        let mut slots = self.slots();
        slots.retain_mut(|slot| slot.receiver.try_recv() == Err(oneshot::error::TryRecvError::Empty));
        if slots.len() >= CONNECTIONS_MAX {
            let is_crowded = slots.iter().filter(|slot| slot.is_console).count() >= CONNECTIONS_MAX / 2;
            let evicted = slots.iter().position(|slot| is_crowded && slot.is_console).unwrap_or(0);
            slots.remove(evicted);
        }
        let (sender, receiver) = oneshot::channel();
        slots.push_back(Slot { peer, is_console: false, receiver });
        sender
    }

    fn slots(&self) -> MutexGuard<'_, VecDeque<Slot>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

impl Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        // Let an evicted connection close before accepting the next one.
        tokio::task::yield_now().await;
        let (stream, peer) = Listener::accept(&mut self.listener).await;
        (LimitedStream { stream, slot: self.open.admit(peer) }, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl LimitedStream {
    /// The socket, or an error if the connection was evicted.
    fn stream(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        match self.slot.poll_closed(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream(context)?.poll_read(context, into)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream(context)?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(context)?.poll_shutdown(context)
    }
}
