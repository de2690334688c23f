//! What compaction would leave of a log: the last committed value of each key.

use std::collections::BTreeMap;

use bytes::Bytes;

/// By key, a value and its offset.
type Values = BTreeMap<Bytes, (i64, Bytes)>;

#[derive(Debug, Default)]
pub struct CompactedLog {
    committed: Values,
    /// The writes of open transactions, by producer id.
    pending: BTreeMap<i64, Values>,
    committed_bytes: usize,
}

impl CompactedLog {
    /// Applies a record. `producer_id` is set if it is transactional.
    pub fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>, producer_id: Option<i64>) {
        let copy = Bytes::copy_from_slice;
        match (value, producer_id) {
            (Some(value), None) => self.commit(copy(key), offset, copy(value)),
            (Some(value), Some(id)) => {
                self.pending.entry(id).or_default().insert(copy(key), (offset, copy(value)));
            }
            // Kafka: a coordinator's tombstone also deletes the offsets of open transactions.
            (None, _) => {
                self.remove(key);
                self.pending.values_mut().for_each(|values| _ = values.remove(key));
            }
        }
    }

    pub fn end_transaction(&mut self, producer_id: i64, is_commit: bool) {
        let writes = self.pending.remove(&producer_id).filter(|_| is_commit);
        for (key, (offset, value)) in writes.unwrap_or_default() {
            if self.committed.get(&key).is_none_or(|(other, _)| *other < offset) {
                self.commit(key, offset, value);
            }
        }
    }

    /// The size of the entries.
    pub fn bytes(&self) -> usize {
        self.committed_bytes
    }

    /// The keys and values, in the order of the log.
    pub fn entries(&self) -> Vec<(Bytes, Bytes)> {
        let mut entries: Vec<_> = self.committed.iter().collect();
        entries.sort_unstable_by_key(|(_, (offset, _))| *offset);
        entries.into_iter().map(|(key, (_, value))| (key.clone(), value.clone())).collect()
    }

    fn commit(&mut self, key: Bytes, offset: i64, value: Bytes) {
        self.remove(&key);
        self.committed_bytes += key.len() + value.len();
        self.committed.insert(key, (offset, value));
    }

    fn remove(&mut self, key: &[u8]) {
        self.committed_bytes -= self.committed.remove(key).map_or(0, |(_, value)| key.len() + value.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_committed_value_of_a_key_remains() {
        let mut log = CompactedLog::default();
        let records = [
            ("overtaken", Some("1"), Some(1)),
            ("overtaken", Some("2"), None),
            ("deleted", Some("3"), None),
            ("deleted", Some("4"), Some(1)),
            ("deleted", None, None),
            ("committed", Some("5"), Some(1)),
            ("aborted", Some("6"), Some(2)),
            ("open", Some("7"), Some(3)),
        ];
        for (offset, (key, value, producer_id)) in (0..).zip(records) {
            log.apply(offset, key.as_bytes(), value.map(str::as_bytes), producer_id);
        }
        log.end_transaction(1, true);
        log.end_transaction(2, false);
        assert_eq!(log.entries(), [("overtaken".into(), "2".into()), ("committed".into(), "5".into())]);
        assert_eq!(log.bytes(), 20);
    }
}
