//! One user's recent results. Users never share a cache, since each sees only what its ACLs allow.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

const ENTRIES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Cache(Mutex<HashMap<String, Entry>>);

#[derive(Clone)]
struct Entry {
    value: Arc<dyn Any + Send + Sync>,
    expires: Instant,
    survives_writes: bool,
}

impl Cache {
    pub(crate) fn get<T: Any + Send + Sync>(&self, key: &str) -> Option<Arc<T>> {
        let entries = self.entries();
        let entry = entries.get(key).filter(|entry| entry.expires > Instant::now())?;
        entry.value.clone().downcast().ok()
    }

    pub(crate) fn put<T: Any + Send + Sync>(&self, key: &str, value: Arc<T>, lifetime: Duration) {
        self.insert(key, Entry { value, expires: Instant::now() + lifetime, survives_writes: false });
    }

    /// Like [`Self::put`], for observations of the past, which no write makes stale.
    pub(crate) fn keep<T: Any + Send + Sync>(&self, key: &str, value: Arc<T>, lifetime: Duration) {
        self.insert(key, Entry { value, expires: Instant::now() + lifetime, survives_writes: true });
    }

    /// If the cache is full, the entry that would expire first is evicted.
    fn insert(&self, key: &str, entry: Entry) {
        let mut entries = self.entries();
        entries.insert(key.to_owned(), entry);
        if entries.len() > ENTRIES_MAX
            && let Some(first) = entries.iter().min_by_key(|(_, it)| it.expires).map(|(key, _)| key.clone())
        {
            entries.remove(&first);
        }
    }

    pub(crate) fn remove_expired(&self) {
        let now = Instant::now();
        self.entries().retain(|_, entry| entry.expires > now);
    }

    pub(crate) fn invalidate_after_write(&self) {
        self.entries().retain(|_, entry| entry.survives_writes);
    }

    /// A copy with only the entries of [`Self::keep`].
    pub(crate) fn observations(&self) -> Self {
        let copy = Self(Mutex::new(self.entries().clone()));
        copy.invalidate_after_write();
        copy
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}
