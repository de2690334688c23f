//! The handshake, as bytes in and bytes out. It is all rustls', which is given one record at a time: what follows the last is not
//! its to read.

use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{ClientConfig, CommonState, Error, InvalidMessage, PeerMisbehaved, ServerConfig};

use super::records::{Records, Schedule, record_bytes};

/// Of the records that one message lies in.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 10;

pub(super) struct Handshake {
    side: Side,
    /// Records at the front of what was heard, which rustls has seen and needs again: their message is not whole.
    kept_bytes: usize,
}

enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

impl Handshake {
    pub(super) fn server(config: Arc<ServerConfig>) -> Result<Self, Error> {
        Ok(Self { side: Side::Server(UnbufferedServerConnection::new(config)?), kept_bytes: 0 })
    }

    pub(super) fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, Error> {
        Ok(Self { side: Side::Client(UnbufferedClientConnection::new(config, name)?), kept_bytes: 0 })
    }

    /// Takes what is of the handshake off the front of `heard`. `said` gets what has to be sent, an alert if it fails.
    pub(super) fn hear(&mut self, heard: &mut BytesMut, said: &mut Vec<u8>) -> Result<(), Error> {
        while !self.is_over() {
            let rest = &heard[self.kept_bytes..];
            let whole = record_bytes(rest).filter(|bytes| *bytes <= rest.len());
            // The beginning of a record may show already that it is none.
            let shown = self.kept_bytes + whole.unwrap_or(rest.len());
            let taken = self.show(&mut heard[..shown], said)?;
            heard.advance(taken);
            self.kept_bytes = self.kept_bytes + whole.unwrap_or(0) - taken;
            if self.kept_bytes > MESSAGE_BYTES_MAX {
                return Err(InvalidMessage::HandshakePayloadTooLarge.into());
            }
            if whole.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// How many of these bytes rustls is done with.
    fn show(&mut self, records: &mut [u8], said: &mut Vec<u8>) -> Result<usize, Error> {
        let mut taken = 0;
        loop {
            let (discard, goes_on) = self.step(&mut records[taken..], said);
            taken += discard;
            match goes_on {
                Ok(true) => {}
                Ok(false) => return Ok(taken),
                Err(error) => {
                    // What it has to say comes before it looks at any record again.
                    while self.state().wants_write() && self.step(&mut [], said).1.is_ok() {}
                    return Err(error);
                }
            }
        }
    }

    fn step(&mut self, records: &mut [u8], said: &mut Vec<u8>) -> (usize, Result<bool, Error>) {
        match &mut self.side {
            Side::Server(server) => obey(server.process_tls_records(records), said),
            Side::Client(client) => obey(client.process_tls_records(records), said),
        }
    }

    fn state(&self) -> &CommonState {
        match &self.side {
            Side::Server(server) => server,
            Side::Client(client) => client,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        !self.state().is_handshaking()
    }

    /// The other side's, if it has shown one.
    pub(super) fn certificate(&self) -> Option<CertificateDer<'static>> {
        self.state().peer_certificates()?.first().map(|it| it.clone().into_owned())
    }

    /// Once it is over, and all is sent that was said.
    pub(super) fn into_records(self) -> Result<Records, Error> {
        if self.kept_bytes > 0 {
            return Err(PeerMisbehaved::KeyEpochWithPendingFragment.into());
        }
        match self.side {
            Side::Server(server) => {
                let (secrets, schedule) = server.dangerous_into_kernel_connection()?;
                Records::new(Schedule::Server(schedule), secrets)
            }
            Side::Client(client) => {
                let (secrets, schedule) = client.dangerous_into_kernel_connection()?;
                Records::new(Schedule::Client(schedule), secrets)
            }
        }
    }
}

/// Does what rustls asks for. Gives how many bytes it is done with, and whether it has more to ask before it hears more.
fn obey<Data>(status: UnbufferedStatus<'_, '_, Data>, said: &mut Vec<u8>) -> (usize, Result<bool, Error>) {
    let goes_on = status.state.and_then(|state| match state {
        ConnectionState::EncodeTlsData(mut record) => {
            let at = said.len();
            while let Err(EncodeError::InsufficientSize(size)) = record.encode(&mut said[at..]) {
                said.resize(at + size.required_size, 0);
            }
            Ok(true)
        }
        ConnectionState::TransmitTlsData(records) => {
            records.done();
            Ok(true)
        }
        ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(false),
        _ => Err(Error::HandshakeNotComplete),
    });
    (status.discard, goes_on)
}
