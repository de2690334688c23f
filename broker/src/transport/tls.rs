//! A connection over a connection, encrypted.
//!
//! While nothing comes it holds no buffer but rustls' own few KiB. Handshakes are computed on helper threads, so that thousands of
//! newcomers do not hold up whoever is served already.

use std::cell::{Cell, RefCell};
use std::io::{self, BufRead, IoSlice, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use reactor::{Conn, Socket, host};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, Connection, ProtocolVersion, ServerConfig, ServerConnection};
use storage::disk::{Class, LocalFuture};

use crate::patience::within;
use crate::promise::aside_promptly;

/// What is encrypted before it is sent, and read before it is decrypted.
const PIECE_BYTES: usize = 256 << 10;
/// What rustls holds for a reader: a record, and the beginning of the next.
const HELD_BYTES_MAX: usize = 24 << 10;
/// How long a farewell may take that nobody waits for.
const FAREWELL: Duration = Duration::from_secs(1);
/// What every TLS connection begins with.
const HANDSHAKE: u8 = 0x16;

pub(crate) struct Tls {
    under: Rc<dyn Conn>,
    /// None: another core has gone on with it.
    session: RefCell<Option<Box<Connection>>>,
    /// What has come and is still encrypted: it came with the end of the handshake, or its reader had no room for it.
    heard: RefCell<BytesMut>,
    is_sending: Cell<bool>,
    is_closed: Cell<bool>,
}

/// A connection's keys, and what it has heard and not decrypted, on their way to another core.
pub(crate) struct Session(Box<Connection>, BytesMut);

impl Tls {
    /// As the one that was connected to.
    pub(crate) async fn accept(under: Rc<dyn Conn>, config: Arc<ServerConfig>) -> io::Result<Rc<Self>> {
        let session = ServerConnection::new(config).map_err(io::Error::other)?;
        Self::shake_hands(under, session.into()).await
    }

    /// As the one that connects. `name`: whom it means.
    pub(crate) async fn connect(
        under: Rc<dyn Conn>,
        config: Arc<ClientConfig>,
        name: &str,
    ) -> io::Result<Rc<Self>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Self::shake_hands(under, session.into()).await
    }

    async fn shake_hands(under: Rc<dyn Conn>, session: Connection) -> io::Result<Rc<Self>> {
        let mut session = Box::new(session);
        let is_server = matches!(*session, Connection::Server(_));
        let (mut is_first, mut early) = (true, BytesMut::new());
        loop {
            let greeting = said(&mut session)?;
            if !greeting.is_empty() {
                under.write(&[greeting]).await?;
            }
            if !session.is_handshaking() {
                return Ok(Rc::new(Self::resume(under, Session(session, early))));
            }
            let mut heard = BytesMut::new();
            if under.read(&mut heard).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if std::mem::take(&mut is_first) && is_server && heard[0] != HANDSHAKE {
                return Err(io::Error::other(
                    "the client does not speak TLS: its `security.protocol` must say so",
                ));
            }
            let outcome;
            (session, early, outcome) = aside_promptly(move || {
                let outcome = listen(&mut session, &mut heard);
                (session, heard, outcome)
            })
            .await;
            if let Err(error) = outcome {
                let alert = said(&mut session).unwrap_or_default();
                let _ = under.write(&[alert]).await;
                return Err(error);
            }
        }
    }

    /// Goes on with what another core began.
    pub(crate) fn resume(under: Rc<dyn Conn>, session: Session) -> Self {
        let Session(mut session, heard) = session;
        session.set_buffer_limit(Some(PIECE_BYTES));
        let session = RefCell::new(Some(session));
        let [is_sending, is_closed] = [false; 2].map(Cell::new);
        Self { under, session, heard: RefCell::new(heard), is_sending, is_closed }
    }

    /// Lets another core go on. No read or write may be under way or follow.
    pub(crate) fn depart(&self) -> io::Result<(Socket, Session)> {
        let socket = self.under.release()?;
        let session = self.session.take().ok_or(io::ErrorKind::NotConnected)?;
        Ok((socket, Session(session, self.heard.take())))
    }

    /// The other side's certificate, if it has shown one.
    pub(crate) fn certificate(&self) -> Option<CertificateDer<'static>> {
        let session = self.session.borrow();
        session.as_ref()?.peer_certificates()?.first().map(|it| it.clone().into_owned())
    }

    /// Takes what is decrypted already, then decrypts what was heard, as far as there is room for it.
    fn decrypt(&self, into: &mut BytesMut) -> io::Result<Decrypted> {
        let (mut session, mut heard) = (self.session.borrow_mut(), self.heard.borrow_mut());
        let session = session.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let before = into.len();
        // A reader's buffer that grew would be copied whole. Who brings no room gets all there is.
        let len_max = if into.capacity() > before { into.capacity() } else { usize::MAX };
        loop {
            let is_over = take(session, into, len_max)?;
            if heard.is_empty() {
                *heard = BytesMut::new();
                // rustls gives back the room of a large record when it is about to read.
                let _ = session.read_tls(&mut Silence);
            }
            if is_over || heard.is_empty() || into.len() == len_max {
                return Ok(Decrypted { bytes: into.len() - before, is_over });
            }
            let read = session.read_tls(&mut &heard[..])?;
            heard.advance(read);
            session.process_new_packets().map_err(io::Error::other)?;
            // The refusal goes out with the farewell. Else it would wait for the next answer, and the other side for it.
            if session.wants_write() && session.protocol_version() == Some(ProtocolVersion::TLSv1_2) {
                return Err(io::Error::other("TLS is not negotiated anew"));
            }
        }
    }

    /// Encrypts as much as may be sent at once, and leaves the rest. Gives what of it the socket did not take from where it lay.
    fn encrypt(&self, gather: &mut &mut [IoSlice<'_>]) -> io::Result<Bytes> {
        let mut session = self.session.borrow_mut();
        let session = session.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let taken = session.writer().write_vectored(gather)?;
        if taken == 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        IoSlice::advance_slices(gather, taken);
        while session.wants_write() && session.write_tls(&mut AtOnce(&*self.under))? > 0 {}
        said(session)
    }
}

