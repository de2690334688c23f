//! The trait that every generated message implements.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use bytes::Bytes;

use wire::primitives::{DecodeError, EncodeError, Reader, Writer};

/// A message in all of its versions. `Default` sets every field to Kafka's default.
pub trait Message: Clone + Debug + Default + PartialEq {
    const NAME: &'static str;
    /// The API key of a request or response, or the type of a metadata or coordinator record.
    const KEY: Option<i16>;
    const VERSIONS: RangeInclusive<i16>;
    /// First version with compact lengths and tagged fields.
    const FLEXIBLE_FROM: Option<i16>;

    /// Reads the message, leaving any later bytes in the reader. Unknown tagged fields are skipped.
    fn decode(r: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError>;

    /// Appends the message to the writer. A field that this version lacks must have its default, unless Kafka
    /// marks it `ignorable`.
    fn encode(&self, w: &mut Writer, version: i16) -> Result<(), EncodeError>;

    /// Visits every error code that a response has in `version`, including those that are 0: the top-level
    /// one, and one per resource or partition. Other messages have none.
    fn for_each_error_code(&self, _version: i16, _visit: impl FnMut(i16)) {}

    /// Kafka: trailing bytes after the message are ignored.
    fn from_bytes(bytes: &[u8], version: i16) -> Result<Self, DecodeError> {
        Self::decode(&mut Reader::new(bytes), version)
    }

    fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut w = Writer::new();
        self.encode(&mut w, version)?;
        Ok(w.into_bytes())
    }
}

pub(crate) fn check_decodable<M: Message>(version: i16) -> Result<(), DecodeError> {
    if M::VERSIONS.contains(&version) { Ok(()) } else { Err(DecodeError::Version) }
}

pub(crate) fn check_encodable<M: Message>(version: i16) -> Result<(), EncodeError> {
    let message = M::NAME;
    if M::VERSIONS.contains(&version) { Ok(()) } else { Err(EncodeError::Version { message, version }) }
}

/// Fails if a field has a non-default value in a version that lacks the field.
pub(crate) fn no_such_field(is_set: bool, field: &'static str, version: i16) -> Result<(), EncodeError> {
    if is_set { Err(EncodeError::NoSuchField { field, version }) } else { Ok(()) }
}

pub(crate) fn not_null(is_null: bool, field: &'static str, version: i16) -> Result<(), EncodeError> {
    if is_null { Err(EncodeError::Null { field, version }) } else { Ok(()) }
}

/// The imports of the generated modules.
pub(crate) mod parts {
    pub(crate) use std::ops::RangeInclusive;

    pub(crate) use bytes::Bytes;

    pub(crate) use super::{Message, check_decodable, check_encodable, no_such_field, not_null};
    pub(crate) use wire::ids::Uuid;
    pub(crate) use wire::primitives::{DecodeError, EncodeError, Reader, Writer};
}
