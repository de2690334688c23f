//! A type-erased interface to all messages, for tests that iterate over them.

use std::fmt;

use protocol::messages::Message;
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

pub const MESSAGES: &[Codec] = &protocol::messages::map_messages!(codec);

pub struct Codec {
    pub name: &'static str,
    pub key: Option<i16>,
    pub first: i16,
    pub last: i16,
    /// Decodes a message and discards it.
    pub accepts: fn(&mut Reader<'_>, i16) -> Result<(), DecodeError>,
    pub decode: Decode,
    pub default: fn() -> Box<dyn Value>,
}

pub type Decode = fn(&mut Reader<'_>, i16) -> Result<Box<dyn Value>, DecodeError>;

/// A message of any type.
pub trait Value: fmt::Debug {
    fn encode(&self, version: i16) -> Result<Vec<u8>, EncodeError>;
    /// Whether decoding `bytes` yields this value.
    fn is_read_from(&self, bytes: &[u8], version: i16) -> bool;
}

impl<M: Message> Value for M {
    fn encode(&self, version: i16) -> Result<Vec<u8>, EncodeError> {
        let mut w = Writer::new();
        Message::encode(self, &mut w, version)?;
        Ok(w.into_vec())
    }

    fn is_read_from(&self, bytes: &[u8], version: i16) -> bool {
        M::from_bytes(bytes, version).is_ok_and(|other| other == *self)
    }
}

const fn codec<M: Message + 'static>() -> Codec {
    Codec {
        name: M::NAME,
        key: M::KEY,
        first: *M::VERSIONS.start(),
        last: *M::VERSIONS.end(),
        accepts: |r, version| M::decode(r, version).map(drop),
        decode: |r, version| Ok(Box::new(M::decode(r, version)?)),
        default: || Box::new(M::default()),
    }
}

pub fn find(name: &str) -> &'static Codec {
    MESSAGES.iter().find(|codec| codec.name == name).unwrap_or_else(|| panic!("no message {name}"))
}

pub fn request(key: i16) -> Option<&'static Codec> {
    MESSAGES.iter().find(|codec| codec.key == Some(key) && codec.name.ends_with("Request"))
}

/// Decodes a frame as a broker does: the header, then the message in the version that the header specifies.
pub fn decode_request(frame: &[u8]) {
    let mut r = Reader::new(frame);
    let Ok(head) = protocol::frame::RequestHead::decode(&mut r) else { return };
    if let Some(codec) = request(head.key.as_i16()) {
        let _ = (codec.accepts)(&mut r, head.version);
    }
}
