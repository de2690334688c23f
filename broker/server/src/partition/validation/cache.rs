//! The parsed schemas that a core keeps. Only the registry decides which of them a record may use.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use registry::Identity;
use schema::Schema;

/// The highest limit on the schemas' memory. A larger schema is parsed for each batch.
const BYTES_MAX: usize = 32 << 20;
/// A smaller schema counts as this size, which limits their number.
const ENTRY_BYTES_MIN: usize = 8 << 10;

#[derive(Clone)]
pub(super) struct SchemaCache {
    schemas: BTreeMap<Identity, Arc<Schema>>,
    /// The keys with their sizes, oldest first.
    order: VecDeque<(Identity, usize)>,
    bytes: usize,
    /// A larger schema is kept alone.
    limit_bytes: usize,
}

impl Default for SchemaCache {
    fn default() -> Self {
        Self::new(BYTES_MAX)
    }
}

impl SchemaCache {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self {
            schemas: BTreeMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            limit_bytes: limit_bytes.min(BYTES_MAX),
        }
    }

    pub(super) fn get(&self, key: &Identity) -> Option<&Arc<Schema>> {
        self.schemas.get(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.schemas.is_empty()
    }

    /// Evicts the oldest others down to the limit or to the `kept` newest, and returns them.
    pub(super) fn insert(&mut self, key: Identity, schema: Arc<Schema>, kept: usize) -> Vec<Arc<Schema>> {
        let bytes = (key.memory_bytes() + schema.memory_bytes()).max(ENTRY_BYTES_MIN);
        let mut evicted = Vec::new();
        if self.schemas.contains_key(&key) {
            return vec![schema];
        }
        while self.bytes + bytes > self.limit_bytes
            && self.order.len() > kept
            && let Some((oldest, bytes)) = self.order.pop_front()
        {
            evicted.extend(self.schemas.remove(&oldest));
            self.bytes -= bytes;
        }
        self.schemas.insert(key.clone(), schema);
        self.order.push_back((key, bytes));
        self.bytes += bytes;
        evicted
    }

    /// Drops the schemas if they exceed the limit.
    pub(super) fn without_excess(self) -> Self {
        if self.bytes > BYTES_MAX { Self::default() } else { self }
    }

    /// Adds newer schemas. Returns those that are no longer needed, which may take long to free.
    pub(super) fn merge(&mut self, newer: Self) -> Vec<Arc<Schema>> {
        newer.schemas.into_iter().flat_map(|(key, schema)| self.insert(key, schema, 0)).collect()
    }
}

#[cfg(test)]
mod tests {
    use registry::{Change, Registry};
    use schema::framing::SchemaId;
    use serde_json::json;

    use super::*;

    /// A small schema whose pattern takes about `mib` MiB.
    fn parsed(id: i32, mib: usize) -> SchemaCache {
        let patterns: Vec<_> = (0..mib).map(|it| json!({"pattern": format!("(ab){{30000}}{it}")})).collect();
        let key = json!({"keytype": "SCHEMA", "subject": "s", "version": 1, "magic": 1});
        let text = json!({"allOf": patterns}).to_string();
        let value = json!({"subject": "s", "version": 1, "id": id, "schemaType": "JSON", "schema": text});
        let (mut registry, [key, value]) = (Registry::default(), [key, value].map(|it| it.to_string()));
        assert!(registry.apply_change(Change::decode(key.as_bytes(), Some(value.as_bytes()), 0).unwrap()));
        let (found, mut cache) = (registry.find_id(SchemaId::Number(id)).unwrap(), SchemaCache::default());
        cache.insert(
            registry.identity(&found).unwrap(),
            registry.parse(&found, &schema::Cancellation::never()).unwrap(),
            0,
        );
        cache
    }

    #[test]
    fn schemas_are_evicted_by_their_memory_and_not_by_their_text() {
        let mut cache = SchemaCache::default();
        let evicted: Vec<_> = (1..=5).map(|id| cache.merge(parsed(id, 12)).len()).collect();
        assert_eq!(evicted.iter().sum::<usize>() + cache.schemas.len(), 5);
        assert!(evicted[0] == 0 && evicted[4] == 1 && cache.bytes <= BYTES_MAX, "{evicted:?}");
    }

    #[test]
    fn a_schema_above_a_small_limit_is_kept_alone() {
        let mut cache = SchemaCache::new(ENTRY_BYTES_MIN);
        assert_eq!(
            [1, 2].map(|id| (cache.merge(parsed(id, 1)).len(), cache.schemas.len())),
            [(0, 1), (1, 1)]
        );
    }
}
