//! The records of `__consumer_offsets`, in Kafka's format.
//!
//! A key is the record type (int16) and a message. A value is a version (int16) and a message. A null value
//! is a tombstone.

use protocol::messages::*;
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use crate::machine::KeyValue;

/// A record's key with its new value, or with `None` for a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyedRecord<Key, Value> {
    pub key: Key,
    pub value: Option<Value>,
}

impl<Key, Value> KeyedRecord<Key, Value> {
    pub fn put(key: Key, value: Value) -> Self {
        Self { key, value: Some(value) }
    }

    pub fn tombstone(key: Key) -> Self {
        Self { key, value: None }
    }
}

/// Any record of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq)]
pub enum CoordinatorRecord {
    Group(GroupRecord),
    Share(ShareRecord),
    Streams(StreamsRecord),
}

impl CoordinatorRecord {
    /// Encodes the key and value of a log record.
    ///
    /// # Errors
    /// If a string is too long for Kafka's format.
    pub fn to_bytes(&self) -> Result<KeyValue, EncodeError> {
        match self {
            Self::Group(record) => record.to_bytes(),
            Self::Share(record) => record.to_bytes(),
            Self::Streams(record) => record.to_bytes(),
        }
    }

    /// Reads a log record, in any version.
    ///
    /// # Errors
    /// If the record is corrupt or of an unknown type.
    pub fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Self, RecordError> {
        if let Some(record) = if_known(GroupRecord::from_bytes(key, value))? {
            return Ok(Self::Group(record));
        }
        if let Some(record) = if_known(ShareRecord::from_bytes(key, value))? {
            return Ok(Self::Share(record));
        }
        StreamsRecord::from_bytes(key, value).map(Self::Streams)
    }
}

/// Maps the error for an unknown record type to `None`.
pub(super) fn if_known<Record>(read: Result<Record, RecordError>) -> Result<Option<Record>, RecordError> {
    match read {
        Err(RecordError::Kind(_)) => Ok(None),
        read => read.map(Some),
    }
}

