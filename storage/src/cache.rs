//! A core's in-memory cache of log data. It replaces the page cache, which `O_DIRECT` bypasses.
//!
//! The cache holds three kinds of chunk, which never evict each other: *tails* are the buffers of recent
//! segment writes, *windows* are ranges recently read from disk by lagging readers, and *read-ahead* windows
//! wait for their reader. Each kind has one budget for all logs of the core. Beyond the budget the oldest
//! chunk is evicted, whichever log it belongs to.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use bytes::Bytes;

/// The cache shared by all logs of one core.
pub struct TailCache {
    tails: Budget,
    windows: Budget,
    ahead: Budget,
    /// Bytes reserved for read-ahead that is in flight.
    ahead_bytes: Cell<usize>,
    /// Read-ahead chunks with a lower id were already cached at the last call of [`Self::age`].
    aged_id: Cell<u64>,
}

/// What a cache holds, and what it has done since it was created.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUsage {
    pub limit_bytes: usize,
    pub tail_bytes: usize,
    /// Records that were read from disk.
    pub window_bytes: usize,
    pub index_bytes: usize,
    /// All that segment writes have added.
    pub written_bytes: u64,
    /// Record bytes that readers got from memory.
    pub hit_bytes: u64,
    /// Record bytes that had to be read from disk.
    pub miss_bytes: u64,
    /// For how many calls of [`TailCache::age`] the oldest tail has been cached.
    pub tail_age: u64,
}

impl TailCache {
    /// Changes the limit. Only [`Self::trim`] and insertions evict.
    #[doc(hidden)]
    pub fn set_limit(&self, bytes: usize) {
        let (windows, ahead) = (bytes / 8, bytes / 4);
        self.tails.limit_bytes.set(bytes - windows - ahead);
        self.windows.limit_bytes.set(windows);
        self.ahead.limit_bytes.set(ahead);
    }

    /// Evicts a few chunks if the limit is exceeded. Returns false if another call would evict more.
    #[doc(hidden)]
    pub fn trim(&self) -> bool {
        let evict =
            |budget: &&Budget| budget.held_bytes.get() > budget.limit_bytes.get() && budget.evict_oldest();
        !(0..64).all(|_| [&self.tails, &self.windows, &self.ahead].iter().any(evict))
    }

    #[doc(hidden)]
    pub fn usage(&self) -> CacheUsage {
        CacheUsage {
            limit_bytes: [&self.tails, &self.windows, &self.ahead]
                .iter()
                .map(|it| it.limit_bytes.get())
                .sum(),
            tail_bytes: self.tails.held_bytes.get(),
            window_bytes: self.windows.held_bytes.get() + self.ahead.held_bytes.get(),
            ..CacheUsage::default()
        }
    }

    /// Creates a cache of at most `bytes`. Windows get an eighth of that, and read-ahead a quarter.
    pub fn new(bytes: usize) -> Self {
        let (windows, ahead) = (bytes / 8, bytes / 4);
        Self {
            tails: Budget::new(bytes - windows - ahead),
            windows: Budget::new(windows),
            ahead: Budget::new(ahead),
            ahead_bytes: Cell::new(0),
            aged_id: Cell::new(0),
        }
    }

    /// Reserves capacity for a read-ahead window. Returns false if the budget is used up, because a window
    /// evicted before its reader arrives is a wasted read.
    pub(crate) fn try_reserve_ahead(&self, bytes: usize) -> bool {
        let in_flight = self.ahead_bytes.get() + bytes;
        let has_capacity = self.ahead.held_bytes.get() + in_flight <= self.ahead.limit_bytes.get();
        if has_capacity {
            self.ahead_bytes.set(in_flight);
        }
        has_capacity
    }

    /// The size of a window that each of `readers` can count on, besides the one that it has finished.
    pub(crate) fn window_share(&self, readers: usize) -> usize {
        self.windows.limit_bytes.get() / (2 * readers.max(1))
    }

    pub(crate) fn release_ahead(&self, bytes: usize) {
        self.ahead_bytes.set(self.ahead_bytes.get() - bytes);
    }

    pub(crate) fn insert_ahead(&self, list: &Rc<ChunkList>, chunk: Chunk) {
        self.ahead.put(list, chunk);
    }

    /// Removes and returns the read-ahead chunk that holds `offset`.
    pub(crate) fn take_ahead(&self, list: &ChunkList, offset: i64) -> Option<Chunk> {
        let at = list.chunks.borrow().iter().position(|(_, chunk)| chunk.holds(offset))?;
        self.ahead.remove(list, at)
    }

    /// Evicts read-ahead chunks that have stayed unused since the previous call. Call this periodically.
    pub fn age(&self) {
        self.ahead.evict_before(self.aged_id.replace(self.ahead.next_id.get()));
    }

    /// The memory currently in use.
    pub fn held_bytes(&self) -> usize {
        [&self.tails, &self.windows, &self.ahead].iter().map(|budget| budget.held_bytes.get()).sum()
    }

    /// Evicts everything. Used when memory runs low.
    pub fn clear(&self) {
        self.tails.evict_all();
        self.windows.evict_all();
        self.ahead.evict_all();
    }

