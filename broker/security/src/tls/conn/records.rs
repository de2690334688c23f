//! The TLS record layer after the handshake. It frames, counts and decrypts records in place, which a rustls
//! connection cannot do.
//!
//! This file implements no cryptography. Keys, nonces, padding and ciphers come from rustls, through its
//! interface for kernel TLS. That interface leaves two things to its user: record sequence numbers, and when
//! to update a key.

use std::io::IoSlice;

use bytes::Bytes;
use rustls::client::ClientConnectionData;
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, Iv, MessageDecrypter, MessageEncrypter, OutboundChunks,
    OutboundPlainMessage,
};
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{
    ConnectionTrafficSecrets, ContentType, Error, ExtractedSecrets, ProtocolVersion, SupportedCipherSuite,
};

use super::content::{Content, ContentParser, OWN_KEY_UPDATE, TlsError, closing_alert};

/// A record header: type, version and length.
const HEADER_BYTES: usize = 5;
const PLAIN_BYTES_MAX: usize = 16 << 10;
/// The TLS 1.2 limit. TLS 1.3 allows less, which its cipher checks.
pub(super) const RECORD_BYTES_MAX: usize = HEADER_BYTES + PLAIN_BYTES_MAX + 2048;
/// The version in every record header since TLS 1.2.
const VERSION: ProtocolVersion = ProtocolVersion::TLSv1_2;

/// The length of the record at the start of `received`, including its header.
pub(super) fn record_bytes(received: &[u8]) -> Option<usize> {
    let [.., high, low] = *received.first_chunk::<HEADER_BYTES>()?;
    Some(HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])))
}

/// The key schedule, which derives new traffic keys.
pub(super) enum KeySchedule {
    Server(KernelConnection<ServerConnectionData>),
    Client(KernelConnection<ClientConnectionData>),
}

pub(super) struct RecordLayer {
    schedule: KeySchedule,
    suite: SupportedCipherSuite,
    decrypter: Box<dyn MessageDecrypter>,
    encrypter: Box<dyn MessageEncrypter>,
    /// Records decrypted and encrypted with the current keys. They determine the nonces, so `sealed` never
    /// decreases except with a new key.
    opened: u64,
    sealed: u64,
    /// The sending key is updated after this many records; 0 if the peer has requested an update.
    sealed_max: u64,
    parser: ContentParser,
    /// Set by `close_notify` or an error, after which nothing more is read.
    end: Option<Result<(), TlsError>>,
}

impl RecordLayer {
    pub(super) fn new(schedule: KeySchedule, secrets: ExtractedSecrets) -> Result<Self, Error> {
        let suite = match &schedule {
            KeySchedule::Server(server) => server.negotiated_cipher_suite(),
            KeySchedule::Client(client) => client.negotiated_cipher_suite(),
        };
        let ExtractedSecrets { rx: (opened, theirs), tx: (sealed, ours) } = secrets;
        Ok(Self {
            decrypter: decrypter(suite, theirs)?,
            encrypter: encrypter(suite, ours, sealed)?,
            opened,
            sealed,
            sealed_max: records_per_key(suite),
            parser: ContentParser::new(suite.tls13().is_some(), matches!(schedule, KeySchedule::Client(_))),
            end: None,
            schedule,
            suite,
        })
    }

    /// Whether the peer has sent `close_notify`. After an error, always returns that error.
    pub(super) fn has_ended(&self) -> Result<bool, TlsError> {
        self.end.transpose().map(|end| end.is_some())
    }

