//! The part of applying a record that needs no state, so that another thread can do it in advance.

use std::sync::OnceLock;

use crate::record::{Key, SchemaValue, Sequence};
use crate::versions::{Version, VersionKey};

/// A decoded record of `_schemas`.
pub struct Change {
    pub(crate) key: Key,
    pub(crate) sequence: Option<Sequence>,
    /// The key's bytes, if [`Key::encode`] would spell it differently.
    pub(crate) spelling: Option<Vec<u8>>,
    pub(crate) value: Value,
}

pub(crate) enum Value {
    Tombstone,
    Version(Version),
    /// Anything but a readable version.
    Other(Vec<u8>),
}

impl Change {
    /// Returns `None` if the key is unreadable or of an unknown type.
    pub fn decode(key_bytes: &[u8], value: Option<&[u8]>, timestamp_ms: i64) -> Option<Self> {
        let (key, sequence) = Key::decode(key_bytes)?;
        let spelling = (key != Key::Noop && key.encode() != key_bytes).then(|| key_bytes.to_vec());
        let value = match (&key, value) {
            (_, None) => Value::Tombstone,
            (Key::Schema(key), Some(bytes)) => decode_version(key, bytes, timestamp_ms)
                .map_or_else(|| Value::Other(bytes.to_vec()), Value::Version),
            (_, Some(bytes)) => Value::Other(bytes.to_vec()),
        };
        Some(Self { key, sequence, spelling, value })
    }
}

fn decode_version(key: &VersionKey, bytes: &[u8], timestamp_ms: i64) -> Option<Version> {
    let SchemaValue { id, content, deleted: is_deleted } = serde_json::from_slice(bytes).ok()?;
    let (key, guid, fingerprints) = (key.clone(), content.guid(), OnceLock::new());
    Some(Version { key, id, guid, content, is_deleted, timestamp_ms, fingerprints })
}