    pub(crate) fn insert_tail(&self, list: &Rc<ChunkList>, chunk: Chunk) {
        self.tails.put(list, chunk);
    }

    pub(crate) fn insert_window(&self, list: &Rc<ChunkList>, chunk: Chunk) {
        while list.len() >= WINDOWS_PER_LOG {
            self.windows.remove_oldest(list);
        }
        self.windows.put(list, chunk);
    }

    pub(crate) fn evict_ahead(&self, list: &ChunkList) {
        self.ahead.clear(list);
    }

    /// Evicts the tail chunks below `offset` and all windows, because the log's content there was replaced.
    pub(crate) fn evict_before(&self, tails: &ChunkList, windows: &ChunkList, offset: i64) {
        while tails.chunks.borrow().front().is_some_and(|(_, chunk)| chunk.next_offset <= offset) {
            self.tails.remove(tails, 0);
        }
        self.windows.clear(windows);
    }

    /// Evicts all tail chunks and windows of one log.
    pub(crate) fn evict_log(&self, tails: &ChunkList, windows: &ChunkList) {
        self.tails.clear(tails);
        self.windows.clear(windows);
    }
}

/// Consecutive bytes of one segment, from a block boundary to the end of a batch.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    /// Base offset of the segment.
    pub(crate) segment: i64,
    /// Position in the segment of the first byte.
    pub(crate) start: u32,
    /// Position of the first batch that starts in this chunk. Earlier bytes belong to the previous batch.
    pub(crate) first_position: u32,
    pub(crate) first_offset: i64,
    /// The offset after the last batch.
    pub(crate) next_offset: i64,
    pub(crate) data: Bytes,
    /// Size of the allocation that this chunk keeps alive, which may exceed `data`.
    pub(crate) memory_bytes: usize,
}

impl Chunk {
    pub(crate) fn end(&self) -> u32 {
        self.start + u32::try_from(self.data.len()).expect("positions are 32-bit")
    }

    /// Whether this chunk contains everything in the older chunk `other`.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.segment == self.segment
            && (self.start..=self.end()).contains(&other.start)
            && self.first_offset <= other.first_offset
            && other.next_offset <= self.next_offset
    }

    pub(crate) fn holds(&self, offset: i64) -> bool {
        (self.first_offset..self.next_offset).contains(&offset)
    }
}

/// The cached chunks of one log, oldest first.
#[derive(Default)]
pub(crate) struct ChunkList {
    /// Chunks with their ids, which increase from front to back.
    chunks: RefCell<VecDeque<(u64, Chunk)>>,
}

impl ChunkList {
    /// The chunk with the batch that holds `offset`. Requires the chunks to be sorted by offset.
    pub(crate) fn find(&self, offset: i64) -> Option<Chunk> {
        let chunks = self.chunks.borrow();
        // A chunk may repeat the end of the previous one; the later chunk then has the complete batch too.
        let after = chunks.partition_point(|(_, chunk)| chunk.first_offset <= offset);
        let (_, chunk) = chunks.get(after.checked_sub(1)?)?;
        chunk.holds(offset).then(|| chunk.clone())
    }

    /// As [`Self::find`], for chunks in any order.
    pub(crate) fn find_any(&self, offset: i64) -> Option<Chunk> {
        let chunks = self.chunks.borrow();
        chunks.iter().rev().find(|(_, chunk)| chunk.holds(offset)).map(|(_, chunk)| chunk.clone())
    }

    fn len(&self) -> usize {
        self.chunks.borrow().len()
    }

    fn position(&self, id: u64) -> Option<usize> {
        self.chunks.borrow().binary_search_by_key(&id, |(id, _)| *id).ok()
    }
}

/// A memory limit and the eviction order of the chunks charged to it.
struct Budget {
    limit_bytes: Cell<usize>,
    held_bytes: Cell<usize>,
    held_chunks: Cell<usize>,
    next_id: Cell<u64>,
    /// Oldest first. May refer to chunks that were already removed.
    queue: RefCell<VecDeque<(Weak<ChunkList>, u64)>>,
}