    /// Decrypts the first record in place, if it is complete. Returns its length and its application data.
    pub(super) fn open<'a>(&mut self, received: &'a mut [u8]) -> Option<(usize, &'a [u8])> {
        let bytes = record_bytes(received).filter(|_| self.end.is_none())?;
        let plain = match bytes {
            ..=RECORD_BYTES_MAX => self.decrypt(received.get_mut(..bytes)?),
            _ => Err(TlsError::Oversized),
        };
        let plain = plain.inspect_err(|fault| self.end = Some(Err(*fault))).ok()?;
        Some((bytes, plain))
    }

    fn decrypt<'a>(&mut self, record: &'a mut [u8]) -> Result<&'a [u8], TlsError> {
        let (head, body) = record.split_at_mut(HEADER_BYTES);
        let (kind, version) = (head[0].into(), u16::from_be_bytes([head[1], head[2]]).into());
        // The TLS 1.3 cipher assumes this type and version, and would not detect others.
        if self.suite.tls13().is_some() && (kind, version) != (ContentType::ApplicationData, VERSION) {
            return Err(TlsError::Unexpected);
        }
        let plain = self.decrypter.decrypt(InboundOpaqueMessage::new(kind, version, body), self.opened);
        let plain = plain.map_err(|error| match error {
            Error::DecryptError => TlsError::DecryptFailed,
            Error::PeerSentOversizedRecord => TlsError::Oversized,
            _ => TlsError::Unexpected,
        })?;
        self.opened += 1;
        match self.parser.parse(plain.typ, plain.payload)? {
            Content::Data => return Ok(plain.payload),
            Content::Nothing => {}
            Content::End => self.end = Some(Ok(())),
            Content::KeyUpdate { is_update_requested } => {
                self.update_receive_key().map_err(|_| TlsError::Unexpected)?;
                self.sealed_max = if is_update_requested { 0 } else { self.sealed_max };
            }
            Content::Tickets(tickets) => self.store_tickets(&tickets).map_err(|_| TlsError::Unexpected)?,
        }
        Ok(&[])
    }

    fn update_receive_key(&mut self) -> Result<(), Error> {
        let (opened, secrets) = match &mut self.schedule {
            KeySchedule::Server(server) => server.update_rx_secret(),
            KeySchedule::Client(client) => client.update_rx_secret(),
        }?;
        (self.decrypter, self.opened) = (decrypter(self.suite, secrets)?, opened);
        Ok(())
    }

    fn store_tickets(&mut self, tickets: &[Vec<u8>]) -> Result<(), Error> {
        let KeySchedule::Client(client) = &mut self.schedule else { return Ok(()) };
        tickets.iter().try_for_each(|ticket| client.handle_new_session_ticket(ticket))
    }

    /// Encrypts one record's worth from the front of `plain`, and appends the bytes to send to `sealed`.
    pub(super) fn seal(
        &mut self,
        plain: &mut &mut [IoSlice<'_>],
        sealed: &mut Vec<Bytes>,
    ) -> Result<(), TlsError> {
        if self.sealed >= self.sealed_max {
            sealed.push(self.update_send_key().map_err(|_| TlsError::Exhausted)?);
        }
        let (mut parts, mut bytes) = (Vec::new(), 0);
        for part in plain.iter() {
            let taken = part.len().min(PLAIN_BYTES_MAX - bytes);
            parts.push(&part[..taken]);
            bytes += taken;
            if bytes == PLAIN_BYTES_MAX {
                break;
            }
        }
        sealed.push(self.encrypt(ContentType::ApplicationData, &parts).map_err(|_| TlsError::Exhausted)?);
        IoSlice::advance_slices(plain, bytes);
        Ok(())
    }

    /// Updates the sending key, and returns the KeyUpdate record, encrypted with the old key. Fails for TLS
    /// 1.2, which has no key updates.
    fn update_send_key(&mut self) -> Result<Bytes, Error> {
        let (sealed, secrets) = match &mut self.schedule {
            KeySchedule::Server(server) => server.update_tx_secret(),
            KeySchedule::Client(client) => client.update_tx_secret(),
        }?;
        let update = self.encrypt(ContentType::Handshake, &[&OWN_KEY_UPDATE])?;
        (self.encrypter, self.sealed) = (encrypter(self.suite, secrets, sealed)?, sealed);
        self.sealed_max = records_per_key(self.suite);
        Ok(update)
    }

    /// Returns the final record: `close_notify`, or the alert for the error that occurred.
    pub(super) fn into_closing_alert(mut self) -> Option<Bytes> {
        let alert = closing_alert(self.has_ended().err());
        self.encrypt(ContentType::Alert, &[&alert]).ok()
    }

    fn encrypt(&mut self, typ: ContentType, parts: &[&[u8]]) -> Result<Bytes, Error> {
        let number = self.sealed;
        self.sealed += 1;
        let plain = OutboundPlainMessage { typ, version: VERSION, payload: OutboundChunks::new(parts) };
        Ok(self.encrypter.encrypt(plain, number)?.encode().into())
    }
}

/// The number of records that a key may safely encrypt, minus one for the record that retires it.
fn records_per_key(suite: SupportedCipherSuite) -> u64 {
    let common = match suite {
        SupportedCipherSuite::Tls12(suite) => &suite.common,
        SupportedCipherSuite::Tls13(suite) => &suite.common,
    };
    common.confidentiality_limit - 1
}

fn decrypter(
    suite: SupportedCipherSuite,
    secrets: ConnectionTrafficSecrets,
) -> Result<Box<dyn MessageDecrypter>, Error> {
    let (key, iv) = key_and_iv(secrets)?;
    Ok(match suite {
        SupportedCipherSuite::Tls13(suite) => suite.aead_alg.decrypter(key, iv),
        SupportedCipherSuite::Tls12(suite) => {
            suite.aead_alg.decrypter(key, &iv.as_ref()[..suite.aead_alg.key_block_shape().fixed_iv_len])
        }
    })
}

/// `sealed`: how many records the handshake has already encrypted with this key.
fn encrypter(
    suite: SupportedCipherSuite,
    secrets: ConnectionTrafficSecrets,
    sealed: u64,
) -> Result<Box<dyn MessageEncrypter>, Error> {
    let (key, iv) = key_and_iv(secrets)?;
    let mut encrypter = match suite {
        SupportedCipherSuite::Tls13(suite) => suite.aead_alg.encrypter(key, iv),
        SupportedCipherSuite::Tls12(suite) => {
            let (fixed, explicit) = iv.as_ref().split_at(suite.aead_alg.key_block_shape().fixed_iv_len);
            suite.aead_alg.encrypter(key, fixed, explicit)
        }
    };
    if sealed > 0 {
        // AWS-LC's AES-GCM assumes that the first nonce it sees belongs to record 0, and rejects later ones
        // that seem to go back. So encrypt a dummy record 0. The result repeats a nonce and must never be
        // sent.
        let payload = OutboundChunks::new_empty();
        encrypter.encrypt(
            OutboundPlainMessage { typ: ContentType::ApplicationData, version: VERSION, payload },
            0,
        )?;
    }
    Ok(encrypter)
}

fn key_and_iv(secrets: ConnectionTrafficSecrets) -> Result<(AeadKey, Iv), Error> {
    match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv }
        | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
        | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => Ok((key, iv)),
        _ => Err(Error::General("unsupported cipher".to_owned())),
    }
}

#[cfg(test)]
mod tests;
