//! Interprets decrypted records after the handshake: RFC 8446, 4.6, 5.1 and 6; RFC 5246, 7.2.

use rustls::{AlertDescription, ContentType};

/// Most consecutive records without application data. Each costs a decryption or a key derivation.
const IDLE_RECORDS_MAX: u8 = 64;
/// The header of a handshake message: its type and a three-byte length.
const HEADER_BYTES: usize = 4;
const TICKET_BYTES_MAX: usize = 64 << 10;

const NEW_SESSION_TICKET: u8 = 4;
const KEY_UPDATE: u8 = 24;
/// A KeyUpdate message that does not request an update from the peer.
pub(super) const OWN_KEY_UPDATE: [u8; 5] = [KEY_UPDATE, 0, 0, 1, 0];

const WARNING: u8 = 1;
const FATAL: u8 = 2;

/// A fatal TLS error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("a TLS record cannot be decrypted")]
    DecryptFailed,
    #[error("a TLS record is too large")]
    Oversized,
    #[error("received an unexpected TLS record")]
    Unexpected,
    #[error("received too many TLS records without application data")]
    Idle,
    #[error("TLS renegotiation is not supported")]
    Renegotiation,
    #[error("the TLS key has reached its record limit")]
    Exhausted,
    #[error("received the TLS alert {0:?}")]
    Alert(AlertDescription),
}

/// The alert to send when closing a connection.
pub(super) fn closing_alert(fault: Option<TlsError>) -> [u8; 2] {
    let (level, description) = match fault {
        None | Some(TlsError::Exhausted | TlsError::Alert(_)) => (WARNING, AlertDescription::CloseNotify),
        Some(TlsError::Renegotiation) => (WARNING, AlertDescription::NoRenegotiation),
        Some(TlsError::DecryptFailed) => (FATAL, AlertDescription::BadRecordMac),
        Some(TlsError::Oversized) => (FATAL, AlertDescription::RecordOverflow),
        Some(TlsError::Unexpected | TlsError::Idle) => (FATAL, AlertDescription::UnexpectedMessage),
    };
    [level, description.into()]
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Application data for the reader.
    Data,
    Nothing,
    /// The peer has sent `close_notify`.
    End,
    /// The peer's next record uses a new key.
    KeyUpdate {
        is_update_requested: bool,
    },
    Tickets(Vec<Vec<u8>>),
}

/// The state needed to interpret a sequence of received records.
pub(crate) struct ContentParser {
    is_tls13: bool,
    is_client: bool,
    /// The start of a handshake message that continues in the next record.
    partial: Vec<u8>,
    idle_records: u8,
}

impl ContentParser {
    pub(crate) fn new(is_tls13: bool, is_client: bool) -> Self {
        Self { is_tls13, is_client, partial: Vec::new(), idle_records: 0 }
    }

    pub(crate) fn parse(&mut self, kind: ContentType, bytes: &[u8]) -> Result<Content, TlsError> {
        let content = match kind {
            ContentType::Handshake if !self.is_tls13 => return Err(TlsError::Renegotiation),
            ContentType::Handshake if !bytes.is_empty() => self.messages(bytes)?,
            _ if !self.partial.is_empty() => return Err(TlsError::Unexpected),
            ContentType::ApplicationData if bytes.is_empty() => Content::Nothing,
            ContentType::ApplicationData => Content::Data,
            ContentType::Alert => self.alert(bytes)?,
            _ => return Err(TlsError::Unexpected),
        };
        self.idle_records = if content == Content::Data { 0 } else { self.idle_records.saturating_add(1) };
        if self.idle_records > IDLE_RECORDS_MAX { Err(TlsError::Idle) } else { Ok(content) }
    }

    fn alert(&self, bytes: &[u8]) -> Result<Content, TlsError> {
        let &[level @ (WARNING | FATAL), description] = bytes else { return Err(TlsError::Unexpected) };
        match description.into() {
            AlertDescription::CloseNotify => Ok(Content::End),
            // Java sends this before every `close_notify`.
            AlertDescription::UserCanceled if level == WARNING => Ok(Content::Nothing),
            _ if level == WARNING && !self.is_tls13 => Ok(Content::Nothing),
            description => Err(TlsError::Alert(description)),
        }
    }

