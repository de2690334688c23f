//! Collects the records of one decision, and maintains the crate's invariants about compaction.

use serde::Serialize;

use crate::limits::{DECISION_BYTES_MAX, RECORD_BYTES_MAX};
use crate::record::{IdValue, Key, Record};
use crate::response::{Code, Result};
use crate::state::Registry;
use crate::subject::Subject;

pub(crate) struct Transaction {
    registry: Registry,
    records: Vec<Record>,
}

impl Transaction {
    pub(crate) fn new(registry: Registry) -> Self {
        Self { registry, records: Vec::new() }
    }

    /// The state after the records so far.
    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn put(&mut self, key: &Key, value: &impl Serialize) {
        self.push(key.encode(), Some(key.encode_value(value)));
    }

    /// Writes a tombstone for every spelling of the key.
    pub(crate) fn remove(&mut self, key: &Key) {
        let spellings = self.registry.spellings.clone();
        for (_, spelling) in spellings.range((key.clone(), Vec::new())..).take_while(|(it, _)| it == key) {
            self.push(spelling.clone(), None);
        }
        self.push(key.encode(), None);
    }

    /// Removes the shadowed versions that a deletion in `scope` could bring back.
    pub(crate) fn remove_shadowed(&mut self, scope: &Subject) {
        let before = self.registry.clone();
        for (key, id) in before.shadowed.iter().filter(|(key, _)| scope.context().covers(&key.subject)) {
            if scope.covers(&key.subject) || before.versions.first_with_id(*id, scope).is_some() {
                self.remove(&Key::Schema(key.clone()));
            }
        }
    }

    pub(crate) fn finish(mut self) -> Result<Vec<Record>> {
        if self.records.is_empty() {
            return Ok(self.records);
        }
        // All contexts, because another registry may have deleted their highest ids without leaving a mark.
        for (name, context) in &self.registry.contexts.clone() {
            let id = context.id_max;
            if context.id_mark < id && self.registry.versions.first_with_id(id, name).is_none() {
                self.put(&Key::IdMark(name.clone()), &IdValue { id });
            }
        }
        let sizes = self.records.iter().map(|it| it.key.len() + it.value.as_ref().map_or(0, Vec::len));
        if sizes.clone().any(|size| size > RECORD_BYTES_MAX) {
            return Err(Code::TooLarge.with(format!("The record would exceed {RECORD_BYTES_MAX} bytes")));
        }
        if sizes.map(|size| size + RECORD_OVERHEAD_BYTES).sum::<usize>() > DECISION_BYTES_MAX {
            return Err(Code::TooLarge
                .with(format!("The change exceeds {DECISION_BYTES_MAX} bytes. Make it in several steps")));
        }
        Ok(self.records)
    }

    fn push(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.registry.apply(&key, value.as_deref(), 0);
        self.records.push(Record { key, value });
    }
}

/// What a batch adds to each record, at most.
const RECORD_OVERHEAD_BYTES: usize = 20;
