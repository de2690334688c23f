//! A TCP socket whose waits end at a timeout, or when the cluster has given up on its broker.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use super::roster::{CHECK_INTERVAL, Remote, Silence};

/// A connection attempt lasts this long at first, and then as long as all earlier ones.
const CONNECT_ATTEMPT_MIN: Duration = Duration::from_secs(1);

pub(super) struct Socket {
    tcp: TcpStream,
    resolved: SocketAddr,
    timeout: Duration,
    /// Without it, only the timeout applies.
    remote: Option<Remote>,
}

impl Socket {
    pub(super) fn connect(
        address: &str,
        connect_timeout: Duration,
        timeout: Duration,
        remote: Option<Remote>,
    ) -> io::Result<Self> {
        let mut failed = io::Error::other("the host name resolves to no address");
        for resolved in address.to_socket_addrs()? {
            match connect(resolved, connect_timeout, remote.as_ref()) {
                Ok(tcp) => {
                    tcp.set_nodelay(true)?;
                    tcp.set_read_timeout(Some(timeout.min(CHECK_INTERVAL)))?;
                    tcp.set_write_timeout(Some(timeout.min(CHECK_INTERVAL)))?;
                    return Ok(Self { tcp, resolved, timeout, remote });
                }
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    pub(super) fn peek(&self, into: &mut [u8]) -> io::Result<usize> {
        self.wait_for(|tcp| tcp.peek(into))
    }

    pub(super) fn is_given_up(&self, silence: &mut Silence) -> bool {
        self.remote.as_ref().is_some_and(|remote| silence.is_given_up(remote, self.resolved))
    }

    fn wait_for(&self, mut attempt: impl FnMut(&TcpStream) -> io::Result<usize>) -> io::Result<usize> {
        let mut silence = Silence::start();
        loop {
            match attempt(&self.tcp) {
                Err(error) if error.kind() == ErrorKind::WouldBlock && silence.elapsed() < self.timeout => {
                    if self.is_given_up(&mut silence) {
                        return Err(given_up(&silence));
                    }
                }
                result => return result,
            }
        }
    }
}

fn connect(resolved: SocketAddr, timeout: Duration, remote: Option<&Remote>) -> io::Result<TcpStream> {
    let (mut silence, mut left) = (Silence::start(), timeout);
    loop {
        let result =
            TcpStream::connect_timeout(&resolved, silence.elapsed().max(CONNECT_ATTEMPT_MIN).min(left));
        left = timeout.saturating_sub(silence.elapsed());
        if left.is_zero() || !result.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
            return result;
        }
        if remote.is_some_and(|remote| silence.is_given_up(remote, resolved)) {
            return Err(given_up(&silence));
        }
    }
}

/// The cause of a timeout that came early, with the length of the wait.
#[derive(Debug, thiserror::Error)]
#[error("it does not respond, although other brokers do")]
pub(super) struct GivenUp(pub(super) Duration);

fn given_up(silence: &Silence) -> io::Error {
    io::Error::new(ErrorKind::TimedOut, GivenUp(Duration::from_millis(silence.elapsed().as_millis() as u64)))
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.tcp.as_fd()
    }
}

impl Read for Socket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = self.wait_for(|mut tcp| tcp.read(into))?;
        self.remote.iter_mut().for_each(|remote| remote.is_opening = false);
        Ok(bytes)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait_for(|mut tcp| tcp.write(bytes))
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.wait_for(|mut tcp| tcp.write_vectored(slices))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
