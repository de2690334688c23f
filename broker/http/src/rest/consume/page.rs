//! The records of one response, and the memory that all readers of a node share. When that is scarce, pages
//! get smaller, so slow clients cannot stop the others.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const SMALL_BYTES: usize = 128 << 10;
const LARGE_BYTES: usize = 4 << 20;
const LARGE_PAGES_MAX: usize = 32;

#[derive(Clone)]
pub(super) struct Budget {
    large_pages: Arc<Semaphore>,
    large_batch: Arc<Mutex<()>>,
}

/// It takes its first record whatever the limits, so that a reader always advances.
pub(super) struct Page {
    /// Each record's offset and JSON.
    records: Vec<(i64, String)>,
    records_max: usize,
    /// The size of the keys and values as they are stored.
    payload_bytes: usize,
    payload_bytes_max: usize,
    json_bytes: usize,
    has_refused: bool,
    /// Present if the page may be large.
    permit: Option<OwnedSemaphorePermit>,
}

/// A large page counts until it has been sent.
struct Rendered {
    text: String,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for Budget {
    fn default() -> Self {
        Self { large_pages: Arc::new(Semaphore::new(LARGE_PAGES_MAX)), large_batch: Arc::default() }
    }
}

impl Budget {
    /// Waits until no other reader is decompressing an unusually large batch.
    pub(super) fn lock_large_batch(&self) -> MutexGuard<'_, ()> {
        self.large_batch.lock().expect("no holder of this lock panics")
    }
}

impl Page {
    pub(super) fn new(records_max: Option<usize>, payload_bytes_max: Option<usize>) -> Self {
        Self {
            records: Vec::new(),
            records_max: records_max.unwrap_or(usize::MAX),
            payload_bytes: 0,
            payload_bytes_max: payload_bytes_max.unwrap_or(usize::MAX),
            json_bytes: 0,
            has_refused: false,
            permit: None,
        }
    }

    /// Makes the page large if the budget allows.
    pub(super) fn enlarge(&mut self, budget: &Budget) {
        self.permit = self.permit.take().or_else(|| budget.large_pages.clone().try_acquire_owned().ok());
    }

    /// Gives back a share of the budget that the page does not use.
    pub(super) fn shrink(&mut self) {
        self.permit.take_if(|_| self.json_bytes < SMALL_BYTES);
    }

    /// How many bytes are worth fetching.
    pub(super) fn fetch_bytes(&self) -> usize {
        self.capacity().min(self.payload_bytes_max.max(SMALL_BYTES))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn is_ready(&self, payload_bytes_min: usize) -> bool {
        !self.is_empty() && (self.has_refused || self.payload_bytes >= payload_bytes_min)
    }

    /// Returns whether a record of this size fits. After one refusal, none does.
    pub(super) fn admit(&mut self, payload_bytes: usize) -> bool {
        let is_full = self.records.len() >= self.records_max
            || self.json_bytes + payload_bytes > self.capacity()
            || self.payload_bytes + payload_bytes > self.payload_bytes_max;
        self.has_refused |= is_full && !self.is_empty();
        !self.has_refused
    }

    pub(super) fn push(&mut self, offset: i64, payload_bytes: usize, json: String) {
        self.payload_bytes += payload_bytes;
        self.json_bytes += json.len();
        self.records.push((offset, json));
    }

    /// Returns a JSON array between `prefix` and `suffix`.
    pub(super) fn into_json(self, prefix: &str, suffix: &str) -> Bytes {
        let records: Vec<&str> = self.records.iter().map(|(_, json)| json.as_str()).collect();
        let text = [prefix, "[", &records.join(","), "]", suffix].concat();
        Bytes::from_owner(Rendered { text, _permit: self.permit })
    }

    /// Returns a server-sent event for each record.
    pub(super) fn into_events(self) -> Bytes {
        let text = self
            .records
            .into_iter()
            .map(|(offset, json)| format!("id: {offset}\ndata: {json}\n\n"))
            .collect();
        Bytes::from_owner(Rendered { text, _permit: self.permit })
    }

    fn capacity(&self) -> usize {
        if self.permit.is_some() { LARGE_BYTES } else { SMALL_BYTES }
    }
}

impl AsRef<[u8]> for Rendered {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_pages_make_later_ones_small() {
        let budget = Budget::default();
        let fill = || {
            let mut page = Page::new(None, None);
            page.enlarge(&budget);
            assert!(page.admit(2 * SMALL_BYTES));
            page.push(0, 2 * SMALL_BYTES, "1".repeat(2 * SMALL_BYTES));
            page.shrink();
            page
        };
        let mut unsent: Vec<Bytes> = (0..LARGE_PAGES_MAX).map(|_| fill().into_events()).collect();
        assert!(!fill().admit(1));
        unsent.pop();
        assert!(fill().admit(1));
    }
}
