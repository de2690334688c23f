//! How a record names its schema: by a prefix of the key or value, or by a header that holds that prefix.
//!
//! The prefix is byte 0 and an id, or byte 1 and a GUID. For Protobuf, message indexes follow.

use std::fmt;

use crate::limits::SCHEMA_DEPTH_MAX;
use crate::source::Format;

/// The part of a record that a schema describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    pub fn header_name(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

/// How the subject of a topic's key or value is named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SubjectStrategy {
    #[default]
    Topic,
    Record,
    TopicRecord,
}

impl SubjectStrategy {
    /// Returns `None` if the strategy needs a record name, and there is none.
    pub fn subject(self, topic: &str, part: Part, record_name: Option<&str>) -> Option<String> {
        match self {
            Self::Topic => Some(format!("{topic}-{}", part.name())),
            Self::Record => record_name.map(str::to_owned),
            Self::TopicRecord => record_name.map(|name| format!("{topic}-{name}")),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    pub fn parse(text: &str) -> Option<Self> {
        let guid = Self(u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes());
        guid.to_string().eq_ignore_ascii_case(text).then_some(guid)
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Number(i32),
    Guid(Guid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A key or value whose schema id has been read.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub id: SchemaId,
    after_id: &'a [u8],
    /// Set if the id is in a header.
    bare_payload: Option<&'a [u8]>,
}

impl<'a> Frame<'a> {
    /// `header` is the value of the record's last header with the part's [name](Part::header_name).
    #[inline]
    pub fn parse(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (id, after_id) = match header.unwrap_or(bytes) {
            [0, rest @ ..] => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest))?,
            [1, rest @ ..] => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(Guid(*id)), rest))?,
            _ => return None,
        };
        Some(Self { id, after_id, bare_payload: header.map(|_| bytes) })
    }

    /// Returns the payload, and replaces `message` with the message indexes. `None` if those are malformed.
    #[inline]
    pub fn payload(&self, format: Format, message: &mut Vec<u32>) -> Option<&'a [u8]> {
        let mut rest = self.after_id;
        message.clear();
        if format == Format::Protobuf {
            for _ in 0..read_index(&mut rest).filter(|count| *count as usize <= SCHEMA_DEPTH_MAX)? {
                message.push(read_index(&mut rest)?);
            }
        }
        Some(self.bare_payload.unwrap_or(rest))
    }
}

pub fn write_prefix(id: i32, format: Format, message: &[u32], out: &mut Vec<u8>) {
    out.push(0);
    out.extend(id.to_be_bytes());
    if format == Format::Protobuf {
        let message = if message == [0] { &[] } else { message };
        write_index(message.len() as u64, out);
        message.iter().for_each(|index| write_index((*index).into(), out));
    }
}

/// Reads a zigzag varint that must not be negative.
fn read_index(bytes: &mut &[u8]) -> Option<u32> {
    let length = bytes.iter().take(5).position(|byte| byte & 0x80 == 0)? + 1;
    let zigzag =
        bytes.split_off(..length)?.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
    u32::try_from(zigzag >> 1).ok().filter(|_| zigzag & 1 == 0)
}

fn write_index(index: u64, out: &mut Vec<u8>) {
    let mut zigzag = index << 1;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_indexes_follow_the_id() {
        for (message, encoded) in [(&[][..], &[0][..]), (&[1, 64], &[4, 2, 0x80, 1])] {
            let (mut bytes, mut read) = (Vec::new(), vec![9]);
            write_prefix(258, Format::Protobuf, message, &mut bytes);
            assert_eq!(bytes, [&[0, 0, 0, 1, 2], encoded].concat());
            bytes.push(7);
            let frame = Frame::parse(&bytes, None).unwrap();
            assert_eq!(frame.payload(Format::Protobuf, &mut read), Some(&[7][..]));
            assert_eq!((frame.id, &read[..]), (SchemaId::Number(258), message));
        }
    }

    #[test]
    fn a_header_takes_precedence_and_leaves_the_payload_whole() {
        let guid = Guid::parse("ebe9ef37-9fbf-d83e-3926-34161acbccc4").unwrap();
        let (header, value) = ([&[1][..], &guid.0].concat(), [0, 0, 0, 0, 1, 5]);
        let frame = Frame::parse(&value, Some(&header)).unwrap();
        assert_eq!(frame.id, SchemaId::Guid(guid));
        assert_eq!(frame.payload(Format::Avro, &mut Vec::new()), Some(&value[..]));
    }

    #[test]
    fn malformed_framing_is_rejected() {
        for bytes in
            [&[][..], &[0, 0, 0, 1], &[2, 0, 0, 0, 1, 0], &[0, 0, 0, 0, 1, 1], &[0, 0, 0, 0, 1, 4, 2]]
        {
            let frame = Frame::parse(bytes, None);
            assert_eq!(frame.and_then(|it| it.payload(Format::Protobuf, &mut Vec::new())), None, "{bytes:?}");
        }
        assert_eq!(Guid::parse("ebe9ef37"), None);
    }
}
