//! The trait that every generated message implements.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::primitives::{DecodeError, EncodeError, Reader, Writer};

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

/// The imports of the generated files.
pub(crate) mod parts {
    pub(crate) use std::ops::RangeInclusive;

    pub(crate) use bytes::Bytes;

    pub(crate) use super::{Message, check_decodable, check_encodable, no_such_field, not_null};
    pub(crate) use crate::ids::Uuid;
    pub(crate) use crate::primitives::{DecodeError, EncodeError, Reader, Writer};
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::fetch_request::ReplicaState;
    use crate::messages::{FetchRequest, JoinGroupRequest, MetadataRequest};

    #[test]
    fn unknown_version_fails_to_decode_and_encode() {
        for version in [-1, 14, i16::MAX] {
            assert_eq!(MetadataRequest::from_bytes(&[0; 64], version), Err(DecodeError::Version));
            let error = EncodeError::Version { message: "MetadataRequest", version };
            assert_eq!(MetadataRequest::default().to_bytes(version), Err(error));
        }
    }

    #[test]
    fn non_ignorable_field_is_not_dropped() {
        let request = MetadataRequest { allow_auto_topic_creation: false, ..Default::default() };
        let error = EncodeError::NoSuchField { field: "AllowAutoTopicCreation", version: 3 };
        assert_eq!(request.to_bytes(3), Err(error));
        assert_eq!(MetadataRequest::from_bytes(&request.to_bytes(4).unwrap(), 4), Ok(request));

        let replica_state = ReplicaState { replica_id: 1, ..Default::default() };
        let request = FetchRequest { replica_state, ..Default::default() };
        assert_eq!(
            request.to_bytes(14),
            Err(EncodeError::NoSuchField { field: "ReplicaState", version: 14 })
        );
        assert_eq!(FetchRequest::from_bytes(&request.to_bytes(15).unwrap(), 15), Ok(request));
    }

    #[test]
    fn a_field_marked_ignorable_is_dropped_where_a_version_lacks_it() {
        let request = JoinGroupRequest { reason: Some("rebalance".to_owned()), ..Default::default() };
        assert_eq!(request.to_bytes(7), JoinGroupRequest::default().to_bytes(7));
        assert_ne!(request.to_bytes(8), JoinGroupRequest::default().to_bytes(8));
    }

    #[test]
    fn null_and_empty_are_distinct() {
        let (all, none) =
            (MetadataRequest { topics: None, ..Default::default() }, MetadataRequest::default());
        for version in 1..=13 {
            for request in [&all, &none] {
                let bytes = request.to_bytes(version).unwrap();
                assert_eq!(MetadataRequest::from_bytes(&bytes, version).as_ref(), Ok(request));
            }
        }
        assert_eq!(all.to_bytes(0), Err(EncodeError::Null { field: "Topics", version: 0 }));
        assert_eq!(MetadataRequest::from_bytes(&[0xff; 4], 0), Err(DecodeError::Null));
    }
}
