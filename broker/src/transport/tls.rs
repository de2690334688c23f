//! A TLS connection on top of a plain connection.
//!
//! An idle connection holds no buffer. Handshakes are computed on helper threads, so that thousands of new
//! clients do not delay established ones.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use reactor::{Conn, Socket, host};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::Acceptor;
use rustls::{ClientConfig, ContentType, ServerConfig};
use storage::disk::{Class, LocalFuture};

use self::handshake::{Handshake, MESSAGE_BYTES_MAX};
use self::records::{RECORD_BYTES_MAX, Records};
use super::failure::explain;
use super::sides::ServerSide;
use crate::patience::within;
use crate::promise::aside_promptly;

pub(crate) mod content;
mod handshake;
mod records;

/// Most bytes read before they are decrypted.
const PIECE_BYTES: usize = 256 << 10;
/// Most records encrypted before they are sent, which amounts to the same size.
const PIECE_RECORDS: usize = 16;
/// The timeout for sending the closing alert in the background.
const FAREWELL: Duration = Duration::from_secs(1);

pub(crate) struct Tls {
    under: Rc<dyn Conn>,
    /// `None` once the connection is closed or has migrated to another core.
    session: RefCell<Option<Session>>,
    is_sending: Cell<bool>,
}

/// A connection's keys and buffered input: everything that another core needs to take it over.
pub(crate) struct Session {
    records: Box<Records>,
    certificate: Option<CertificateDer<'static>>,
    /// Encrypted input: an incomplete record, or records that did not fit into the reader's buffer.
    heard: BytesMut,
    /// The rest of a decrypted record that fit only partly into the reader's buffer.
    plain: Bytes,
}

impl Tls {
    /// Performs the server side of the handshake.
    pub(crate) async fn accept(under: Rc<dyn Conn>, side: Arc<ServerSide>) -> io::Result<Rc<Self>> {
        let mut heard = BytesMut::new();
        hear_more(&*under, &mut heard).await?;
        if ContentType::from(heard[0]) != ContentType::Handshake {
            return Err(io::Error::other(
                "the client does not speak TLS: set its `security.protocol` to SSL or SASL_SSL",
            ));
        }
        let config = choose_config(&*under, &side, &mut heard).await?;
        let handshake = Handshake::server(config).map_err(io::Error::other)?;
        Self::shake_hands(under, Box::new(handshake), heard).await
    }

    /// Performs the client side of the handshake. `name` is the expected server name.
    pub(crate) async fn connect(
        under: Rc<dyn Conn>,
        config: Arc<ClientConfig>,
        name: &str,
    ) -> io::Result<Rc<Self>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let handshake = Handshake::client(config, name).map_err(io::Error::other)?;
        Self::shake_hands(under, Box::new(handshake), BytesMut::new()).await
    }

    async fn shake_hands(
        under: Rc<dyn Conn>,
        mut handshake: Box<Handshake>,
        mut heard: BytesMut,
    ) -> io::Result<Rc<Self>> {
        loop {
            let (said, outcome);
            (handshake, heard, said, outcome) = aside_promptly(move || {
                let mut said = Vec::new();
                let outcome = handshake.hear(&mut heard, &mut said);
                (handshake, heard, said, outcome)
            })
            .await;
            let written = under.write(&[said.into()]).await;
            outcome.map_err(|error| io::Error::other(explain(&error))).and(written)?;
            if handshake.is_over() {
                break;
            }
            hear_more(&*under, &mut heard).await?;
        }
        let certificate = handshake.certificate();
        let records = Box::new(handshake.into_records().map_err(io::Error::other)?);
        Ok(Rc::new(Self::resume(under, Session { records, certificate, heard, plain: Bytes::new() })))
    }

    /// Continues an established session, such as one from another core.
    pub(crate) fn resume(under: Rc<dyn Conn>, session: Session) -> Self {
        Self { under, session: RefCell::new(Some(session)), is_sending: Cell::new(false) }
    }

    /// Releases the socket and session for migration to another core. No read or write may be in progress or
    /// follow.
    pub(crate) fn depart(&self) -> io::Result<(Socket, Session)> {
        let socket = self.under.release()?;
        Ok((socket, self.session.take().ok_or(io::ErrorKind::NotConnected)?))
    }

    /// The peer's certificate, if it presented one.
    pub(crate) fn certificate(&self) -> Option<CertificateDer<'static>> {
        self.session.borrow().as_ref()?.certificate.clone()
    }

    async fn read_some(&self, into: &mut BytesMut) -> io::Result<usize> {
        let before = into.len();
        loop {
            let mut heard = {
                let mut session = self.session.borrow_mut();
                let Some(session) = session.as_mut() else { return Ok(0) };
                session.decrypt(into);
                // Data that was decrypted before an error is still valid, so return it first.
                if into.len() > before || session.records.has_ended().map_err(io::Error::other)? {
                    return Ok(into.len() - before);
                }
                Lent { bytes: session.room_to_hear(into.capacity() - before), from: self }
            };
            if self.under.read(&mut heard.bytes).await? == 0 {
                return Ok(0);
            }
        }
    }

    /// Encrypts up to `CHUNK_RECORDS` records from the front of `plain`.
    fn encrypt(&self, plain: &mut &mut [IoSlice<'_>]) -> io::Result<Vec<Bytes>> {
        let mut session = self.session.borrow_mut();
        let session = session.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let mut sealed = Vec::new();
        while !plain.is_empty() && sealed.len() < PIECE_RECORDS {
            session.records.seal(plain, &mut sealed).map_err(io::Error::other)?;
        }
        Ok(sealed)
    }
}

