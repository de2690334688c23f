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

/// What is encrypted before it is sent.
const PIECE_BYTES: usize = 256 << 10;
/// How long a farewell may take that nobody waits for.
const FAREWELL: Duration = Duration::from_secs(1);
/// What every TLS connection begins with.
const HANDSHAKE: u8 = 0x16;

pub(crate) struct Tls {
    under: Rc<dyn Conn>,
    /// None: another core has gone on with it.
    session: RefCell<Option<Box<Connection>>>,
    /// What came together with the end of the handshake, still encrypted.
    early: RefCell<BytesMut>,
    is_sending: Cell<bool>,
    is_closed: Cell<bool>,
}

/// A connection's keys, on their way to another core.
pub(crate) struct Session(Box<Connection>);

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
                let shaken = Self::resume(under, Session(session));
                shaken.early.replace(early);
                return Ok(Rc::new(shaken));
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
        let Session(mut session) = session;
        session.set_buffer_limit(Some(PIECE_BYTES));
        let session = RefCell::new(Some(session));
        let [is_sending, is_closed] = [false; 2].map(Cell::new);
        Self { under, session, early: RefCell::default(), is_sending, is_closed }
    }

    /// Lets another core go on. No read or write may be under way or follow.
    pub(crate) fn depart(&self) -> io::Result<(Socket, Session)> {
        let socket = self.under.release()?;
        let session = self.session.take().ok_or(io::ErrorKind::NotConnected)?;
        Ok((socket, Session(session)))
    }

    /// The other side's certificate, if it has shown one.
    pub(crate) fn certificate(&self) -> Option<CertificateDer<'static>> {
        let session = self.session.borrow();
        session.as_ref()?.peer_certificates()?.first().map(|it| it.clone().into_owned())
    }

    /// Takes what is decrypted already, then decrypts the rest.
    fn decrypt(&self, mut heard: &[u8], into: &mut BytesMut) -> io::Result<Heard> {
        let mut session = self.session.borrow_mut();
        let session = session.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let before = into.len();
        loop {
            let is_over = take(session, into)?;
            if is_over || heard.is_empty() {
                // rustls gives back the room of a large record when it is about to read.
                let _ = session.read_tls(&mut Silence);
                return Ok(Heard { bytes: into.len() - before, is_over });
            }
            session.read_tls(&mut heard)?;
            session.process_new_packets().map_err(io::Error::other)?;
            // The refusal goes out with the farewell. Else it would wait for the next answer, and the other side for it.
            if session.wants_write() && session.protocol_version() == Some(ProtocolVersion::TLSv1_2) {
                return Err(io::Error::other("TLS is not negotiated anew"));
            }
        }
    }

    /// Encrypts as much as may be sent at once, and leaves the rest.
    fn encrypt(&self, gather: &mut &mut [IoSlice<'_>]) -> io::Result<Bytes> {
        let mut session = self.session.borrow_mut();
        let session = session.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let taken = session.writer().write_vectored(gather)?;
        if taken == 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        IoSlice::advance_slices(gather, taken);
        said(session)
    }
}

/// Nothing has come, and that is not the end.
struct Silence;

impl io::Read for Silence {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

struct Heard {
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

/// Moves what is decrypted. True: nothing will follow.
fn take(session: &mut Connection, into: &mut BytesMut) -> io::Result<bool> {
    let mut reader = session.reader();
    loop {
        let bytes = match reader.fill_buf() {
            Ok([]) => return Ok(true),
            Ok(chunk) => {
                into.extend_from_slice(chunk);
                chunk.len()
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        };
        reader.consume(bytes);
    }
}

impl Conn for Tls {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(async move {
            let mut heard = self.decrypt(&self.early.take(), into)?;
            while heard.bytes == 0 && !heard.is_over {
                let mut encrypted = BytesMut::new();
                let room = into.capacity() - into.len();
                if room > 0 {
                    encrypted.reserve(room.min(PIECE_BYTES));
                }
                if self.under.read(&mut encrypted).await? == 0 {
                    return Ok(0);
                }
                heard = self.decrypt(&encrypted, into)?;
            }
            Ok(heard.bytes)
        })
    }

    fn write<'a>(&'a self, gather: &'a [Bytes]) -> LocalFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut slices: Vec<IoSlice<'_>> = gather.iter().map(|part| IoSlice::new(part)).collect();
            let mut slices = &mut slices[..];
            IoSlice::advance_slices(&mut slices, 0);
            self.is_sending.set(true);
            while !slices.is_empty() {
                let piece = self.encrypt(&mut slices)?;
                self.under.write(&[piece]).await?;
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