/// Takes what need not be waited for.
struct AtOnce<'a>(&'a dyn Conn);

impl Write for AtOnce<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, gather: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.write_now(gather)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Nothing has come, and that is not the end.
struct Silence;

impl io::Read for Silence {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

struct Decrypted {
    bytes: usize,
    /// The other side has said that it is done.
    is_over: bool,
}

/// What has to be sent now.
fn said(session: &mut Connection) -> io::Result<Bytes> {
    let mut said = Vec::new();
    while session.wants_write() {
        session.write_tls(&mut said)?;
    }
    Ok(said.into())
}

/// Up to the end of the handshake. What is behind it stays: there may be more than a session has room for.
fn listen(session: &mut Connection, heard: &mut BytesMut) -> io::Result<()> {
    while !heard.is_empty() && session.is_handshaking() {
        let read = session.read_tls(&mut &heard[..])?;
        heard.advance(read);
        session.process_new_packets().map_err(io::Error::other)?;
    }
    Ok(())
}

/// Moves what is decrypted, until `into` is so long. True: nothing will follow.
fn take(session: &mut Connection, into: &mut BytesMut, len_max: usize) -> io::Result<bool> {
    let mut reader = session.reader();
    while into.len() < len_max {
        let bytes = match reader.fill_buf() {
            Ok([]) => return Ok(true),
            Ok(chunk) => {
                let bytes = chunk.len().min(len_max - into.len());
                into.extend_from_slice(&chunk[..bytes]);
                bytes
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        };
        reader.consume(bytes);
    }
    Ok(false)
}

impl Conn for Tls {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(async move {
            loop {
                let Decrypted { bytes, is_over } = self.decrypt(into)?;
                if bytes > 0 || is_over {
                    return Ok(bytes);
                }
                let mut heard = match into.capacity() - into.len() {
                    0 => BytesMut::new(),
                    // With what frames the records, so that one read fills the room.
                    room => BytesMut::with_capacity((room + room / 64 + 64).min(PIECE_BYTES)),
                };
                if self.under.read(&mut heard).await? == 0 {
                    return Ok(0);
                }
                self.heard.replace(heard);
            }
        })
    }

    /// They are more on the wire; but some of them may be here already.
    fn arrived(&self, bytes: usize) -> LocalFuture<'_, ()> {
        match bytes.saturating_sub(self.heard.borrow().len() + HELD_BYTES_MAX) {
            0 => Box::pin(std::future::ready(())),
            bytes => self.under.arrived(bytes),
        }
    }

    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut slices: Vec<IoSlice<'_>> = gather.iter().map(|part| IoSlice::new(part)).collect();
            let mut slices = &mut slices[..];
            IoSlice::advance_slices(&mut slices, 0);
            self.is_sending.set(true);
            while !slices.is_empty() {
                let rest = self.encrypt(&mut slices)?;
                if !rest.is_empty() {
                    self.under.write(&[rest]).await?;
                }
            }
            self.is_sending.set(false);
            Ok(())
        })
    }

    fn peer_is_done(&self) -> bool {
        self.under.peer_is_done()
    }

    /// Says so first, or some clients take it for an attack.
    fn close(&self) {
        if self.is_closed.replace(true) {
            return;
        }
        let farewell = self.session.borrow_mut().as_mut().and_then(|session| {
            session.send_close_notify();
            said(session).ok()
        });
        let under = self.under.clone();
        match farewell.filter(|_| !self.is_sending.get()) {
            None => under.close(),
            Some(farewell) => host().spawn(
                Class::Append,
                Box::pin(async move {
                    let gather = [farewell];
                    let _ = within(FAREWELL, under.write(&gather)).await;
                    under.close();
                }),
            ),
        }
    }

    /// See [`Tls::depart`].
    fn release(&self) -> io::Result<Socket> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