impl Budget {
    fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes: Cell::new(limit_bytes),
            held_bytes: Cell::new(0),
            held_chunks: Cell::new(0),
            next_id: Cell::new(0),
            queue: RefCell::default(),
        }
    }

    fn put(&self, list: &Rc<ChunkList>, chunk: Chunk) {
        self.charge(chunk.memory_bytes, 1);
        if !self.supersede(list, &chunk) {
            let id = self.next_id.get();
            self.next_id.set(id + 1);
            list.chunks.borrow_mut().push_back((id, chunk));
            self.queue.borrow_mut().push_back((Rc::downgrade(list), id));
        }
        while self.held_bytes.get() > self.limit_bytes.get() && self.evict_oldest() {}
        self.prune_queue();
    }

    /// Replaces the last chunk if `chunk` covers it. This is common: a log that grows in small steps rewrites
    /// the same block repeatedly.
    fn supersede(&self, list: &ChunkList, chunk: &Chunk) -> bool {
        let mut chunks = list.chunks.borrow_mut();
        let Some((_, last)) = chunks.back_mut() else { return false };
        let covers = chunk.covers(last);
        if covers {
            self.refund(last.memory_bytes);
            *last = chunk.clone();
        }
        covers
    }

    fn evict_oldest(&self) -> bool {
        let Some((list, id)) = self.queue.borrow_mut().pop_front() else { return false };
        if let Some(list) = list.upgrade()
            && let Some(at) = list.position(id)
        {
            self.remove(&list, at);
        }
        true
    }

    fn evict_all(&self) {
        while self.evict_oldest() {}
    }

    fn evict_before(&self, id: u64) {
        while self.queue.borrow().front().is_some_and(|(_, oldest)| *oldest < id) {
            self.evict_oldest();
        }
    }

    fn remove_oldest(&self, list: &ChunkList) {
        if list.len() > 0 {
            self.remove(list, 0);
        }
    }

    fn clear(&self, list: &ChunkList) {
        while list.len() > 0 {
            self.remove(list, 0);
        }
    }

    fn remove(&self, list: &ChunkList, at: usize) -> Option<Chunk> {
        let (_, chunk) = list.chunks.borrow_mut().remove(at)?;
        self.refund(chunk.memory_bytes);
        Some(chunk)
    }

    /// Drops stale queue entries, so that the queue stays proportional to the cached chunks. The cost is
    /// amortized over insertions.
    fn prune_queue(&self) {
        let mut queue = self.queue.borrow_mut();
        if queue.len() > 2 * self.held_chunks.get() + 64 {
            queue.retain(|(list, id)| list.upgrade().is_some_and(|list| list.position(*id).is_some()));
        }
    }

    fn charge(&self, bytes: usize, chunks: usize) {
        self.held_bytes.set(self.held_bytes.get() + bytes);
        self.held_chunks.set(self.held_chunks.get() + chunks);
    }

    fn refund(&self, bytes: usize) {
        self.held_bytes.set(self.held_bytes.get() - bytes);
        self.held_chunks.set(self.held_chunks.get() - 1);
    }
}

/// Lagging readers share disk reads if they are at most this many windows apart and the budget allows.
/// Windows are searched linearly.
const WINDOWS_PER_LOG: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(first_offset: i64, next_offset: i64, start: u32, bytes: usize) -> Chunk {
        Chunk {
            segment: 0,
            start,
            first_position: start,
            first_offset,
            next_offset,
            data: Bytes::from(vec![0; bytes]),
            memory_bytes: bytes,
        }
    }

    #[test]
    fn oldest_chunk_of_any_log_is_evicted_first() {
        let cache = TailCache::new(960);
        let (a, b) = (Rc::new(ChunkList::default()), Rc::new(ChunkList::default()));
        cache.insert_tail(&a, chunk(0, 10, 0, 300));
        cache.insert_tail(&b, chunk(0, 10, 0, 300));
        cache.insert_tail(&a, chunk(10, 20, 300, 300));
        assert!(a.find(5).is_none() && a.find(15).is_some() && b.find(5).is_some());
        cache.insert_tail(&b, chunk(10, 20, 300, 300));
        assert!(b.find(5).is_none() && b.find(19).is_some() && b.find(20).is_none());
        assert_eq!(cache.held_bytes(), 600);
        cache.evict_log(&a, &ChunkList::default());
        cache.evict_log(&b, &ChunkList::default());
        assert_eq!(cache.held_bytes(), 0);
    }

    #[test]
    fn rewritten_block_is_held_once() {
        let cache = TailCache::new(1 << 20);
        let list = Rc::new(ChunkList::default());
        for next in 1..1000 {
            cache.insert_tail(&list, chunk(0, next, 0, 4096));
        }
        assert_eq!((list.len(), cache.held_bytes()), (1, 4096));
        assert!(list.find(998).is_some());
        cache.insert_tail(&list, chunk(998, 1003, 4096, 4096));
        assert_eq!(list.find(998).unwrap().first_offset, 998);
        assert_eq!(list.find(997).unwrap().first_offset, 0);
    }

    #[test]
    fn eviction_queue_stays_proportional_to_cached_chunks() {
        let cache = TailCache::new(1 << 20);
        for _ in 0..1000 {
            let list = Rc::new(ChunkList::default());
            cache.insert_tail(&list, chunk(0, 1, 0, 10));
            cache.evict_log(&list, &ChunkList::default());
        }
        assert!(cache.tails.queue.borrow().len() <= 70);
        assert_eq!(cache.held_bytes(), 0);
    }

    #[test]
    fn windows_do_not_evict_tails() {
        let cache = TailCache::new(8000);
        let (tails, windows) = (Rc::new(ChunkList::default()), Rc::new(ChunkList::default()));
        cache.insert_tail(&tails, chunk(90, 100, 0, 5000));
        for at in 0..20 {
            cache.insert_window(&windows, chunk(at, at + 1, 0, 100));
        }
        assert!(tails.find(95).is_some());
        assert!(windows.find_any(19).is_some() && windows.find_any(10).is_some());
        assert!(windows.find_any(9).is_none());
    }
}
