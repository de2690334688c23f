//! How Produce and Fetch messages identify a topic.

use std::borrow::Cow;

use crate::ids::Uuid;
use crate::primitives::{DecodeError, Reader, Writer};

/// A topic name in older versions, a topic id in newer ones; never both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKey<'a> {
    /// The name as sent: at most 32767 bytes, and not validated as UTF-8.
    Name(&'a [u8]),
    Id(Uuid),
}

impl<'a> TopicKey<'a> {
    /// Kafka: invalid UTF-8 is replaced with U+FFFD.
    pub fn name(&self) -> Option<Cow<'a, str>> {
        match self {
            Self::Name(name) => Some(String::from_utf8_lossy(name)),
            Self::Id(_) => None,
        }
    }

    #[inline]
    pub fn id(&self) -> Option<Uuid> {
        match self {
            Self::Name(_) => None,
            Self::Id(id) => Some(*id),
        }
    }

    #[inline]
    pub(crate) fn read(r: &mut Reader<'a>, by_id: bool, flexible: bool) -> Result<Self, DecodeError> {
        if by_id {
            r.uuid().map(Self::Id)
        } else {
            r.string_bytes(flexible)?.map(Self::Name).ok_or(DecodeError::Null)
        }
    }

    #[inline]
    pub(crate) fn write(&self, w: &mut Writer, by_id: bool, flexible: bool) {
        match self {
            Self::Id(id) if by_id => w.uuid(*id),
            Self::Name(name) if !by_id => {
                let bytes = i16::try_from(name.len()).expect(
                    "topic names come from a request or from the broker, so their length fits in an i16",
                );
                if flexible {
                    w.unsigned_varint(bytes as u32 + 1)
                } else {
                    w.i16(bytes)
                }
                w.raw(name);
            }
            _ => panic!("the topic key does not match the response version: {self:?}, by id: {by_id}"),
        }
    }
}

impl<'a> From<&'a str> for TopicKey<'a> {
    fn from(name: &'a str) -> Self {
        Self::Name(name.as_bytes())
    }
}

impl From<Uuid> for TopicKey<'_> {
    fn from(id: Uuid) -> Self {
        Self::Id(id)
    }
}
