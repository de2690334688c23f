//! The parsed schemas that a core keeps. Only the registry decides which of them a record may use.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use schema::framing::Guid;
use schema::{Format, Schema};

/// The limit on the schemas' total size, measured as text.
const BYTES_MAX: usize = 16 << 20;
/// A smaller schema counts as this size, which limits their number.
const ENTRY_BYTES_MIN: usize = 4 << 10;

/// An id alone can name other schemas in other contexts, or after an import.
pub(super) type SchemaKey = (i32, Guid, Format);

#[derive(Clone, Default)]
pub(super) struct SchemaCache {
    schemas: BTreeMap<SchemaKey, Arc<Schema>>,
    /// The keys with their sizes, oldest first.
    order: VecDeque<(SchemaKey, usize)>,
    bytes: usize,
}

impl SchemaCache {
    pub(super) fn get(&self, key: &SchemaKey) -> Option<&Arc<Schema>> {
        self.schemas.get(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.schemas.is_empty()
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    /// Adds a schema without evicting any.
    pub(super) fn insert(&mut self, key: SchemaKey, schema: Arc<Schema>, bytes: usize) {
        if self.schemas.insert(key, schema).is_none() {
            let bytes = bytes.clamp(ENTRY_BYTES_MIN, BYTES_MAX);
            self.order.push_back((key, bytes));
            self.bytes += bytes;
        }
    }

    /// Adds newer schemas, and evicts the oldest down to the limit.
    pub(super) fn merge(&mut self, newer: Self) {
        for (key, bytes) in newer.order {
            self.insert(key, newer.schemas[&key].clone(), bytes);
        }
        while self.is_overfull()
            && let Some((key, bytes)) = self.order.pop_front()
        {
            self.schemas.remove(&key);
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use schema::{Origin, Source};

    use super::*;

    #[test]
    fn the_oldest_schemas_are_evicted_by_size() {
        let source = Source { format: Format::Avro, text: "\"int\"", dependencies: &[], origin: Origin::New };
        let (schema, key) =
            (Arc::new(Schema::parse(&source).unwrap()), |id| (id, Guid([0; 16]), Format::Avro));
        let mut cache = SchemaCache::default();
        let mut add = |id, bytes| {
            let mut newer = SchemaCache::default();
            newer.insert(key(id), schema.clone(), bytes);
            cache.merge(newer);
            (1..5).filter(|id| cache.get(&key(*id)).is_some()).collect::<Vec<_>>()
        };
        assert_eq!(add(2, BYTES_MAX / 2), [2]);
        assert_eq!(add(2, BYTES_MAX / 2), [2]);
        assert_eq!(add(1, BYTES_MAX / 2), [1, 2]);
        assert_eq!(add(3, 0), [1, 3]);
        assert_eq!(add(4, BYTES_MAX * 2), [4]);
    }
}