    fn messages(&mut self, bytes: &[u8]) -> Result<Content, TlsError> {
        self.partial.extend_from_slice(bytes);
        let all = std::mem::take(&mut self.partial);
        let (mut rest, mut tickets) = (&all[..], Vec::new());
        while let Some((&[kind, high, middle, low], body)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            match (kind, length, body) {
                // A KeyUpdate must end its record, since anything after it would use the old key. Dropping
                // preceding tickets is harmless.
                (KEY_UPDATE, 1, &[requested @ (0 | 1)]) => {
                    return Ok(Content::KeyUpdate { is_update_requested: requested == 1 });
                }
                (KEY_UPDATE, 1, []) => break,
                (NEW_SESSION_TICKET, ..=TICKET_BYTES_MAX, _) if self.is_client => {
                    let Some((ticket, behind)) = body.split_at_checked(length) else { break };
                    tickets.push(ticket.to_vec());
                    rest = behind;
                }
                _ => return Err(TlsError::Unexpected),
            }
        }
        self.partial = rest.to_vec();
        Ok(if tickets.is_empty() { Content::Nothing } else { Content::Tickets(tickets) })
    }
}

#[cfg(test)]
mod tests {
    use ContentType::{Alert, ApplicationData, ChangeCipherSpec, Handshake, Heartbeat};

    use super::*;

    fn last(mut parser: ContentParser, records: &[(ContentType, &[u8])]) -> Result<Content, TlsError> {
        records.iter().try_fold(Content::Nothing, |_, (kind, bytes)| parser.parse(*kind, bytes))
    }

    fn server(records: &[(ContentType, &[u8])]) -> Result<Content, TlsError> {
        last(ContentParser::new(true, false), records)
    }

    #[test]
    fn key_update_may_be_fragmented_but_must_end_its_record() {
        let update = [KEY_UPDATE, 0, 0, 1, 1];
        for (front, back) in (1..update.len()).map(|at| update.split_at(at)) {
            let content = server(&[(Handshake, front), (Handshake, back)]);
            assert_eq!(content, Ok(Content::KeyUpdate { is_update_requested: true }));
            assert_eq!(server(&[(Handshake, front), (ApplicationData, b"x")]), Err(TlsError::Unexpected));
        }
        assert_eq!(
            server(&[(Handshake, &OWN_KEY_UPDATE)]),
            Ok(Content::KeyUpdate { is_update_requested: false })
        );
        for wrong in [&update.repeat(2)[..], &[KEY_UPDATE, 0, 0, 1, 2], &[KEY_UPDATE, 0, 0, 2], &[]] {
            assert_eq!(server(&[(Handshake, wrong)]), Err(TlsError::Unexpected), "{wrong:?}");
        }
    }

    #[test]
    fn only_a_client_accepts_tickets_and_no_large_ones() {
        let two = [NEW_SESSION_TICKET, 0, 0, 2, 7, 8, NEW_SESSION_TICKET, 0, 0, 1, 9];
        let client = |records: &[(ContentType, &[u8])]| last(ContentParser::new(true, true), records);
        let content = client(&[(Handshake, &two[..5]), (Handshake, &two[5..])]);
        assert_eq!(content, Ok(Content::Tickets(vec![vec![7, 8], vec![9]])));
        assert_eq!(client(&[(Handshake, &[NEW_SESSION_TICKET, 1, 0, 1])]), Err(TlsError::Unexpected));
        assert_eq!(server(&[(Handshake, &two)]), Err(TlsError::Unexpected));
    }

    #[test]
    fn alerts_end_a_connection_unless_its_version_has_warnings() {
        let older = |kind, bytes: &[u8]| ContentParser::new(false, false).parse(kind, bytes);
        let unknown_name = AlertDescription::UnrecognisedName;
        assert_eq!(server(&[(Alert, &[WARNING, 90]), (Alert, &[WARNING, 0])]), Ok(Content::End));
        assert_eq!(server(&[(Alert, &[WARNING, unknown_name.into()])]), Err(TlsError::Alert(unknown_name)));
        assert_eq!(older(Alert, &[WARNING, unknown_name.into()]), Ok(Content::Nothing));
        assert_eq!(older(Alert, &[FATAL, unknown_name.into()]), Err(TlsError::Alert(unknown_name)));
        assert_eq!(older(Handshake, &OWN_KEY_UPDATE), Err(TlsError::Renegotiation));
        for wrong in
            [(Alert, &[WARNING, 0, 0][..]), (Alert, &[3, 0]), (ChangeCipherSpec, &[1]), (Heartbeat, &[1])]
        {
            assert_eq!(server(&[wrong]), Err(TlsError::Unexpected), "{wrong:?}");
        }
    }

    #[test]
    fn consecutive_records_without_data_are_limited() {
        for idle in [(ApplicationData, &[][..]), (Handshake, &OWN_KEY_UPDATE), (Alert, &[WARNING, 90])] {
            let most = vec![idle; IDLE_RECORDS_MAX.into()];
            assert!(server(&[&most[..], &[(ApplicationData, b"x")], &most].concat()).is_ok());
            assert_eq!(server(&[&most[..], &[idle]].concat()), Err(TlsError::Idle));
        }
    }
}
