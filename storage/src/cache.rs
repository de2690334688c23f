//! A core's cache of log data and open files. It replaces the page cache, which `O_DIRECT` bypasses.
//!
//! One limit covers *tails*, the buffers of segment writes, *windows*, which were read from disk, and pages
//! of index files. `store.rs` decides what is evicted. A log reaches its part through a `LogCache`.

mod chunk;
mod log_cache;
mod open_files;
mod store;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};

pub(crate) use self::chunk::{Chunk, SharedCharge};
pub(crate) use self::log_cache::{LogCache, Reservation, Window};
pub(crate) use self::open_files::OpenFile;
use self::open_files::OpenFiles;
use self::store::{Kind, Store};

/// The cache shared by all logs of one core.
pub struct TailCache {
    store: RefCell<Store>,
    files: RefCell<OpenFiles>,
    floor_bytes: Cell<usize>,
    next_owner: Cell<u64>,
    /// For unread windows that are still being loaded.
    reserved_bytes: Cell<usize>,
    written_bytes: Cell<u64>,
    hit_bytes: Cell<u64>,
    miss_bytes: Cell<u64>,
}

/// What a cache holds, and what it has done since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUsage {
    pub limit_bytes: usize,
    pub tail_bytes: usize,
    /// Records that were read from disk.
    pub window_bytes: usize,
    pub index_bytes: usize,
    /// All that segment writes have added, or would have within a higher limit.
    pub written_bytes: u64,
    /// Record bytes that readers got from memory.
    pub hit_bytes: u64,
    /// Record bytes that readers got from disk, directly or through read-ahead.
    pub miss_bytes: u64,
    /// For how many calls of [`TailCache::age`] the oldest tail has been cached.
    pub tail_age: u64,
}

impl TailCache {
    /// Creates a cache of at most `bytes`.
    pub fn new(bytes: usize) -> Self {
        Self {
            store: RefCell::new(Store::new(bytes)),
            files: RefCell::new(OpenFiles::new()),
            floor_bytes: Cell::new(0),
            next_owner: Cell::new(0),
            reserved_bytes: Cell::new(0),
            written_bytes: Cell::new(0),
            hit_bytes: Cell::new(0),
            miss_bytes: Cell::new(0),
        }
    }

    /// Changes the limit. Only [`Self::trim`] and insertions evict.
    pub fn set_limit(&self, bytes: usize) {
        self.store.borrow_mut().set_limit(bytes);
    }

    /// Changes what [`Self::evict_one`] leaves.
    pub fn set_floor(&self, bytes: usize) {
        self.floor_bytes.set(bytes);
    }

    /// Gives up a buffer for reuse. Returns false if the cache cannot shrink further.
    pub fn evict_one(&self) -> bool {
        let can_shrink = self.held_bytes() > self.floor_bytes.get();
        if can_shrink {
            self.store.borrow_mut().evict();
        }
        can_shrink
    }

    /// Changes how many sealed segments and indexes stay open.
    pub fn set_files_max(&self, count: usize) {
        self.files.borrow_mut().set_limit(count);
    }

    /// Frees a little of what is obsolete or beyond the limits. Returns false if there may be more.
    pub fn trim(&self) -> bool {
        let are_files_trimmed = self.files.borrow_mut().trim();
        self.store.borrow_mut().trim() && are_files_trimmed
    }

    pub fn usage(&self) -> CacheUsage {
        let store = self.store.borrow();
        CacheUsage {
            limit_bytes: store.limit_bytes(),
            tail_bytes: store.bytes_of(Kind::Tail),
            window_bytes: store.bytes_of(Kind::Window) + store.bytes_of(Kind::Unread),
            index_bytes: store.bytes_of(Kind::Index),
            written_bytes: self.written_bytes.get(),
            hit_bytes: self.hit_bytes.get(),
            miss_bytes: self.miss_bytes.get(),
            tail_age: store.age_of(Kind::Tail).unwrap_or(0).into(),
        }
    }

    /// Advances the cache's clock. Of what has stayed unused since the previous call, files are closed, and
    /// read-ahead loses its reservation and is evicted like any other window. Call this every few seconds.
    pub fn age(&self) {
        self.store.borrow_mut().advance_clock();
        self.files.borrow_mut().advance_clock();
        self.trim();
    }

    /// The memory currently in use.
    pub fn held_bytes(&self) -> usize {
        self.store.borrow().held_bytes()
    }

    /// Evicts everything at once.
    pub fn clear(&self) {
        self.store.borrow_mut().clear();
    }

    fn new_owner(&self) -> u64 {
        self.next_owner.replace(self.next_owner.get() + 1)
    }
}
