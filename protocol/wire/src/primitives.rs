//! The protocol's primitive types: integers, varints, strings, bytes, arrays and tagged fields.
//!
//! The length of a string, byte field or array has two encodings: classic (16 or 32 bits) and compact (an
//! unsigned varint holding the length plus one). `flexible` selects the compact one.

mod reader;
mod writer;

pub use reader::Reader;
pub use writer::Writer;

use std::fmt;

/// The maximum length of a string on the wire, in either encoding.
pub(crate) const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// Why a message cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The input ends inside a value, or a length exceeds the remaining input.
    Short,
    /// A varint exceeds its maximum length.
    Varint,
    /// A non-nullable field is null.
    Null,
    /// A string is longer than [`STRING_BYTES_MAX`].
    TooLong,
    /// Decoding needs more memory than the budget for a message of this size.
    TooHeavy,
    /// There is no such version of this message.
    Version,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Short => "the message is truncated",
            Self::Varint => "a varint is too long",
            Self::Null => "a non-nullable field is null",
            Self::TooLong => "a string is longer than 32767 bytes",
            Self::TooHeavy => "decoding the message needs too much memory",
            Self::Version => "unsupported message version",
        })
    }
}

impl std::error::Error for DecodeError {}

/// Why a value cannot be encoded in a version. The cause is always a bug here, or a peer that is too old for
/// the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodeError {
    /// A non-ignorable field is set, but this version lacks it.
    NoSuchField { field: &'static str, version: i16 },
    /// The field is null, but not nullable in this version.
    Null { field: &'static str, version: i16 },
    /// A string, byte field or array is too long for its length field.
    TooLong,
    /// There is no such version of this message.
    Version { message: &'static str, version: i16 },
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSuchField { field, version } => write!(f, "version {version} has no field {field}"),
            Self::Null { field, version } => write!(f, "field {field} must not be null in version {version}"),
            Self::TooLong => f.write_str("a value is too long for its length field"),
            Self::Version { message, version } => write!(f, "{message} has no version {version}"),
        }
    }
}

impl std::error::Error for EncodeError {}
