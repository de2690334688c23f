//! The records of `__share_group_state`.

use bytes::Bytes;
use protocol::messages::{Message, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue};
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

use super::stored::ShareKey;
use crate::machine::KeyValue;

#[derive(Clone, Debug, PartialEq)]
pub enum ShareStateRecord {
    /// The entire state, which makes the key's earlier records redundant.
    Snapshot(ShareKey, ShareSnapshotValue),
    /// A change since the last snapshot.
    Update(ShareKey, ShareUpdateValue),
    Tombstone(ShareKey),
}

// The record types. Their keys have the same layout.
const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

const VERSION: i16 = 0;
const USUAL_BYTES: usize = 96;

impl ShareStateRecord {
    /// # Errors
    /// If the group id is too long for Kafka's format.
    pub fn to_bytes(&self) -> Result<KeyValue, EncodeError> {
        let (kind, key, value) = match self {
            Self::Snapshot(key, value) => (SNAPSHOT, key, Some(encode(VERSION, value)?)),
            Self::Update(key, value) => (UPDATE, key, Some(encode(VERSION, value)?)),
            Self::Tombstone(key) => (SNAPSHOT, key, None),
        };
        let key = ShareSnapshotKey {
            group_id: (*key.group).to_owned(),
            topic_id: key.topic,
            partition: key.partition,
        };
        Ok(KeyValue { key: encode(kind, &key)?, value })
    }

    /// Returns `None` for an unknown record type.
    pub fn from_bytes(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let mut reader = Reader::new(key);
        let kind @ (SNAPSHOT | UPDATE) = reader.i16()? else { return Ok(None) };
        let ShareSnapshotKey { group_id, topic_id, partition } =
            ShareSnapshotKey::decode(&mut reader, VERSION)?;
        let key = ShareKey { group: group_id.into(), topic: topic_id, partition };
        Ok(match (kind, value) {
            (SNAPSHOT, Some(value)) => Some(Self::Snapshot(key, decode(value)?)),
            (SNAPSHOT, None) => Some(Self::Tombstone(key)),
            (_, Some(value)) => Some(Self::Update(key, decode(value)?)),
            (_, None) => None,
        })
    }
}

/// A key is prefixed with its record type, and a value with its version.
fn encode(prefix: i16, message: &impl Message) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::with_capacity(USUAL_BYTES);
    writer.i16(prefix);
    message.encode(&mut writer, VERSION)?;
    Ok(writer.into_bytes())
}

fn decode<M: Message>(value: &[u8]) -> Result<M, DecodeError> {
    let mut reader = Reader::new(value);
    let version = reader.i16()?;
    M::decode(&mut reader, version)
}
