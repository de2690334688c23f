//! A socket, with or without TLS.

use std::io::{self, BufRead, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustix::buffer::spare_capacity;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

/// Reads and writes block. For non-blocking use, a `Link` takes the parts.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(super) socket: TcpStream,
    pub(super) tls: Option<Box<TlsSession>>,
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.read(buffer),
            Some(tls) => rustls::Stream::new(&mut tls.connection, &mut self.socket).read(buffer),
        }
    }
}

impl Stream {
    pub(crate) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return self.socket.write_all(bytes) };
        let mut ciphertext = Vec::new();
        tls.encrypt(&[IoSlice::new(bytes)], &mut ciphertext)?;
        self.socket.write_all(&ciphertext)
    }

    /// Appends `limit` bytes to `output`, or fewer at the end of the stream.
    pub(super) fn read_up_to(&mut self, limit: u64, output: &mut Vec<u8>) -> io::Result<usize> {
        match self.tls {
            // Unlike other readers, a socket fills the vector without zeroing it first.
            None => (&self.socket).take(limit).read_to_end(output),
            Some(_) => self.take(limit).read_to_end(output),
        }
    }
}

/// Errors of TLS itself have the kind `InvalidData`.
#[derive(Debug)]
pub(super) struct TlsSession {
    connection: ClientConnection,
    /// Left to itself, rustls would make a system call for every 4 KiB.
    received: Vec<u8>,
}

impl TlsSession {
    pub(super) fn handshake(
        socket: &mut TcpStream,
        address: &str,
        config: &Arc<ClientConfig>,
    ) -> io::Result<Self> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(invalid_data)?;
        let mut connection = ClientConnection::new(Arc::clone(config), name).map_err(invalid_data)?;
        // `encrypt` empties the buffer after each request.
        connection.set_buffer_limit(None);
        while connection.is_handshaking() {
            connection.complete_io(socket)?;
        }
        Ok(Self { connection, received: Vec::new() })
    }

    pub(super) fn encrypt(&mut self, parts: &[IoSlice<'_>], output: &mut Vec<u8>) -> io::Result<()> {
        let accepted = self.connection.writer().write_vectored(parts)?;
        if accepted < parts.iter().map(|part| part.len()).sum() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while self.connection.wants_write() {
            self.connection.write_tls(output)?;
        }
        Ok(())
    }

    /// Reads once, and returns the number of bytes on the wire. Every complete record is decrypted into
    /// `input`, because epoll would not report one that stayed here.
    pub(super) fn receive(&mut self, socket: &TcpStream, input: &mut Vec<u8>) -> io::Result<usize> {
        self.received.clear();
        self.received.reserve((input.capacity() - input.len()).min(RECEIVE_BYTES_MAX));
        let received = rustix::io::read(socket, spare_capacity(&mut self.received))?;
        let mut ciphertext = &self.received[..];
        while !ciphertext.is_empty() && self.connection.read_tls(&mut ciphertext)? > 0 {
            self.connection.process_new_packets().map_err(invalid_data)?;
            let mut reader = self.connection.reader();
            while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
                let bytes = plaintext.len();
                input.extend_from_slice(plaintext);
                reader.consume(bytes);
            }
        }
        Ok(received)
    }
}

fn invalid_data(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

const RECEIVE_BYTES_MAX: usize = 256 << 10;