/// Reads until the ClientHello is complete, and leaves it in `received`. A malformed one is left to the
/// handshake, which sends the alert.
async fn choose_config(
    under: &dyn Conn,
    side: &ServerSide,
    heard: &mut BytesMut,
) -> io::Result<Arc<ServerConfig>> {
    let mut acceptor = Box::<Acceptor>::default();
    let mut fed_bytes = 0;
    while fed_bytes <= MESSAGE_BYTES_MAX {
        if fed_bytes == heard.len() {
            hear_more(under, heard).await?;
        }
        let Ok(bytes @ 1..) = acceptor.read_tls(&mut &heard[fed_bytes..]) else { break };
        fed_bytes += bytes;
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok(side.config_for(&accepted.client_hello())),
            Ok(None) => {}
            Err(_) => break,
        }
    }
    Ok(side.usual.clone())
}

async fn hear_more(under: &dyn Conn, heard: &mut BytesMut) -> io::Result<()> {
    let mut more = BytesMut::new();
    if under.read(&mut more).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    heard.unsplit(more);
    Ok(())
}

impl Session {
    /// Decrypts buffered records into `into`, as far as its capacity allows.
    fn decrypt(&mut self, into: &mut BytesMut) {
        // Never grow the reader's buffer, which would copy it. A reader without spare capacity gets
        // everything.
        let len_max = if into.capacity() > into.len() { into.capacity() } else { usize::MAX };
        into.extend_from_slice(&self.plain.split_to(self.plain.len().min(len_max - into.len())));
        while into.len() < len_max
            && let Some((record_bytes, plain)) = self.records.open(&mut self.heard)
        {
            let (fits, rest) = plain.split_at(plain.len().min(len_max - into.len()));
            into.extend_from_slice(fits);
            self.plain = Bytes::copy_from_slice(rest);
            self.heard.advance(record_bytes);
        }
        if self.heard.is_empty() {
            self.heard = BytesMut::new();
        }
    }

    /// Takes the input buffer, sized for enough complete records to fill the reader's capacity. If the reader
    /// has no capacity, nothing is allocated until a record starts to arrive.
    fn room_to_hear(&mut self, readers_room: usize) -> BytesMut {
        let begun = std::mem::take(&mut self.heard);
        let is_quiet = begun.is_empty() && readers_room == 0;
        let wanted = (readers_room + RECORD_BYTES_MAX).min(PIECE_BYTES);
        if is_quiet || begun.capacity() >= wanted {
            return begun;
        }
        let mut heard = BytesMut::with_capacity(wanted);
        heard.extend_from_slice(&begun);
        heard
    }
}

/// The session's input buffer, borrowed during a read. It is returned on drop, so a cancelled read loses
/// nothing.
struct Lent<'a> {
    bytes: BytesMut,
    from: &'a Tls,
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.from.session.borrow_mut().as_mut() {
            session.heard = std::mem::take(&mut self.bytes);
        }
    }
}

impl Conn for Tls {
    fn read<'a>(&'a self, into: &'a mut BytesMut) -> LocalFuture<'a, io::Result<usize>> {
        Box::pin(self.read_some(into))
    }

    /// Waits for `bytes` minus those already buffered. Ciphertext is longer than plaintext, so this may
    /// complete early.
    fn arrived(&self, bytes: usize) -> LocalFuture<'_, ()> {
        let here = self.session.borrow().as_ref().map_or(bytes, |it| it.heard.len() + it.plain.len());
        match bytes.saturating_sub(here) {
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
                self.under.write(&self.encrypt(&mut slices)?).await?;
            }
            self.is_sending.set(false);
            Ok(())
        })
    }

    fn peer_is_done(&self) -> bool {
        self.under.peer_is_done()
    }

    /// Sends a closing alert first, because some clients otherwise suspect a truncation attack.
    fn close(&self) {
        let Some(session) = self.session.take() else { return };
        let mut farewell = session.records.farewell().filter(|_| !self.is_sending.get()).unwrap_or_default();
        if !farewell.is_empty() {
            farewell.advance(self.under.write_now(&[IoSlice::new(&farewell)]).unwrap_or(farewell.len()));
        }
        if farewell.is_empty() {
            return self.under.close();
        }
        let under = self.under.clone();
        host().spawn(
            Class::Append,
            Box::pin(async move {
                let _ = within(FAREWELL, under.write(&[farewell])).await;
                under.close();
            }),
        );
    }

    /// Unsupported; use [`Tls::detach`].
    fn release(&self) -> io::Result<Socket> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
