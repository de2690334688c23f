//! Socket creation and options, shared by both runtimes.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Protocol, SockRef, Type};

use crate::host::{Socket, Stream};

/// Binds a socket that does not listen yet. `[::]` means all addresses, and falls back to `0.0.0.0` if IPv6
/// is unavailable.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    match bind_exactly(address) {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse => {
            bind_exactly((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    }
}

/// Does not set `SO_REUSEPORT`, so that a second broker on the same port fails to start.
fn bind_exactly(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = stream_socket(address)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // As in Kafka, `[::]` also accepts IPv4; without dual-stack support it is IPv6 only.
        let _ = socket.set_only_v6(false);
    }
    socket.bind(&address.into())?;
    // With the option, others could bind the port for as long as this socket does not listen.
    socket.set_reuse_address(false)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

pub(crate) fn listen(socket: &impl AsFd, backlog: i32) -> io::Result<()> {
    let socket = SockRef::from(socket);
    // The connections of an earlier process may still linger on the port.
    socket.set_reuse_address(true)?;
    socket.listen(backlog)
}

fn stream_socket(address: SocketAddr) -> io::Result<socket2::Socket> {
    socket2::Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))
}

/// Pairs a new stream with its local and peer addresses. IPv4-mapped addresses from a dual-stack listener are
/// converted to IPv4.
pub(crate) fn with_addresses(stream: TcpStream, peer: SocketAddr) -> io::Result<Socket> {
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let local = canonical(stream.local_addr()?);
    Ok(Socket { stream: Stream::Kernel(stream), peer: canonical(peer), local })
}

/// Sets the options that every connection needs: non-blocking mode, `TCP_NODELAY` and keepalive.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)
}

/// Duplicates a connection's descriptor, for another core to adopt.
pub(crate) fn duplicate(stream: &impl AsFd) -> io::Result<Socket> {
    let stream = TcpStream::from(stream.as_fd().try_clone_to_owned()?);
    let peer = stream.peer_addr()?;
    with_addresses(stream, peer)
}

pub(crate) fn peer_is_done(stream: &impl AsFd) -> bool {
    let mut fds = [PollFd::new(stream, PollFlags::RDHUP)];
    poll(&mut fds, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

pub(crate) fn shutdown(stream: &impl AsFd) {
    // This only fails if the peer has already disconnected.
    let _ = SockRef::from(stream).shutdown(Shutdown::Both);
}

pub(crate) fn is_try_again(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Whether an `accept` error concerns only that one connection, so that the call can be retried immediately.
pub(crate) fn is_transient_accept_error(error: &io::Error) -> bool {
    let transient = [
        libc::ECONNABORTED,
        libc::EPROTO,
        libc::ENETDOWN,
        libc::ENOPROTOOPT,
        libc::EHOSTDOWN,
        libc::ENONET,
        libc::EHOSTUNREACH,
        libc::EOPNOTSUPP,
        libc::ENETUNREACH,
        libc::EINTR,
    ];
    error.raw_os_error().is_some_and(|errno| transient.contains(&errno))
}

/// How much one write may send before it yields to the core's other tasks.
pub(crate) const YIELD_AFTER_BYTES: usize = 1 << 20;

/// Starts connecting. The flag is true if the connection is still in progress; the caller must then wait
/// until the socket is writable.
pub(crate) fn dial(address: SocketAddr) -> io::Result<(socket2::Socket, bool)> {
    let socket = stream_socket(address)?;
    socket.set_nonblocking(true)?;
    match socket.connect(&address.into()) {
        Ok(()) => Ok((socket, false)),
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => Ok((socket, true)),
        Err(error) => Err(error),
    }
}
