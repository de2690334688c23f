//! Downloads in flight and their results, under a memory limit.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ids::Uuid;
use tiering::store::StoreError;

use crate::promise::Notifier;

/// A segment's id, and a position in it.
pub(super) type Key = (Uuid, u64);

/// The memory of an entry besides its value.
const ENTRY_BYTES: usize = 512;

/// One download, shared by all who need it. It is not evicted while anybody holds it.
pub(super) struct Download<T> {
    result: OnceCell<Result<T, StoreError>>,
    finished: Notifier,
    /// When the value arrived. `None` once a reader has reached its end.
    pub(super) unread_since_ns: Cell<Option<u64>>,
    /// Whether the chunks after this one have been requested.
    pub(super) has_prefetched: Cell<bool>,
}

impl<T: Clone> Download<T> {
    pub(super) async fn wait(&self) -> Result<T, StoreError> {
        self.finished.until(|| self.result.get().cloned()).await
    }

    pub(super) fn finish(&self, result: Result<T, StoreError>, now_ns: u64) {
        assert!(self.result.set(result).is_ok(), "a download finishes once");
        self.unread_since_ns.set(Some(now_ns));
        self.finished.notify_all();
    }
}

pub(super) struct Cache<T> {
    entries: BTreeMap<Key, Entry<T>>,
    /// The keys by their last use.
    order: BTreeMap<u64, Key>,
    uses: u64,
    bytes: usize,
    bytes_max: usize,
}

struct Entry<T> {
    download: Rc<Download<T>>,
    bytes: usize,
    last_use: u64,
}

impl<T> Cache<T> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: BTreeMap::new(), order: BTreeMap::new(), uses: 0, bytes: 0, bytes_max }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub(super) fn get(&mut self, key: Key) -> Option<Rc<Download<T>>> {
        let entry = self.entries.get_mut(&key)?;
        self.uses += 1;
        self.order.remove(&std::mem::replace(&mut entry.last_use, self.uses));
        self.order.insert(self.uses, key);
        Some(entry.download.clone())
    }

    /// Adds an unfinished download, whether or not it fits.
    pub(super) fn insert(&mut self, key: Key, bytes: usize) -> Rc<Download<T>> {
        let (result, finished, unread_since_ns, has_prefetched) = Default::default();
        let download = Rc::new(Download { result, finished, unread_since_ns, has_prefetched });
        self.remove(key);
        self.uses += 1;
        self.order.insert(self.uses, key);
        self.entries.insert(key, Entry { download: download.clone(), bytes: 0, last_use: self.uses });
        self.resize(key, bytes);
        download
    }

    pub(super) fn resize(&mut self, key: Key, bytes: usize) {
        if let Some(entry) = self.entries.get_mut(&key) {
            self.bytes -= std::mem::replace(&mut entry.bytes, bytes + ENTRY_BYTES);
            self.bytes += entry.bytes;
        }
    }

    pub(super) fn remove(&mut self, key: Key) {
        if let Some(entry) = self.entries.remove(&key) {
            self.order.remove(&entry.last_use);
            self.bytes -= entry.bytes;
        }
    }

    /// Evicts the least recently used entries until `bytes` more fit, and returns whether they do. It spares
    /// the unread ones that arrived at `spared_from_ns` or later. Anything fits into an empty cache.
    pub(super) fn make_space(&mut self, bytes: usize, spared_from_ns: u64) -> bool {
        let mut next_use = 0;
        while self.bytes > 0 && self.bytes + bytes + ENTRY_BYTES > self.bytes_max {
            let Some((&last_use, &key)) = self.order.range(next_use..).next() else { return false };
            let download = &self.entries[&key].download;
            if Rc::strong_count(download) == 1 && download.unread_since_ns.get() < Some(spared_from_ns) {
                self.remove(key);
            }
            next_use = last_use + 1;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_is_by_last_use_and_spares_what_is_held_or_newly_unread() {
        let (mut cache, key) = (Cache::new(4 * (100 + ENTRY_BYTES)), |position| (Uuid::ZERO, position));
        let positions = |cache: &Cache<()>| Vec::from_iter(cache.entries.keys().map(|key| key.1));
        let held = cache.insert(key(0), 100);
        for (position, arrived_ns) in [(1, 50), (2, 10), (3, 10)] {
            cache.insert(key(position), 100).finish(Ok(()), arrived_ns);
        }
        cache.get(key(2));
        assert!(cache.make_space(100, 20));
        assert_eq!(positions(&cache), [0, 1, 2]);
        assert!(!cache.make_space(1 << 20, 20));
        assert_eq!(positions(&cache), [0, 1]);
        cache.get(key(1)).unwrap().unread_since_ns.set(None);
        drop(held);
        assert!(cache.make_space(1 << 20, 0));
        assert_eq!(cache.bytes(), 0);
    }
}