/// Declares the enum in one variant of [`CoordinatorRecord`]. Each row names a record's key with the field
/// that holds the group id, its value, its type, and the version to write.
macro_rules! group_records {
    (
        $(#[$attribute:meta])* $family:ident($records:ident):
        $($(#[$doc:meta])* $name:ident($key:ident.$group:ident, $value:ident) = $kind:literal, written in $version:expr;)*
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $records {
            $($(#[$doc])* $name(KeyedRecord<$key, $value>),)*
        }

        impl From<$records> for CoordinatorRecord {
            fn from(record: $records) -> Self {
                Self::$family(record)
            }
        }

        $(impl From<KeyedRecord<$key, $value>> for $records {
            fn from(record: KeyedRecord<$key, $value>) -> Self {
                Self::$name(record)
            }
        }

        impl From<KeyedRecord<$key, $value>> for CoordinatorRecord {
            fn from(record: KeyedRecord<$key, $value>) -> Self {
                Self::$family(record.into())
            }
        })*

        impl $records {
            pub(super) fn group(&self) -> &str {
                match self {
                    $(Self::$name(record) => &record.key.$group,)*
                }
            }

            pub(super) fn is_tombstone(&self) -> bool {
                match self {
                    $(Self::$name(record) => record.value.is_none(),)*
                }
            }

            /// Encodes the key and value of a log record.
            ///
            /// # Errors
            /// If a string is too long for Kafka's format.
            pub fn to_bytes(&self) -> Result<KeyValue, EncodeError> {
                match self {
                    $(Self::$name(record) => {
                        let version: fn(&$value) -> i16 = $version;
                        key_value($kind, &record.key, record.value.as_ref().map(|value| (version(value), value)))
                    })*
                }
            }

            /// Reads a log record, in any version.
            ///
            /// # Errors
            /// If the record is corrupt or of an unknown type.
            pub fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Self, RecordError> {
                let mut r = Reader::new(key);
                let kind = r.i16()?;
                Ok(match kind {
                    $($kind => Self::$name(keyed(r, value)?),)*
                    unknown => return Err(RecordError::Kind(unknown)),
                })
            }
        }
    };
}

group_records! {
    /// A committed offset, or a record of a classic or consumer group.
    Group(GroupRecord):
    OffsetCommit(OffsetCommitKey.group, OffsetCommitValue) = 1, written in offset_version;
    /// A classic group.
    GroupMetadata(GroupMetadataKey.group, GroupMetadataValue) = 2, written in |_| 3;
    ConsumerGroupMetadata(ConsumerGroupMetadataKey.group_id, ConsumerGroupMetadataValue) = 3, written in |_| 0;
    /// Written by older Kafka versions; Millstream only deletes it.
    ConsumerGroupPartitionMetadata(ConsumerGroupPartitionMetadataKey.group_id, ConsumerGroupPartitionMetadataValue) = 4, written in |_| 0;
    ConsumerGroupMember(ConsumerGroupMemberMetadataKey.group_id, ConsumerGroupMemberMetadataValue) = 5, written in |_| 0;
    TargetAssignmentEpoch(ConsumerGroupTargetAssignmentMetadataKey.group_id, ConsumerGroupTargetAssignmentMetadataValue) = 6, written in |_| 0;
    TargetAssignment(ConsumerGroupTargetAssignmentMemberKey.group_id, ConsumerGroupTargetAssignmentMemberValue) = 7, written in |_| 0;
    CurrentAssignment(ConsumerGroupCurrentMemberAssignmentKey.group_id, ConsumerGroupCurrentMemberAssignmentValue) = 8, written in |_| 0;
    RegularExpression(ConsumerGroupRegularExpressionKey.group_id, ConsumerGroupRegularExpressionValue) = 16, written in |_| 0;
}

group_records! {
    /// A record of a share group.
    Share(ShareRecord):
    Member(ShareGroupMemberMetadataKey.group_id, ShareGroupMemberMetadataValue) = 10, written in |_| 0;
    Metadata(ShareGroupMetadataKey.group_id, ShareGroupMetadataValue) = 11, written in |_| 0;
    TargetAssignmentEpoch(ShareGroupTargetAssignmentMetadataKey.group_id, ShareGroupTargetAssignmentMetadataValue) = 12, written in |_| 0;
    TargetAssignment(ShareGroupTargetAssignmentMemberKey.group_id, ShareGroupTargetAssignmentMemberValue) = 13, written in |_| 0;
    CurrentAssignment(ShareGroupCurrentMemberAssignmentKey.group_id, ShareGroupCurrentMemberAssignmentValue) = 14, written in |_| 0;
    StatePartitions(ShareGroupStatePartitionMetadataKey.group_id, ShareGroupStatePartitionMetadataValue) = 15, written in |_| 0;
}

group_records! {
    /// A record of a streams group.
    Streams(StreamsRecord):
    Metadata(StreamsGroupMetadataKey.group_id, StreamsGroupMetadataValue) = 17, written in |_| 0;
    Member(StreamsGroupMemberMetadataKey.group_id, StreamsGroupMemberMetadataValue) = 19, written in |_| 0;
    TargetAssignmentEpoch(StreamsGroupTargetAssignmentMetadataKey.group_id, StreamsGroupTargetAssignmentMetadataValue) = 20, written in |_| 0;
    TargetAssignment(StreamsGroupTargetAssignmentMemberKey.group_id, StreamsGroupTargetAssignmentMemberValue) = 21, written in |_| 0;
    CurrentAssignment(StreamsGroupCurrentMemberAssignmentKey.group_id, StreamsGroupCurrentMemberAssignmentValue) = 22, written in |_| 0;
    Topology(StreamsGroupTopologyKey.group_id, StreamsGroupTopologyValue) = 23, written in |_| 0;
}

// Kafka: only version 1 has an expiry time, which commits up to version 4 can request.
fn offset_version(offset: &OffsetCommitValue) -> i16 {
    if offset.expire_timestamp >= 0 { 1 } else { 4 }
}

/// Why a group record could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// A record type that the enum does not have, such as one of a later Kafka.
    Kind(i16),
    Message(DecodeError),
}

impl From<DecodeError> for RecordError {
    fn from(error: DecodeError) -> Self {
        Self::Message(error)
    }
}

impl std::fmt::Display for RecordError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Kind(kind) => write!(f, "a group record of unknown kind {kind}"),
            Self::Message(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for RecordError {}

fn key_value(
    kind: i16,
    key: &impl Message,
    value: Option<(i16, &impl Message)>,
) -> Result<KeyValue, EncodeError> {
    let mut w = Writer::new();
    w.i16(kind);
    key.encode(&mut w, 0)?;
    let encoded = |(version, message): (i16, _)| {
        let mut w = Writer::new();
        w.i16(version);
        Message::encode(message, &mut w, version)?;
        Ok(w.into_bytes())
    };
    Ok(KeyValue { key: w.into_bytes(), value: value.map(encoded).transpose()? })
}

fn keyed<K: Message, V: Message>(
    mut key: Reader<'_>,
    value: Option<&[u8]>,
) -> Result<KeyedRecord<K, V>, DecodeError> {
    let key = K::decode(&mut key, 0)?;
    let value = value.map(|bytes| {
        let mut r = Reader::new(bytes);
        let version = r.i16()?;
        V::decode(&mut r, version)
    });
    Ok(KeyedRecord { key, value: value.transpose()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_reads_back_as_it_was_written() {
        let key = || OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 3 };
        let value =
            OffsetCommitValue { offset: 7, metadata: "m".into(), commit_timestamp: 9, ..Default::default() };
        let expiring = OffsetCommitValue { expire_timestamp: 10, ..value.clone() };
        for record in
            [KeyedRecord::put(key(), value), KeyedRecord::put(key(), expiring), KeyedRecord::tombstone(key())]
        {
            let record = GroupRecord::from(record);
            let bytes = record.to_bytes().unwrap();
            assert_eq!(GroupRecord::from_bytes(&bytes.key, bytes.value.as_deref()).unwrap(), record);
        }
    }

    #[test]
    fn unknown_record_types_are_distinguished_from_corruption() {
        assert_eq!(GroupRecord::from_bytes(&[0, 11, 0, 0], None), Err(RecordError::Kind(11)));
        assert!(matches!(GroupRecord::from_bytes(&[0, 1, 0], None), Err(RecordError::Message(_))));
    }
}
